/** Runs the programs of a backup or restore. They run as the server's account, and never outlive the agent. */
import { basename } from "node:path";
import { commandAs, type RunAs } from "./account.ts";
import { Deadline } from "./deadline.ts";
import { formatLastOutput, type ProgramResult, run } from "./programs.ts";
import { tethered } from "./tether.ts";

/** The limit is high because pgBackRest lists all its backups on one line, with about a kilobyte for each. */
const MAX_OUTPUT_CHARS = 4_000_000;

interface JobOptions {
  isBackground?: boolean;
  warn?: Job["warn"] | undefined;
}

export function makeJob(
  runAs: RunAs | null,
  signal: AbortSignal,
  { isBackground = false, warn }: JobOptions = {},
): Job {
  return {
    signal,
    warn: warn ?? (() => {}),
    run: async (argv, variables = {}, onEnd) => {
      signal.throwIfAborted();
      const { stdin, ...program } = tethered([...(isBackground ? ["nice", "-n", "10"] : []), ...argv]);
      const forcedEnv = { LC_ALL: "C", ...variables };
      const end = await run({
        command: () => commandAs(runAs, { ...program, defaultEnv: {}, fileEnv: {}, forcedEnv }),
        workingDirectory: "/",
        stdin,
        keptChars: MAX_OUTPUT_CHARS,
        signal,
        // A backup can take any length of time. The owner of the signal enforces the timeout.
        deadline: new Deadline(Number.POSITIVE_INFINITY),
      });
      onEnd?.(end);
      if (end.ok) return end.stdout;
      throw new Error(`${basename(argv[0])}: ${formatLastOutput(end)}`);
    },
  };
}

/** Runs a shell script. It is passed in the environment, because every account can read a process's arguments. */
export function runScript(
  job: Job,
  script: string,
  args: readonly string[],
  variables: Record<string, string> = {},
  onEnd?: (end: ProgramResult) => void,
): Promise<string> {
  return job.run(
    ["sh", "-c", 'eval "$INTERREX_SCRIPT"', "sh", ...args],
    { ...variables, INTERREX_SCRIPT: script },
    onEnd,
  );
}

/** Writes a file that only the server's account can read, without putting its text in an argument. */
export async function writePrivately(job: Job, path: string, text: string): Promise<void> {
  await runScript(job, 'umask 077; rm -f "$1" && printf %s "$TEXT" >"$1"', [path], { TEXT: text });
}

export interface Job {
  signal: AbortSignal;
  /** Passes a tool's warning on to the operator. The work continues. */
  warn: (text: string) => void;
  /**
   * Runs a program as the server's account, and returns the end of its stdout. On failure it rejects with the last
   * lines of output. In both cases `onEnd` is first called with the full result.
   */
  run: (
    argv: readonly [string, ...string[]],
    variables?: Record<string, string>,
    onEnd?: (end: ProgramResult) => void,
  ) => Promise<string>;
}
