/** Nobody can write, or nobody could after one more failure: what `why` forecasts, and what `ls` says is awaited. */
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import type { Status } from "#shared/protocol/api.ts";
import { emptyDirectory } from "../../../../agent/os/files.ts";
import { DATASERVICE } from "../../../support/harness/cluster.ts";
import { type Case, type Fault, Finding } from "../case.ts";
import { formatProblem } from "../remedy.ts";
import type { Testbed } from "../testbed.ts";
import { waitForProblem, writeUnlogged } from "./binlog-history.ts";

const BINLOG = ["mariadb", "mysql"] as const;
const ALL = ["postgres", ...BINLOG] as const;
const needs = { isPair: true };
/** Long enough for several failed promotions. */
const LOOP_MS = 10_000;
/** From the moment at which its server runs again. */
const MAX_RESUME_MS = 10_000;
/** The members' promises grow with the coordinator's absence. */
const COORDINATOR_AWAY_MS = 20_000;

/** Makes the replica's applier stop at error 1032, because it lacks a row. */
async function loseRow(testbed: Testbed, replica: string): Promise<void> {
  await writeUnlogged(testbed, replica, "DELETE FROM items WHERE id = 7");
  await testbed.write("UPDATE items SET name = concat(name, '!') WHERE id = 7");
  await waitForProblem(testbed, replica, "replay-failed");
}

async function expectForecast(testbed: Testbed, expected: string | null): Promise<void> {
  const successor = await testbed.forecast();
  if (successor !== expected) throw new Finding(`why expects ${successor} to take over, and not ${expected}`);
}

/** Waits until the first problem in `ls` matches, and checks that `why` says the same. */
async function waitForAwaited(testbed: Testbed, pattern: RegExp): Promise<Status> {
  const status = await testbed.waitForStatus(`ls to say ${pattern}`, ({ problems: [first] }) =>
    first ? pattern.test(formatProblem(first)) : false,
  );
  const { detail, remedy } = await testbed.cluster.client.readiness(DATASERVICE);
  testbed.log(`why: ${detail} ${remedy}`);
  if (!pattern.test(`${detail} ${remedy}`)) throw new Finding(`why says: ${detail} ${remedy}`);
  return status;
}

async function expectSuccess(testbed: Testbed, line: string): Promise<void> {
  const { status, stdout, stderr } = await testbed.rex(line);
  if (status !== 0) throw new Finding(`${line} has failed: ${stdout}${stderr}`);
}

/** Loses the primary's host while its only replica cannot apply what it has received. */
async function losePrimaryOfStoppedReplica(testbed: Testbed): Promise<{ primary: string; replica: string }> {
  const { cluster } = testbed;
  const { primary, replica } = await testbed.roles();
  await loseRow(testbed, replica);
  await expectForecast(testbed, null);
  const { epoch, datasources } = await cluster.status();
  if (datasources.find(({ member }) => member === replica)?.status === "ok") throw new Finding("it looks healthy");
  await cluster.host(primary).crash();
  await waitForAwaited(testbed, new RegExp(`${replica} .*cannot be promoted.*Start ${primary}.*\`failover\``));
  await sleep(LOOP_MS);
  if ((await cluster.status()).epoch !== epoch) throw new Finding(`${replica} was tried, although it is known to fail`);
  return { primary, replica };
}

async function returnPrimary(testbed: Testbed): Promise<Fault> {
  const { cluster, writer } = testbed;
  const { primary } = await losePrimaryOfStoppedReplica(testbed);
  // An operator's attempt fails too, and must not be repeated either.
  if ((await testbed.rex("failover")).status === 0) throw new Finding("a replica that lacks a row was promoted");
  const { epoch } = await cluster.status();
  await sleep(LOOP_MS);
  if ((await cluster.status()).epoch !== epoch) throw new Finding("the failed promotion is repeated");
  await cluster.host(primary).start();
  await testbed.waitFor("its server", () => testbed.sql(primary, "select 1").catch(() => null));
  const sinceMs = performance.now();
  await testbed.waitFor("the old primary", async () => (await cluster.status()).primary === primary, {
    timeoutMs: MAX_RESUME_MS,
  });
  await testbed.waitFor("a commit", () => writer.lastWriteMs > sinceMs);
  return {};
}

async function repairReplica(testbed: Testbed): Promise<Fault> {
  const { primary, replica } = await losePrimaryOfStoppedReplica(testbed);
  await writeUnlogged(testbed, replica, "INSERT INTO items VALUES (7, 'item 7')");
  await expectSuccess(testbed, "failover");
  await testbed.cluster.host(primary).start();
  return { mayLose: true };
}

async function loseBoth(testbed: Testbed): Promise<Fault> {
  const { cluster, writer } = testbed;
  const { primary, replica } = await testbed.roles();
  await cluster.host(replica).crash();
  await testbed.waitForStatus("the replica's failure", ({ datasources }) =>
    datasources.some(({ member, state }) => member === replica && state === "failed"),
  );
  const sinceMs = performance.now();
  await testbed.waitFor("a commit without the replica", () => writer.lastWriteMs > sinceMs);
  await expectForecast(testbed, null);
  await cluster.host(primary).crash();
  await cluster.host(replica).start();
  await waitForAwaited(testbed, new RegExp(`Waiting for ${primary}.* no time limit.*\`failover --force\``));
  await testbed.waitForStatus(
    "ls to stop showing the primary ONLINE, and a recovery that waits for it",
    ({ datasources, operation }) =>
      operation === null && datasources.some(({ member, isUnknown }) => member === primary && isUnknown),
  );
  await expectSuccess(testbed, "failover --force");
  await cluster.host(primary).start();
  return { cause: /writes-lost/, mayLose: true };
}

async function losePrimaryWithoutCoordinator(testbed: Testbed): Promise<Fault> {
  const { cluster } = testbed;
  const { primary, replica } = await testbed.roles();
  await cluster.coordinator.kill();
  await sleep(COORDINATOR_AWAY_MS);
  await cluster.host(primary).crash();
  await cluster.coordinator.start();
  const { problems } = await waitForAwaited(testbed, new RegExp(`promise of ${replica}.* up to .*--force`));
  const leftMs = Number(problems[0]?.facts?.["waitLeftMs"]);
  const sinceMs = performance.now();
  const isOver = async (): Promise<boolean> => (await cluster.status()).primary === replica;
  await testbed.waitFor("the end of the announced wait", isOver, { timeoutMs: leftMs + 15_000 });
  const tookMs = performance.now() - sinceMs;
  if (tookMs < leftMs - 2_000) throw new Finding(`ls has announced ${leftMs} ms, and it took ${tookMs} ms`);
  await cluster.host(primary).start();
  return { mayLose: testbed.shape.durability === "async" };
}

/** Kills the primary's server, and expects the successor that `why` has named. */
async function expectForecastToComeTrue(testbed: Testbed): Promise<Fault> {
  const { primary } = await testbed.roles();
  const { epoch } = await testbed.cluster.status();
  const successor = await testbed.forecast();
  await testbed.cluster.host(primary).kill();
  const status = await testbed.waitForStatus("a primary", (each) => each.epoch > epoch && each.primary !== null);
  if (status.primary !== (successor ?? primary))
    throw new Finding(`why has expected ${successor} to take over, but the primary is ${status.primary}`);
  return {};
}

const WITHOUT_REBUILDS = { settings: { autoRebuild: false, budget: DEFAULT_SETTINGS.budget } };

export const CASES: Case[] = [
  {
    // Spec: REBUILD-1, DEFECT-6
    name: "outage/stopped-replica/is-rebuilt",
    engines: BINLOG,
    needs,
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await loseRow(testbed, replica);
      await testbed.waitForStatus("an automatic rebuild", ({ problems }) =>
        problems.every(({ code }) => code !== "replay-failed"),
      );
      return {};
    },
  },
  {
    name: "outage/stopped-replica/primary-returns",
    engines: BINLOG,
    needs,
    setup: WITHOUT_REBUILDS,
    inject: returnPrimary,
  },
  {
    name: "outage/stopped-replica/is-repaired-by-hand",
    engines: BINLOG,
    needs,
    setup: WITHOUT_REBUILDS,
    inject: repairReplica,
  },
  {
    name: "outage/stopped-replica/primary-crashes",
    engines: BINLOG,
    needs,
    setup: WITHOUT_REBUILDS,
    inject: async (testbed) => {
      await loseRow(testbed, (await testbed.roles()).replica);
      return expectForecastToComeTrue(testbed);
    },
  },
  {
    name: "outage/paused-replica/primary-crashes",
    engines: ALL,
    needs,
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      const pause = testbed.engine === "postgres" ? "select pg_wal_replay_pause()" : "STOP REPLICA SQL_THREAD";
      await testbed.sql(replica, pause);
      await waitForProblem(testbed, replica, "replay-paused");
      return expectForecastToComeTrue(testbed);
    },
  },
  {
    name: "outage/replica-without-databases/primary-crashes",
    engines: ["postgres"],
    needs,
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await emptyDirectory(join(testbed.cluster.member(replica).dataDirectory, "base"));
      await waitForProblem(testbed, replica, "data-deleted");
      await expectForecast(testbed, null);
      return expectForecastToComeTrue(testbed);
    },
  },
  { name: "outage/primary-crashes", engines: ALL, inject: expectForecastToComeTrue },
  { name: "outage/replica-then-primary-lost", engines: ALL, needs, inject: loseBoth },
  { name: "outage/primary-lost-without-coordinator", engines: ALL, needs, inject: losePrimaryWithoutCoordinator },
];
