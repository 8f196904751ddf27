/** Copies of one coordinator, and members that are split between them. */
import { describe, expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { type ClusterStep, newLiveState } from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { nextDeadline } from "#shared/core/cluster/step.ts";
import { parseVoucher, serializeVoucher } from "#shared/domain/voucher.ts";
import { buildVoucher } from "#shared/core/cluster/state/voucher.ts";
import {
  ask,
  type Cluster,
  createdCluster,
  MEMBERS,
  nextPoll,
  pass,
  passWithout,
  phaseOf,
  poll,
  releasedPatch,
  REPLICAS,
  ROUTER,
  runningCluster,
  send,
  WAIT_MS,
} from "../builders.ts";

const TAKEOVER = { kind: "coordinator-takeover", random: 0.25 } as const;

function original(): Cluster {
  const cluster = runningCluster();
  send(cluster, { kind: "placed", place: "here", random: 0 });
  for (const host of [...MEMBERS, ROUTER, ...MEMBERS]) poll(cluster, host);
  return cluster;
}

/** Starts the present storage of `from` in a place. The same agents poll either of the two. */
function startedIn(place: string, from: Cluster, random = 0.5): Cluster {
  const copy = { state: { ...from.state, live: newLiveState(2, from.atMs) }, atMs: from.atMs, polls: from.polls };
  send(copy, { kind: "placed", place, random });
  return copy;
}

/** Each host hears the number, and names it. */
function confirm(cluster: Cluster, hosts: readonly string[]): ClusterStep[] {
  return hosts.flatMap((host) => [poll(cluster, host), poll(cluster, host)]);
}

const shown = ({ state }: Cluster) => buildStatus(state, "c").coordinator;
const leaseIn = ({ answer }: ClusterStep) => (answer.kind === "reply" ? answer.reply.lease : undefined);
const kindsIn = (steps: ClusterStep[]) => steps.flatMap(({ events }) => events.map(({ kind }) => kind));

// Spec: ONE-1
describe("starting the coordinator", () => {
  test("on the machine and storage where it ran before leaves its stored state unchanged", () => {
    const first = original();
    expect(startedIn("here", first).state.durable).toBe(first.state.durable);
  });

  test("on storage that does not yet record where it last ran leaves it active, instead of treating it as a moved copy", () => {
    const cluster = startedIn("here", runningCluster());
    expect(cluster.state.durable.installation).toMatchObject({ number: 0, place: "here", standing: "confirmed" });
  });

  test("from several copies of its storage gives each copy a different identifying number, and a later start a higher one", () => {
    const first = original();
    const [a, b] = [0.9, 0.8].map((random) => startedIn("there", first, random).state.durable.installation.number);
    pass(first, 5_000);
    expect(a).not.toBe(b);
    expect(startedIn("third", first, 0).state.durable.installation.number).toBeGreaterThan(a ?? Infinity);
  });
});

// Spec: ONE-3
describe("a coordinator that was started elsewhere from a copy of its storage", () => {
  test("grants no lease or route, and starts no failover, while an electable member has not confirmed the move", () => {
    const moved = startedIn("there", original());
    const steps = [...confirm(moved, ["db1", "db2", "db3"]), ...passWithout(moved, 3 * WAIT_MS, ["db4"])];
    const silent = passWithout(moved, 3 * WAIT_MS, ["db4", "db1"]);
    for (const { answer } of [...steps, ...silent]) {
      expect(answer).toMatchObject({
        reply: { lease: null, commands: [], routes: [], installation: { decides: false } },
      });
    }
    expect(phaseOf(moved)).toMatchObject({ kind: "reigning", epoch: 1 });
    expect(nextDeadline(moved.state)).toBeNull();
    expect(shown(moved)).toMatchObject({ state: "restoring", standing: "taking-over" });
    expect(evaluateReadiness(moved.state).findings[0]).toMatchObject({
      code: "coordinator-taking-over",
      detail: expect.stringContaining("a report from db4."),
    });
    expect(ask(moved, { kind: "switch", to: null }).answer).toMatchObject({
      refusal: { code: "coordinator-taking-over" },
    });
  });

  test("does not take over on polls from agents that still know only the original coordinator", () => {
    const moved = startedIn("there", original());
    for (const host of MEMBERS) poll(moved, host);
    expect(shown(moved).standing).toBe("taking-over");
  });

  test("continues in AUTOMATIC once all members have confirmed the move, and counts the lease timeout from then", () => {
    const moved = startedIn("there", original());
    confirm(moved, ["db1", "db2", "db3"]);
    passWithout(moved, 3 * WAIT_MS, ["db4"]);
    expect(kindsIn(confirm(moved, ["db4"]))).toContain("coordinator-took-over");
    expect(buildStatus(moved.state, "c")).toMatchObject({ policy: "automatic", coordinator: { state: "online" } });
    passWithout(moved, WAIT_MS - 1, ["db1"]);
    expect(nextDeadline(moved.state)).toBe(moved.state.live.at + 1);
    expect(phaseOf(moved).kind).toBe("reigning");
    passWithout(moved, 2_000, ["db1"]);
    expect(phaseOf(moved).kind).toBe("collecting");
  });

  test("takes over without a silent unelectable member while the primary holds its lease, but waits for that member if there is no lease", () => {
    const first = original();
    passWithout(first, 12_000, ["db4"]);
    expect(first.state.durable.electorate.members).not.toContain("db4");
    const polls = structuredClone(first.polls);
    const moved = startedIn("there", first);
    confirm(moved, ["db1", "db2", "db3"]);
    expect(leaseIn(poll(moved, "db1", { leaseRemainingMs: 1_000 }))).toMatchObject({ epoch: 1 });

    const other = startedIn("there", { ...first, polls });
    poll(other, "db1", releasedPatch(1));
    confirm(other, ["db1", "db2", "db3"]);
    expect(listProblems(other.state)).toMatchObject([{ detail: expect.stringContaining("a report from db4.") }]);
  });

  test("does not take over until it hears from an electable member that was added after its storage was copied", () => {
    const first = original();
    const moved = startedIn("there", first);
    ask(first, { kind: "set-policy", policy: "manual" });
    poll(first, "db1");
    poll(moved, "db1");
    const { number } = moved.state.durable.installation;
    poll(moved, "db1", { electorateVersion: 9, installation: { number, mac: "", electorate: [...MEMBERS, "db5"] } });
    confirm(moved, REPLICAS);
    expect(listProblems(moved.state)).toMatchObject([{ detail: expect.stringContaining("a report from db5.") }]);
  });
});

// Spec: ONE-2
describe("the old coordinator after a move", () => {
  test("becomes inactive at the first poll from an agent that knows the new coordinator, and stays so after a restart", () => {
    const first = original();
    poll(startedIn("there", first), "db3");
    expect(kindsIn([poll(first, "db3")])).toEqual(["coordinator-superseded"]);
    const again = startedIn("here", first);
    for (const { answer } of passWithout(again, 3 * WAIT_MS, ["db1"])) {
      expect(answer).toMatchObject({ refusal: { code: "coordinator-superseded" } });
    }
    expect(phaseOf(again)).toMatchObject({ kind: "reigning", epoch: 1 });
    expect(listProblems(again.state)).toMatchObject([{ code: "coordinator-superseded" }]);
  });

  test("refuses a host that claims to know a newer coordinator without signed proof, and keeps serving the others", () => {
    const first = original();
    const claim = nextPoll(first, ROUTER, {
      installation: { number: Number.MAX_SAFE_INTEGER, mac: "", electorate: [] },
    });
    const { answer } = send(first, { kind: "poll", poll: claim, installation: 0 });
    expect(answer).toMatchObject({ refusal: { code: "coordinator-superseded" } });
    expect(leaseIn(poll(first, "db1", { leaseRemainingMs: 1_000 }))).toMatchObject({ epoch: 1 });
  });
});

// Spec: ONE-4
describe("an operator's takeover command to a coordinator", () => {
  test("makes the old coordinator active again after a move, and the moved one inactive", () => {
    const first = original();
    const moved = startedIn("there", first);
    poll(moved, "db3");
    poll(first, "db3");
    expect(ask(first, TAKEOVER).answer.kind).toBe("accepted");
    confirm(first, MEMBERS);
    expect(shown(first).state).toBe("online");
    poll(moved, "db3");
    expect(shown(moved).standing).toBe("superseded");
  });

  test("is refused, naming the primary, while the primary has not confirmed the coordinator's move, and succeeds with force", () => {
    const moved = startedIn("there", original());
    confirm(moved, REPLICAS);
    expect(ask(moved, TAKEOVER).answer).toMatchObject({
      refusal: { code: "needs-force", detail: expect.stringContaining("waits for db1:") },
    });
    expect(ask(moved, TAKEOVER, { force: true }).events).toContainEqual(
      expect.objectContaining({ kind: "coordinator-took-over", waived: ["db1"] }),
    );
    passWithout(moved, WAIT_MS + 2_000, ["db1"]);
    expect(phaseOf(moved)).toMatchObject({ kind: "collecting", proof: "expired" });
  });
});

// Spec: ONE-1, ONE-4
test("if a running dataservice is created again on a new coordinator, no lease is granted while a member is missing, unless forced", () => {
  const first = original();
  const { durable } = createdCluster({ isRestored: true }).state;
  const created = startedIn("there", { ...first, state: { ...first.state, durable, lease: null } });
  confirm(created, ["db1", "db2", "db3"]);
  expect(passWithout(created, WAIT_MS, ["db4"]).map((result) => leaseIn(result))).not.toContainEqual(expect.anything());
  expect(ask(created, { kind: "coordinator-restored" }, { force: true }).answer.kind).toBe("accepted");
  expect(leaseIn(poll(created, "db1", { leaseRemainingMs: 1_000 }))).toMatchObject({ epoch: 1 });
  expect(shown(created).state).toBe("restored");
  ask(created, { kind: "set-policy", policy: "automatic" });
  // It returns with a voucher that the others have shown already.
  poll(created, "db4");
  expect(buildStatus(created.state, "c")).toMatchObject({ policy: "automatic", coordinator: { state: "online" } });
});

// Spec: ONE-5
describe("the decisions that the old coordinator made after its storage was copied for a move", () => {
  test.each([false, true])(
    "are adopted by the new coordinator from the members' polls, even if its own state has a higher version (forced takeover: %s)",
    (force) => {
      const first = original();
      const moved = startedIn("there", first);
      ask(first, { kind: "datasource-shun", member: "db4" });
      for (const host of MEMBERS) poll(first, host);
      const { durable } = moved.state;
      moved.state = { ...moved.state, durable: { ...durable, version: durable.version + 100, op: durable.op + 100 } };
      if (force) ask(moved, TAKEOVER, { force });
      confirm(moved, [...MEMBERS, ...MEMBERS]);
      expect(shown(moved).state).toBe("restored");
      expect(moved.state.durable.members["db4"]?.reason.kind).toBe("manually-shunned");
      expect(phaseOf(moved)).toMatchObject({ kind: "reigning", primary: "db1", epoch: 1 });
    },
  );

  test("are not adopted from a connector-only host that kept polling the old coordinator after the members had left", () => {
    const first = original();
    const moved = startedIn("there", first);
    confirm(moved, MEMBERS);
    passWithout(first, 3 * WAIT_MS, MEMBERS);
    ask(first, { kind: "set-policy", policy: "manual" });
    poll(first, ROUTER);
    expect(first.polls[ROUTER]?.version).toBeGreaterThan(moved.state.durable.version);
    moved.atMs = first.atMs;
    poll(moved, ROUTER);
    expect(shown(moved).state).toBe("online");
  });

  test.each([null, "unknown", { k: 2, onLoss: "block" }] as const)(
    "reach the new coordinator in a signed record, which survives serializing and parsing unchanged (sync setting: %j)",
    (sync) => {
      const voucher = { ...buildVoucher(original().state.durable), installation: 7, sync };
      expect(parseVoucher(serializeVoucher(voucher))).toEqual(voucher);
    },
  );
});
