/** Runs Node and vitest as child processes, each with a timeout. Nothing is ever retried. */
import { spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { setPriority, tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { TEMPLATES_VARIABLE } from "../harness/members.ts";
import { ROOT } from "./suites.ts";
import { failedOutcome, type FileOutcome, REPORT_VARIABLE } from "./summary.ts";

const DEADLINE_MS = 45 * 60_000;
const OUTPUT_TIMEOUT_MS = 1_000;

interface SpawnSettings {
  /** Whether it runs in parallel with other jobs. Its output is then printed only if it fails. */
  isInLane?: boolean;
  /** The process's niceness. At 19 it gets about 1/70 of a CPU that a normal process also wants. */
  nice?: number;
  environment?: Record<string, string>;
}

const scratch = mkdtempSync(join(tmpdir(), "interrex-test-"));
const running = new Set<() => void>();
let reports = 0;

process.on("exit", () => {
  for (const end of running) end();
  rmSync(scratch, { recursive: true, force: true });
});
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"]) process.on(signal, () => process.exit(1));

/** Returns null if the process succeeded, and otherwise a description of how it ended. */
export function runNode(
  args: string[],
  { isInLane = false, nice = 0, environment }: SpawnSettings = {},
): Promise<string | null> {
  const child = spawn(process.execPath, args, {
    cwd: ROOT,
    env: { ...process.env, ...environment },
    stdio: isInLane ? ["ignore", "pipe", "pipe"] : "inherit",
    detached: isInLane,
  });
  const output: string[] = [];
  for (const input of [child.stdout, child.stderr])
    if (input) createInterface({ input }).on("line", (line) => output.push(line));
  const { pid } = child;
  if (nice > 0 && pid) lowerPriority(pid, nice);
  const end = (): void => {
    try {
      if (pid) process.kill(isInLane ? -pid : pid, "SIGKILL");
    } catch {
      // The process has just exited.
    }
  };
  running.add(end);
  return new Promise((resolve) => {
    const timer = setTimeout(() => {
      end();
      ended(`not ended within ${DEADLINE_MS / 60_000} min`);
    }, DEADLINE_MS);
    const ended = (failure: string | null): void => {
      clearTimeout(timer);
      running.delete(end);
      if (failure !== null && output.length > 0) console.log(output.splice(0).join("\n"));
      resolve(failure);
    };
    child.once("error", ({ message }) => ended(`does not start: ${message}`));
    child.once("exit", (code, signal) => {
      const failure = code === 0 ? null : `ended with ${signal ?? `exit status ${code}`}`;
      // A server that was left behind can keep the output open.
      const late = setTimeout(ended, OUTPUT_TIMEOUT_MS, failure);
      child.once("close", () => {
        clearTimeout(late);
        ended(failure);
      });
    });
  });
}

/**
 * Lowers a process's priority. If the kernel schedules by autogroup, the niceness of the group is what counts, so that
 * is set too.
 */
function lowerPriority(pid: number, nice: number): void {
  try {
    setPriority(pid, nice);
    writeFileSync(`/proc/${pid}/autogroup`, String(nice));
  } catch {
    // This kernel does not support it, so all jobs run with the same priority.
  }
}

/** If vitest fails, the outcomes always include a failure, even if no test has failed. */
export async function runVitest(args: string[], settings: SpawnSettings = {}): Promise<FileOutcome[]> {
  reports += 1;
  const report = join(scratch, `${reports}.json`);
  const reporters = ["--reporter=default", `--reporter=${join(import.meta.dirname, "reporter.ts")}`];
  const environment = { ...settings.environment, [REPORT_VARIABLE]: report, [TEMPLATES_VARIABLE]: scratch };
  const failure = await runNode(["node_modules/vitest/vitest.mjs", "run", ...reporters, ...args], {
    ...settings,
    environment,
  });
  if (!existsSync(report)) return [failedOutcome("vitest", `${failure ?? "ended"} without a report`)];
  const outcomes = JSON.parse(readFileSync(report, "utf8")) as FileOutcome[];
  const isExplained = failure === null || outcomes.some(({ failures }) => failures.length > 0);
  return isExplained ? outcomes : [...outcomes, failedOutcome("vitest", `${failure}: see above`)];
}
