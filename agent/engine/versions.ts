/**
 * The server versions that the tests have run on. The agent's warning, `npm run test:versions` and the table in
 * docs/reference/versions.md all come from this list. A version that is not listed is accepted or refused by its
 * features. Spec: FOUND-7
 */
import { ENGINES } from "#shared/domain/engines.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { failing, type Verdict, warning } from "./requirements.ts";

export interface Tried {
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

const SOME = ["test:versions"] as const;

export const TRIED: readonly Tried[] = [
  { engine: "postgres", series: "13", release: "13.23", from: "conda-forge", suites: SOME },
  { engine: "postgres", series: "14", release: "14.23", from: "conda-forge", suites: SOME },
  { engine: "postgres", series: "15", release: "15.18", from: "Debian 12", suites: SOME },
  { engine: "postgres", series: "16", release: "16.14", from: "conda-forge", suites: SOME },
  { engine: "postgres", series: "17", release: "17.10", from: "conda-forge", suites: ["test:hosts", ...SOME] },
  { engine: "postgres", series: "18", release: "18.6", from: "conda-forge", suites: ["test:all"] },
  { engine: "postgres", series: "19", release: "19rc1", from: "Debian experimental", suites: SOME, isPrerelease: true },
  { engine: "mariadb", series: "10.11", release: "10.11.19", from: "Debian 12", suites: ["test:all"] },
  { engine: "mariadb", series: "11.8", release: "11.8.9", from: "Debian 13", suites: ["test:hosts", ...SOME] },
  { engine: "mysql", series: "8.0", release: "8.0.33", from: "conda-forge", suites: SOME },
  { engine: "mysql", series: "8.4", release: "8.4.2", from: "conda-forge", suites: ["test:all", ...SOME] },
  { engine: "mysql", series: "9.6", release: "9.6.0", from: "conda-forge", suites: SOME },
  { engine: "mysql", series: "9.7", release: "9.7.4", from: "Debian unstable", suites: SOME },
];

const PAGE = "docs/reference/versions.md";

/** The behaviour that Interrex can only know by testing a version. */
const UNPROVEN: Readonly<Record<EngineName, string>> = {
  postgres: "what a crash leaves in its WAL and what a kept session must carry",
  mariadb: "what its relay log keeps, when a commit stops waiting for a replica and what a kept session must carry",
  mysql: "what its relay log keeps, when a commit stops waiting for a replica and what a kept session must carry",
};

export function isTried(engine: EngineName, series: string): boolean {
  return TRIED.some((each) => each.engine === engine && each.series === series && !each.isPrerelease);
}

/** `found` is the server's name and version. */
export function untried(engine: EngineName, found: string): Verdict {
  return warning(
    `${found} is not among the tried versions. It is used, but ${UNPROVEN[engine]} are assumed to be as in those versions`,
    `rehearse a switch and a failover before you rely on it (${PAGE})`,
  );
}

/** `missing` lists the missing features, each with its kind, as in `the variable read_only`. */
export function lacking(engine: EngineName, found: string, lacks: readonly string[]): Verdict {
  return unusable(engine, `${found} lacks ${lacks.join(", ")}`);
}

export function unusable(engine: EngineName, found: string): Verdict {
  const series = TRIED.filter((each) => each.engine === engine && !each.isPrerelease).map((each) => each.series);
  return failing(found, `use ${ENGINES[engine].title} ${series.slice(0, -1).join(", ")} or ${series.at(-1)}`);
}
