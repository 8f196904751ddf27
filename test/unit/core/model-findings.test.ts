/** Counterexamples of the models in `test/model/`, played against the coordinator's own machine. */
import { describe, expect, test } from "vitest";
import { missingQuorums } from "#shared/core/cluster/durability/sync-sets.ts";
import { isDeciding } from "#shared/core/cluster/coordinators/installation.ts";
import { isElectable } from "#shared/core/cluster/lease/electorate.ts";
import { newLiveState } from "#shared/core/cluster/state/state.ts";
import { isRestoring } from "#shared/core/cluster/state/voucher.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import {
  ask,
  type Cluster,
  MEMBERS,
  nextPoll,
  openPatch,
  pass,
  passWithout,
  phaseOf,
  poll,
  releasedPatch,
  ROUTER,
  runningCluster,
  send,
  WAIT_MS,
} from "./builders.ts";
import { killServer, live, restartCoordinator, say } from "./living.ts";
import { endStreams, round, synchronous, talk } from "./synchronous.ts";

// Spec: SYNC-1
describe("a delayed poll that a former primary sent before its promotion", () => {
  test.for([false, true])(
    "does not make the coordinator forget which replicas may have acknowledged its commits (coordinator restarted: %s)",
    (hasRestarted) => {
      const cluster = synchronous();
      round(cluster);
      talk(cluster, "db1", releasedPatch(1));
      endStreams(cluster);
      expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2" });
      const late = { ...nextPoll(cluster, "db2"), seq: 1_000 };
      // db2 gets its lease, and may open and commit with db3 before it is cut off.
      talk(cluster, "db2");
      expect(cluster.state.lease?.epoch).toBe(2);
      passWithout(cluster, WAIT_MS + 2_000, ["db2", "db3"]);
      expect(phaseOf(cluster)).toMatchObject({ epoch: 2, deposed: "db2" });

      if (hasRestarted) restartCoordinator(cluster);
      expect(send(cluster, { kind: "poll", poll: late }).answer.kind).toBe("reply");
      poll(cluster, "db1");
      expect(missingQuorums(cluster.state, ["db1", "db4"])).not.toEqual([]);
    },
  );
});

// Spec: DOOR-1
test("a restarted coordinator that receives a delayed poll from the primary grants no route that outlasts the primary's lease", () => {
  const cluster = runningCluster();
  restartCoordinator(cluster);
  const late = nextPoll(cluster, "db1", { ...openPatch(1), leaseRemainingMs: MEDIUM_SETTINGS.ttlMs });
  pass(cluster, 1_500);
  send(cluster, { kind: "poll", poll: late });
  const { answer } = poll(cluster, ROUTER);
  const route =
    answer.kind === "reply" ? answer.reply.routes.find(({ service }) => service === "read-write") : undefined;
  expect(cluster.state.live.leaseAt).toBe(0);
  expect(cluster.atMs + (route?.validMs ?? 0)).toBeLessThanOrEqual(MEDIUM_SETTINGS.ttlMs);
});

// Spec: READ-5
test("the new primary is not promoted while the old primary's agent may restart its stopped server, which clients might still reach", () => {
  const cluster = runningCluster();
  live(cluster, WAIT_MS);
  ask(cluster, { kind: "datasource-fail", member: "db1" });
  for (const _ of [1, 2]) {
    pass(cluster, 10);
    poll(cluster, ROUTER);
  }
  killServer(cluster, "db1");
  say(cluster, "db1", { releaseCause: "lease-lost" });
  poll(cluster, "db1");
  live(cluster, 2_000, { silent: [ROUTER, "db1"] });
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: false });
});

function pollTwice(cluster: Cluster, hosts: readonly string[]): void {
  for (const host of [...hosts, ...hosts]) poll(cluster, host, { protocol: PROTOCOL_VERSION });
}

/** Two coordinators with the same state. The first then removes db4, but none of its replies arrives any more. */
function splitCoordinators(): { first: Cluster; second: Cluster } {
  const first = runningCluster();
  send(first, { kind: "placed", place: "here", random: 0 });
  pollTwice(first, MEMBERS);
  const second: Cluster = { ...first, state: { ...first.state, live: newLiveState(2, first.atMs) } };

  const polls = structuredClone(first.polls);
  passWithout(first, 12_000, ["db4"]);
  const renumbered = Object.entries(polls).map(([host, last]) => [host, { ...last, seq: 1_000 }] as const);
  second.polls = Object.fromEntries(renumbered);
  second.atMs = first.atMs;
  send(second, { kind: "placed", place: "there", random: 0.5 });
  return { first, second };
}

// Spec: ONE-3
test("a coordinator that retakes control from another decides nothing until every member that the other could elect has polled", () => {
  const { first, second } = splitCoordinators();
  // db4 is the last to confirm the second coordinator, so only db4 gets a voucher from it. It could be elected there.
  pollTwice(second, MEMBERS);
  expect(isDeciding(second.state) && isElectable(second.state, "db4")).toBe(true);

  first.polls = second.polls;
  poll(first, "db1", {
    installation: { number: second.state.durable.installation.number, mac: "", electorate: [...MEMBERS] },
  });
  ask(first, { kind: "coordinator-takeover", random: 0.25 });
  pollTwice(first, ["db1", "db2", "db3"]);
  expect(isDeciding(first.state)).toBe(false);
  pollTwice(first, ["db4"]);
  expect(isDeciding(first.state)).toBe(true);
});

// Spec: ALONE-6
test("a coordinator that retakes control from another treats a replica as electable only after the primary confirms the list again", () => {
  const { first, second } = splitCoordinators();
  // The second takes over and removes db3. From then on the primary writes without a promise of db3.
  pollTwice(second, MEMBERS);
  passWithout(second, 12_000, ["db3"]);
  const { version, members } = second.state.durable.electorate;
  expect(members).not.toContain("db3");
  expect(first.state.durable.electorate).toMatchObject({ version, members: ["db1", "db2", "db3"] });
  poll(second, "db1", { electorateVersion: version });

  Object.assign(first, { polls: second.polls, atMs: second.atMs });
  poll(first, "db1");
  ask(first, { kind: "coordinator-takeover", random: 0.25 });
  pollTwice(first, [...MEMBERS, ...MEMBERS]);
  expect(isRestoring(first.state)).toBe(false);
  expect(phaseOf(first)).toMatchObject({ kind: "reigning", epoch: 1 });
  expect(isElectable(first.state, "db3")).toBe(false);

  poll(first, "db1", { electorateVersion: first.state.durable.electorate.version });
  expect(isElectable(first.state, "db3")).toBe(true);
});
