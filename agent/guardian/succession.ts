/**
 * How a guardian of a newer version replaces an older one. The new one starts first, and takes over the old one's last
 * report.
 */
import { once } from "node:events";
import { lockState } from "../os/lock.ts";
import { GUARDIAN_VERSION, GuardianMessageReader, encodeGuardianMessage, type AgentReport } from "./lines.ts";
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
export async function takeOverFromOlderGuardian(stateDirectory: string): Promise<AgentReport | null> {
  const pollOptions = { everyMs: LOCK_RETRY_MS, deadline: new Deadline(DEADLINE_MS) };
  const lastReport = await requestYield(stateDirectory);
  if (lastReport === null) return null;
  return (await until(pollOptions, () => lockState(stateDirectory, "guardian"))) ? lastReport : null;
}

/**
 * Asks the running guardian to exit and returns its last report. Returns null if there is none, it is not older, or it
 * does not close the connection in time.
 */
async function requestYield(stateDirectory: string): Promise<AgentReport | null> {
  const socket = connectGuardian(stateDirectory);
  const reader = new GuardianMessageReader();
  let lastReport: AgentReport | null = null;
  socket.setEncoding("utf8");
  socket.on("data", (chunk: string) => {
    for (const message of reader.push(chunk)) {
      if (message.kind === "hello" && message.version < GUARDIAN_VERSION)
        socket.write(encodeGuardianMessage({ kind: "yield" }));
      else if (message.kind === "told") lastReport = message;
      else socket.destroy();
    }
  });
  try {
    await once(socket, "close", { signal: AbortSignal.timeout(DEADLINE_MS) });
  } catch {
    socket.destroy();
    return null;
  }
  return lastReport;
}
