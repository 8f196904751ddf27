/** Runs Node and vitest as child processes, each with a timeout. Nothing is ever retried. */
import { spawn } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { setPriority, tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { TEMPLATES_VARIABLE } from "../harness/members.ts";
import { ROOT } from "./suites.ts";
import { failureOf, type FileOutcome, REPORT_VARIABLE } from "./summary.ts";

const DEADLINE_MS = 45 * 60_000;
const OUTPUT_TIMEOUT_MS = 1_000;

interface Manner {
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
  words: string[],
  { isInLane = false, nice = 0, environment }: Manner = {},
): Promise<string | null> {
  const child = spawn(process.execPath, words, {
    cwd: ROOT,
    env: { ...process.env, ...environment },
    stdio: isInLane ? ["ignore", "pipe", "pipe"] : "inherit",
    detached: isInLane,
  });
  const output: string[] = [];
  for (const input of [child.stdout, child.stderr])
    if (input) createInterface({ input }).on("line", (line) => output.push(line));
  const { pid } = child;
  if (nice > 0 && pid) giveWay(pid, nice);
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
    const ended = (how: string | null): void => {
      clearTimeout(timer);
      running.delete(end);
      if (how !== null && output.length > 0) console.log(output.splice(0).join("\n"));
      resolve(how);
    };
    child.once("error", ({ message }) => ended(`does not start: ${message}`));
    child.once("exit", (code, signal) => {
      const how = code === 0 ? null : `ended with ${signal ?? `exit status ${code}`}`;
      // A server that was left behind can keep the output open.
      const late = setTimeout(ended, OUTPUT_TIMEOUT_MS, how);
      child.once("close", () => {
        clearTimeout(late);
        ended(how);
      });
    });
  });
}

/**
 * Lowers a process's priority. If the kernel schedules by autogroup, the niceness of the group is what counts, so that
 * is set too.
 */
function giveWay(pid: number, nice: number): void {
  try {
    setPriority(pid, nice);
    writeFileSync(`/proc/${pid}/autogroup`, String(nice));
  } catch {
    // This kernel does not support it, so all jobs run with the same priority.
  }
}

/** If vitest fails, the outcomes always include a failure, even if no test has failed. */
export async function runVitest(words: string[], manner: Manner = {}): Promise<FileOutcome[]> {
  reports += 1;
  const report = join(scratch, `${reports}.json`);
  const reporters = ["--reporter=default", `--reporter=${join(import.meta.dirname, "reporter.ts")}`];
  const environment = { ...manner.environment, [REPORT_VARIABLE]: report, [TEMPLATES_VARIABLE]: scratch };
  const how = await runNode(["node_modules/vitest/vitest.mjs", "run", ...reporters, ...words], {
    ...manner,
    environment,
  });
  if (!existsSync(report)) return [failureOf("vitest", `${how ?? "ended"} without a report`)];
  const outcomes = JSON.parse(readFileSync(report, "utf8")) as FileOutcome[];
  const isExplained = how === null || outcomes.some(({ failures }) => failures.length > 0);
  return isExplained ? outcomes : [...outcomes, failureOf("vitest", `${how}: see above`)];
}
