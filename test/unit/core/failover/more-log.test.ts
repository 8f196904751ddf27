/** An election waits for a member that is coming back with commits that no candidate has. Spec: CHOOSE-13 */
import { describe, expect, test } from "vitest";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  IN_RECOVERY,
  phaseOf,
  poll,
  position,
  REPLICAS,
  ROUTER,
  runningCluster,
  setDurable,
  STOPPED,
  type Cluster,
} from "../builders.ts";
import { givenTo, listen, reasonsOf } from "../listening.ts";
import { failing, type Fault, killServer, live, liveUntil, restartCoordinator, say } from "../living.ts";
import { round, synchronous } from "../synchronous.ts";

const { bootWaitMs } = MEDIUM_SETTINGS;
const END = position("0/3000700");
const STARTING = { state: "starting" } as const;
const AWAITS = { kind: "vacant", code: "members-awaited" };

/** The start of this member's server is accepted and goes on. Its agent then no longer knows where the log ends. */
const startsSlowly = (name: string): Fault => ({
  obey: (host, { kind, id, op }) =>
    host === name && kind === "start"
      ? {
          results: [{ id, op, outcome: "accepted", code: "", value: "", detail: "" }],
          server: { report: STARTING, position: position("0/3000000"), isWhole: false, tail: null },
        }
      : undefined,
});
const failsAt = (...kinds: string[]): Fault => ({
  obey: (_, command) => (kinds.includes(command.kind) ? failing(command) : undefined),
});

/** db1's server dies, and its log ends at `end`. */
function killPrimary(cluster: Cluster, end = END): void {
  killServer(cluster, "db1");
  const tail = { timeline: 1, lsn: end.lsn };
  say(cluster, "db1", { peer: { host: "db1.example", port: 7_432 }, server: { position: end, tail } });
}

/** All servers die, the primary's last. The replicas are back first. */
function crashInTurn({ cluster = runningCluster(), end = END } = {}): Cluster {
  for (const name of REPLICAS) killServer(cluster, name);
  live(cluster, 100);
  killPrimary(cluster, end);
  const fault: Fault = { obey: (host, command) => (host === "db1" ? startsSlowly("db1").obey?.(host, command) : {}) };
  liveUntil(cluster, () => cluster.polls["db1"]?.server?.report.state === "starting", fault);
  for (const name of REPLICAS)
    say(cluster, name, { server: { report: IN_RECOVERY, receiver: { state: "ended", upstream: "db1" } } });
  return cluster;
}

function untilOpened(cluster: Cluster, fault: Fault = {}): string | null {
  const primary = (phase = phaseOf(cluster)) =>
    phase.kind === "reigning" && phase.epoch > 1 && phase.opened ? phase.primary : null;
  liveUntil(cluster, () => primary() !== null, fault);
  return primary();
}

function finishStart(cluster: Cluster, name: string): void {
  say(cluster, name, { server: { report: IN_RECOVERY, position: END, isWhole: true, health: UNKNOWN_HEALTH } });
}

/** Lets time pass in steps of a second, which is much quicker than `live`. */
function pollFor(cluster: Cluster, ms: number, eachSecond = () => {}): void {
  for (let passedMs = 0; passedMs < ms; passedMs += 1_000) {
    cluster.atMs += 1_000;
    eachSecond();
    for (const host of ["db1", ...REPLICAS, ROUTER]) poll(cluster, host);
  }
}

describe("in a failover, a crashed primary whose server is starting again", () => {
  test("is waited for if it has more log than the replicas, and becomes the primary again", () => {
    const cluster = crashInTurn();
    const told = listen(cluster);
    pollFor(cluster, 40_000);
    expect(phaseOf(cluster)).toMatchObject(AWAITS);
    finishStart(cluster, "db1");
    expect(untilOpened(cluster)).toBe("db1");
    expect(reasonsOf(told, "possible-loss")).toEqual([]);
  });

  test("is not waited for if its agent had already read where its log ends, and a replica has all of that log", () => {
    const cluster = crashInTurn({ end: position("0/3000000") });
    live(cluster, 500);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2" });
  });

  test("is waited for by a restarted coordinator, which does not know where its log ends", () => {
    const cluster = crashInTurn();
    live(cluster, 500);
    restartCoordinator(cluster);
    live(cluster, 1_000, { silent: ["db1"] });
    pollFor(cluster, 5_000);
    expect(phaseOf(cluster)).toMatchObject(AWAITS);
  });

  test("is not waited for if synchronous replication guarantees that a replica has every acknowledged commit", () => {
    const cluster = synchronous();
    round(cluster);
    crashInTurn({ cluster });
    live(cluster, 500);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2" });
  });

  test("is replaced by a replica after boot_wait_ms without progress, and the loss is reported", () => {
    const cluster = crashInTurn();
    const told = listen(cluster);
    pollFor(cluster, bootWaitMs - 2_000);
    expect(phaseOf(cluster)).toMatchObject(AWAITS);
    expect(untilOpened(cluster)).toBe("db2");
    expect(reasonsOf(told, "possible-loss")).toMatchObject([{ bytes: 0x700 }]);
  });

  test("is waited for beyond boot_wait_ms while its crash recovery advances", () => {
    const cluster = crashInTurn();
    pollFor(cluster, 2 * bootWaitMs, () => {
      const start = { forMs: cluster.atMs, bytes: cluster.atMs * 2_000 };
      say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, start } } });
    });
    expect(phaseOf(cluster)).toMatchObject(AWAITS);
  });

  test("is still waited for if it is slow to answer once it is up", () => {
    const cluster = crashInTurn();
    say(cluster, "db1", { server: { report: { state: "unresponsive" } } });
    pollFor(cluster, 10_000);
    expect(phaseOf(cluster)).toMatchObject(AWAITS);
  });

  test("is replaced by a replica when its host is lost", () => {
    const cluster = crashInTurn();
    live(cluster, 500);
    live(cluster, 6_000, { silent: ["db1"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2" });
  });

  test("is replaced by a replica when an operator runs `failover`", () => {
    const cluster = crashInTurn();
    live(cluster, 500);
    ask(cluster, { kind: "failover", to: null });
    live(cluster, 500);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2" });
  });
});

describe("in a failover, a crashed primary whose server is still stopped", () => {
  /** Kills db1 and lets the replicas' streams end, without the log that only db1 has. */
  function crash(): Cluster {
    const cluster = runningCluster();
    for (const name of REPLICAS) say(cluster, name, { server: { receiver: { state: "none" } } });
    killPrimary(cluster);
    return cluster;
  }

  test("is not started if the winner can fetch the end of its log", () => {
    const cluster = crash();
    const told = listen(cluster);
    expect(untilOpened(cluster)).toBe("db2");
    expect(reasonsOf(told, "members-awaited")).toEqual([]);
  });

  test("is started and elected again if the winning replica fails to fetch the end of its log", () => {
    expect(untilOpened(crash(), failsAt("fetch-tail"))).toBe("db1");
  });

  test("is replaced by a replica only after three failed starts and a second failed fetch of the end of its log", () => {
    const cluster = crash();
    const told = listen(cluster);
    expect(untilOpened(cluster, failsAt("fetch-tail", "start"))).toBe("db2");
    expect(givenTo(told, "db1").slice(0, 3)).toEqual(["start", "start", "start"]);
    expect(givenTo(told, "db2")).toEqual(["fetch-tail", "fetch-tail", "promote"]);
    expect(reasonsOf(told, "tail-lost")).toHaveLength(1);
  });

  test("delays the failover only by one failed start if its log is unreadable, as on a dead disk", () => {
    const cluster = runningCluster();
    killServer(cluster, "db1");
    say(cluster, "db1", { server: { isWhole: false } });
    live(cluster, 500, failsAt("start"));
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db2" });
  });

  test("is replaced by a replica, although it has more log, if salvage_ms is 0", () => {
    const cluster = crash();
    setDurable(cluster, { settings: { ...MEDIUM_SETTINGS, salvageMs: 0 } });
    expect(untilOpened(cluster)).toBe("db2");
  });
});

describe("in a failover, a primary with more log that its host has stopped for a package update", () => {
  /** The package's script runs a server of its own on the data, so the end of the log cannot be fetched. */
  function update(): Cluster {
    const cluster = runningCluster();
    for (const name of REPLICAS) say(cluster, name, { server: { receiver: { state: "none" } } });
    killServer(cluster, "db1");
    say(cluster, "db1", { hostOrder: "stop", server: { report: STARTING, position: END, isWhole: false } });
    live(cluster, 5_000);
    return cluster;
  }

  test("is waited for, and becomes the primary again when its host starts it", () => {
    const cluster = update();
    expect(phaseOf(cluster)).toMatchObject(AWAITS);
    say(cluster, "db1", { hostOrder: "start" });
    finishStart(cluster, "db1");
    expect(untilOpened(cluster)).toBe("db1");
  });

  for (const isWhole of [true, false])
    test(`is replaced by a replica after boot_wait_ms if it stays stopped with ${isWhole ? "a readable" : "an unreadable"} log`, () => {
      const cluster = update();
      say(cluster, "db1", { server: { report: STOPPED, isWhole, position: isWhole ? END : position("0/3000000") } });
      pollFor(cluster, bootWaitMs - 8_000);
      expect(phaseOf(cluster)).toMatchObject(AWAITS);
      expect(untilOpened(cluster)).toBe("db2");
    });
});

test("after the loss of the primary's host, the election waits for a stopped replica with the most log to start, and elects it", () => {
  const cluster = runningCluster();
  say(cluster, "db3", { server: { report: STOPPED, position: END, receiver: { state: "none" } } });
  const fault = { ...startsSlowly("db3"), silent: ["db1"] };
  liveUntil(cluster, () => phaseOf(cluster).kind === "vacant", fault);
  finishStart(cluster, "db3");
  expect(untilOpened(cluster, { silent: ["db1"] })).toBe("db3");
});
