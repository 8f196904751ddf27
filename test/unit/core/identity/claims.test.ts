/** What an agent says of itself that cannot be: it harms nobody else, and no step breaks on it. */
import { describe, expect, test } from "vitest";
import { whyIneligible } from "#shared/core/cluster/failover/candidates.ts";
import {
  ask,
  begunPatch,
  clocksAt,
  endedPatch,
  healthyServer,
  nextPoll,
  pass,
  passWithout,
  phaseOf,
  poll,
  position,
  releasedPatch,
  REPLICAS,
  ROUTER,
  runningCluster,
  send,
  streamingPatch,
  WRITABLE,
  type Cluster,
} from "../builders.ts";
import { killServer, live, restartCoordinator } from "../living.ts";

/** db1's server dies, and its replicas come with the ends of their streams. */
function failOver(cluster: Cluster): void {
  poll(cluster, "db1", releasedPatch(1));
  for (let turn = 0; turn < 5; turn += 1) {
    pass(cluster, 100);
    for (const host of REPLICAS) poll(cluster, host, endedPatch("db1"));
  }
}

test("a failover never reuses the timeline of a replica that was promoted by hand, even after a coordinator restart", () => {
  const cluster = runningCluster();
  const drawn = position("0/3000100", 5, [[1, "0/3000000"]]);
  poll(cluster, "db4", { server: { report: WRITABLE, position: drawn } });
  restartCoordinator(cluster);
  killServer(cluster, "db1");
  live(cluster, 3_000, { silent: ["db4"] });
  expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ epoch: 2, timeline: 6 });
});

describe("an agent that claims to have released future epochs", () => {
  // Spec: PROOF-3, CHOOSE-1
  test("is recorded as having released only the current epoch, and a failover passes over its member", () => {
    const cluster = runningCluster();
    poll(cluster, "db2", { released: 99 });
    expect(cluster.state.durable.identities["db2"]?.released).toBe(1);
    expect(whyIneligible(cluster.state, { epoch: 1 }, "db2")).toBe("of-another-life");
    failOver(cluster);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db3" });
  });

  // Spec: ID-3
  test("is refused, even after `recover --force`, until its state directory is emptied", () => {
    const cluster = runningCluster();
    passWithout(cluster, 4_000, ["db2"]);
    ask(cluster, { kind: "datasource-recover", member: "db2" }, { force: true });
    const ofAnotherLife = {
      epochSeen: 40,
      opSeen: 900,
      attempted: 40,
      released: 40,
      releaseCause: "commanded",
    } as const;
    const stranger = { ...begunPatch(9), ...ofAnotherLife, incarnation: "of-before", ...streamingPatch("db1") };
    const { answer } = poll(cluster, "db2", stranger);
    expect(answer).toMatchObject({ refusal: { code: "wrong-incarnation" } });
    expect(answer).toMatchObject({ refusal: { detail: expect.stringContaining("empty state directory") as string } });
    poll(cluster, "db2", { epochSeen: 0, opSeen: 0, attempted: 0, released: 0, releaseCause: "none" });
    expect(cluster.state.durable.identities["db2"]?.incarnation).toBe("of-before");
  });
});

describe("a counter near the largest integer in an agent's poll", () => {
  const LAST = Number.MAX_SAFE_INTEGER;

  // Spec: ALONE-6
  test.each([ROUTER, "db3"])(
    "is not adopted as the version number of the coordinator's list of electable members (sent by %s)",
    (host) => {
      const cluster = runningCluster();
      const { version } = cluster.state.durable.electorate;
      poll(cluster, host, { electorateVersion: LAST });
      passWithout(cluster, 12_000, ["db4"]);
      const { electorate } = cluster.state.durable;
      expect(electorate.members).not.toContain("db4");
      expect(electorate.version).toBe(version + 1);
    },
  );

  test.each([
    ["epochs", { epochSeen: LAST }],
    ["operations", { opSeen: LAST }],
    ["versions", { version: LAST }],
    ["lists", { electorateVersion: LAST }],
    ["policies", { policyVersion: LAST }],
  ])(
    "is not adopted even by a restored coordinator that an operator forces to accept the members' claims (counter of %s)",
    (_, claim) => {
      const cluster = runningCluster();
      restartCoordinator(cluster);
      ask(cluster, { kind: "coordinator-restored" });
      for (let second = 0; second < 9; second += 1) {
        pass(cluster, 1_000);
        poll(cluster, "db1", releasedPatch(1));
        poll(cluster, "db3", endedPatch("db1"));
        poll(cluster, "db2", claim);
      }
      expect(cluster.state.live.hosts["db2"]?.poll).toMatchObject(claim);
      expect(ask(cluster, { kind: "coordinator-restored" }, { force: true }).answer.kind).toBe("accepted");
      expect(cluster.state.durable).toMatchObject({ epoch: 1, restoration: { kind: "unconfirmed" } });
      const { op, version, policyVersion, electorate } = cluster.state.durable;
      expect(Math.max(op, version, policyVersion, electorate.version)).toBeLessThan(1_000);
    },
  );
});

test("a poll from an earlier start of a connector-only host's agent is refused and changes nothing, even if it reports a server", () => {
  const cluster = runningCluster();
  pass(cluster, 1_000);
  poll(cluster, ROUTER, begunPatch(3));
  pass(cluster, 1_000);
  const { durable } = cluster.state;
  const odd = { startCount: 2, clocks: clocksAt(cluster.atMs), server: healthyServer(ROUTER) };
  const sent = { ...nextPoll(cluster, ROUTER), ...odd };
  expect(send(cluster, { kind: "poll", poll: sent }).answer).toMatchObject({ refusal: { code: "second-agent" } });
  expect(cluster.state.durable).toBe(durable);
});

// Spec: CHOOSE-4
test("a member whose promotion always fails does not block an equally advanced replica", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  const isHopeless = (host: string, kind: string) => host === "db2" && kind === "promote";
  poll(cluster, "db1", releasedPatch(1));
  live(cluster, 60_000, {
    silent: ["db1"],
    obey: (host, command) =>
      isHopeless(host, command.kind) ? { released: command.epoch, releaseCause: "promotion-failed" } : undefined,
  });
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db3", opened: true });
  expect(cluster.state.durable.reigns.map(({ member }) => member)).toEqual(["db1", "db2", "db3"]);
});
