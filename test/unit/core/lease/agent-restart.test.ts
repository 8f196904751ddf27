/** Spec: LEASE-11 */
import { expect, test } from "vitest";
import { step } from "#shared/core/cluster/step.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { RESTART_LEASE_MS } from "#shared/domain/short-lease.ts";
import { type Cluster, passWithout, phaseOf, poll, type PollPatch, runningCluster } from "../builders.ts";
import { round, synchronous } from "../synchronous.ts";

function announce(cluster: Cluster, host: string): void {
  const { atMs } = cluster;
  cluster.state = step(cluster.state, { kind: "agent-restart", at: atMs, wallMs: atMs, host }).state;
}

function leaseMs(cluster: Cluster, patch: PollPatch = {}): number | undefined {
  const { answer } = poll(cluster, "db1", { leaseRemainingMs: 1_000, ...patch });
  return answer.kind === "reply" ? answer.reply.lease?.ttlMs : undefined;
}

function synced(): Cluster {
  const cluster = synchronous();
  for (let turn = 0; turn < 5; turn += 1) round(cluster);
  return cluster;
}

test.each([
  ["asynchronous", runningCluster],
  ["synchronous", synced],
])(
  "with %s durability, a primary whose agent announces a restart is not replaced until its lengthened lease has run out",
  (_, make) => {
    const cluster = make();
    announce(cluster, "db1");
    expect(leaseMs(cluster)).toBe(RESTART_LEASE_MS);
    passWithout(cluster, RESTART_LEASE_MS - 1_000, ["db1"]);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db1" });
    expect(cluster.state.durable.operation).toBeNull();
    expect(phaseOf(cluster)).not.toMatchObject({ isSuspected: true });
    passWithout(cluster, 10_000, ["db1"]);
    expect(phaseOf(cluster)).not.toMatchObject({ kind: "reigning", primary: "db1", isSuspected: false });
  },
);

test("after an announced restart, the primary's agent gets a normal lease, but the coordinator still records the lengthened duration", () => {
  const cluster = runningCluster();
  announce(cluster, "db1");
  leaseMs(cluster);
  expect(leaseMs(cluster, { startCount: 2, seq: 1, nonce: null, nonceClocks: null })).toBe(MEDIUM_SETTINGS.ttlMs);
  expect(cluster.state.lease?.ttlMs).toBe(RESTART_LEASE_MS);
});

test("an announced restart of a replica's agent does not lengthen the primary's lease", () => {
  const cluster = runningCluster();
  announce(cluster, "db2");
  expect(leaseMs(cluster)).toBe(MEDIUM_SETTINGS.ttlMs);
});
