/** How soon each host is to poll again: whoever is waited for at the operation's pace, nobody past a deadline. */
import { describe, expect, test } from "vitest";
import { computeNextPollMs as nextPollMs } from "#shared/core/cluster/reply/poll-interval.ts";
import type { Poll } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  answeredPatch,
  begunPatch,
  endedPatch,
  pass,
  passWithout,
  poll,
  releasedPatch,
  ROUTER,
  runningCluster,
  WAIT_MS,
  type Cluster,
  type PollPatch,
} from "../builders.ts";
import { switchRows } from "../tables/plan-events.ts";

const { pollMs, pollInOperationMs, silentMs } = MEDIUM_SETTINGS;

function paceOf(cluster: Cluster, host: string, patch: PollPatch = {}): number {
  const { answer } = poll(cluster, host, patch);
  if (answer.kind !== "reply") throw new Error("no reply");
  return answer.reply.nextPollMs;
}

// Spec: POLL-7
describe("the poll interval", () => {
  test("is the configured one (pollMs) for every host while no operation is running", () => {
    const cluster = runningCluster();
    passWithout(cluster, 2_000, []);
    for (const host of ["db1", "db2", "db3", "db4", ROUTER])
      expect([host, paceOf(cluster, host)]).toEqual([host, pollMs]);
  });

  test("is short only for members whose positions an election needs", () => {
    const cluster = runningCluster();
    passWithout(cluster, 2_000, []);
    expect(paceOf(cluster, "db1", releasedPatch(1))).toBeGreaterThan(pollInOperationMs);
    expect(paceOf(cluster, "db2", endedPatch("db1"))).toBe(pollInOperationMs);
    expect(paceOf(cluster, ROUTER)).toBeGreaterThan(pollInOperationMs);
  });

  test("is not short for a host that is executing a command, because it polls when it is done", () => {
    const cluster = switchRows["switch-preparing"]();
    poll(cluster, "db2");
    const taken = answeredPatch(cluster, "db2", { outcome: "accepted" });
    expect(paceOf(cluster, "db2", taken)).toBeGreaterThan(pollInOperationMs);
    expect(paceOf(cluster, "db2", answeredPatch(cluster, "db2"))).toBe(pollInOperationMs);
  });

  test("is cut short to end at the coordinator's next deadline, so that a silent member is marked FAILED on time", () => {
    const cluster = runningCluster();
    passWithout(cluster, 2_000, []);
    const silentAt = cluster.atMs + silentMs;
    passWithout(cluster, silentMs - 600, ["db3"]);
    const leftMs = silentAt - cluster.atMs;
    expect(leftMs).toBe(600);
    for (const host of ["db1", "db2", ROUTER]) expect(paceOf(cluster, host)).toBe(leftMs);
    pass(cluster, leftMs - 1);
    expect(paceOf(cluster, "db2")).toBe(pollInOperationMs);
    expect(cluster.state.durable.members["db3"]?.state).toBe("online");
    pass(cluster, 1);
    poll(cluster, "db2");
    expect(cluster.state.durable.members["db3"]?.state).toBe("failed");
  });

  test("keeps the largest dataservice below Cloudflare's limit of 1000 requests a second per object", () => {
    const cluster = runningCluster();
    poll(cluster, "db1", releasedPatch(1));
    const { state } = cluster;
    const { members, identities, settings } = state.durable;
    expect(state.durable.phase.kind).toBe("collecting");
    const grown = <T>(hosts: Record<string, T>, like: string, names: string[]): Record<string, T> => ({
      ...hosts,
      ...Object.fromEntries(names.map((name) => [name, hosts[like]!])),
    });
    const more = Array.from({ length: 11 }, (_, index) => `db${index + 5}`);
    const routers = Array.from({ length: 99 }, (_, index) => `app${index + 2}`);
    const large = {
      ...state,
      durable: {
        ...state.durable,
        settings: { ...settings, pollInOperationMs: 10 },
        members: grown(members, "db2", more),
        identities: grown(grown(identities, "db2", more), ROUTER, routers),
      },
    };
    const hosts = Object.keys(large.durable.identities);
    expect(hosts).toHaveLength(115);
    const pollOf = (host: string): Poll => {
      const like = host.startsWith("app") ? ROUTER : host in cluster.polls ? host : "db2";
      return { ...cluster.polls[like]!, host };
    };
    const paces = hosts.map((host) => nextPollMs(large, pollOf(host)));
    expect(paces.reduce((sum, pace) => sum + 1_000 / pace, 0)).toBeLessThan(1_000);
    expect(Math.max(...paces)).toBeLessThan(pollMs / 2);
  });

  test("makes a replica's agent poll just when a silent primary's lease expires, and quickly after that", () => {
    const cluster = runningCluster();
    passWithout(cluster, 2_000, []);
    const { leaseAt } = cluster.state.live;
    passWithout(cluster, WAIT_MS - 700, ["db1"]);
    expect(paceOf(cluster, "db2")).toBe(Math.min(pollMs, leaseAt + WAIT_MS - cluster.atMs));
    cluster.atMs = leaseAt + WAIT_MS;
    // Its nonce is not old enough to have counted the whole wait: its next word decides.
    const { clocks: _, ...begun } = begunPatch(2);
    expect(paceOf(cluster, "db2", begun)).toBe(pollInOperationMs);
  });
});

// Spec: POLL-7
describe("a host that has made the maximum number of quick polls in a failover", () => {
  /** Has db2 poll hundreds of times without a pause. */
  function exhaust(cluster: Cluster, patch: PollPatch = {}): Cluster {
    for (let count = 0; count < 700; count += 1) poll(cluster, "db2", patch);
    return cluster;
  }

  test("is told to poll more slowly while the failover stays in the same step, but other hosts still poll quickly", () => {
    const cluster = runningCluster();
    passWithout(cluster, 2_000, []);
    poll(cluster, "db1", releasedPatch(1));
    exhaust(cluster, endedPatch("db1"));
    expect(paceOf(cluster, "db2", endedPatch("db1"))).toBeGreaterThan(10 * pollInOperationMs);
    expect(paceOf(cluster, "db3", endedPatch("db1"))).toBe(pollInOperationMs);
  });

  test("polls quickly again in the next failover", () => {
    const cluster = runningCluster();
    passWithout(cluster, 2_000, []);
    poll(exhaust(cluster), "db1", releasedPatch(1));
    expect(paceOf(cluster, "db2", endedPatch("db1"))).toBe(pollInOperationMs);
  });

  test("polls quickly again when the silent primary's lease expires", () => {
    const cluster = runningCluster();
    passWithout(cluster, 2_000, []);
    const { leaseAt } = cluster.state.live;
    passWithout(cluster, WAIT_MS - 700, ["db1"]);
    exhaust(cluster).atMs = leaseAt + WAIT_MS;
    const { clocks: _, ...begun } = begunPatch(2);
    expect(paceOf(cluster, "db2", begun)).toBe(pollInOperationMs);
  });
});
