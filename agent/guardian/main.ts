/**
 * The guardian's process: `main.ts STATE_DIRECTORY DATA_DIRECTORY FENCE_MS`, started by the agent, one per state
 * directory. It prints "ready" when an agent can connect, or "taken" when another guardian already runs there.
 */
import { flushCompileCache } from "node:module";
import { writeFileSync, writeSync } from "node:fs";
import { join } from "node:path";
import { lockState } from "../os/lock.ts";
import { Guardian } from "./guardian.ts";
import { setHighestPriority } from "../os/priority.ts";
import { GUARDIAN_VERSION, type AgentReport } from "./lines.ts";
import { takeOverFromOlderGuardian } from "./succession.ts";

/** If the host runs out of memory, the kernel should kill other processes first. */
const OOM_SCORE = "-900";
const STDOUT = 1;
const STDERR = 2;

const [stateDirectory = "", dataDirectory = "", fenceMs = ""] = process.argv.slice(2);
void run();

async function run(): Promise<void> {
  const report = lockState(stateDirectory, "guardian")
    ? emptyReport()
    : await takeOverFromOlderGuardian(stateDirectory);
  if (report === null) writeSync(STDOUT, "taken\n");
  else await startGuardian(report);
}

function emptyReport(): AgentReport {
  const held = { attempted: 0, released: 0, policy: "automatic", policyVersion: 0, lease: null } as const;
  return { dataDirectory, fenceMs: Number(fenceMs), held, isFencing: false };
}

/** Starts the guardian. The caller holds the directory's lock, so there is only one. Spec: GUARD-4 */
async function startGuardian(report: AgentReport): Promise<void> {
  tryOptional("priority", () => setHighestPriority(process.pid));
  tryOptional("memory", () => writeFileSync("/proc/self/oom_score_adj", OOM_SCORE));
  tryOptional("pid-file", () =>
    writeFileSync(join(stateDirectory, "guardian.pid"), `${process.pid}\n`, { mode: 0o600 }),
  );
  const guardian = new Guardian({ stateDirectory, report, log, onEnd: () => process.exit(0) });
  await guardian.start();
  process.on("uncaughtException", (error) => guardian.handleError(error));
  log("started", { version: GUARDIAN_VERSION });
  writeSync(STDOUT, "ready\n");
  // This lets the next guardian start without compiling. Node would write the cache at exit, but a guardian usually
  // ends by being killed.
  flushCompileCache();
}

/** Runs an optional step. The guardian also works if the system does not permit it. */
function tryOptional(what: string, action: () => void): void {
  try {
    action();
  } catch (error) {
    log("not-allowed", { what, code: (error as NodeJS.ErrnoException).code });
  }
}

function log(event: string, data: Record<string, unknown>): void {
  try {
    writeSync(STDERR, `${JSON.stringify({ time: new Date().toISOString(), pid: process.pid, event, ...data })}\n`);
  } catch {
    // A full disk must not stop the guardian.
  }
}
