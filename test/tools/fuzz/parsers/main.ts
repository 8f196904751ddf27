/** `npm run fuzz -- [--minutes N] [--seed FIRST] [--only PARSER,...] [--seconds FOR_A_CASE]`. All get the same time. A parser is left out after its first failure. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { allTargets, checkCase } from "./check.ts";

const PROGRESS_EVERY_MS = 60_000;

const { values } = parseArgs({
  options: {
    minutes: { type: "string", default: "1" },
    seed: { type: "string", default: "1" },
    seconds: { type: "string", default: "300" },
    only: { type: "string" },
  },
});
const directory = mkdtempSync(join(tmpdir(), "interrex-fuzz-"));
const runs = Object.entries(allTargets(directory))
  .filter(([name]) => values.only?.split(",").includes(name) ?? true)
  .map(([name, target]) => ({ name, target, cases: 0, spentMs: 0, worstMsPerMiB: 0, worstSeed: 0, hasFailed: false }));
const endMs = performance.now() + Number(values.minutes) * 60_000;
let progressMs = performance.now() + PROGRESS_EVERY_MS;
while (performance.now() < endMs) {
  const [run] = runs.filter(({ hasFailed }) => !hasFailed).toSorted((a, b) => a.spentMs - b.spentMs);
  if (!run) break;
  const [seed, beganMs] = [Number(values.seed) + run.cases, performance.now()];
  const ms = await checkCase(run.target, seed, Number(values.seconds) * 1_000).catch((error: Error) => {
    console.error(`${run.name}: ${error.message}`);
    run.hasFailed = true;
    return 0;
  });
  run.cases += 1;
  run.spentMs += performance.now() - beganMs;
  if (ms > run.worstMsPerMiB) [run.worstMsPerMiB, run.worstSeed] = [Math.round(ms), seed];
  if (performance.now() < progressMs) continue;
  progressMs += PROGRESS_EVERY_MS;
  console.error(`${runs.reduce((sum, { cases }) => sum + cases, 0)} cases`);
}
rmSync(directory, { recursive: true });
console.table(runs, ["name", "cases", "worstMsPerMiB", "worstSeed", "hasFailed"]);
console.log(`${Math.round(process.cpuUsage().user / 1e6)} s of processor time`);
process.exit(runs.length === 0 || runs.some(({ hasFailed }) => hasFailed) ? 1 : 0);
