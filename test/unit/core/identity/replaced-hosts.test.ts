/** A new host takes the name of a lost one. Spec: HOSTS-3 */
import { expect, test } from "vitest";
import { isFromReplacedHost } from "#shared/core/cluster/identity/replaced-hosts.ts";
import { toOpenSyncSet, syncSetForReply } from "#shared/core/cluster/durability/sync-sets.ts";
import { acknowledgerId } from "#shared/core/cluster/identity/duplicate-agents.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { ClusterStep } from "#shared/core/cluster/state/state.ts";
import { step } from "#shared/core/cluster/step.ts";
import type { Poll } from "#shared/domain/messages.ts";
import { isValidName } from "#shared/domain/names.ts";
import { buildCopyIncarnation, isMemberStream, buildStreamName } from "#shared/domain/host-replacement.ts";
import { ask, healthyPoll, runningCluster, type Cluster } from "../builders.ts";
import { killServer, live, liveUntil, restartCoordinator, say } from "../living.ts";
import { round, synchronous, talk } from "../synchronous.ts";

function replace(cluster: Cluster, name: string, force = false): ClusterStep["answer"] {
  const change = { kind: "replace-member", name, force } as const;
  const result = step(cluster.state, { kind: "hosts", at: cluster.atMs, wallMs: cluster.atMs, change, by: "operator" });
  cluster.state = result.state;
  return result.answer;
}

function healthy(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  return cluster;
}

function lose(cluster: Cluster, name: string): Poll {
  const last = cluster.polls[name] as Poll;
  delete cluster.polls[name];
  live(cluster, 15_000);
  return last;
}

/** db1 was the primary, and its host is lost. */
function failedOver(): Cluster {
  const cluster = healthy();
  killServer(cluster, "db1");
  liveUntil(cluster, () => cluster.state.durable.members["db1"]?.reason.kind === "failed-over-to");
  lose(cluster, "db1");
  return cluster;
}

function reportCopy(cluster: Cluster, incarnation: string): void {
  const fresh = healthyPoll("db1");
  const position = cluster.state.live.hosts["db2"]?.poll.server?.position ?? null;
  const server = fresh.server && { ...fresh.server, position: position && { ...position, timeline: 2 } };
  const poll = { ...fresh, server, incarnation, epochSeen: 0, attempted: 0, ownEpoch: 0, released: 0 };
  cluster.state = step(cluster.state, { kind: "poll", at: cluster.atMs, wallMs: cluster.atMs, poll }).state;
}

test("a former primary whose host is replaced by one with freshly cloned data is assumed to have no diverged writes", () => {
  const cluster = failedOver();
  expect(replace(cluster, "db1")).toEqual({ kind: "none" });
  expect(cluster.state.durable.members["db1"]).toMatchObject({ role: "replica", state: "offline", endpoint: null });
  const awaited = listProblems(cluster.state).filter(({ member, code }) => member === "db1" && code !== "writes-lost");
  expect(awaited).toMatchObject([{ code: "offline", severity: "info" }]);
  reportCopy(cluster, buildCopyIncarnation("new"));
  expect(cluster.state.durable.identities["db1"]).toMatchObject({ startCount: 1, isStray: false, assumedEpoch: 0 });
});

test("a former primary whose host is replaced by one with data of unknown origin is assumed to still have the writes of its epoch", () => {
  const cluster = failedOver();
  replace(cluster, "db1");
  reportCopy(cluster, "unknown");
  expect(cluster.state.durable.identities["db1"]).toMatchObject({ startCount: 1, assumedEpoch: 1 });
});

test("replacing the current primary's host with a new one is refused, even with force", () => {
  expect(replace(healthy(), "db1", true)).toMatchObject({ refusal: { code: "primary-is-live" } });
});

test("no host can be replaced while there is no primary", () => {
  const cluster = healthy();
  ask(cluster, { kind: "set-policy", policy: "manual" });
  live(cluster, 2_000);
  killServer(cluster, "db1");
  live(cluster, 5_000);
  for (const name of ["db1", "db2"])
    expect(replace(cluster, name, true)).toMatchObject({ refusal: { code: "no-active-primary" } });
});

test("replacing a host that still reports needs force, even just after a coordinator restart", () => {
  const cluster = healthy();
  expect(replace(cluster, "db3")).toMatchObject({ refusal: { code: "needs-force" } });
  restartCoordinator(cluster);
  expect(replace(cluster, "db3")).toMatchObject({ refusal: { code: "needs-force" } });
  expect(replace(cluster, "db3", true)).toEqual({ kind: "none" });
});

test("a member whose host is replaced keeps its agent's settings, but starts afresh as OFFLINE and not electable", () => {
  const cluster = healthy();
  const agentKeys = { "monitoring.port": 9187 };
  say(cluster, "db3", { agentKeys });
  live(cluster, 2_000);
  const acknowledger = acknowledgerId(cluster.state.durable, "db3");
  ask(cluster, { kind: "datasource-shun", member: "db3" });
  const old = lose(cluster, "db3");
  // The first line was lost.
  for (const _ of [1, 2]) expect(replace(cluster, "db3")).toEqual({ kind: "none" });
  const { members, identities, electorate } = cluster.state.durable;
  expect(members["db3"]).toMatchObject({ state: "offline", reason: { kind: "none" } });
  expect(identities["db3"]?.legacy).toEqual({ keys: agentKeys, hasTimer: false });
  expect(electorate.members).not.toContain("db3");
  expect([old, healthyPoll("db2")].map((poll) => isFromReplacedHost(cluster.state, poll))).toEqual([true, false]);
  // The operator gives the new line to the old host.
  cluster.polls["db3"] = old;
  live(cluster, 2_000);
  expect(acknowledgerId(cluster.state.durable, "db3")).toBe(`${acknowledger}#2`);
  expect(isFromReplacedHost(cluster.state, old)).toBe(false);
});

test("after a host is replaced, the lists of synchronous replicas name the new host's replication stream, not the old one's", () => {
  const cluster = synchronous();
  round(cluster);
  const before = cluster.state.durable.syncTold["db1"];
  talk(cluster, "db3", { streamTag: "4f07c2" });
  round(cluster);
  expect(syncSetForReply(cluster.state, "db1")?.members).toEqual(["db2", "db3--4f07c2", "db4"]);
  expect(syncSetForReply(cluster.state, "db2")?.members).toEqual(["db1", "db3--4f07c2", "db4"]);
  // A former primary opens again with the set of its last reign.
  const { members } = toOpenSyncSet(cluster.state as never, before!, { epoch: 2, primary: "db1" });
  expect(members.filter(({ incarnation }) => incarnation === "").map(({ name }) => name)).toEqual(["db3"]);
});

test("with synchronous durability, a new host is refused until it has the stream tag that the refusal suggests", () => {
  const cluster = synchronous();
  round(cluster);
  replace(cluster, "db3", true);
  const send = (streamTag?: string) => {
    const poll = { ...healthyPoll("db3"), incarnation: buildCopyIncarnation("new"), streamTag };
    return step(cluster.state, { kind: "poll", at: cluster.atMs, wallMs: cluster.atMs, poll }).answer;
  };
  const [, tag] = /stream_tag = \\"([0-9a-f]{6})\\"/.exec(JSON.stringify(send())) ?? [];
  expect([send().kind, send(tag).kind]).toEqual(["refused", "reply"]);
});

test.each(["db1", "a".repeat(32), `${"a".repeat(54)}.example`])(
  "the replication stream name for a new host of member %s is valid, and keeps within 32 characters if the member's name does",
  (member) => {
    const name = buildStreamName(member, "4f07c2");
    expect([isValidName(name), name.length <= 32]).toEqual([true, member.length <= 32]);
    expect([member, "db2"].map((each) => isMemberStream(name, each))).toEqual([true, false]);
  },
);
