/** Where the servers of each version come from: what is installed with all its programs, else what the list of tried versions names. */
import { join } from "node:path";
import { TESTED_VERSIONS } from "../../../agent/engine/versions.ts";
import { allPostgres } from "../../support/harness/binaries.ts";
import { fromConda } from "../../../scripts/fetch/conda.mjs";
import { postgresOfUnstable } from "../../support/harness/versions.ts";

const VERSIONS = TESTED_VERSIONS.filter(({ engine }) => engine === "postgres");

export const MAJORS = VERSIONS.map(({ series }) => Number(series));

/** Other files expect texts and defaults of released versions. Paths under test/servers/, without their ending. */
export const ON_PRERELEASE = [
  "engine-contract/postgres",
  "guarantees/postgres",
  "moved-sessions/postgres",
  "postgres/check",
  "postgres/dead-wal",
  "postgres/engine-switch",
  "postgres/tail",
];

export function isPrerelease(major: number): boolean {
  return VERSIONS.some((each) => each.series === String(major) && each.isPrerelease);
}

/** The `bin` directory of a version's server; fetched when there is none yet. Throws when it cannot be had. */
export function binDirectoryOf(major: number): string {
  const installed = allPostgres().find((each) => each.major === major);
  if (installed) return installed.binDirectory;
  const tried = VERSIONS.find(({ series }) => series === String(major));
  if (tried === undefined) throw new Error(`version ${major}: there is none of ${MAJORS.join(", ")}`);
  if (tried.from === "Debian experimental") return postgresOfUnstable(tried.series);
  return join(fromConda(`postgresql=${tried.release}`), "bin");
}
