/**
 * The invariants that are checked after every step, in production too. A broken invariant throws. The shell then stores
 * nothing, and the last valid state stays.
 */
import { isSetByOperator } from "../../domain/datasource.ts";
import { hasNoExpiry } from "./lease/lease.ts";
import type { ClusterState, DurableState, ReplyBody } from "./state/state.ts";
import { isWatched } from "./members/watched.ts";

/** Throws when `after` may not follow `before`. Spec: ID-11 */
export function assertClusterInvariants(before: ClusterState, after: ClusterState): void {
  for (const [rule, holds] of RULES) {
    if (!holds(before, after)) throw new Error(`invariant broken: ${rule}`);
  }
}

/**
 * Throws if a reply for a watched dataservice contains a route, or tells the agent to do anything except run a host
 * check or carry out an operator's `adopt`. Another manager is in charge of those servers. Spec: TRIAL-1
 */
export function assertReplyInvariants(state: ClusterState, reply: ReplyBody): void {
  if (!isWatched(state)) return;
  const { commands, lease, sync, logNeeds, config, diverged, jobs = {}, routes } = reply;
  const isAdopting = state.durable.operation?.kind === "adopt" && state.durable.phase.kind === "reigning";
  const isLed = routes.some((route) => ("target" in route ? route.target !== null : route.targets.length > 0));
  const orders = isAdopting ? commands.find(({ kind }) => kind !== "adopt") : (commands[0] ?? lease ?? logNeeds);
  if (isLed || (orders ?? sync ?? config ?? diverged) || Object.keys(jobs).some((kind) => kind !== "check"))
    throw new Error("invariant broken: a watched dataservice orders nothing and gives no route");
}

/**
 * Whether the coordinator is reconstructing its outdated state from the members' reports, before or after this step.
 */
function isRebuiltFromMembers(a: DurableState, b: DurableState): boolean {
  return a.restoration?.kind === "reporting" || b.restoration?.kind === "reporting";
}

function isRecovering({ plan }: DurableState, name: string): boolean {
  return plan?.kind === "recover" && (plan.member === name || plan.waiting.includes(name));
}

type Invariant = (before: ClusterState, after: ClusterState) => boolean;

const clusterInvariants: Record<string, Invariant> = {
  "epochs only grow, by one": ({ durable: a }, { durable: b }) =>
    b.epoch === a.epoch ||
    b.epoch === a.epoch + 1 ||
    (b.epoch > a.epoch && (isRebuiltFromMembers(a, b) || b.reigns[b.epoch - 2]?.isLocal === true)),
  "operation numbers only grow": ({ durable: a }, { durable: b }) => b.op >= a.op,
  "the version grows with every durable change": ({ durable: a }, { durable: b }) =>
    a === b ||
    b.version === a.version + 1 ||
    // The version may jump when members report a higher one. They got it from a state that the coordinator has lost, or
    // from the coordinator that this one has taken over from.
    ((isRebuiltFromMembers(a, b) || a.installation.past.length > 0) && b.version > a.version),
  "the newest reign is the newest epoch's": (_, { durable }) => (durable.reigns.at(-1)?.epoch ?? 0) === durable.epoch,
  "every epoch has one reign": (_, { durable }) => durable.reigns.every((reign, index) => reign.epoch === index + 1),
  "only the newest epoch reigns": (_, { durable: { phase, epoch, watch } }) =>
    phase.kind === "founding" ? epoch === 0 || watch !== undefined : phase.epoch === epoch,
  // Another manager is in charge of a watched dataservice, and any action would interfere with it. Spec: TRIAL-1
  "a watched dataservice has no primary of its own, and no work but its adoption": (_, { durable }) =>
    !isWatched({ durable }) ||
    (durable.plan === null &&
      durable.durabilityChange === null &&
      (durable.operation?.kind ?? "adopt") === "adopt" &&
      Object.keys(durable.syncTold).length === 0 &&
      durable.reigns.every(({ opened }) => !opened)),
  "only an adoption ends a watch": ({ durable: a }, { durable: b }) =>
    !isWatched({ durable: a }) ||
    a.operation !== null ||
    isRebuiltFromMembers(a, b) ||
    (isWatched({ durable: b }) && b.epoch === a.epoch),
  // Otherwise the old primary could still accept writes when the new one opens. For example, a switch's target may have
  // opened although its replies were lost. Spec: PROOF-5
  "an epoch is followed only after its end was proved": (before, after) => {
    if (after.durable.epoch === before.durable.epoch) return true;
    // These epochs were started earlier, by a coordinator whose state was later lost.
    if (isRebuiltFromMembers(before.durable, after.durable)) return true;
    const { phase } = before.durable;
    const proof = after.durable.reigns.at(-1)?.proof;
    // If `adopt` was called off, it leaves an epoch in which no member began to open. So there is no reign whose end
    // must be proved.
    if (before.durable.epoch === 0 || phase.kind === "founding")
      return phase.kind === "founding" && proof === "founded";
    return proof === "released" || proof === "expired" || proof === "revoked" || proof === "asserted";
  },
  "a lease is of the newest epoch or an ended one": (_, { durable, lease }) => !lease || lease.epoch <= durable.epoch,
  // Otherwise two servers could be writable in one epoch. Spec: LEASE-8
  "a lease is granted to nobody but its epoch's member": (_, { durable, lease }) =>
    !lease || durable.reigns.some((reign) => reign.epoch === lease.epoch && reign.member === lease.member),
  // The serial number identifies each grant of the lease. If it went back, evidence that an older grant has expired
  // could be mistaken for evidence about the newest one. Spec: LEASE-8
  "the lease's serial only grows": ({ lease: a }, { lease: b }) => !a || (b !== null && b.serial >= a.serial),
  // Otherwise the wait for the lease to expire would never end, or would end too early. Spec: LEASE-8
  "no lease is granted while its reign is being ended": (before, after) =>
    after.lease?.serial === before.lease?.serial ||
    after.durable.phase.kind === "reigning" ||
    // The step that ended the reign may first have restarted the wait for the lease to expire, which also raises the
    // serial.
    before.durable.phase.kind === "reigning" ||
    // A member has reported an epoch that it started without the coordinator, and that has already ended. The lease
    // record only catches up with that.
    (after.lease !== null &&
      after.durable.reigns[after.lease.epoch - 1]?.isLocal !== before.durable.reigns[after.lease.epoch - 1]?.isLocal) ||
    // A lease from MAINTENANCE, which had no expiry, now gets one. That grants nothing new.
    (hasNoExpiry(before) && (!hasNoExpiry(after) || isRebuiltFromMembers(before.durable, after.durable))),
  "what was released stays released": ({ durable: a }, { durable: b }) =>
    Object.entries(a.identities).every(
      ([host, earlier]) => (b.identities[host] ?? earlier).released >= earlier.released,
    ),
  "no report undoes what an operator decided": ({ durable: a }, { durable: b }) =>
    Object.values(a.members).every((earlier) => {
      const later = b.members[earlier.name];
      if (!isSetByOperator(earlier.reason) || !later || isSetByOperator(later.reason)) return true;
      // A failed primary becomes SHUNNED once another has taken over, so it stays excluded.
      if (earlier.state === "failed" && later.state === "shunned") return true;
      // After a restore of the coordinator, the members may report a later decision of an operator than the restored
      // state has.
      if (isRebuiltFromMembers(a, b)) return true;
      // An operator's new request has a new operation number, and may undo the decision. A recovery is such a request.
      return b.op > a.op || isRecovering(a, earlier.name) || isRecovering(b, earlier.name);
    }),
  // Otherwise `ls` could show two ONLINE primaries. Spec: STATE-2
  "an online primary is the one that reigns": (_, { durable: { members, phase } }) =>
    Object.values(members).every(
      (record) =>
        record.role !== "primary" ||
        record.state !== "online" ||
        ((phase.kind === "reigning" || phase.kind === "deposing") && phase.primary === record.name) ||
        // MAINTENANCE leaves the last primary ONLINE.
        ((phase.kind === "vacant" || phase.kind === "collecting") && phase.deposed === record.name),
    ),
  // Only one operation runs at a time, and a switch or recovery must not outlive its operation. Spec: POLICY-7
  "a plan is part of the operation under way": (_, { durable: { plan, operation } }) =>
    plan === null || operation?.op === plan.op,
  "a change of durability is the operation under way": (_, { durable: { durabilityChange, operation } }) =>
    durabilityChange === null || operation?.op === durabilityChange.op,
  "synchronous durability is promised only when a set of this reign is in force": ({ durable: a }, { durable: b }) => {
    if (a.durability === "sync" || b.durability === "async" || isRebuiltFromMembers(a, b)) return true;
    // The default begins with an empty set, which no failover ignores. Spec: SYNC-16
    if (b.syncPolicy.isDefault && b.syncSets.at(-1)?.k === 0) return true;
    // A dataservice that is only watched, or not bootstrapped, guarantees no durability yet.
    if (b.watch || (a.phase.kind === "founding" && a.epoch === 0)) return true;
    const { phase, syncSets } = b;
    const isReigning = phase.kind === "reigning" && phase.opened && syncSets[0] !== undefined;
    return isReigning && syncSets[0]?.from !== null && syncSets.every(({ epoch, k }) => epoch === phase.epoch && k > 0);
  },
  // A switch stops the primary only when the target has all of its log. While it is stopping, the phase must not be
  // `vacant`. Spec: SWITCH-3
  "a switch stops nobody before its step": (_, { durable: { plan, phase } }) =>
    plan?.kind !== "switch" || plan.step.kind !== "stopping" || phase.kind !== "vacant",
  "confirmed policies only grow": ({ durable: a }, { durable: b }) =>
    Object.entries(a.identities).every(
      ([host, earlier]) => (b.identities[host] ?? earlier).policyVersion >= earlier.policyVersion,
    ),
  "a restored coordinator starts no epoch and commands nobody": (_, { durable }) =>
    durable.restoration?.kind !== "reporting" ||
    (Object.keys(durable.commands).length === 0 &&
      durable.plan === null &&
      durable.durabilityChange === null &&
      durable.operation === null),
  "a host with two agents is not heard": (_, { durable, live }) =>
    Object.keys(live.hosts).every((host) => durable.identities[host]?.isForked !== true),
  "commands carry no epoch or operation ahead of the state": (_, { durable }) =>
    Object.values(durable.commands).every((command) => command.epoch <= durable.epoch && command.op <= durable.op),
};

const RULES = Object.entries(clusterInvariants);
