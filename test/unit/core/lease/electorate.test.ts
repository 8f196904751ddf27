/**
 * The list of those who may be elected: who is removed, who is put on it again, and when that counts.
 * Spec: ALONE-6
 */
import { describe, expect, test } from "vitest";
import { whyIneligible } from "#shared/core/cluster/failover/candidates.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  openPatch,
  pass,
  passWithout,
  poll,
  releasedPatch,
  ROUTER,
  runningCluster,
  streamingPatch,
  WAIT_MS,
  type Cluster,
} from "../builders.ts";

const SILENT_MS = MEDIUM_SETTINGS.silentMs;

/** db1 reigns; everybody but these has been silent for long enough. */
function withoutAgents(silent: string[]): Cluster {
  const cluster = runningCluster();
  passWithout(cluster, SILENT_MS + 1_000, silent);
  return cluster;
}

function electorateOf({ state }: Cluster) {
  return state.durable.electorate;
}

/** The electorate that the primary's next lease brings. */
function sentTo(cluster: Cluster) {
  const { answer } = poll(cluster, "db1", openPatch(1));
  if (answer.kind !== "reply" || !answer.reply.lease) throw new Error("no lease");
  const { electorateVersion: version, electorate: members } = answer.reply.lease;
  return { version, members };
}

function whyNot(cluster: Cluster, name: string) {
  return whyIneligible(cluster.state, { epoch: 1 }, name);
}

describe("a replica", () => {
  test("is removed from the electable members when its agent is silent, and the primary is told with its next lease", () => {
    const cluster = withoutAgents(["db4"]);
    expect(electorateOf(cluster)).toEqual({ version: 2, members: ["db1", "db2", "db3"], unconfirmed: [] });
    expect(sentTo(cluster)).toEqual({ version: 2, members: ["db1", "db2", "db3"] });
  });

  test("with a silent agent stays electable while the primary is silent too", () => {
    const cluster = runningCluster();
    passWithout(cluster, SILENT_MS + 1_000, ["db1", "db4"]);
    expect(electorateOf(cluster).members).toContain("db4");
  });

  test("is removed from the electable members at once when it is shunned", () => {
    const cluster = runningCluster();
    ask(cluster, { kind: "datasource-shun", member: "db3" });
    poll(cluster, "db1", openPatch(1));
    expect(electorateOf(cluster).members).toEqual(["db1", "db2", "db4"]);
  });

  test("is listed as electable again when it is ONLINE, but can be elected only after the primary confirms the new list", () => {
    const cluster = withoutAgents(["db4"]);
    poll(cluster, "db4", streamingPatch("db1"));
    expect(electorateOf(cluster)).toEqual({
      version: 3,
      members: ["db1", "db2", "db3", "db4"],
      unconfirmed: ["db4"],
    });
    expect(whyNot(cluster, "db4")).toBe("not-in-electorate");
    expect(sentTo(cluster).version).toBe(3);
    poll(cluster, "db1", { ...openPatch(1), electorateVersion: 2 });
    expect(whyNot(cluster, "db4")).toBe("not-in-electorate");
    poll(cluster, "db1", { ...openPatch(1), electorateVersion: 3 });
    expect(whyNot(cluster, "db4")).toBe(null);
  });

  test("that becomes electable again makes the coordinator count the primary's lease anew, from when the primary confirms that change", () => {
    const cluster = withoutAgents(["db4"]);
    poll(cluster, "db4", streamingPatch("db1"));
    expect(sentTo(cluster).version).toBe(3);
    poll(cluster, ROUTER);
    // The reply was long on its way; what the primary holds meanwhile was promised by db2 and db3.
    pass(cluster, 1_000);
    const { answer } = poll(cluster, "db1", { ...openPatch(1), leaseRemainingMs: 4_800, electorateVersion: 3 });
    expect(answer).toMatchObject({ kind: "reply", reply: { lease: null } });
    expect(electorateOf(cluster).unconfirmed).toEqual([]);
    passWithout(cluster, WAIT_MS - 500, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", opened: true });
    passWithout(cluster, 3_000, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting", proof: "expired" });
  });

  test("that has returned cannot be elected after a lease expiry if the primary never confirmed it as electable", () => {
    const cluster = withoutAgents(["db4"]);
    poll(cluster, "db4", streamingPatch("db1"));
    passWithout(cluster, WAIT_MS + 1_000, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting", proof: "expired" });
    expect(whyNot(cluster, "db4")).toBe("not-in-electorate");
    expect(whyNot(cluster, "db3")).toBe(null);
  });

  test("that is back after a silence becomes electable without the primary's confirmation once the primary has released its epoch", () => {
    const cluster = withoutAgents(["db4"]);
    pass(cluster, 20);
    poll(cluster, "db4", streamingPatch("db1"));
    expect(whyNot(cluster, "db4")).toBe("not-in-electorate");
    poll(cluster, "db1", releasedPatch(1));
    expect(electorateOf(cluster).unconfirmed).toEqual([]);
    expect(whyNot(cluster, "db4")).toBe(null);
  });
});

test("if an agent reports a newer list of electable members than the coordinator has, all count as unconfirmed until the primary confirms", () => {
  const cluster = runningCluster();
  poll(cluster, "db2", { electorateVersion: 7 });
  expect(electorateOf(cluster)).toMatchObject({ version: 8, unconfirmed: ["db1", "db2", "db3", "db4"] });
  poll(cluster, "db1", { ...openPatch(1), electorateVersion: 8 });
  expect(electorateOf(cluster)).toMatchObject({ version: 8, unconfirmed: [] });
});

describe("a silent primary with no other electable member", () => {
  test("is not replaced when its lease expires, only by a forced failover", () => {
    const cluster = withoutAgents(["db2", "db3", "db4"]);
    expect(sentTo(cluster).members).toEqual(["db1"]);
    const steps = passWithout(cluster, 2 * WAIT_MS, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", opened: true });
    const told = steps.flatMap(({ events }) => events.filter(({ kind }) => kind === "electorate-empty"));
    expect(told).toEqual([{ kind: "electorate-empty", epoch: 1, member: "db1" }]);
    ask(cluster, { kind: "failover", to: null }, { force: true });
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting", proof: "asserted" });
    expect(whyNot(cluster, "db2")).toBe(null);
  });
});
