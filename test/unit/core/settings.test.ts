/** Settings that are changed while a dataservice runs: which value counts while agents do not know the new one. */
import { describe, expect, test } from "vitest";
import { step } from "#shared/core/cluster/step.ts";
import type { SettingsChange } from "#shared/domain/settings-change.ts";
import type { ClusterStep } from "#shared/core/cluster/state/state.ts";
import { checkSettings, expiryWaitMs, findConflicts } from "#shared/domain/settings.ts";
import { TIMING_NAMES, findTimingName, TIMINGS, MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { ask, nextPoll, pass, poll, runningCluster, type Cluster } from "./builders.ts";
import { live, liveUntil, restartCoordinator, say } from "./living.ts";

const SLOW = { ttlMs: 20_000, marginMs: 1_500, pollMs: 6_000, suspicionMs: 7_000, silentMs: 14_000 };
const USUAL = { ttlMs: 5_000, marginMs: 500, pollMs: 1_000, suspicionMs: 2_000, silentMs: 10_000 };

function set(cluster: Cluster, change: SettingsChange): ClusterStep["answer"] {
  const event = { kind: "settings", at: cluster.atMs, wallMs: cluster.atMs, change, by: "operator" } as const;
  const result = step(cluster.state, event);
  cluster.state = result.state;
  return result.answer;
}

function healthy(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  return cluster;
}

function replyTo(cluster: Cluster, host: string) {
  const { answer } = poll(cluster, host);
  if (answer.kind !== "reply") throw new Error(`${host} got ${answer.kind}`);
  return answer.reply;
}

/** What the coordinator waits for from now on before the lease counts as expired. */
function waitMs({ state }: Cluster): number {
  if (!state.lease) throw new Error("no lease");
  return state.live.leaseAt - state.live.at + expiryWaitMs(state.lease, state.durable.settings);
}

// Spec: SETTING-2
describe("after an operator shortens the lease", () => {
  function withLongLease(cluster = healthy()): Cluster {
    expect(set(cluster, SLOW)).toEqual({ kind: "none" });
    expect(replyTo(cluster, "db1").lease).toMatchObject({ ttlMs: 20_000 });
    pass(cluster, 1_000);
    return cluster;
  }

  test("a failover waits out the old lease length for as long as the primary may hold, or may still receive, a long lease", () => {
    const cluster = healthy();
    const { nonce, nonceClocks } = nextPoll(cluster, "db1");
    withLongLease(cluster);
    set(cluster, USUAL);
    // The reply with the long lease is still under way.
    const unconfirmed = poll(cluster, "db1", { nonce, nonceClocks, leaseRemainingMs: 3_000 });
    expect(unconfirmed.answer).toMatchObject({ kind: "reply", reply: { lease: { ttlMs: 5_000 } } });
    expect(waitMs(cluster)).toBe(20_000 + 1_500 + 1_500);
    pass(cluster, 1_000);
    // It has that reply, and still holds the long lease.
    poll(cluster, "db1", { leaseRemainingMs: 12_000 });
    expect(waitMs(cluster)).toBeGreaterThanOrEqual(12_000 + 1_500 + 1_500);
  });

  test("the primary gets the shorter lease, and stays the writable primary without a failover", () => {
    const cluster = withLongLease();
    set(cluster, USUAL);
    live(cluster, 60_000);
    expect(cluster.state.durable).toMatchObject({ epoch: 1, phase: { kind: "reigning", opened: true } });
    expect(cluster.state.lease).toMatchObject({ ttlMs: 5_000, marginMs: 500 });
  });

  test("a coordinator that restarts right afterwards still waits for the old, longer lease to expire before a failover", () => {
    const cluster = withLongLease();
    set(cluster, USUAL);
    restartCoordinator(cluster);
    expect(waitMs(cluster)).toBe(20_000 + 1_500 + 1_500);
  });
});

// Spec: SETTING-3
describe("the poll interval", () => {
  test("grows to a newly set longer value only after the primary has received the longer lease that was set with it", () => {
    const cluster = healthy();
    set(cluster, SLOW);
    // The change's own event would shorten the interval too.
    cluster.state = { ...cluster.state, live: { ...cluster.state.live, eventAt: -Infinity } };
    expect(replyTo(cluster, "app1").nextPollMs).toBeLessThan((MEDIUM_SETTINGS.ttlMs * 2) / 3);
    expect(replyTo(cluster, "db1").lease?.ttlMs).toBe(20_000);
    pass(cluster, 100);
    // Counted from the grant.
    expect(replyTo(cluster, "db1").nextPollMs).toBe(5_900);
    // A router polls just after the renewal.
    expect(replyTo(cluster, "app1").nextPollMs).toBe(6_000);
  });

  // Spec: POLL-7
  test("of the timing `economy` drops to one second right after a logged event, and while the primary is late in renewing its lease", () => {
    const cluster = healthy();
    set(cluster, TIMINGS.economy);
    live(cluster, 2_000);
    expect(replyTo(cluster, "db2").nextPollMs).toBe(1_000);
    live(cluster, 6_000);
    expect(replyTo(cluster, "db2").nextPollMs).toBeGreaterThan(4_000);
    pass(cluster, 7_000);
    expect(replyTo(cluster, "app1").nextPollMs).toBe(1_000);
  });

  test("can be shortened without marking a member FAILED that still polls at the old, longer interval", () => {
    const cluster = healthy();
    set(cluster, SLOW);
    live(cluster, 3_000);
    set(cluster, { ...USUAL, silentMs: 3_000 });
    expect(cluster.state.durable.identities["db2"]?.slowPollMs).toBe(6_000);
    live(cluster, 5_500, { silent: ["db2"] });
    expect(cluster.state.durable.members["db2"]?.state).toBe("online");
    live(cluster, 100);
    expect(cluster.state.durable.identities["db2"]?.slowPollMs).toBe(0);
    liveUntil(cluster, () => cluster.state.durable.members["db2"]?.state === "failed", { silent: ["db2"] });
  });
});

// Spec: SETTING-4
test("during an operation, only settings that do not affect its timing can be changed", () => {
  const cluster = healthy();
  ask(cluster, { kind: "switch", to: "db2" });
  expect(set(cluster, { drainMs: 1_000 })).toMatchObject({ refusal: { code: "operation-under-way" } });
  expect(set(cluster, { budget: 5, drainMs: MEDIUM_SETTINGS.drainMs })).toEqual({ kind: "none" });
  expect(cluster.state.durable.settings).toMatchObject({ budget: 5, drainMs: 5_000 });
});

function fast(): Cluster {
  const cluster = healthy();
  say(cluster, "db1", { hasLeaseDoor: true });
  set(cluster, TIMINGS.fast);
  live(cluster, 20_000);
  return cluster;
}

// Spec: SETTING-5
describe("timings (named sets of timeouts)", () => {
  test.each(TIMING_NAMES)("%s has no conflicting settings, and is recognised by name", (name) => {
    const settings = { ...MEDIUM_SETTINGS, ...TIMINGS[name] };
    expect([...checkSettings(settings), ...findConflicts(settings)]).toEqual([]);
    expect([findTimingName(settings), findTimingName({ ...settings, marginMs: 777 })]).toEqual([name, null]);
  });

  test("a short lease is renewed with every poll of an idle primary, whatever poll interval is set", () => {
    const cluster = fast();
    set(cluster, { pollMs: 350 });
    replyTo(cluster, "db1");
    for (let count = 0; count < 3; count += 1) {
      pass(cluster, 200);
      expect(replyTo(cluster, "db1")).toMatchObject({ lease: { ttlMs: 1_800, hasLeaseDoor: true }, nextPollMs: 200 });
      expect(waitMs(cluster)).toBe(2_050);
    }
  });

  test("with a short lease, a switch extends the old primary's lease for its shutdown, and gives the new primary the short lease", () => {
    const cluster = fast();
    ask(cluster, { kind: "switch", to: "db2" });
    liveUntil(cluster, () => cluster.state.durable.plan?.step.kind === "stopping");
    expect(waitMs(cluster)).toBeGreaterThan(4_500);
    liveUntil(cluster, () => cluster.state.durable.plan === null);
    expect(cluster.state.lease).toMatchObject({ member: "db2", ttlMs: 1_800 });
  });
});
