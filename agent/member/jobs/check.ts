/**
 * Runs `rex agent --check` as a job. It runs in a separate process, so that it uses neither the agent's memory nor its
 * event loop, and can be cancelled at any time.
 */
import { PassThrough } from "node:stream";
import { fileURLToPath } from "node:url";
import { CHECK_TIMEOUT_MS } from "#shared/domain/host-check.ts";
import type { AgentConfig } from "../../config/config.ts";
import type { JobDefinition } from "./runner.ts";
import { Deadline } from "../../os/deadline.ts";
import { formatLastOutput, run } from "../../os/programs.ts";
import { pause } from "../../os/wait.ts";
import { getCompileCacheDirectory } from "../../process/compile-cache.ts";
import { zCheckResults } from "#shared/domain/wire/jobs.ts";

const PROGRAM = fileURLToPath(
  new URL(import.meta.url.endsWith(".ts") ? "../../tools/check/job-main.ts" : "check.cjs", import.meta.url),
);

/** What the process reads from its standard input, as one line of JSON. It exits when that input closes. */
export interface CheckJobInput {
  /** The agent's running configuration, and the file that it was read from. */
  config: AgentConfig;
  configPath: string;
  /** Whether the agent has its high priority, which the check does not inherit. */
  isAhead: boolean;
}

/**
 * Defines the job that checks this host. It holds no lock, and no engine task cancels it, because it may be needed to
 * explain why a task is stuck. Spec: VALIDATE-1
 */
export function checkWork(input: CheckJobInput): JobDefinition {
  return {
    isRepeatable: true,
    yieldsTo: () => false,
    run: async ({ signal }) => {
      // Yields first, so that the rest of the coordinator's reply is handled before the process starts.
      await pause(0);
      signal.throwIfAborted();
      const cache = getCompileCacheDirectory();
      const env = { ...process.env, ...(cache !== undefined && { NODE_COMPILE_CACHE: cache }) };
      const stdin = new PassThrough();
      stdin.write(`${JSON.stringify(input)}\n`);
      const command = () => ({ file: process.execPath, args: [PROGRAM], env });
      const end = await run({
        command,
        workingDirectory: "/",
        stdin,
        signal,
        deadline: new Deadline(CHECK_TIMEOUT_MS),
      });
      signal.throwIfAborted();
      if (!end.ok) throw new Error(`${formatLastOutput(end)}: \`rex agent --check\` runs it by hand`);
      return { results: zCheckResults.parse(JSON.parse(end.stdout)) };
    },
  };
}
