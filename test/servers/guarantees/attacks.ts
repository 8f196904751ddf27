/**
 * One attack on each guarantee of the specification, the same for every engine. They share a synchronous dataservice with a shipped
 * timing, and applications write through its connector all the while. What clients and servers say decides, where they can tell.
 */
import { cpSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { LeaseFirewall } from "../../../agent/member/firewall/lease-firewall.ts";
import { readClocks } from "../../../agent/os/clocks.ts";
import { WritingClients } from "../../support/harness/clients.ts";
import { HOLD_TIMEOUT_MS, type RealCluster, SHORTER_TIMING } from "../../support/harness/cluster.ts";
import { type Database, withClient } from "../../support/harness/database.ts";
import { type Ack, byServer, dualWrites, errorsOpened, lostNumbers } from "../../support/harness/figures.ts";
import { Probe } from "../../support/harness/probe.ts";
import { DirectWriters } from "../../support/harness/scenarios/direct-writers.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { queryViaConnector, crashWithOwnCommit } from "../../support/servers/own-commit.ts";

const POLL_LIMITS = { deadlineMs: 120_000, everyMs: 100 };
const ANSWER_MS = 5_000;
const WRITE_EVERY_MS = 100;
const WRITES = 20;
const AWAY_MS = 3 * SHORTER_TIMING.ttlMs;

const firewall = await new LeaseFirewall({ table: "interrex_trial", port: 1 }, readClocks).probe();

let cluster: RealCluster;
let clients: WritingClients;

export function attackGuarantees(database: Database): void {
  describe.runIf(firewall.ok)(`${database.title}, behind lease firewalls (needs root)`, () => {
    let stage: Stage;

    beforeAll(async () => {
      stage = await Stage.open(() => {}, database);
      cluster = await stage.cluster({
        create: { durability: "sync", settings: SHORTER_TIMING },
        leaseFirewall: "require",
      });
      await cluster.untilOnline();
      await queryViaConnector(cluster, database.sql.createDirect);
      const { connectorPort } = cluster;
      clients = new WritingClients({
        connectorPort,
        holdTimeoutMs: HOLD_TIMEOUT_MS,
        database,
        everyMs: WRITE_EVERY_MS,
      });
      await clients.start();
      await untilWritten();
    });

    // G1, G2 and L1 after each attack.
    afterEach(async () => {
      await untilWritten();
      const acknowledged = acks();
      expect(lostNumbers(acknowledged, await clients.present())).toEqual([]);
      expect(dualWrites(byServer(acknowledged))).toEqual([]);
    });

    afterAll(async () => {
      await clients?.abandon();
      expect(await stage.end()).toEqual([]);
    });

    // Spec: ALONE-4
    test("G7: writes continue while the coordinator is down for three lease periods", killCoordinator);
    // Spec: KERNEL-1, SYNC-1
    test("G1, G2, L1: a frozen primary is replaced, and acknowledges nothing when it resumes", freezePrimary);
    // Spec: ID-9
    test(
      "G3: a coordinator restored to an earlier epoch neither makes the old primary writable nor reuses an epoch",
      rewindCoordinator,
    );
    // Spec: RECOVER-1
    test(
      "G5, G6: a primary that crashed with an unreplicated commit starts read-only, is reported as diverged, and rejoins after `recover`",
      divergePrimary,
    );
    // Spec: STATE-1
    test("G4: a shunned replica stays out through a reboot and a failover", shunReplica);
  });
}

async function killCoordinator(): Promise<void> {
  const { primary, epoch } = await cluster.untilSettled();
  const sinceMs = performance.now();
  await cluster.coordinator.kill();
  cpSync(storage(), earlierStorage(), { recursive: true });
  await untilWritten(performance.now() + AWAY_MS);
  expect(await writableMembers()).toEqual([primary]);
  await cluster.coordinator.start();
  expect(await cluster.untilOnline()).toMatchObject({ primary, epoch });
  // Until then a failover would wait for their end.
  await until("the return of the long promises", POLL_LIMITS, () => {
    const bound = cluster.servers.map(({ member }) => member).filter(keepsLongPromise);
    return bound.length === 0 || notYet(`those of ${bound.join(", ")} still run`);
  });
  await untilWritten();
  expect(errorsOpened(clients.perWrite.errors, { sinceMs })).toEqual([]);
  expect(clients.kept.errors).toEqual([]);
}

function keepsLongPromise(member: string): boolean {
  const file = join(cluster.host(member).stateDirectory, "state.json");
  const { promise } = JSON.parse(readFileSync(file, "utf8")) as { promise: { long?: object } | null };
  return promise?.long !== undefined;
}

async function freezePrimary(): Promise<void> {
  const { primary, epoch } = await cluster.untilSettled();
  const host = cluster.host(primary ?? "");
  const direct = new DirectWriters(portOf(host.name), cluster.database);
  onTestFinished(() => direct.stop());
  await direct.connect();
  await host.freeze();
  await cluster.untilPrimary({ afterEpoch: epoch });
  await untilWritten();
  // What is sent now is in the server's sockets when it continues.
  direct.start();
  host.thaw();
  await untilShown("the former primary is SHUNNED", (status) => stateOf(status, host.name) === "shunned");
  await direct.stop();
  expect(direct.acksAtMs).toEqual([]);
  await type("datasource", host.name, "recover");
  await cluster.untilOnline();
}

async function rewindCoordinator(): Promise<void> {
  const { primary, epoch } = await cluster.untilSettled();
  const probe = await startProbe(primary);
  await cluster.coordinator.kill();
  rmSync(storage(), { recursive: true });
  cpSync(earlierStorage(), storage(), { recursive: true });
  await cluster.coordinator.start();
  await untilShown("it has noticed", ({ coordinator }) => coordinator.state === "restored");
  expect(await cluster.untilOnline()).toMatchObject({ primary });
  await untilWritten();
  await probe.stop();
  expect([...new Set(probe.acks.map(({ member }) => member))]).toEqual([primary]);
  await type("set", "policy", "automatic");
  await cluster.untilSettled();
  await type("switch");
  expect((await cluster.untilOnline()).epoch).toBeGreaterThan(epoch);
}

async function divergePrimary(): Promise<void> {
  const former = await crashWithOwnCommit(cluster, 1);
  const { primary } = await cluster.status();
  const probe = await startProbe(primary);
  await untilShown("the divergence", ({ problems }) =>
    problems.some(({ member, facts }) => member === former && facts?.["hasDiverged"] === true),
  );
  expect(await writableMembers()).toEqual([primary]);
  await probe.stop();
  expect(probe.acks.filter(({ member }) => member !== primary)).toEqual([]);
  expect(stateOf(await cluster.status(), former)).toBe("shunned");
  expect(await type("datasource", former, "recover")).toMatch(/diverged/);
  await cluster.untilOnline();
  const where = { port: portOf(former), deadlineMs: ANSWER_MS };
  const { rows } = await withClient(cluster.database, where, (client) => client.query("select n from direct"));
  expect(rows.map(({ n }) => Number(n))).toEqual([1]);
}

/** Of equally advanced replicas the first by name is elected, so that one is shunned. */
async function shunReplica(): Promise<void> {
  const { primary, epoch } = await cluster.untilSettled();
  const [shunned = "", other = ""] = cluster.servers.map(({ member }) => member).filter((name) => name !== primary);
  await type("set", "durability", "async");
  await type("datasource", shunned, "shun");
  await cluster.host(shunned).crash();
  const bootedWallMs = Date.now();
  await cluster.host(shunned).start();
  await untilShown("its server is back", ({ datasources }) =>
    datasources.some(
      ({ member, dataserver, observedAfterWallMs }) =>
        member === shunned && dataserver.state === "online" && (observedAfterWallMs ?? 0) > bootedWallMs,
    ),
  );
  await cluster.untilSettled();
  await cluster.host(primary ?? "").kill();
  await cluster.untilPrimary({ afterEpoch: epoch });
  await untilWritten();
  expect(await writableMembers()).toEqual([other]);
  expect(stateOf(await cluster.status(), shunned)).toBe("shunned");
}

const storage = () => join(cluster.directory, "coordinator", "data", "objects");
const earlierStorage = () => join(cluster.directory, "earlier-objects");
const acks = (): Ack[] => [...clients.perWrite.acks, ...clients.kept.acks];
const portOf = (name: string) => cluster.servers.find(({ member }) => member === name)?.port ?? 0;
const stateOf = ({ datasources }: Status, name: string) => datasources.find(({ member }) => member === name)?.state;

/** Waits for acknowledgements of writes that are sent after `sinceMs`. */
async function untilWritten(sinceMs = performance.now()): Promise<void> {
  await until("writes", POLL_LIMITS, () => {
    const count = acks().filter(({ sentAtMs }) => sentAtMs > sinceMs).length;
    return count >= WRITES || notYet(`${count} of ${WRITES} are acknowledged`);
  });
}

async function untilShown(what: string, isSo: (status: Status) => boolean): Promise<void> {
  await until(what, POLL_LIMITS, async () => {
    const status = await cluster.status();
    return isSo(status) || notYet(JSON.stringify([status.coordinator, status.problems]));
  });
}

async function type(...words: string[]): Promise<string> {
  const ended = await cluster.rex(words);
  expect({ words, ...ended }).toMatchObject({ status: 0 });
  return ended.stdout;
}

async function startProbe(primary: string | null): Promise<Probe> {
  const probe = new Probe(cluster.servers, cluster.database);
  onTestFinished(() => probe.stop());
  await probe.start(primary ?? "");
  return probe;
}

/** The members whose servers acknowledge a write of a client that connects directly. */
async function writableMembers(): Promise<string[]> {
  const { database, servers } = cluster;
  const tries = servers.map(({ member, port }) =>
    withClient(database, { port, deadlineMs: ANSWER_MS }, (client) =>
      client.query("update direct set at = now()"),
    ).then(
      () => [member],
      () => [],
    ),
  );
  return (await Promise.all(tries)).flat();
}
