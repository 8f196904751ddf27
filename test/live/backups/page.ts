/** Types the commands of the manual's page on point-in-time recovery. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { jobOf } from "../../../agent/backup/job.ts";
import { demoAccount } from "../../../harness/postgres.ts";
import { ROOT } from "../../runner/suites.ts";

const TIMEOUT_MS = 180_000;

/** The shell commands under a heading, block by block, without the blocks that only give example values. */
export function blocksOf(heading: string): string[] {
  const page = readFileSync(join(ROOT, "docs/operate/point-in-time.md"), "utf8");
  const section = page.split(/^## /m).find((text) => text.startsWith(`${heading}\n`)) ?? "";
  const blocks = section.match(/(?<=```sh\n)[^]*?(?=```)/g);
  if (!blocks) throw new Error(`the page has no commands under "${heading}"`);
  return blocks.filter((block) => !/^(?:[A-Z]+=.*\n)+$/.test(block));
}

/** In one shell of the server's account. Rejects at the first that fails. */
export async function type(blocks: string[], variables: Record<string, string> = {}): Promise<string> {
  const job = jobOf(await demoAccount(), AbortSignal.timeout(TIMEOUT_MS));
  return job.run(["bash", "-euc", blocks.join("\n")], variables);
}
