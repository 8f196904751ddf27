/** Runs the real `rex` command as a child process, and collects its output. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

export const REX = fileURLToPath(new URL("../../../cli/rex.mjs", import.meta.url));

/** The environment variable that names a `rex.mjs` which runs this checkout's bundles instead of its sources. */
export const BUNDLED_VARIABLE = "INTERREX_BUNDLED";
/**
 * The `rex.mjs` for commands and coordinators. Agents do not need it, because they run their bundle even in a checkout.
 */
export const QUICK_REX = process.env[BUNDLED_VARIABLE] ?? REX;

const TIMEOUT_MS = 30_000;

export interface ProcessResult {
  /** The exit status, or null if the process was killed. */
  status: number | null;
  stdout: string;
  stderr: string;
}

export interface RunOptions {
  /** Added to this process's environment. */
  environment?: Record<string, string>;
  /** The text for stdin, empty by default. */
  stdin?: string;
  timeoutMs?: number;
}

export function runRex(args: readonly string[], options: RunOptions = {}): Promise<ProcessResult> {
  return runToEnd(process.execPath, [QUICK_REX, ...args], options);
}

/** Runs a program and waits for it to exit. After the timeout it is killed, and its status is null. */
export async function runToEnd(
  program: string,
  args: readonly string[],
  { environment = {}, stdin = "", timeoutMs = TIMEOUT_MS }: RunOptions = {},
): Promise<ProcessResult> {
  const child = spawn(program, args, {
    env: { ...process.env, ...environment },
    stdio: ["pipe", "pipe", "pipe"],
    timeout: timeoutMs,
    killSignal: "SIGKILL",
  });
  const output = { stdout: "", stderr: "" };
  for (const stream of ["stdout", "stderr"] as const)
    child[stream].setEncoding("utf8").on("data", (text: string) => (output[stream] += text));
  // A program may end without reading all of its input.
  child.stdin.on("error", () => {});
  child.stdin.end(stdin);
  const [status] = (await once(child, "close")) as [number | null];
  return { status, ...output };
}
