/**
 * A disk fills while clients write: on the primary, on a replica or on all members, and under the data, the log or both.
 * The operator makes room again.
 * Spec: FENCE-10
 */
import { appendFileSync, chownSync, mkdirSync, renameSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineName } from "#shared/domain/position.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { STATE_DIRECTORY } from "../../../support/harness/agent-config.ts";
import { DATASERVICE, FIRST_PRIMARY } from "../../../support/harness/cluster.ts";
import { withClient } from "../../../support/harness/database.ts";
import { optionFilePath } from "../../../support/harness/mariadb.ts";
import type { RealMember } from "../../../support/harness/postgres.ts";
import type { Pristine } from "../../../support/harness/pristine.ts";
import { fillDisk, fillHoles, makeRoom, moveToDisk, run } from "../../../support/servers/disks.ts";
import { type Case, type Cleanup, type Fault, Finding } from "../case.ts";
import type { Testbed } from "../testbed.ts";
import { findConnectorPort } from "../writer.ts";

const ENGINES: readonly EngineName[] = ["postgres", "mariadb", "mysql"];
/** There is room for a clone beside the data directory. */
const DISK_MIB = 1_024;
/** Long enough for the coordinator to replace a primary that hangs. */
const FULL_MS = DEFAULT_SETTINGS.stallMs + 12_000;
/** Together these rows need more than one WAL segment, and more than a tablespace has allocated in advance. */
const BULK = { rows: 48, rowBytes: 524_288, pauseMs: 100, timeoutMs: 2_000 };
const STALL_CAUSES = /commit-stalled|not-accepting|disk-full/;

interface Scenario {
  /** `two`: the primary and one of two replicas. */
  who: "primary" | "replica" | "two" | "all";
  /** `host`: the data, the log, and the agent's state. */
  what: "data" | "log" | "both" | "host";
  /** The servers are killed while their disks are full, and may not start again until there is room. */
  isKilled?: boolean;
}

const SCENARIOS: Scenario[] = [
  ...(["primary", "replica", "all"] as const).flatMap((who) =>
    (["data", "log", "both"] as const).map((what) => ({ who, what })),
  ),
  { who: "two", what: "both" },
  { who: "primary", what: "host" },
  { who: "all", what: "host" },
  { who: "primary", what: "both", isKilled: true },
  { who: "all", what: "both", isKilled: true },
];

export const CASES: Case[] = SCENARIOS.map((scenario) => ({
  name: `disk/${scenario.isKilled ? "killed" : "full"}/${scenario.who}/${scenario.what}`,
  engines: ENGINES,
  needs: scenario.who === "two" ? { members: 3 } : {},
  setup: { beforeStart: (members, pristine) => mountDisks(affected(members, scenario), scenario, pristine) },
  inject: (testbed) => inject(testbed, scenario),
}));

function affected(members: readonly RealMember[], { who }: Scenario): RealMember[] {
  if (who === "all") return [...members];
  if (who === "two") return members.slice(0, 2);
  return members.filter(({ name }) => (name === FIRST_PRIMARY) === (who === "primary")).slice(0, 1);
}

function homeDirectory({ dataDirectory }: RealMember): string {
  return dirname(dataDirectory);
}

function logDirectory(member: RealMember): string {
  return `${homeDirectory(member)}-log`;
}

function mountPoint(member: RealMember, { what }: Pick<Scenario, "what">): string {
  return what === "log" ? logDirectory(member) : homeDirectory(member);
}

export function mountDisks(
  members: readonly RealMember[],
  scenario: Pick<Scenario, "what">,
  pristine: Pristine,
  mib = DISK_MIB,
): Cleanup {
  const mounted: string[] = [];
  // The files of a killed server are closed a moment after its end.
  const unmount = (): void => mounted.splice(0).forEach((mount) => run("umount", "--lazy", mount));
  // A dataservice that fails to start is given no cleanup.
  process.once("exit", unmount);
  for (const member of members) {
    moveErrorLog(member, pristine);
    if (scenario.what === "data" || scenario.what === "log") moveLog(member, pristine);
    if (scenario.what === "host") moveAgentState(member);
    const mount = mountPoint(member, scenario);
    moveToDisk(mount, { mib, image: `${mount}.img` });
    mounted.push(mount);
    fillHoles(mount);
  }
  return () => {
    process.off("exit", unmount);
    unmount();
  };
}

/** The error log stays on the machine's disk, as under /var/log. */
function moveErrorLog(member: RealMember, { account }: Pristine): void {
  const file = `${homeDirectory(member)}-server.log`;
  writeFileSync(file, "");
  if (account) chownSync(file, account.uid, account.gid);
  symlinkSync(file, member.logFile);
}

/** Gives the WAL, or the binary and the relay log, a directory of their own. */
function moveLog(member: RealMember, { account, database }: Pristine): void {
  const directory = logDirectory(member);
  mkdirSync(directory, { mode: 0o700 });
  if (account) chownSync(directory, account.uid, account.gid);
  if (database.engine === "postgres") {
    renameSync(join(member.dataDirectory, "pg_wal"), join(directory, "wal"));
    symlinkSync(join(directory, "wal"), join(member.dataDirectory, "pg_wal"));
  } else appendFileSync(optionFilePath(member), `log-bin = ${directory}/binlog\nrelay-log = ${directory}/relay\n`);
}

function moveAgentState(member: RealMember): void {
  const home = homeDirectory(member);
  for (const directory of [`${home}-agent`, join(home, STATE_DIRECTORY)]) mkdirSync(directory, { mode: 0o700 });
  symlinkSync(join(home, STATE_DIRECTORY), join(`${home}-agent`, STATE_DIRECTORY));
}

async function inject(testbed: Testbed, scenario: Scenario): Promise<Fault> {
  const { cluster, engine } = testbed;
  const members = affected(
    testbed.members.map((name) => cluster.member(name)),
    scenario,
  );
  const mounts = members.map((member) => mountPoint(member, scenario));
  await testbed.write(`create table bulk(n int primary key, body ${engine === "postgres" ? "text" : "mediumtext"})`);
  if (engine === "postgres") await testbed.write("alter table bulk alter body set storage external");

  testbed.log(`filling ${mounts.join(", ")}`);
  mounts.forEach(fillDisk);
  if (scenario.isKilled) for (const { name } of members) await cluster.host(name).kill();
  await keepFull(testbed, mounts);
  for (const member of members) await verifyNamed(testbed, member, mountPoint(member, scenario));
  const mustStay = scenario.who === "replica" || scenario.who === "all";
  if (mustStay) await verifyPrimaryKept(testbed);
  else if (hasSuccessor(testbed, scenario)) await verifyWritable(testbed);
  return {
    cause: /disk-full/,
    removeCause: () => mounts.forEach(makeRoom),
    forbidsClone: true,
    verify: () => (mustStay ? verifyNotFenced(testbed) : undefined),
  };
}

/** Writes large rows, and takes the space that a server frees when it fails. */
async function keepFull({ cluster }: Testbed, mounts: string[]): Promise<void> {
  const where = { port: findConnectorPort(cluster), deadlineMs: BULK.timeoutMs };
  const endMs = performance.now() + FULL_MS;
  for (let n = 1; performance.now() < endMs; n += 1) {
    mounts.forEach(fillDisk);
    const sql = `insert into bulk values (${n}, repeat('x', ${BULK.rowBytes}))`;
    // These writes are expected to fail or hang.
    if (n <= BULK.rows) await withClient(cluster.database, where, (client) => client.query(sql)).catch(() => {});
    await sleep(BULK.pauseMs);
  }
}

async function verifyNamed({ cluster }: Testbed, { name }: RealMember, mount: string): Promise<void> {
  const { problems, datasources } = await cluster.status();
  const problem = problems.find(({ member, code }) => member === name && code === "disk-full");
  const others = problems.filter(({ member, code }) => member === name && /^not-(?:streaming|replicating)$/.test(code));
  if (others.length > 0) throw new Finding(`ls gives another cause beside the full disk: ${others[0]?.detail}`);
  if (!problem?.detail.includes(mount))
    throw new Finding(`ls does not name the full disk of ${name}: ${problems.map(({ detail }) => detail).join(" ")}`);
  // That statement needs a server that answers, and a little space.
  if (problem.remedy.includes("PURGE BINARY LOGS")) {
    const server = datasources.find(({ member }) => member === name)?.dataserver.state;
    if (server !== "online") throw new Finding(`the remedy needs the server of ${name}, which is ${server}`);
  }
}

/** Whether a member with space could commit. With two full disks, PostgreSQL's primary stays for as long as it runs. */
function hasSuccessor({ shape, engine }: Testbed, { who }: Scenario): boolean {
  if (who === "two") return shape.durability === "async" && engine !== "postgres";
  return shape.durability === "async" || shape.members === 3;
}

/** PostgreSQL's primary may also continue, on WAL segments that it reuses. */
async function verifyWritable(testbed: Testbed): Promise<void> {
  const sinceMs = performance.now();
  await testbed.waitFor("a write while the disk is full", () => testbed.writer.lastWriteMs > sinceMs);
}

/** A server may end by itself on a full disk. As long as it runs, it must serve readers. */
async function verifyPrimaryKept(testbed: Testbed): Promise<void> {
  await verifyNotFenced(testbed);
  const { primary } = await testbed.cluster.status();
  if (primary !== FIRST_PRIMARY) return;
  await testbed.write("select count(*) from items").catch((error: Error) => {
    throw new Finding(`readers fail on ${primary}: ${error.message}`);
  });
}

async function verifyNotFenced({ cluster }: Testbed): Promise<void> {
  const { events } = await cluster.client.events(DATASERVICE, 0);
  const fence = events.find(({ kind, data }) => kind === "primary-fencing" && STALL_CAUSES.test(String(data["cause"])));
  if (fence) throw new Finding(`a running primary was stopped for no gain: ${JSON.stringify(fence.data)}`);
}
