/**
 * `rex agent --check` as a job. A process of its own does it: the agent keeps its memory and its event loop, and can cancel
 * the check at any moment.
 */
import { PassThrough } from "node:stream";
import { fileURLToPath } from "node:url";
import { CHECK_TIMEOUT_MS } from "#shared/domain/host-check.ts";
import { zCheckResults } from "#shared/protocol/wire.ts";
import type { AgentConfig } from "../../config/config.ts";
import type { Work } from "./runner.ts";
import { Deadline } from "../../os/deadline.ts";
import { lastOutput, run } from "../../os/programs.ts";
import { pause } from "../../os/wait.ts";
import { compileCache } from "../../process/compile-cache.ts";

const PROGRAM = fileURLToPath(
  new URL(import.meta.url.endsWith(".ts") ? "../../tools/check/job-main.ts" : "check.cjs", import.meta.url),
);

/** What the process reads from its standard input, as one line of JSON. It exits when that input closes. */
export interface CheckOrder {
  /** What the agent runs with, and the file that it has read that from. */
  config: AgentConfig;
  configPath: string;
  /** Whether the agent has its high priority, which the check does not inherit. */
  isAhead: boolean;
}

/** It holds no lock, and must run also while a task does not end: it may say why. Spec: VALIDATE-1 */
export function checkWork(order: CheckOrder): Work {
  return {
    isRepeatable: true,
    yieldsTo: () => false,
    run: async ({ signal }) => {
      // The rest of the reply comes first.
      await pause(0);
      signal.throwIfAborted();
      const cache = compileCache();
      const env = { ...process.env, ...(cache !== undefined && { NODE_COMPILE_CACHE: cache }) };
      const stdin = new PassThrough();
      stdin.write(`${JSON.stringify(order)}\n`);
      const command = () => ({ file: process.execPath, args: [PROGRAM], env });
      const end = await run({
        command,
        workingDirectory: "/",
        stdin,
        signal,
        deadline: new Deadline(CHECK_TIMEOUT_MS),
      });
      signal.throwIfAborted();
      if (!end.ok) throw new Error(`${lastOutput(end)}: \`rex agent --check\` runs it by hand`);
      return { results: zCheckResults.parse(JSON.parse(end.stdout)) };
    },
  };
}
