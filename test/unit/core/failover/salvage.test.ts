/** The end of a dead primary's log: who fetches it, how long that is waited for, and what is said of it. */
import { describe, expect, test } from "vitest";
import type { ClusterStep } from "#shared/core/cluster/state/state.ts";
import { type Command, type LogPoint, UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  answerInquiry,
  frozenPatch,
  kindOf,
  openPatch,
  pass,
  passWithout,
  poll,
  releasedPatch,
  ROUTER,
  send,
  setDurable,
  STOPPED,
  WAIT_MS,
  type Cluster,
  type PollPatch,
} from "../builders.ts";
import { phases } from "../tables/cluster-events.ts";

const { salvageMs } = MEDIUM_SETTINGS;
const PEER = { host: "db2.example", port: 7_432 };
const ENDED = { receiver: { state: "ended", upstream: "db2" } } as const;
const TAIL_BYTES = 0x700;

/**
 * db2 has died with a tail of `TAIL_BYTES` that nobody has, and everybody's stream has ended; db4 speaks last. Its disk
 * is full, so only a fetch can save the tail. more-log.test.ts has the servers that can be started.
 */
function dead({ salvage = salvageMs, peer = PEER, tail = true } = {}): Cluster {
  const cluster = phases["reigning-opened"]();
  const { durable } = cluster.state;
  const settings = { ...durable.settings, salvageMs: salvage };
  setDurable(cluster, { settings });
  const { until, beyond } = tailOf(cluster);
  const released = releasedPatch(2);
  const health = { ...UNKNOWN_HEALTH, wasDiskFull: true };
  const server = { ...released.server, report: STOPPED, position: beyond, tail: tail ? until : null, health };
  poll(cluster, "db2", { ...released, peer, server });
  poll(cluster, "db3", { server: ENDED });
  poll(cluster, "db4", { server: ENDED });
  return cluster;
}

function tailOf(cluster: Cluster): { until: LogPoint; beyond: Position } {
  const own = cluster.polls["db3"]?.server?.position;
  if (!own) throw new Error("db3 has a position");
  const lsn = `0/${(Number.parseInt(own.lsn.split("/")[1] ?? "", 16) + TAIL_BYTES).toString(16).toUpperCase()}`;
  return { until: { timeline: own.timeline, lsn }, beyond: { ...own, lsn } };
}

/** What the members were told last. */
function givenIn({ state }: Cluster): Command["kind"][] {
  return Object.values(state.durable.commands).map(({ kind }) => kind);
}

function commandIn({ answer }: ClusterStep): Command | undefined {
  return answer.kind === "reply" ? answer.reply.commands[0] : undefined;
}

/** What db3 answers to the newest command that it was given, at the place in the log where it is then. */
function answered(cluster: Cluster, how: "done" | "failed" | "accepted", lsn?: string): PollPatch {
  const command = cluster.state.durable.commands["db3"];
  if (command?.kind !== "fetch-tail") throw new Error("db3 was not told to fetch");
  const { id, op } = command;
  const code = how === "failed" ? "tail-not-had" : "";
  const known = cluster.polls["db3"]?.server?.position ?? null;
  const server = { ...ENDED, position: known && { ...known, lsn: lsn ?? known.lsn } };
  return { results: [{ id, op, outcome: how, code, value: "", detail: "" }], server };
}

// Spec: CHOOSE-10
describe("in a failover, the last part of a dead primary's log, which only its disk may have,", () => {
  test("is fetched even if it is only a shutdown checkpoint, so that the old primary can rejoin as a replica automatically", () => {
    const cluster = phases["reigning-opened"]();
    const { until } = tailOf(cluster);
    const position = cluster.polls["db3"]?.server?.position ?? null;
    const released = releasedPatch(2);
    const stopped = { report: STOPPED, position, shutdownLsn: position?.lsn ?? null, tail: until };
    poll(cluster, "db2", { ...released, peer: PEER, server: { ...released.server, ...stopped } });
    for (const host of ["db3", "db4"]) poll(cluster, host, { server: ENDED });
    expect(commandIn(poll(cluster, "db3", { server: ENDED }))).toMatchObject({ kind: "fetch-tail", until });
    poll(cluster, "db3", answered(cluster, "done", until.lsn));
    poll(cluster, "db3", openPatch(3));
    expect(cluster.state.durable.members["db2"]).toMatchObject({
      role: "replica",
      state: expect.not.stringMatching("shunned"),
    });
  });

  test("is fetched only by the winner, which is promoted as soon as it reports success", () => {
    const cluster = dead();
    const { until } = tailOf(cluster);
    const told = poll(cluster, "db3", { server: ENDED });
    expect(commandIn(told)).toMatchObject({
      kind: "fetch-tail",
      from: { host: "db2", endpoint: PEER },
      until,
      deadlineMs: salvageMs,
      epoch: 2,
    });
    expect(commandIn(poll(cluster, "db4", { server: ENDED }))).toBeUndefined();
    expect(commandIn(poll(cluster, "db3", answered(cluster, "accepted")))).toBeUndefined();
    expect(kindOf(cluster.state.durable.phase)).toBe("collecting-natural");
    const elected = poll(cluster, "db3", answered(cluster, "done", until.lsn));
    expect(commandIn(elected)).toMatchObject({ kind: "promote", epoch: 3 });
    const salvaged = { kind: "tail-salvaged", op: expect.any(Number), member: "db3", from: "db2", bytes: TAIL_BYTES };
    expect(elected.events).toContainEqual(salvaged);
    expect(elected.events.map(({ kind }) => kind)).not.toContain("possible-loss");
  });

  test("becomes part of the new primary's history once it is fetched, so that the old primary has not diverged", () => {
    const cluster = dead();
    const { until } = tailOf(cluster);
    poll(cluster, "db3", { server: ENDED });
    poll(cluster, "db3", answered(cluster, "done", until.lsn));
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ member: "db3", parent: 2, fork: { lsn: until.lsn } });
  });

  test("is reported as lost if the fetch fails, and the promotion continues at once", () => {
    const cluster = dead();
    poll(cluster, "db3", { server: ENDED });
    const { events, ...elected } = poll(cluster, "db3", answered(cluster, "failed"));
    expect(commandIn({ events, ...elected })).toMatchObject({ kind: "promote" });
    expect(events).toContainEqual({
      kind: "tail-lost",
      op: expect.any(Number),
      member: "db3",
      from: "db2",
      bytes: TAIL_BYTES,
      code: "tail-not-had",
    });
    expect(events).toContainEqual({
      kind: "possible-loss",
      op: expect.any(Number),
      member: "db3",
      bytes: TAIL_BYTES,
    });
  });

  test("is given up if the fetch times out", () => {
    const cluster = dead();
    poll(cluster, "db3", { server: ENDED });
    pass(cluster, salvageMs - 1);
    send(cluster, { kind: "tick" });
    expect(kindOf(cluster.state.durable.phase)).toBe("collecting-natural");
    pass(cluster, 1);
    const given = send(cluster, { kind: "tick" });
    expect(given.events).toContainEqual(expect.objectContaining({ kind: "tail-lost", code: "not-in-time" }));
    expect(kindOf(cluster.state.durable.phase)).toBe("reigning-opening");
  });

  /** db3 says after each half of `salvageMs` that it is still at work. */
  function workFor(cluster: Cluster, ms: number): ClusterStep[] {
    const patch = answered(cluster, "accepted");
    return Array.from({ length: (2 * ms) / salvageMs }, () => {
      pass(cluster, salvageMs / 2);
      return poll(cluster, "db3", patch);
    });
  }

  test("is waited for while the fetch makes progress, even if a poll is lost", () => {
    const cluster = dead();
    poll(cluster, "db3", { server: ENDED });
    workFor(cluster, 2 * MEDIUM_SETTINGS.failoverMs);
    pass(cluster, salvageMs);
    send(cluster, { kind: "tick" });
    const { events } = poll(cluster, "db3", answered(cluster, "done", tailOf(cluster).until.lsn));
    expect(events.map(({ kind }) => kind)).toContain("tail-salvaged");
  });

  test("is waited for while the fetching replica polls, even if the replies with the command are lost", () => {
    const cluster = dead();
    for (let turn = 0; turn < 4; turn += 1) {
      pass(cluster, salvageMs / 2);
      for (const host of ["db3", "db4"]) poll(cluster, host);
    }
    const { events } = poll(cluster, "db3", answered(cluster, "done", tailOf(cluster).until.lsn));
    expect(events.map(({ kind }) => kind)).toContain("tail-salvaged");
  });

  test("is fetched by another replica if the first goes silent", () => {
    const cluster = dead();
    poll(cluster, "db3", { server: ENDED });
    workFor(cluster, salvageMs);
    passWithout(cluster, MEDIUM_SETTINGS.silentMs + 1_000, ["db1", "db3"]);
    expect(cluster.state.durable.commands["db4"]).toMatchObject({ kind: "fetch-tail" });
  });

  test("is fetched by a replica, and connectors send no read-only clients to that replica during the fetch", () => {
    const cluster = dead();
    const { answer } = poll(cluster, ROUTER);
    const routes = answer.kind === "reply" ? answer.reply.routes : [];
    const listed = routes.flatMap((route) => (route.service === "read-only" ? route.targets : []));
    expect(listed.map(({ member }) => member)).toEqual(["db4"]);
  });

  test("is given up after recoverMs, even if the fetch is still running", () => {
    const cluster = dead();
    const recoverMs = 5 * salvageMs;
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, recoverMs } });
    poll(cluster, "db3", { server: ENDED });
    workFor(cluster, recoverMs);
    expect(kindOf(cluster.state.durable.phase)).toBe("collecting-natural");
    const events = workFor(cluster, salvageMs / 2).flatMap((step) => step.events);
    expect(events).toContainEqual(expect.objectContaining({ kind: "tail-lost", code: "not-in-time" }));
  });

  test("is fetched by another replica if the first one's server dies", () => {
    const cluster = dead();
    poll(cluster, "db3", { server: ENDED });
    poll(cluster, "db3", { server: { report: STOPPED } });
    const told = poll(cluster, "db4", { server: ENDED });
    expect(commandIn(told)).toMatchObject({ kind: "fetch-tail", from: { host: "db2" } });
  });

  test.each([
    ["the old primary's agent has read it", { tail: false }],
    ["the old primary's agent is reachable", { peer: null as unknown as typeof PEER }],
    ["salvage is on", { salvage: 0 }],
  ])("is fetched only if %s", (_, without) => {
    const cluster = dead(without);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db3" });
  });

  test("is fetched only from a server that its agent confirms to be stopped", () => {
    const startsAgain = phases["reigning-opened"]();
    const { until, beyond } = tailOf(startsAgain);
    const released = releasedPatch(2);
    const stopped = { ...released.server, report: STOPPED, position: beyond, tail: until };
    const starting = { ...stopped, report: { state: "starting" } } as const;
    poll(startsAgain, "db2", { ...released, peer: PEER, server: starting });
    for (const host of ["db4", "db3"]) poll(startsAgain, host, { server: ENDED });
    expect(startsAgain.state.durable.phase).toMatchObject({ kind: "vacant", code: "members-awaited" });
    expect(givenIn(startsAgain)).not.toContain("fetch-tail");

    const silent = phases["reigning-opened"]();
    poll(silent, "db2", { ...openPatch(2), peer: PEER, server: stopped });
    passWithout(silent, WAIT_MS + 1_000, ["db1", "db2"]);
    answerInquiry(silent, ["db3", "db4"], "read-only");
    for (const host of ["db3", "db4"]) poll(silent, host);
    for (const host of ["db4", "db3"]) poll(silent, host, frozenPatch(silent));
    expect(silent.state.durable.reigns.at(-1)).toMatchObject({ epoch: 3, proof: "expired" });
    expect(givenIn(silent)).not.toContain("fetch-tail");
  });

  test("is not fetched if a replica already has it", () => {
    const cluster = phases["reigning-opened"]();
    const { until, beyond } = tailOf(cluster);
    const released = releasedPatch(2);
    const server = { ...released.server, report: STOPPED, position: beyond, tail: until };
    poll(cluster, "db2", { ...released, peer: PEER, server });
    poll(cluster, "db4", { server: ENDED });
    const elected = poll(cluster, "db3", { server: { ...ENDED, position: beyond } });
    expect(commandIn(elected)).toMatchObject({ kind: "promote" });
  });
});
