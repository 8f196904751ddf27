/** Reads the demo's command line. */
import { parseArgs, type ParseArgsConfig } from "node:util";
import { type EngineName } from "#shared/domain/position.ts";
import { ENGINES } from "#shared/domain/engines.ts";
import { SCENARIOS, type ScenarioName } from "../../test/support/harness/scenarios/scenario.ts";

/** `engine`: which database the cluster runs. */
export type DemoOptions = { engine: EngineName } & (
  | { kind: "help" }
  | { kind: "console" }
  | { kind: "script"; file: string; json: boolean }
  | {
      kind: "scenario";
      scenario: ScenarioName;
      runs: number;
      json: boolean;
      timeline: boolean;
      durability: "default" | "sync" | "async";
      writers: number | null;
      awayMs: number | null;
      door: boolean;
    }
);

/** An argument that cannot be used; the message names it, its value and the remedy. */
export class OptionsError extends Error {}

export const USAGE = `Usage: npm run demo [-- OPTIONS]

A whole dataservice on this machine: a coordinator, three database servers with their agents, a connector, and two
applications that write through it. Everything is in one temporary directory and is gone when the demo ends.

  (no options)          a console to play at
  --engine mariadb      MariaDB instead of PostgreSQL
  --engine mysql        MySQL instead of PostgreSQL
  --script FILE         run the console commands of FILE, and end with 0 or 1; scripts/demo/tour.rex is a tour
  --scenario NAME       measure one of
                        ${SCENARIOS.slice(0, 5).join(", ")},
                        ${SCENARIOS.slice(5).join(", ")}
  --json                nothing but JSON on stdout
  --help                this text

Only with --scenario:
  --away-s N            for how many seconds the coordinator of coordinator-away is away (default 600)
  --runs N              so many times, each on a fresh cluster (default 1)
  --async               let no commit wait for a replica
  --sync                let every commit wait for one replica, whatever the number of members
  --writers N           so many sessions write without a pause, instead of one with pauses
  --no-door             the same without lease firewalls
  --timeline            show where the milliseconds of each run go

A server that is not installed is fetched by micromamba, mamba, conda or apt-get into a cache: ~/.cache/interrex, or INTERREX_CACHE.
INTERREX_POSTGRES_BIN in the environment names the bin directory of a PostgreSQL, 13 to 18; by default the newest installed one runs.
INTERREX_MARIADB_BIN names the directory of mariadbd, if that is not /usr/sbin.
INTERREX_MYSQL_BIN names the directory of mysqld, if that is not /opt/interrex-mysql/bin.
`;

const MAX_RUNS = 1_000;
const MAX_WRITERS = 64;
const MAX_AWAY_S = 86_400;
const SPEC = {
  engine: { type: "string" },
  scenario: { type: "string" },
  runs: { type: "string" },
  writers: { type: "string" },
  "away-s": { type: "string" },
  script: { type: "string" },
  json: { type: "boolean" },
  timeline: { type: "boolean" },
  sync: { type: "boolean" },
  async: { type: "boolean" },
  "no-door": { type: "boolean" },
  help: { type: "boolean" },
} as const satisfies ParseArgsConfig["options"];

/** Reads the arguments; throws an OptionsError. */
export function parseOptions(args: readonly string[]): DemoOptions {
  const values = valuesOf(args);
  const { scenario, script, json = false, timeline = false, sync, async, help, runs, writers } = values;
  const door = values["no-door"] !== true;
  const away = values["away-s"];
  const engine = engineOf(values.engine ?? "postgres");
  if (help) return { kind: "help", engine };
  if (scenario !== undefined && script !== undefined)
    throw new OptionsError("--scenario and --script: give one of them");
  const misplaced = (["runs", "writers", "timeline", "sync", "async", "no-door"] as const).find(
    (name) => name in values,
  );
  if (scenario === undefined && misplaced)
    throw new OptionsError(`--${misplaced} belongs to --scenario: add one of ${SCENARIOS.join(", ")}`);
  if (sync && async) throw new OptionsError("--sync and --async: give one of them");
  if (away !== undefined && scenario !== "coordinator-away") {
    throw new OptionsError("--away-s belongs to --scenario coordinator-away: add it");
  }
  if (script !== undefined) return { kind: "script", engine, file: script, json };
  if (scenario === undefined) {
    if (json) throw new OptionsError("--json belongs to --scenario or --script: add one of them");
    return { kind: "console", engine };
  }
  return {
    kind: "scenario",
    engine,
    scenario: scenarioOf(scenario),
    runs: countOf("runs", runs ?? "1", MAX_RUNS),
    writers: writers === undefined ? null : countOf("writers", writers, MAX_WRITERS),
    awayMs: away === undefined ? null : countOf("away-s", away, MAX_AWAY_S) * 1_000,
    json,
    timeline,
    durability: sync ? "sync" : async ? "async" : "default",
    door,
  };
}

function valuesOf(args: readonly string[]) {
  try {
    return parseArgs({ args: [...args], options: SPEC, strict: true, allowPositionals: false }).values;
  } catch (error) {
    throw new OptionsError(`${(error as Error).message.split(". ")[0]}: see --help`);
  }
}

function engineOf(text: string): EngineName {
  const names = Object.keys(ENGINES) as EngineName[];
  const engine = names.find((name) => name === text);
  if (engine === undefined) throw new OptionsError(`--engine is '${text}': give one of ${names.join(", ")}`);
  return engine;
}

function scenarioOf(text: string): ScenarioName {
  const scenario = SCENARIOS.find((name) => name === text);
  if (!scenario) throw new OptionsError(`--scenario is '${text}': give one of ${SCENARIOS.join(", ")}`);
  return scenario;
}

function countOf(option: "runs" | "writers" | "away-s", text: string, most: number): number {
  const count = Number(text);
  if (!/^\d+$/.test(text) || count < 1 || count > most) {
    throw new OptionsError(`--${option} is '${text}': give a whole number, 1 to ${most}`);
  }
  return count;
}
