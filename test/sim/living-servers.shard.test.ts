/** Servers that live and are in trouble: what the simulated ones do and say, and that their worlds attack with it. */
import { describe, expect, test } from "vitest";
import { FAIR_WEATHER, Network } from "./simulator/network.ts";
import { seededRandom } from "./simulator/random.ts";
import { runSeed } from "./simulator/run.ts";
import { Server } from "./simulator/server.ts";
import { World } from "./simulator/world.ts";
import { WORLDS } from "./simulator/worlds.ts";

/** A primary and a replica that streams from it, some seconds old. */
function twoServers() {
  const world = new World();
  const random = seededRandom(1);
  const servers: Server[] = [];
  const ports = {
    world,
    random,
    network: new Network(world, random, FAIR_WEATHER),
    engine: "postgres" as const,
    readsTails: true,
    streamsTakeMs: 8,
    nextBranch: () => 2,
    serverAt: ({ host }: { host: string }) => servers.find(({ name }) => name === host) ?? null,
    onChange: () => {},
    isCutOff: () => false,
    onConnect: () => {},
    onAcknowledge: () => {},
  };
  const make = (name: string, inRecovery: boolean) =>
    new Server(ports, name, { endpoint: { host: name, port: 5432 }, inRecovery, standbySignal: true });
  const [primary, replica] = [make("db1", false), make("db2", true)];
  servers.push(primary, replica);
  replica.follow(primary.endpoint);
  const pass = (ms: number) => world.runUntil(world.nowMs + ms, () => false);
  pass(3_000);
  return { primary, replica, pass };
}

describe("a simulated server", () => {
  test("acknowledges no commit while its disk hangs, reports the wait, and resumes afterwards", () => {
    const { primary, pass } = twoServers();
    primary.setDiskStuck(true);
    const { length } = primary.acknowledged;
    pass(4_000);
    expect(primary.acknowledged).toHaveLength(length);
    expect(primary.view()).toMatchObject({ report: { writable: true }, health: { commitWaitMs: 4_000 } });
    primary.setDiskStuck(false);
    expect(primary.acknowledged.length).toBeGreaterThan(length);
    expect(primary.view().health.commitWaitMs).toBeNull();
  });

  test("that is killed while its disk hangs exits only when the disk resumes, and acknowledges no more commits", () => {
    const { primary, pass } = twoServers();
    primary.setDiskStuck(true);
    primary.kill();
    const { length } = primary.acknowledged;
    pass(1_000);
    expect([primary.isDying, primary.view().report.state]).toEqual([true, "unresponsive"]);
    primary.setDiskStuck(false);
    pass(1_000);
    expect([primary.isDying, primary.view().report.state]).toEqual([false, "stopped"]);
    expect(primary.acknowledged).toHaveLength(length);
  });

  test("that rejects its agent's login still serves clients, and reports the login error", () => {
    const { primary, pass } = twoServers();
    const refusal = { code: "login-refused" as const, detail: "no" };
    primary.refuseAgent(refusal);
    const { length } = primary.acknowledged;
    pass(1_000);
    expect(primary.acknowledged.length).toBeGreaterThan(length);
    expect(primary.view()).toMatchObject({ report: { state: "unresponsive" }, health: { troubles: [refusal] } });
  });

  test("that switches to a new WAL segment early reports the unused rest of the old segment as padding, until it writes again", () => {
    const { primary, pass } = twoServers();
    primary.endLogFile();
    expect(primary.view()).toMatchObject({ position: { lsn: "0/4000000" } });
    expect(primary.view().health.paddingBytes).toBeGreaterThan(15_000_000);
    pass(1_000);
    expect(primary.view().health.paddingBytes).toBe(0);
  });
});

describe("a simulated replica", () => {
  test("cannot stream if the primary has removed the log that it needs, until it is cloned again", () => {
    const { primary, replica, pass } = twoServers();
    replica.kill();
    pass(1_000);
    primary.endLogFile();
    primary.removeLogBefore(primary.log.end);
    replica.start(10);
    const { end } = replica.log;
    pass(5_000);
    expect(replica.log.end).toBe(end);
    expect(primary.view().health.logStart).toBe("0/4000000");
    replica.becomeCopyOf(primary);
    replica.follow(primary.endpoint);
    replica.start(10);
    pass(3_000);
    expect(replica.stream).not.toBeNull();
    expect(replica.log.end).toBeGreaterThan(primary.log.start);
  });

  test("with paused replay keeps receiving, reports its lag, and replays everything when promoted", () => {
    const { replica, pass } = twoServers();
    replica.holdReplay({ isPaused: true });
    const { applied } = replica;
    pass(4_000);
    expect(replica.log.end).toBeGreaterThan(applied);
    expect(replica.view()).toMatchObject({
      applied,
      latencyMs: 4_000,
      health: { troubles: [{ code: "replay-paused" }] },
    });
    expect(replica.promoteByHand()).toBe(true);
    expect(replica.applied).toBe(replica.log.end);
  });
});

test.each([
  ["removed-logs", "log removed and"],
  ["standing-disks", "processes-left"],
  ["stopped-postmasters", '"cause":"not-accepting"'],
  ["reset-settings", "durability-regained"],
  ["upgrades", "fault server-restart"],
])("the scenario %s produces a trace that contains %s", (world, text) => {
  const outcomes = Array.from({ length: 25 }, (_, index) => runSeed(index + 1, { scenario: WORLDS[world] ?? {} }));
  const isTold = outcomes.some(({ trace, rest }) => {
    const aside = rest.kind === "reigning" ? rest.aside : [];
    return [trace, aside].some((lines) => lines.some((line) => line.includes(text)));
  });
  expect(isTold).toBe(true);
});
