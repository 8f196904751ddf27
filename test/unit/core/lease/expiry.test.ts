/** `expired`: the whole wait has passed by the coordinator's own clock and by that of one agent that has run throughout. */
import { describe, expect, test } from "vitest";
import { newLiveState } from "#shared/core/cluster/state/state.ts";
import {
  clocksAt,
  createdCluster,
  openPatch,
  pass,
  phaseOf,
  poll,
  runningCluster,
  WAIT_MS,
  type Cluster,
} from "../builders.ts";

const WITNESS = "db2";

/** The lease of db1 was granted at this moment, and the witness has heard a nonce that was issued after it. */
function granted(): Cluster {
  const cluster = runningCluster();
  poll(cluster, "db1", openPatch(1));
  poll(cluster, WITNESS);
  return cluster;
}

// Spec: LEASE-4
describe("for the coordinator, the primary's lease", () => {
  test("expires when both the coordinator's clock and the clock of another host's agent say that its time is over", () => {
    const cluster = granted();
    pass(cluster, WAIT_MS - 1);
    poll(cluster, WITNESS);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
    pass(cluster, 1);
    poll(cluster, WITNESS);
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", epoch: 1, proof: "expired" });
  });

  test.each(["monoMs", "bootMs", "wallMs"] as const)(
    "does not expire while any one clock of the agent that witnesses the expiry says that time is left (lagging clock: %s)",
    (clock) => {
      const cluster = granted();
      pass(cluster, WAIT_MS + 500);
      const clocks = clocksAt(cluster.atMs);
      poll(cluster, WITNESS, { clocks: { ...clocks, [clock]: clocks[clock] - 501 } });
      expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
      pass(cluster, 10);
      poll(cluster, WITNESS, { clocks: { ...clocksAt(cluster.atMs), [clock]: clocks[clock] - 500 } });
      expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", proof: "expired" });
    },
  );

  test("does not expire by an agent's clock alone, while the coordinator's own clock is behind", () => {
    const cluster = granted();
    pass(cluster, WAIT_MS - 100);
    poll(cluster, WITNESS, { clocks: clocksAt(cluster.atMs + 10_000) });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
  });

  test("does not expire by the clock of an agent that has restarted, until that agent has measured the whole wait again", () => {
    const cluster = granted();
    pass(cluster, WAIT_MS);
    poll(cluster, WITNESS, { startCount: 2, seq: 1, nonce: null, nonceClocks: null });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
    pass(cluster, WAIT_MS - 1);
    poll(cluster, WITNESS);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
    pass(cluster, 1);
    poll(cluster, WITNESS);
    expect(phaseOf(cluster)).toMatchObject({ epoch: 1, proof: "expired" });
  });

  test("does not expire by the clock of an agent that has had no reply since the last renewal", () => {
    const cluster = granted();
    pass(cluster, 4_000);
    poll(cluster, "db1", openPatch(1));
    pass(cluster, WAIT_MS);
    // It returns a nonce of before that grant.
    poll(cluster, WITNESS);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
  });
});

// Spec: LEASE-5
test("replies from two runs of a coordinator carry different nonces, even if both runs start at the same wall clock time", () => {
  const nonceOf = (generation: number) => {
    const cluster = createdCluster();
    cluster.state = { ...cluster.state, live: newLiveState(generation, 0) };
    const { answer } = poll(cluster, WITNESS);
    return answer.kind === "reply" ? answer.reply.nonce : null;
  };
  expect(nonceOf(1)).not.toBe(nonceOf(2));
});
