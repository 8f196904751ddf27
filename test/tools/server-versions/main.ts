/**
 * `npm run -s test:versions -- [VERSION ...] [--only NAME,NAME]`: the tests of the engines on real servers, and for PostgreSQL the
 * demo's `kill-primary`, on other versions than those that `npm test` runs on. One file at a time; ends with
 * tables, and with the names of the tests that failed or did not run. Ends with 1 when anything failed.
 */
import { spawnSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, dirname, join } from "node:path";
import { parseArgs } from "node:util";
import { POSTGRES_VARIABLE, findPostgres } from "../../support/harness/binaries.ts";
import { baseTestName, matchTestFiles as findTestFiles } from "../../support/runner/suites.ts";
import { BINLOG_VERSIONS, type BinlogVersion } from "./binlog.ts";
import { binDirectoryOf, isPrerelease, MAJORS, ON_PRERELEASE } from "./packages.ts";
import {
  outcomeOfFile,
  outcomeOfNoServer,
  outcomeOfScenario,
  outcomeOfServer,
  renderOutcomes,
  type Outcome,
  type Report,
  type Version,
} from "./outcome.ts";

const ROOT = join(import.meta.dirname, "../../..");
const NODE = process.execPath;
const ON_RELEASES = [
  "postgres/engine",
  "postgres/engine-files",
  "postgres/engine-switch",
  "postgres/restore-command",
  "postgres/archive-promotion",
  "postgres/archiver",
  "postgres/leftover-settings",
  "postgres/refused-start",
  "postgres/slow-stop",
  "postgres/refused-login",
  "postgres/standby-limits",
  "postgres/replay-conflicts",
  "postgres/slow-consumer",
  "postgres/dead-wal",
  "postgres/tail",
  "postgres/timeline-fork",
  "postgres/rebuild",
  "cluster/sync",
  "postgres/sync-set",
  "postgres/logins",
  "postgres/check",
  "postgres/old-primary",
  "postgres/disk",
  "postgres/wal-extent",
  "postgres/archive",
  "postgres/not-streaming",
  "postgres/archive-backlog",
  "postgres/bulk-load",
  "postgres/slots",
  "postgres/slow-replica",
  "postgres/conninfo",
  "postgres/promotion-wakes",
  "postgres/restore",
  "postgres/standby-feedback",
  "firewall/failover",
  "console/automatic",
  "console/switch",
].map(pathOf);
const FILES = [...new Set([...ON_RELEASES, ...ON_PRERELEASE.map(pathOf)])];
/** `--only` still accepts the names that these folders had before. */
const FORMER_NAMES = new Map([
  ["contract", "engine-contract"],
  ["histories", "moved-sessions"],
]);
const SCENARIO = "kill-primary";
const FILE_TIMEOUT_MS = 1_800_000;
const SCENARIO_TIMEOUT_MS = 300_000;

const { majors, binlogs, names } = orderOrExit();
build();
const outcomes: Outcome[] = [];
for (const major of majors) {
  try {
    const binDirectory = binDirectoryOf(major);
    process.stderr.write(`PostgreSQL ${major}: ${binDirectory}\n`);
    const environment = { ...process.env, [POSTGRES_VARIABLE]: binDirectory };
    outcomes.push(outcomeOfServer(major, findPostgres(environment).version));
    tryAll(major, environment);
  } catch (error) {
    outcomes.push(outcomeOfNoServer(major, { error: error as Error, names: names.filter(isOfPostgres) }));
  }
}
const tables = [outcomes, ...binlogs.map(tryBinlog)].filter(({ length }) => length > 0);
process.stdout.write(tables.map(renderOutcomes).join("\n"));
process.exitCode = tables.flat().some(({ failed }) => failed.length > 0) ? 1 : 0;

function tryAll(major: number, environment: NodeJS.ProcessEnv): void {
  for (const name of names.filter(isOfPostgres)) {
    const file = FILES.find((path) => nameOf(path) === name);
    if (file && !runsOn(major, file)) continue;
    const outcome = file ? testFile(major, file, environment) : playScenario(major, environment);
    process.stderr.write(`  ${name}: ${outcome.told}\n`);
    outcomes.push(outcome);
  }
}

function runsOn(major: number, file: string): boolean {
  return isPrerelease(major) ? ON_PRERELEASE.map(pathOf).includes(file) : ON_RELEASES.includes(file);
}

function pathOf(name: string): string {
  const [file] = findTestFiles([join("test/servers", `${name}.*`)]);
  if (file === undefined) throw new Error(`test/servers/ has no test ${name}`);
  return file;
}

function tryBinlog(version: BinlogVersion): Outcome[] {
  const files = filesOf(version).filter((file) => names.includes(nameOf(file)));
  if (files.length === 0) return [];
  try {
    const environment = { ...process.env, ...version.provide() };
    const server = outcomeOfServer(version.name, version.readVersion(environment));
    return [server, ...files.map((file) => testFile(version.name, file, environment))];
  } catch (error) {
    return [outcomeOfNoServer(version.name, { error: error as Error, names: files.map(nameOf) })];
  }
}

function filesOf({ files }: BinlogVersion): string[] {
  return files.map(pathOf);
}

/** A file that is called after its engine goes by its folder. */
function nameOf(file: string): string {
  const name = baseTestName(file);
  return ["postgres", "mariadb", "mysql"].includes(name) ? basename(dirname(file)) : name;
}

function isOfPostgres(name: string): boolean {
  return name === SCENARIO || FILES.some((file) => nameOf(file) === name);
}

function orderOrExit(): { majors: number[]; binlogs: BinlogVersion[]; names: string[] } {
  const every = [...new Set([...FILES, SCENARIO, ...BINLOG_VERSIONS.flatMap(filesOf)].map(nameOf))];
  const versions = [...MAJORS.map(String), ...BINLOG_VERSIONS.map(({ name }) => name)];
  const { values, positionals } = parseArgs({ allowPositionals: true, options: { only: { type: "string" } } });
  const wanted = values.only?.split(",").map((name) => FORMER_NAMES.get(name) ?? name) ?? every;
  const unknown = [
    ...positionals.filter((major) => !versions.includes(major)).map((major) => `version ${major}`),
    ...wanted.filter((name) => !every.includes(name)),
  ];
  if (unknown.length > 0) {
    process.stderr.write(
      `there is no ${unknown.join(", no ")}: give of ${versions.join(", ")}; --only of ${every.join(",")}\n`,
    );
    process.exit(2);
  }
  // `npm test` runs on the newest one.
  const chosen = positionals.length > 0 ? positionals : versions.filter((name) => name !== `${findPostgres().major}`);
  return {
    majors: wanted.some(isOfPostgres) ? MAJORS.filter((major) => chosen.includes(String(major))) : [],
    binlogs: BINLOG_VERSIONS.filter(({ name }) => chosen.includes(name)),
    names: every.filter((name) => wanted.includes(name)),
  };
}

function build(): void {
  for (const script of ["scripts/build/worker.mjs", "scripts/build/agent.mjs"]) {
    const { status } = spawnSync(NODE, [script], { cwd: ROOT, stdio: ["ignore", 2, 2] });
    if (status !== 0) throw new Error(`${script} failed: see above`);
  }
}

function testFile(major: Version, file: string, environment: NodeJS.ProcessEnv): Outcome {
  const scratch = mkdtempSync(join(tmpdir(), "interrex-versions-"));
  const report = join(scratch, "report.json");
  try {
    const words = [
      "run",
      "--project",
      "live",
      file,
      "--reporter=default",
      "--reporter=json",
      `--outputFile.json=${report}`,
    ];
    spawnSync(NODE, ["node_modules/vitest/vitest.mjs", ...words], {
      cwd: ROOT,
      env: environment,
      stdio: ["ignore", 2, 2],
      timeout: FILE_TIMEOUT_MS,
    });
    const written = existsSync(report) ? (JSON.parse(readFileSync(report, "utf8")) as Report) : null;
    return { ...outcomeOfFile(major, file, written), what: nameOf(file) };
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

function playScenario(major: number, environment: NodeJS.ProcessEnv): Outcome {
  const { status, stdout, stderr } = spawnSync(NODE, ["scripts/demo/main.ts", "--scenario", SCENARIO, "--json"], {
    cwd: ROOT,
    env: environment,
    encoding: "utf8",
    timeout: SCENARIO_TIMEOUT_MS,
  });
  return outcomeOfScenario({ major, scenario: SCENARIO, status, stdout, stderr });
}
