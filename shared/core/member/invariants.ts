/**
 * The invariants that are checked after every step of a member, in production too. If one is broken, the agent can no
 * longer trust its state, so it fences the server and exits.
 */
import type { MemberState } from "./state.ts";

/** Throws if the step from `before` to `after` breaks an invariant. Spec: ID-11 */
export function assertMemberInvariants(before: MemberState, after: MemberState): void {
  for (const [rule, holds] of RULES) {
    if (!holds(before, after)) throw new Error(`invariant broken: ${rule}`);
  }
}

const memberInvariants: Record<string, (before: MemberState, after: MemberState) => boolean> = {
  // Otherwise a delayed command of an old epoch would be obeyed. Spec: ID-6
  "the highest epoch seen only grows": ({ durable: a }, { durable: b }) => b.epochSeen >= a.epochSeen,
  // Otherwise a delayed command could undo a later operation. Spec: ID-6
  "the highest operation seen only grows": ({ durable: a }, { durable: b }) => b.opSeen >= a.opSeen,
  // An older version would bring back an outdated policy. It would also replace the coordinator's newest signed summary
  // of its state, which reveals a coordinator that was restored from a backup.
  "the version only grows": ({ durable: a }, { durable: b }) => b.version >= a.version,
  // Otherwise the server could become writable twice in one epoch, or after the next epoch has begun. Spec: OPEN-2
  "attempted and released only grow": ({ durable: a }, { durable: b }) =>
    b.attempted >= a.attempted && b.released >= a.released,
  // A member that is not bootstrapped only observes, and would no longer fence a server that is writable without a
  // lease.
  "founded once, founded for ever": ({ durable: a }, { durable: b }) => b.founded || !a.founded,
  // Before the bootstrap the server belongs to its operator, and the agent must not touch it.
  "an unfounded member only observes": (_, { durable, phase }) => durable.founded || phase.kind === "observing",
  // A closed member declares epochs over (releases them) without a fence. That is safe only if no earlier promotion can
  // still have left its server writable.
  "a closed member has released all it attempted": (_, { durable, phase }) =>
    phase.kind !== "closed" || durable.released >= durable.attempted,
  // The guardian and a restarted agent infer from these two numbers that the server may be writable.
  "who is open has attempted that epoch and not released it": (_, { durable, phase }) =>
    (phase.kind !== "open" && phase.kind !== "opening") ||
    (durable.attempted === phase.epoch && durable.released < phase.epoch),
  // Otherwise commands from before the member's own epoch would still be obeyed. Spec: OPEN-2
  "nobody attempts an epoch it has not seen": (_, { durable }) => durable.attempted <= durable.epochSeen,
  // Otherwise an unfinished promotion would count as finished, and in MAINTENANCE its server would not be fenced.
  "nobody has opened what it did not attempt": (_, { durable }) => durable.opened <= durable.attempted,
  // Without that lease nothing keeps the coordinator from promoting another member.
  "who opens holds the lease of that epoch": (_, { durable, phase }) =>
    phase.kind !== "opening" || durable.lease?.epoch === phase.epoch,
  // A partly rebuilt data directory must never become the primary's. Spec: CHOOSE-1
  "whoever opens has its whole data directory": (_, { durable, phase }) =>
    phase.kind !== "opening" || !durable.isDamaged,
  // `ownEpoch` is the last epoch in which this server may have written to its own log. The coordinator uses it to
  // decide whether that log has diverged.
  "the log of its own epoch is never of one it did not attempt": (_, { durable }) =>
    durable.ownEpoch <= durable.attempted,
  // Positions of different clusters must never be compared. Spec: ID-4
  "the identity of a server never changes": ({ durable: a }, { durable: b }) =>
    a.systemId === null || a.systemId === b.systemId,
  // The coordinator promotes a successor when it sees `released` grow. So that must never happen in a phase in which
  // the server may still be writing.
  "released is said only out of a finished fence or a refusal": (before, after) =>
    after.durable.released === before.durable.released ||
    before.phase.kind === "fencing" ||
    before.phase.kind === "closed" ||
    // A single reply can both bootstrap a member and make it release an epoch that it never attempted.
    (!before.durable.founded && after.durable.founded),
};

const RULES = Object.entries(memberInvariants);
