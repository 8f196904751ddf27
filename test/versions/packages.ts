/** Where the servers of each version come from: what is installed with all its programs, else conda-forge's. */
import { join } from "node:path";
import { allPostgres } from "../../harness/binaries.ts";
import { fromConda } from "../../harness/fetch/conda.mjs";

/** Exact, so that two runs are of the same servers. */
const PACKAGES = new Map([
  [13, "13.23"],
  [14, "14.23"],
  [15, "15.18"],
  [16, "16.14"],
  [17, "17.10"],
  [18, "18.6"],
]);

export const MAJORS = [...PACKAGES.keys()];

/** The `bin` directory of a version's server; fetched when there is none yet. Throws when it cannot be had. */
export function binDirectoryOf(major: number): string {
  const installed = allPostgres().find((each) => each.major === major);
  if (installed) return installed.binDirectory;
  const version = PACKAGES.get(major);
  if (version === undefined) throw new Error(`version ${major}: there is none of ${MAJORS.join(", ")}`);
  return join(fromConda(`postgresql=${version}`), "bin");
}
