/**
 * Measures `backup`, `backup verify --here` and `backup restore` of one server beside the bare tools, in turns.
 * `node scripts/run.mjs test/tools/bench/backups.ts [--engine postgres|mariadb|mysql] [--megabytes N] [--runs N]`. The temporary directory
 * needs room for five times the data.
 */
import {
  appendFileSync,
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { makeJob } from "../../../agent/os/job.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { allPostgres } from "../../support/harness/binaries.ts";
import { DATASERVICE, type StartOptions } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { AGENT, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { demoAccount, type RealMember } from "../../support/harness/postgres.ts";
import { runRex } from "../../support/harness/rex.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { BARE, SYNC_COPY } from "./backups/bare.ts";
import { buildAgent } from "../../support/harness/build-agent.ts";

const STEP_MS = 4 * 3_600_000;
const POLL_LIMITS = { deadlineMs: STEP_MS, everyMs: 100, isMeasured: true };
/** Of a kilobyte each. */
const ROWS_AT_ONCE = 10_000;
const MYSQL_CLIENTS = "/opt/interrex-mysql-client/bin";

const { values } = parseArgs({
  options: {
    engine: { type: "string", default: "postgres" },
    megabytes: { type: "string", default: "1000" },
    runs: { type: "string", default: "3" },
  },
});
const [megabytes, runs] = [Number(values.megabytes), Number(values.runs)];
if (!(megabytes >= 1 && runs >= 1)) throw new Error("--megabytes and --runs take numbers from 1");
// A distribution's pgBackRest may know no newer server than the distribution's own.
const oldest = { ...POSTGRES, prepare: () => allPostgres().at(-1) ?? POSTGRES.prepare() };
const database = [oldest, MARIADB, MYSQL].find(({ engine }) => engine === values.engine);
if (!database) throw new Error(`--engine ${values.engine}: use postgres, mariadb or mysql`);
const isPostgres = database === oldest;

buildAgent();
const stage = await Stage.open(console.log, database);
const at = (name: string) => join(stage.tempdir, "storage", name);
const seconds = new Map<string, number[]>();
let consolePeakKiB = 0;

try {
  for (const name of ["", "backups"]) makeShared(at(name));
  const { binDirectory } = await stage.pristine();
  const path = [binDirectory, MYSQL_CLIENTS, process.env["PATH"]].join(":");
  process.env["PATH"] = path;
  const options = isPostgres ? withPgbackrest() : withDirectory(database.engine);
  const cluster = await stage.cluster({ count: 1, ...options });
  await cluster.untilOnline();
  const host = cluster.host("db1");
  const { member } = host.plan.server!;
  const bare = BARE[database.engine];
  writeFileSync(at("filling.sql"), filling());
  await shell(`${bare.client} <${at("filling.sql")}; sync`, member);
  const local = ["--agent-config", host.configPath];
  for (let run = 0; run < runs; run += 1) {
    await timed("bare backup", () => shell(bare.backup, member));
    await timed("backup", async () => {
      const { id } = await cluster.client.beginBackup(DATASERVICE, {});
      await until("the backup", POLL_LIMITS, async () => {
        const made = (await cluster.client.backups(DATASERVICE)).find((each) => each.id === id);
        if (made?.state === "failed") throw new Error(made.detail);
        return made?.state === "done";
      });
    });
    await inScratch(() => timed("bare restore", () => shell(`${bare.restore}\n${SYNC_COPY}`, member)));
    await inScratch(() => timed("restore", () => rex(["restore", "--to", "latest", "--into", at("into"), ...local])));
    await timed("bare verify", () => inScratch(() => shell(`${bare.restore}\n${bare.check}`, member)));
    await timed("verify", () => rex(["verify", "--here", ...local]));
    const made = readdirSync(at("backups")).flatMap((name) => (name.endsWith("Z-db1") ? at(`backups/${name}`) : []));
    for (const directory of [at("bare"), ...made]) rmSync(directory, { recursive: true, force: true });
  }
  console.log(`${database.title}, ${megabytes} MB, medians of ${runs} runs`);
  for (const step of ["backup", "restore", "verify"]) {
    const [own, theirs] = [medianOf(step), medianOf(`bare ${step}`)];
    console.log(`${step}: ${own.toFixed(1)} s, bare ${theirs.toFixed(1)} s, ratio ${(own / theirs).toFixed(2)}`);
  }
  const [agent, rest] = [peakKiB(host.agentPid ?? 0), consolePeakKiB].map((kib) => (kib / 1_024).toFixed(0));
  console.log(`peak resident memory: ${agent} MiB of the agent, ${rest} MiB of the console that restores and verifies`);
} finally {
  await endCopy();
  await stage.end();
}

function withDirectory(engine: string): StartOptions {
  const tool = engine === "mysql" ? "clone" : "mariadb-backup";
  return { server: { backup_tool: tool, backup_directory: at("backups") } };
}

function withPgbackrest(): StartOptions {
  const file = at("pgbackrest.conf");
  return {
    server: { backup_tool: "pgbackrest", backup_stanza: "alpha", backup_config_file: file },
    startServers: async (members, pristine) => {
      const [member] = members as [RealMember];
      const { dataDirectory, socketDirectory, port } = member;
      const places = ["repo1", "lock", "spool"].map((name) => `${name}-path=${at(name)}`);
      const how = [
        "repo1-retention-full=1",
        "repo1-bundle=y",
        "compress-type=lz4",
        "log-level-file=off",
        "archive-timeout=1700",
      ];
      const own = [
        `pg1-path=${dataDirectory}`,
        `pg1-socket-path=${socketDirectory}`,
        `pg1-port=${port}`,
        "pg1-user=postgres",
      ];
      writeFileSync(file, ["[global]", ...places, ...how, "[alpha]", ...own, ""].join("\n"));
      const command = `pgbackrest --config=${file} --stanza=alpha archive-push %p`;
      appendFileSync(join(dataDirectory, "postgresql.conf"), `archive_mode = on\narchive_command = '${command}'\n`);
      await shell("pgbackrest --stanza=alpha --no-online stanza-create", member);
      await startReadOnly(members, pristine);
    },
  };
}

/** Hexadecimal digits that repeat after 10 MB, which is further than lz4 looks back. No recovery needs the log of this. */
function filling(): string {
  const body = Array.from({ length: 30 }, (_, part) => `md5(concat(n, '-${part}'))`).join();
  const firsts = Array.from({ length: Math.ceil((megabytes * 1_000) / ROWS_AT_ONCE) }, (_, n) => n * ROWS_AT_ONCE);
  const statements = [
    "CREATE TABLE digits (n int PRIMARY KEY, body varchar(1000))",
    `INSERT INTO digits (n) VALUES ${Array.from({ length: ROWS_AT_ONCE }, (_, n) => `(${n})`).join()}`,
    `UPDATE digits SET body = concat(${body})`,
    "CREATE TABLE filling (id int PRIMARY KEY, body varchar(1000))",
    ...(isPostgres ? [] : ["SET sql_log_bin = 0"]),
    ...firsts.map(
      (first) => `INSERT INTO filling SELECT ${first} + n, body FROM digits WHERE ${first} + n < ${megabytes * 1_000}`,
    ),
  ];
  return `${statements.join(";\n")};\n`;
}

async function shell(script: string, member: RealMember): Promise<void> {
  await makeJob(await demoAccount(), AbortSignal.timeout(STEP_MS)).run(["bash", "-euc", script], {
    PGBACKREST_CONFIG: at("pgbackrest.conf"),
    OPTION_FILE: optionFilePath(member),
    SOCKET: getSocketPath(member),
    PGHOST: member.socketDirectory,
    PGPORT: String(member.port),
    AGENT,
    BACKUP: at("bare"),
    INTO: at("into"),
  });
}

async function rex(words: string[]): Promise<void> {
  const sampling = setInterval(() => {
    const children = procFile(process.pid, `task/${process.pid}/children`).split(" ").map(Number);
    const consoles = children.filter((pid) => procFile(pid, "cmdline").split("\0").includes("backup"));
    consolePeakKiB = Math.max(consolePeakKiB, ...consoles.map(peakKiB));
  }, 500);
  const { status, stdout, stderr } = await runRex(["backup", ...words], { timeoutMs: STEP_MS });
  clearInterval(sampling);
  if (status !== 0) throw new Error(`backup ${words.join(" ")}: ${stdout}${stderr}`);
}

async function inScratch(work: () => Promise<void>): Promise<void> {
  makeShared(at("into"));
  await work();
  await endCopy();
}

async function endCopy(): Promise<void> {
  await until("the end of the restored server", POLL_LIMITS, () => {
    const pids = existsSync(at("into/data")) ? serverProcesses(at("into/data")) : [];
    // PostgreSQL removes its shared memory only if it may end by itself.
    try {
      for (const pid of pids) process.kill(pid, isPostgres ? "SIGQUIT" : "SIGKILL");
    } catch {
      // One has ended meanwhile. The others get their signal the next time.
    }
    return pids.length === 0 || notYet(`processes ${pids.join(", ")}`);
  });
  rmSync(at("into"), { recursive: true, force: true });
}

async function timed(step: string, work: () => Promise<void>): Promise<void> {
  const beganMs = performance.now();
  await work();
  const took = (performance.now() - beganMs) / 1_000;
  seconds.set(step, [...(seconds.get(step) ?? []), took]);
  console.error(`${step}: ${took.toFixed(1)} s`);
}

function medianOf(step: string): number {
  const sorted = (seconds.get(step) ?? []).toSorted((a, b) => a - b);
  return ((sorted[(sorted.length - 1) >> 1] ?? 0) + (sorted[sorted.length >> 1] ?? 0)) / 2;
}

function peakKiB(pid: number): number {
  return Number(/VmHWM:\s+(\d+)/.exec(procFile(pid, "status"))?.[1] ?? 0);
}

/** Empty if the process has ended. */
function procFile(pid: number, name: string): string {
  try {
    return readFileSync(`/proc/${pid}/${name}`, "utf8");
  } catch {
    return "";
  }
}

function makeShared(path: string): void {
  mkdirSync(path);
  chmodSync(path, 0o777);
}
