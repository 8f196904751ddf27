/** Repairs that must not need what is broken: room for a second copy, room on a full disk, or the data's volume. */
import { appendFileSync, chmodSync, renameSync, rmSync, statfsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { FIRST_PRIMARY } from "../../../support/harness/cluster.ts";
import { withClient } from "../../../support/harness/database.ts";
import { optionFilePath } from "../../../support/harness/mariadb.ts";
import { type Case, type Fault, Finding, type Setup } from "../case.ts";
import type { Testbed } from "../testbed.ts";
import { mountDisks } from "./full-disks.ts";
import { waitForSuccessor, writeUnsent } from "./postgres-repairs.ts";

type Status = Awaited<ReturnType<Testbed["cluster"]["status"]>>;

const DISK_MIB = 320;
const MAX_FREE_SHARE = 0.4;
const SEGMENT_MIB = 16;
/** Each member may be tried once. */
const MAX_EPOCH = 3;
const ROW_BYTES = 262_144;
const ROWS_AT_ONCE = 16;

/** The logs are on another disk, so that only data counts. */
const SMALL_DISKS: Setup = {
  beforeStart: (members, pristine) => mountDisks(members, { what: "data" }, pristine, DISK_MIB),
};

/** A copy has no redo log, and fits. Its server then fails to start, because it cannot create that log. */
const LARGE_REDO_LOG: Setup = {
  beforeStart: (members, pristine) => {
    for (const member of members) appendFileSync(optionFilePath(member), `innodb_log_file_size = ${DISK_MIB / 2}M\n`);
    return mountDisks(members, { what: "data" }, pristine, DISK_MIB);
  },
};

function readFreeShare(testbed: Testbed, member: string): number {
  const { bavail, blocks } = statfsSync(testbed.cluster.member(member).dataDirectory);
  return bavail / blocks;
}

/** Writes large rows through the connector until `isEnough`. */
async function grow(testbed: Testbed, isEnough: () => boolean | Promise<boolean>): Promise<void> {
  const isPostgres = testbed.engine === "postgres";
  await testbed.write(`create table bulk(n int primary key, body ${isPostgres ? "text" : "mediumtext"})`);
  if (isPostgres) await testbed.write("alter table bulk alter body set storage external");
  for (let first = 0; !(await isEnough()); first += ROWS_AT_ONCE) {
    const rows = Array.from({ length: ROWS_AT_ONCE }, (_, index) => `(${first + index}, repeat('x', ${ROW_BYTES}))`);
    // A write fails when the disk is full.
    await testbed.write(`insert into bulk values ${rows.join()}`).catch(() => {});
  }
}

async function fillWithData(testbed: Testbed): Promise<{ primary: string; replica: string }> {
  const roles = await testbed.roles();
  await grow(testbed, () => readFreeShare(testbed, roles.primary) <= MAX_FREE_SHARE);
  await testbed.cluster.untilSettled();
  return roles;
}

async function crashWithCommit(testbed: Testbed): Promise<Fault> {
  const { primary } = await fillWithData(testbed);
  await writeUnsent(testbed, primary);
  await testbed.cluster.host(primary).crash();
  await waitForSuccessor(testbed, primary);
  await testbed.cluster.host(primary).startAgent();
  const cause = /recover --in-place` rewinds it. That overwrites its data/;
  return { mayLose: true, ...(testbed.shape.members === 2 && { cause }) };
}

async function writeOnFullReplica(testbed: Testbed): Promise<Fault> {
  await fillWithData(testbed);
  return writeOnReplica(testbed);
}

async function writeOnReplica(testbed: Testbed): Promise<Fault> {
  const { replica } = await testbed.roles();
  const unlock = testbed.engine === "mysql" ? ["SET GLOBAL super_read_only = 0"] : [];
  await testbed.sql(replica, ...unlock, "INSERT INTO items VALUES (1000, 'by hand')");
  return { mayLose: true, cause: /provision --in-place` deletes its data.*lost for good/ };
}

async function loseControlFile(testbed: Testbed): Promise<Fault> {
  const { replica } = await fillWithData(testbed);
  await testbed.cluster.host(replica).crash();
  rmSync(join(testbed.cluster.member(replica).dataDirectory, "global", "pg_control"));
  await testbed.cluster.host(replica).startAgent();
  return {};
}

/** Makes the archive fail, and writes WAL on whichever member is the primary until `isEnough`. */
async function breakArchive(testbed: Testbed, isEnough: (status: Status) => boolean): Promise<Fault> {
  chmodSync(testbed.archiveDirectory, 0o500);
  // The server keeps this much for reuse, so it must fit on the disk.
  for (const name of testbed.members)
    await testbed.sql(
      name,
      "alter system set max_wal_size = '64MB'",
      "alter system set min_wal_size = '32MB'",
      "select pg_reload_conf()",
    );
  await testbed.write("create table waste(body text)");
  await testbed.waitFor("a full disk", async () => {
    const status = await testbed.cluster.status();
    if (isEnough(status)) return true;
    const wal = [
      "set synchronous_commit = local",
      "insert into waste values ('x')",
      "select pg_switch_wal()",
      "checkpoint",
    ];
    if (status.primary) await testbed.sql(status.primary, ...wal).catch(() => {});
    return false;
  });
  return { cause: /disk-full/, removeCause: () => chmodSync(testbed.archiveDirectory, 0o700), mayLose: true };
}

async function fillPrimaryWithWal(testbed: Testbed): Promise<Fault> {
  const fault = await breakArchive(testbed, ({ primary }) => primary !== FIRST_PRIMARY);
  await waitForSuccessor(testbed, FIRST_PRIMARY);
  return fault;
}

async function fillBothWithWal(testbed: Testbed): Promise<Fault> {
  const isFull = (name: string): boolean => readFreeShare(testbed, name) * DISK_MIB < SEGMENT_MIB;
  const fault = await breakArchive(testbed, () => testbed.members.every(isFull));
  await testbed.write("select pg_switch_wal()").catch(() => {});
  await sleep(20_000);
  const { epoch } = await testbed.cluster.status();
  if (epoch > MAX_EPOCH) throw new Finding(`the full members were promoted again and again, up to epoch ${epoch}`);
  return fault;
}

async function bootWithoutVolume(testbed: Testbed): Promise<Fault> {
  const { cluster } = testbed;
  const { replica } = await testbed.roles();
  const [host, { dataDirectory }] = [cluster.host(replica), cluster.member(replica)];
  await host.crash();
  renameSync(dataDirectory, `${dataDirectory}-unmounted`);
  await host.startAgent();
  const where = { port: host.plan.connector?.port ?? 0, deadlineMs: 5_000 };
  const read = () =>
    withClient(cluster.database, where, (client) => client.query("select 1")).then(Boolean, () => false);
  await testbed.waitFor(`the connector on ${replica}`, read, { timeoutMs: 30_000 });
  const removeCause = async (): Promise<void> => {
    const { problems } = await cluster.status();
    const own = problems.filter(({ member }) => member === replica).map(({ code }) => code);
    if (own.join() !== "data-missing") throw new Finding(`${replica} has the problems ${own.join(", ")}`);
    renameSync(`${dataDirectory}-unmounted`, dataDirectory);
  };
  return { cause: /data-missing: .*Mount its volume/, removeCause, forbidsClone: true };
}

const ON_PAIR = { needs: { isPair: true }, setup: SMALL_DISKS };
const POSTGRES = ["postgres"] as const;

// Spec: RECOVER-6
export const CASES: Case[] = [
  { name: "disk/tight/primary-crashes", engines: POSTGRES, setup: SMALL_DISKS, inject: crashWithCommit },
  { name: "disk/tight/replica-is-written", engines: ["mariadb"], ...ON_PAIR, inject: writeOnFullReplica },
  {
    name: "disk/tight/replica-is-written",
    engines: ["mysql"],
    needs: { isPair: true },
    // MySQL's clone needs an empty server to receive it, which takes about 200 MB.
    setup: { beforeStart: (members, pristine) => mountDisks(members, { what: "data" }, pristine, 2 * DISK_MIB) },
    inject: writeOnFullReplica,
  },
  {
    name: "disk/tight/copy-cannot-start",
    engines: ["mariadb"],
    needs: { isPair: true },
    setup: LARGE_REDO_LOG,
    inject: writeOnReplica,
  },
  { name: "disk/tight/control-file-lost", engines: POSTGRES, ...ON_PAIR, inject: loseControlFile },
  {
    name: "disk/archive-fails",
    engines: POSTGRES,
    needs: { archive: true },
    setup: {
      beforeStart: (members, pristine) => mountDisks(members.slice(0, 1), { what: "both" }, pristine, DISK_MIB),
    },
    inject: fillPrimaryWithWal,
  },
  {
    name: "disk/archive-fills-both",
    engines: POSTGRES,
    needs: { isPair: true, archive: true },
    setup: { beforeStart: (members, pristine) => mountDisks(members, { what: "both" }, pristine, DISK_MIB) },
    inject: fillBothWithWal,
  },
  {
    name: "disk/volume-missing",
    engines: ["postgres", "mariadb", "mysql"],
    needs: { isPair: true },
    setup: {},
    inject: bootWithoutVolume,
  },
];
