/** `npm run test:times`: records the times of the test files that have passed in this checkout. */
import { writeFileSync } from "node:fs";
import { Journal } from "./journal.ts";
import { suites } from "./suites.ts";
import { RECORDED_SECONDS, TIMES_FILE } from "./times.ts";

const measured = new Map(new Journal().passed.map(({ file, ms }) => [file, Math.max(1, Math.round(ms / 1_000))]));
const { all } = suites();
const times = all.map((file) => [file, measured.get(file) ?? RECORDED_SECONDS[file]] as const);
writeFileSync(TIMES_FILE, `${JSON.stringify(Object.fromEntries(times), null, 2)}\n`);
const unknown = times.filter(([, seconds]) => seconds === undefined);
console.log(`${measured.size} times recorded. ${unknown.length} of ${all.length} files have none.`);
