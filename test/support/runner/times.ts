/** How long each test file takes on two cores, as `npm run test:times` has recorded it. */
import { readFileSync } from "node:fs";
import { join } from "node:path";

export const TIMES_FILE = join(import.meta.dirname, "times.json");

export const RECORDED_SECONDS = JSON.parse(readFileSync(TIMES_FILE, "utf8")) as Readonly<Record<string, number>>;

/** Estimates for files without a recorded time, by path prefix. */
const ASSUMED_SECONDS = [
  ["test/system/hosts/", 360],
  ["test/system/containers/", 360],
  ["test/system/packages/", 120],
  ["test/servers/", 50],
  ["test/sim/", 50],
] as const;

export function estimateSeconds(file: string): number {
  return RECORDED_SECONDS[file] ?? ASSUMED_SECONDS.find(([start]) => file.startsWith(start))?.[1] ?? 1;
}
