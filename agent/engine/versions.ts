/**
 * The server versions that the tests have run on. The agent's warning, `npm run test:versions` and the table in
 * docs/reference/versions.md all come from this list. A version that is not listed is accepted or refused by its
 * features. Only setup and `--check` do that for MariaDB and MySQL: the agent itself refuses neither for its version.
 * Spec: FOUND-7
 */
import { ENGINES } from "#shared/domain/engines.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { failing, type CheckFinding, warning } from "./requirements.ts";

export interface TestedVersion {
  engine: EngineName;
  series: string;
  /** The release that was tested. */
  release: string;
  from: "conda-forge" | "Debian 12" | "Debian 13" | "Debian unstable" | "Debian experimental";
  /** The npm scripts that run on it. */
  suites: readonly ("test:all" | "test:hosts" | "test:versions")[];
  /** The series has changed since this release, or may still change, so the agent warns anyway. */
  isPrerelease?: true;
}

const VERSION_SUITE = ["test:versions"] as const;

export const TESTED_VERSIONS: readonly TestedVersion[] = [
  { engine: "postgres", series: "13", release: "13.23", from: "conda-forge", suites: VERSION_SUITE },
  { engine: "postgres", series: "14", release: "14.23", from: "conda-forge", suites: VERSION_SUITE },
  { engine: "postgres", series: "15", release: "15.18", from: "Debian 12", suites: VERSION_SUITE },
  { engine: "postgres", series: "16", release: "16.14", from: "conda-forge", suites: VERSION_SUITE },
  { engine: "postgres", series: "17", release: "17.10", from: "conda-forge", suites: ["test:hosts", ...VERSION_SUITE] },
  { engine: "postgres", series: "18", release: "18.6", from: "conda-forge", suites: ["test:all"] },
  {
    engine: "postgres",
    series: "19",
    release: "19rc1",
    from: "Debian experimental",
    suites: VERSION_SUITE,
    isPrerelease: true,
  },
  { engine: "mariadb", series: "10.11", release: "10.11.19", from: "Debian 12", suites: ["test:all"] },
  { engine: "mariadb", series: "11.8", release: "11.8.9", from: "Debian 13", suites: ["test:hosts", ...VERSION_SUITE] },
  { engine: "mysql", series: "8.0", release: "8.0.33", from: "conda-forge", suites: VERSION_SUITE },
  { engine: "mysql", series: "8.4", release: "8.4.2", from: "conda-forge", suites: ["test:all", ...VERSION_SUITE] },
  { engine: "mysql", series: "9.6", release: "9.6.0", from: "conda-forge", suites: VERSION_SUITE },
  { engine: "mysql", series: "9.7", release: "9.7.4", from: "Debian unstable", suites: VERSION_SUITE },
];

const PAGE = "docs/reference/versions.md";

/** The behaviour that Interrex can only know by testing a version. */
const ASSUMED_BEHAVIOUR: Readonly<Record<EngineName, string>> = {
  postgres: "what a crash leaves in its WAL and what a kept session must carry",
  mariadb: "what its relay log keeps, when a commit stops waiting for a replica and what a kept session must carry",
  mysql: "what its relay log keeps, when a commit stops waiting for a replica and what a kept session must carry",
};

export function isTestedVersion(engine: EngineName, series: string): boolean {
  return TESTED_VERSIONS.some((each) => each.engine === engine && each.series === series && !each.isPrerelease);
}

/** `found` is the server's name and version. */
export function untestedVersion(engine: EngineName, found: string): CheckFinding {
  return warning(
    `${found} is not among the tried versions. It is used, but ${ASSUMED_BEHAVIOUR[engine]} are assumed to be as in those versions`,
    `rehearse a switch and a failover before you rely on it (${PAGE})`,
  );
}

/** `missing` lists the missing features, each with its kind, as in `the variable read_only`. */
export function missingFeatures(engine: EngineName, found: string, missing: readonly string[]): CheckFinding {
  return unusableVersion(engine, `${found} lacks ${missing.join(", ")}`);
}

export function unusableVersion(engine: EngineName, found: string): CheckFinding {
  const series = TESTED_VERSIONS.filter((each) => each.engine === engine && !each.isPrerelease).map(
    (each) => each.series,
  );
  return failing(found, `use ${ENGINES[engine].title} ${series.slice(0, -1).join(", ")} or ${series.at(-1)}`);
}
