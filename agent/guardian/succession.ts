/**
 * How a guardian of a newer version replaces an older one. The new one starts first, and takes over the old one's last
 * report.
 */
import { once } from "node:events";
import { lockState } from "../os/lock.ts";
import { GUARDIAN_VERSION, LineReader, lineOf, type AgentReport } from "./lines.ts";
import { connectGuardian } from "./socket.ts";
import { until } from "../os/wait.ts";
import { Deadline } from "../os/deadline.ts";

const DEADLINE_MS = 2_000;
/** When a process exits, the kernel closes its connections a moment before it releases its lock. */
const LOCK_RETRY_MS = 2;

/**
 * Takes over from an older guardian and returns its last report. Returns null if the running guardian is not older, or
 * does not exit in time. Spec: GUARD-4
 */
export async function succeed(stateDirectory: string): Promise<AgentReport | null> {
  const patience = { everyMs: LOCK_RETRY_MS, deadline: new Deadline(DEADLINE_MS) };
  const known = await askToYield(stateDirectory);
  if (known === null) return null;
  return (await until(patience, () => lockState(stateDirectory, "guardian"))) ? known : null;
}

/**
 * Asks the running guardian to exit and returns its last report. Returns null if there is none, it is not older, or it
 * does not close the connection in time.
 */
export async function askToYield(stateDirectory: string): Promise<AgentReport | null> {
  const socket = connectGuardian(stateDirectory);
  const reader = new LineReader();
  let known: AgentReport | null = null;
  socket.setEncoding("utf8");
  socket.on("data", (chunk: string) => {
    for (const line of reader.push(chunk)) {
      if (line.kind === "hello" && line.version < GUARDIAN_VERSION) socket.write(lineOf({ kind: "yield" }));
      else if (line.kind === "told") known = line;
      else socket.destroy();
    }
  });
  try {
    await once(socket, "close", { signal: AbortSignal.timeout(DEADLINE_MS) });
  } catch {
    socket.destroy();
    return null;
  }
  return known;
}
