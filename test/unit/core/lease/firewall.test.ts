/** The lease firewall as both machines count on it: it stands before the server opens, and shuts no later than the lease. */
import type { TaskCode } from "#shared/domain/task-codes.ts";
import { describe, expect, test } from "vitest";
import { nextDeadline } from "#shared/core/cluster/step.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { begin } from "#shared/core/member/step.ts";
import { buildMemberPoll } from "#shared/core/member/poll.ts";
import { freshDurable, type FirewallRule, type FirewallState, type MemberStep } from "#shared/core/member/state.ts";
import type { ServerReport } from "#shared/domain/messages.ts";
import {
  answerInquiry,
  ask,
  clocksAt,
  IN_RECOVERY,
  openPatch,
  pass,
  passWithout,
  phaseOf,
  poll,
  REPLICAS,
  ROUTER,
  runningCluster,
  STOPPED,
  WRITABLE,
  type Cluster,
} from "../builders.ts";
import { givenTo, listen } from "../listening.ts";
import {
  closedDurable,
  commandOf,
  finished,
  give,
  leaseOf,
  liveOf,
  observed,
  replyWith,
  TTL_MS,
  underPolicy,
  type Member,
} from "../member-events.ts";

/** On a host where an earlier agent may have left a firewall. */
const ABLE: FirewallState = {
  isEnabled: true,
  canBeBypassed: false,
  isRequired: false,
  requested: null,
  requestId: 0,
  installed: null,
  isPresumed: false,
};
const SEEN = { epoch: 3, op: 30 };

/** A read-only member whose kernel takes firewalls. */
function closedMember(firewall: Partial<FirewallState> = {}): Member {
  const live_ = { ...liveOf(IN_RECOVERY), leaseFirewall: { ...ABLE, ...firewall } };
  return { state: begin(closedDurable(SEEN), live_, clocksAt(0)).state, atMs: 0 };
}

function firewallLease(epoch: number, { ttlMs = TTL_MS, hasLeaseDoor = true } = {}) {
  const lease = leaseOf(epoch);
  return lease && { ...lease, ttlMs, hasLeaseDoor };
}

function promoted(member: Member, lease = firewallLease(SEEN.epoch + 1)): MemberStep {
  return give(member, replyWith(member, { commands: [commandOf(member, "promote")], lease }));
}

function ruleOf({ effects }: MemberStep): FirewallRule | null {
  const effect = effects.find(({ kind }) => kind === "firewall");
  return effect?.kind === "firewall" ? effect.rule : null;
}

/** The kernel's answer to the newest rule. */
function answered(member: Member, ok = true, code: TaskCode = "nft-refused"): MemberStep {
  const outcome = ok ? ({ ok } as const) : ({ ok, code, detail: "" } as const);
  const id = member.state.live.leaseFirewall.requestId;
  return give(member, { kind: "firewall-set", clocks: clocksAt(member.atMs), id, outcome });
}

function openMember(): Member {
  const member = closedMember();
  answered(member);
  promoted(member);
  answered(member);
  give(member, observed(member, WRITABLE));
  give(member, finished(member, true));
  return member;
}

/** The agent of an open member is started again, and takes over its server and what stands in the kernel. */
function restartedBeside(member: Member, afterMs: number): Member {
  const atMs = member.atMs + afterMs;
  const live_ = { ...liveOf(WRITABLE), leaseFirewall: ABLE };
  return { state: begin(member.state.durable, live_, clocksAt(atMs)).state, atMs };
}

/** Fences the server of a member whose time is up, and starts it read-only. */
function fenced(member: Member): void {
  expect(member.state.phase).toMatchObject({ kind: "fencing", cause: "lease-lost" });
  give(member, observed(member, IN_RECOVERY));
  give(member, finished(member, true));
  give(member, finished(member, true));
  expect(member.state.phase).toEqual({ kind: "closed", running: null, queued: null });
}

function ticked(member: Member): MemberStep {
  return give(member, { kind: "tick", clocks: clocksAt(member.atMs) });
}

/** Told to open in the next epoch, under a lease that counts on no firewall. */
function reopened(member: Member): MemberStep {
  const command = commandOf(member, "promote", { id: `again.${member.state.durable.epochSeen}` });
  const lease = firewallLease(command.epoch, { hasLeaseDoor: false });
  return give(member, replyWith(member, { commands: [command], lease }));
}

const NO_DOOR: unknown = expect.objectContaining({ kind: "command-refused", code: "no-door" });

function says(member: Member): boolean {
  return buildMemberPoll(member.state, { seq: 1, clocks: clocksAt(member.atMs), connector: null, peer: null })
    .hasLeaseDoor;
}

function extended(member: Member): MemberStep {
  return give(member, replyWith(member, { lease: firewallLease(SEEN.epoch + 1) }));
}

// Spec: KERNEL-5
describe("a lease firewall that a Unix socket bypasses", () => {
  test("is installed before the promotion and extended, but never reported", () => {
    const member = closedMember({ canBeBypassed: true });
    answered(member);
    expect(says(member)).toBe(false);
    const lease = firewallLease(SEEN.epoch + 1, { hasLeaseDoor: false });
    const step = promoted(member, lease);
    expect(ruleOf(step)).toMatchObject({ kind: "lease" });
    expect(step.effects).toContainEqual({ kind: "run", task: expect.objectContaining({ needsFirewall: true }) });
    answered(member);
    give(member, observed(member, WRITABLE));
    give(member, finished(member, true));
    expect([member.state.phase.kind, says(member)]).toEqual(["open", false]);
    member.atMs += 1_000;
    expect(ruleOf(give(member, replyWith(member, { lease })))).toMatchObject({ kind: "lease" });
  });

  test("opens no server under a lease that relies on it", () => {
    expect(promoted(closedMember({ canBeBypassed: true })).events).toContainEqual(NO_DOOR);
  });
});

// Spec: KERNEL-3
describe("a member's lease firewall", () => {
  test("is installed before the promotion, which waits for it", () => {
    const member = closedMember();
    const { effects } = promoted(member);
    expect(effects.map(({ kind }) => kind).slice(0, 2)).toEqual(["firewall", "run"]);
    expect(effects).toContainEqual({
      kind: "run",
      task: expect.objectContaining({ kind: "promote", needsFirewall: true }),
    });
    expect(effects[0]).toMatchObject({ rule: { kind: "lease", lease: { epoch: SEEN.epoch + 1 } } });
  });

  test("is refreshed with every lease renewal", () => {
    const member = openMember();
    member.atMs += 2_000;
    const rule = ruleOf(extended(member));
    expect(rule).toMatchObject({ kind: "lease", lease: { base: clocksAt(member.atMs) } });
    expect(rule?.kind === "lease" && rule.lease === member.state.durable.lease).toBe(true);
  });

  test("keeps the ports open for longer when the other members' promises extend the lease", () => {
    const member = openMember();
    member.atMs += 3_000;
    const tick = give(member, { kind: "tick", clocks: clocksAt(member.atMs) });
    expect(tick.effects).toContainEqual(expect.objectContaining({ kind: "ask-promises", of: ["db2"] }));
    const clocks = clocksAt(member.atMs + 20);
    const sent = clocksAt(member.atMs);
    const promised = give(member, { kind: "promised", clocks, sent, by: "db2", epoch: SEEN.epoch + 1, bindsMs: 7_000 });
    expect(ruleOf(promised)).toMatchObject({ kind: "lease", lease: { base: sent, hasLeaseDoor: true } });
  });

  test("stays in place during the fence, and is removed when the server is dead", () => {
    const member = openMember();
    expect(ruleOf(give(member, observed(member, STOPPED)))).toBeNull();
    expect(member.state.phase.kind).toBe("fencing");
    expect(ruleOf(give(member, finished(member, true)))).toEqual({ kind: "none" });
  });

  test("is removed if an earlier agent left it on a read-only server", () => {
    const live_ = { ...liveOf(IN_RECOVERY), leaseFirewall: ABLE };
    expect(ruleOf(begin(closedDurable(SEEN), live_, clocksAt(0)))).toEqual({ kind: "none" });
  });

  test("is left in place on a possibly writable server by an agent that has lost its state", () => {
    const lost = freshDurable({ dataservice: "alpha", host: "db1" }, "incarnation-db1");
    const first = (report: ServerReport) => begin(lost, { ...liveOf(report), leaseFirewall: ABLE }, clocksAt(0));
    expect([WRITABLE, { state: "unresponsive" } as const].map((report) => ruleOf(first(report)))).toEqual([null, null]);
    expect([IN_RECOVERY, STOPPED].map((report) => ruleOf(first(report)))).toEqual([{ kind: "none" }, { kind: "none" }]);
  });

  // Spec: KERNEL-4
  test("is installed again by a restarted agent, whose polls report the firewall only after the kernel has confirmed it", () => {
    const { durable } = openMember().state;
    const live_ = { ...liveOf(WRITABLE), leaseFirewall: ABLE };
    const first = begin(durable, live_, clocksAt(500));
    const member: Member = { state: first.state, atMs: 500 };
    expect(ruleOf(first)).toEqual({ kind: "lease", lease: durable.lease });
    expect(says(member)).toBe(false);
    answered(member);
    expect(says(member)).toBe(true);
  });

  test("makes a restarted agent fence its server if the agent cannot take the firewall over", () => {
    const { durable } = openMember().state;
    expect(durable.lease).toMatchObject({ hasLeaseDoor: true });
    const live_ = { ...liveOf(WRITABLE), leaseFirewall: ABLE };
    const member: Member = { state: begin(durable, live_, clocksAt(500)).state, atMs: 500 };
    answered(member, false);
    expect(member.state.phase).toMatchObject({ kind: "fencing", releases: SEEN.epoch + 1, cause: "lease-lost" });
    expect(says(member)).toBe(false);
  });

  test.each<TaskCode>(["nft-late", "nft-not-started", "nft-missing"])(
    "is requested again by a restarted agent after the error %s",
    (code) => {
      const member = restartedBeside(openMember(), 500);
      answered(member, false, code);
      expect(member.state.phase.kind).toBe("open");
      expect(says(member)).toBe(false);
      expect(ruleOf(ticked(member))).toEqual({ kind: "lease", lease: member.state.durable.lease });
      answered(member);
      expect(says(member)).toBe(true);
    },
  );

  test("is requested again, without a timeout, by a restarted agent in MAINTENANCE after nft answered too late", () => {
    const member = openMember();
    give(member, underPolicy(member, "maintenance"));
    answered(member);
    const next = restartedBeside(member, 500);
    answered(next, false, "nft-late");
    expect(next.state.phase.kind).toBe("open");
    expect(ruleOf(ticked(next))).toEqual({ kind: "endless" });
    answered(next);
    expect(says(next)).toBe(true);
  });

  test("that a restarted agent cannot refresh makes that agent fence the server when the ports close, even under a valid lease", () => {
    const member = restartedBeside(openMember(), 500);
    answered(member, false, "nft-missing");
    member.atMs = 2_000;
    give(member, replyWith(member, { lease: firewallLease(SEEN.epoch + 1, { hasLeaseDoor: false }) }));
    answered(member, false, "nft-missing");
    member.atMs = TTL_MS - 1;
    ticked(member);
    expect(member.state.phase.kind).toBe("open");
    answered(member, false, "nft-missing");
    member.atMs = TTL_MS;
    ticked(member);
    expect(member.state.phase).toMatchObject({ kind: "fencing", cause: "lease-lost" });
  });

  test("that nft confirms too late after an agent restart makes the agent fence a server whose promotion it never saw succeed", () => {
    const member = openMember();
    const { durable } = member.state;
    member.state = { ...member.state, durable: { ...durable, opened: SEEN.epoch } };
    const next = restartedBeside(member, 500);
    answered(next, false, "nft-late");
    expect(next.state.phase).toMatchObject({ kind: "fencing", cause: "lease-lost" });
  });

  test("ignores a late kernel response for an earlier rule", () => {
    const member = openMember();
    const earlier = member.state.live.leaseFirewall.requestId;
    member.atMs += 2_000;
    extended(member);
    const { installed } = member.state.live.leaseFirewall;
    for (const outcome of [{ ok: true }, { ok: false, code: "nft-late", detail: "" }] as const) {
      give(member, { kind: "firewall-set", clocks: clocksAt(member.atMs), id: earlier, outcome });
      expect(member.state.live.leaseFirewall).toMatchObject({ requestId: earlier + 1, installed });
      expect(member.state.live.leaseFirewall.installed).toBe(installed);
    }
    answered(member);
    expect(member.state.live.leaseFirewall.installed).toMatchObject({ lease: { base: clocksAt(member.atMs) } });
  });

  // Spec: KERNEL-4
  test("stays open without a timeout in MAINTENANCE, and afterwards is reported in polls only once the timeout is back", () => {
    const member = openMember();
    expect(ruleOf(give(member, underPolicy(member, "maintenance")))).toEqual({ kind: "endless" });
    answered(member);
    expect(says(member)).toBe(true);
    expect(ruleOf(give(member, underPolicy(member, "automatic")))).toMatchObject({ kind: "lease" });
    expect(says(member)).toBe(false);
    answered(member);
    expect(says(member)).toBe(true);
  });

  test("makes the agent fence its server when the ports close after a failed refresh, although the lease is still valid", () => {
    const member = openMember();
    member.atMs += 2_000;
    extended(member);
    answered(member, false);
    expect(says(member)).toBe(true);
    expect(ruleOf(give(member, { kind: "tick", clocks: clocksAt(member.atMs) }))).toMatchObject({ kind: "lease" });
    answered(member, false);
    member.atMs = TTL_MS;
    give(member, { kind: "tick", clocks: clocksAt(member.atMs) });
    expect(member.state.phase).toMatchObject({ kind: "fencing", cause: "lease-lost" });
    expect(says(member)).toBe(false);
  });

  test("that closed the ports when an earlier lease expired does not abort the member's next promotion", () => {
    const member = openMember();
    member.atMs = TTL_MS;
    ticked(member);
    fenced(member);
    expect(says(member)).toBe(true);
    const command = commandOf(member, "promote", { id: "again" });
    give(member, replyWith(member, { commands: [command], lease: firewallLease(command.epoch) }));
    ticked(member);
    expect(member.state.phase).toMatchObject({ kind: "opening", epoch: command.epoch });
  });

  test("that the kernel fails to remove blocks promotion until it is removed", () => {
    const member = openMember();
    member.atMs = TTL_MS;
    ticked(member);
    fenced(member);
    answered(member, false, "nft-missing");
    expect(reopened(member).events).toContainEqual(NO_DOOR);
    answered(member);
    const { effects, events } = reopened(member);
    expect(events).not.toContainEqual(NO_DOOR);
    expect(effects).toContainEqual({
      kind: "run",
      task: expect.objectContaining({ kind: "promote", needsFirewall: false }),
    });
  });

  test("that is still being removed delays the next promotion", () => {
    const member = openMember();
    member.atMs = TTL_MS;
    ticked(member);
    fenced(member);
    expect(reopened(member).effects).toContainEqual({
      kind: "run",
      task: expect.objectContaining({ kind: "promote", needsFirewall: true }),
    });
  });

  test.each([
    ["nft-missing", false],
    ["nft-late", true],
  ] as const)(
    "that failed to install blocks the next promotion only if its rules may be in the kernel anyway (error %s, blocks: %s)",
    (code, mayStand) => {
      const member = closedMember();
      answered(member);
      promoted(member);
      answered(member, false, code);
      give(member, finished(member, false, { code: "no-door" }));
      give(member, observed(member, IN_RECOVERY));
      give(member, finished(member, true));
      give(member, finished(member, true));
      answered(member, false, code);
      const { events } = reopened(member);
      expect(events.some(({ kind }) => kind === "command-refused")).toBe(mayStand);
    },
  );

  test("that the kernel rejects fails the promotion, and the next poll reports no firewall", () => {
    const member = closedMember();
    promoted(member);
    answered(member, false);
    give(member, finished(member, false, { code: "no-door" }));
    expect(member.state.phase).toMatchObject({ kind: "fencing", cause: "promotion-failed" });
    expect(says(member)).toBe(false);
  });

  test("is not removed from a writable server, even if it has since been disabled", () => {
    const member = openMember();
    member.state = {
      ...member.state,
      live: { ...member.state.live, leaseFirewall: { ...member.state.live.leaseFirewall, isEnabled: false } },
    };
    const lease = firewallLease(SEEN.epoch + 1, { hasLeaseDoor: false });
    expect(ruleOf(give(member, replyWith(member, { lease })))).toMatchObject({ kind: "lease" });
  });

  test.each([
    [
      "that the lease counts on, but the host has disabled, makes the agent refuse the promotion",
      { isEnabled: false },
      {},
    ],
    // Spec: KERNEL-5
    [
      "that the host requires makes the agent refuse a promotion whose lease does not count on a firewall",
      { isRequired: true },
      { hasLeaseDoor: false },
    ],
    // Spec: KERNEL-1
    ["cannot be used with a lease shorter than 1.8 s", {}, { ttlMs: 1_799 }],
  ])("%s", (_, firewall, lease) => {
    const member = closedMember(firewall);
    const { events } = promoted(member, firewallLease(SEEN.epoch + 1, lease));
    expect(events).toContainEqual(expect.objectContaining({ kind: "command-refused", code: "no-door" }));
  });
});

/** A dataservice whose first primary has a firewall. */
function clusterWithFirewall(): Cluster {
  const cluster = runningCluster();
  poll(cluster, "db1", { hasLeaseDoor: true });
  return cluster;
}

// Spec: KERNEL-4
describe("the lease of a primary with a lease firewall", () => {
  test("is renewed at once when a poll reports that the firewall has appeared or disappeared", () => {
    const cluster = runningCluster();
    pass(cluster, 100);
    const grants = [true, true, false].map((hasLeaseDoor) => {
      const { answer } = poll(cluster, "db1", { hasLeaseDoor });
      return answer.kind === "reply" ? (answer.reply.lease?.hasLeaseDoor ?? null) : undefined;
    });
    expect(grants).toEqual([true, null, false]);
  });

  test.each([
    [true, "collecting", 6_700],
    [false, "reigning", 6_700],
    [false, "collecting", 8_500],
  ])(
    "expires sooner than without a firewall, because no time for fencing is added (has firewall: %s, expected cluster phase: %s)",
    (hasLeaseDoor, phase, afterMs) => {
      const cluster = clusterWithFirewall();
      poll(cluster, "db1", { hasLeaseDoor });
      passWithout(cluster, afterMs, ["db1"]);
      expect(cluster.state.durable.phase.kind).toBe(phase);
    },
  );

  test.each([
    ["no-answer", "clear"],
    ["writable", "asking"],
  ] as const)(
    "is followed by a margin in which replicas check the primary, and only the answer `writable` is checked again (answer: %s)",
    (value, inquiry) => {
      const cluster = clusterWithFirewall();
      const told = listen(cluster);
      for (const host of REPLICAS) poll(cluster, host);
      passWithout(cluster, MEDIUM_SETTINGS.ttlMs - 1, ["db1"]);
      expect(told.commands).toEqual([]);
      expect(nextDeadline(cluster.state)).toBe(cluster.atMs + 1);
      pass(cluster, 1);
      answerInquiry(cluster, REPLICAS, value);
      expect(givenTo(told, "db2")).toEqual(["ask-upstream"]);
      passWithout(cluster, MEDIUM_SETTINGS.marginMs - 50, ["db1"]);
      expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting", inquiry: { kind: inquiry } });
    },
  );

  test("is given extra time for fencing after MAINTENANCE, as long as the firewall has no timeout yet", () => {
    const cluster = runningCluster();
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    poll(cluster, "db1", { ...openPatch(1), policyVersion: 2, hasLeaseDoor: true });
    expect(cluster.state.lease).toMatchObject({ hasLeaseDoor: true });
    ask(cluster, { kind: "set-policy", policy: "automatic" });
    pass(cluster, 100);
    poll(cluster, "db1", { hasLeaseDoor: true });
    ask(cluster, { kind: "datasource-fail", member: "db1" });
    pass(cluster, 20);
    // It confirms the policy, and the kernel has not obeyed yet; it is cut off before it hears the answer.
    poll(cluster, "db1", { policyVersion: 3, hasLeaseDoor: false, leaseRemainingMs: 4_980 });
    const { ttlMs, fenceMs, marginMs } = cluster.state.durable.settings;
    const heardAt = cluster.atMs;
    for (const host of [...REPLICAS, ROUTER]) poll(cluster, host);
    while (phaseOf(cluster).kind === "deposing" && cluster.atMs - heardAt < 60_000) {
      pass(cluster, 50);
      for (const host of [...REPLICAS, ROUTER]) poll(cluster, host);
    }
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting", proof: "expired", inquiry: { kind: "asking" } });
    expect(cluster.atMs - heardAt).toBeGreaterThanOrEqual(ttlMs + fenceMs + marginMs);
  });
});
