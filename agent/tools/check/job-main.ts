/**
 * The child process in which a running agent checks its host. It is started by `agent/member/jobs/check.ts`, and prints
 * the results as JSON.
 */
import { createInterface } from "node:readline";
import type { CheckJobInput } from "../../member/jobs/check.ts";
import { checkResults } from "./results.ts";

function print(results: unknown): void {
  process.stdout.write(JSON.stringify(results), () => process.exit(0));
}

function fail(error: unknown): never {
  process.stderr.write(String(error));
  process.exit(1);
}

createInterface({ input: process.stdin })
  .once("line", (line) => void checkResults(JSON.parse(line) as CheckJobInput).then(print, fail))
  .once("close", () => process.exit(0));
