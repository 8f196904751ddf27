/** Who may not speak for a host: refused with a code, and the state after it is the very same. */
import { describe, expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { Poll } from "#shared/domain/messages.ts";
import { TIMELINE_LEEWAY } from "#shared/domain/reign.ts";
import {
  REPLICAS,
  createdCluster,
  endedPatch,
  nextPoll,
  pass,
  poll,
  position,
  releasedPatch,
  runningCluster,
  send,
  streamingPatch,
  type Cluster,
} from "../builders.ts";

function refusalOf(cluster: Cluster, sent: Poll): string | null {
  const before = cluster.state;
  const { answer } = send(cluster, { kind: "poll", poll: sent });
  if (answer.kind !== "refused") return null;
  // That somebody knocks is kept for people to see, in memory only.
  const { refused } = cluster.state.live;
  expect(cluster.state).toEqual({ ...before, live: { ...before.live, refused } });
  expect(cluster.state.durable).toBe(before.durable);
  return answer.refusal.code;
}

/** What is remembered of it is the number of its timeline, and only in memory. */
function refusalAt(cluster: Cluster, sent: Poll): string | null {
  const { durable, lease } = cluster.state;
  const { answer } = send(cluster, { kind: "poll", poll: sent });
  expect(cluster.state.durable).toBe(durable);
  expect(cluster.state.lease).toBe(lease);
  return answer.kind === "refused" ? answer.refusal.code : null;
}

describe("a poll", () => {
  // Spec: ID-2
  test("from an earlier start of the agent is refused once a later start has polled", () => {
    const cluster = runningCluster();
    const late = nextPoll(cluster, "db2", { seq: 900 });
    poll(cluster, "db2", { ...streamingPatch("db1"), startCount: 2, seq: 1 });
    const { durable, lease } = cluster.state;
    expect(send(cluster, { kind: "poll", poll: late }).answer).toMatchObject({ refusal: { code: "second-agent" } });
    // What is remembered of it, and only in memory, is that it was heard again.
    expect(cluster.state).toMatchObject({ lease, live: { replacedStarts: { db2: [{ startCount: 1 }] } } });
    expect(cluster.state.durable).toBe(durable);
  });

  test("with another system identifier is refused, but one without an identifier is accepted", () => {
    const cluster = runningCluster();
    expect(refusalOf(cluster, nextPoll(cluster, "db2", { server: { systemId: "7399999999999999999" } }))).toBe(
      "wrong-system",
    );
    expect(refusalOf(cluster, nextPoll(cluster, "db2", { server: { systemId: null } }))).toBeNull();
  });

  // Spec: ID-4
  test("from an agent configured for another engine is refused, naming both engines, even before its server responds", () => {
    const cluster = runningCluster();
    const server = { engine: "mariadb", systemId: null, position: null } as const;
    expect(refusalOf(cluster, nextPoll(cluster, "db2", { server }))).toBe("wrong-system");
    const { answer } = send(cluster, { kind: "poll", poll: nextPoll(cluster, "db2", { server }) });
    const detail = expect.stringMatching(/'db2' is configured for MariaDB.*are PostgreSQL/) as string;
    expect(answer).toMatchObject({ refusal: { detail } });
    expect(listProblems(cluster.state, []).map((problem) => problem.detail)).toContainEqual(
      expect.stringContaining("not configured for PostgreSQL"),
    );
  });

  // Spec: ID-4
  test("before the bootstrap is refused if its agent is configured for another engine than the first primary's", () => {
    const cluster = createdCluster();
    const server = { engine: "mariadb", systemId: "7" } as const;
    poll(cluster, "db2", { server });
    poll(cluster, "db1");
    expect(refusalOf(cluster, nextPoll(cluster, "db2", { server }))).toBe("wrong-system");
    expect(refusalOf(cluster, nextPoll(cluster, "db1"))).toBeNull();
  });

  test("that was answered already is refused, and so is one that is older", () => {
    const cluster = runningCluster();
    const older = nextPoll(cluster, "db3");
    pass(cluster, 100);
    poll(cluster, "db3");
    poll(cluster, "db3");
    expect(refusalOf(cluster, older)).toBe("stale-poll");
    const again = cluster.polls["db3"];
    expect(again && refusalOf(cluster, again)).toBe("stale-poll");
  });

  // Spec: POLL-2
  test("that is repeated after a lost reply gets the same reply, with no side effects", () => {
    const cluster = runningCluster();
    pass(cluster, 100);
    const sent = nextPoll(cluster, "db1");
    const first = send(cluster, { kind: "poll", poll: sent });
    expect(first.answer.kind).toBe("reply");
    pass(cluster, 400);
    // By way of a peer it is read from the wire once more.
    const again = send(cluster, { kind: "poll", poll: structuredClone(sent) });
    expect(again.answer).toEqual(first.answer);
    expect(again.state).toBe(first.state);
    expect({ effects: again.effects, events: again.events, confirm: again.confirm }).toEqual({
      effects: [],
      events: [],
      confirm: false,
    });
  });

  // Spec: POLL-2
  test("that reuses a sequence number with different content is refused", () => {
    const cluster = runningCluster();
    const sent = nextPoll(cluster, "db1");
    send(cluster, { kind: "poll", poll: sent });
    const other = send(cluster, { kind: "poll", poll: { ...sent, policyVersion: sent.policyVersion + 1 } });
    expect(other.answer).toMatchObject({ kind: "refused", refusal: { code: "stale-poll" } });
  });

  // Spec: OPEN-9
  test("with an implausibly high timeline is refused, because every later promotion would have to exceed it", () => {
    const cluster = runningCluster();
    const server = (timeline: number) => ({ position: position("0/3000500", timeline, [[1, "0/3000400"]]) });
    expect(poll(cluster, "db2", { server: server(1 + TIMELINE_LEEWAY) }).answer.kind).toBe("reply");
    expect(refusalAt(cluster, nextPoll(cluster, "db3", { server: server(2 + TIMELINE_LEEWAY) }))).toBe("wrong-system");
    poll(cluster, "db1", releasedPatch(1));
    for (const host of REPLICAS) poll(cluster, host, endedPatch("db1"));
    // Nobody succeeds on a log that went its own way; what it told counts all the same, as far as anything does.
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ member: "db3", timeline: 1 + TIMELINE_LEEWAY + 1 });
  });

  // Spec: OPEN-9
  test("from an unknown agent is refused, but no later promotion reuses the timeline that it reports", () => {
    const cluster = runningCluster();
    const server = { position: position("0/3000500", 7, [[1, "0/3000400"]]) };
    expect(refusalAt(cluster, nextPoll(cluster, "db4", { incarnation: "another", startCount: 9, server }))).toBe(
      "wrong-incarnation",
    );
    const elsewhere = {
      systemId: "7399999999999999999",
      position: { ...position("0/3000500", 11), systemId: "7399999999999999999" },
    };
    expect(refusalAt(cluster, nextPoll(cluster, "db4", { server: elsewhere }))).toBe("wrong-system");
    poll(cluster, "db1", releasedPatch(1));
    for (const host of REPLICAS) poll(cluster, host, endedPatch("db1"));
    expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ epoch: 2, timeline: 8 });
  });
});
