/** Says what the coordinator waits for while there is no working primary, and for how much longer. Spec: PROBLEM-7 */
import { hasTrait } from "../../../domain/problems/meanings.ts";
import { smallestElapsedMs } from "../../../domain/clocks.ts";
import type { MemberName } from "../../../domain/names.ts";
import { joinWithAnd } from "../../../domain/problems/declare.ts";
import { isReporting } from "../members/datasources.ts";
import { listMissingMembers, missingQuorums } from "../durability/sync-sets.ts";
import { budgetDelayMs } from "../failover/budget.ts";
import { eligibleMembers, hasUnappliedLog } from "../failover/candidates.ts";
import { findAwaitedConnectors } from "../failover/old-routes.ts";
import { listAwaitedMembers } from "../failover/outage.ts";
import { startingOldPrimary } from "../failover/slow-candidates.ts";
import { findBlockedWinner } from "../failover/unpromotable.ts";
import { isElectable, needsPromises } from "../lease/electorate.ts";
import { hasNoExpiry, totalWaitMs } from "../lease/lease.ts";
import { isProofByTimeout, promisedUntil } from "../lease/promises.ts";
import type { ClusterState, PhaseOf } from "../state/state.ts";

export interface Wait {
  /** The rest of a sentence that begins with "Waiting for". */
  what: string;
  /** Null if time alone does not end the wait. */
  leftMs: number | null;
  isForPromise?: true;
}

/** Call it only if the primary is missing or silent. Returns null if there is nothing to add to that problem. */
export function findWait(state: ClusterState): Wait | null {
  const { phase } = state.durable;
  switch (phase.kind) {
    case "founding":
      return null;
    case "reigning":
      if (!phase.opened) return waitForOpening(state, phase);
      // A release that is not believed yet leaves the end of the reign to the lease. Spec: ID-13
      if (isReporting(state, phase.primary) && (state.live.hosts[phase.primary]?.poll.released ?? 0) < phase.epoch)
        return null;
      return waitForEndOfReign(state, phase.primary);
    case "deposing":
      return waitForEndOfReign(state, phase.primary);
    case "collecting":
      return waitInElection(state, phase);
    case "vacant":
      return waitWithoutPrimary(state, phase);
  }
}

function waitForEndOfReign(state: ClusterState, primary: MemberName): Wait {
  if (hasNoExpiry(state) || !needsPromises(state, { primary })) return { what: `${primary} to report`, leftMs: null };
  // Only the primary and the members that it asks for promises know whether it still writes. Spec: PROOF-7
  const knowing = state.durable.electorate.members.filter((name) => name === primary || isElectable(state, name));
  if (!knowing.some((name) => isReporting(state, name)))
    return { what: `${knowing.join(" or ")} to report`, leftMs: null };
  const leftMs = computeLeaseWaitLeftMs(state);
  const promise = waitForPromises(state);
  return promise && (promise.leftMs ?? 0) > leftMs ? promise : { what: `the lease of ${primary} to expire`, leftMs };
}

/** An agent's clock must count the wait too, and one that has just started begins at 0. Spec: LEASE-4 */
function computeLeaseWaitLeftMs(state: ClusterState): number {
  const { live, lease } = state;
  const witnessed = Object.entries(live.hosts).map(([name, { witness, poll, handledAt }]) =>
    witness && witness.serial === lease?.serial && isReporting(state, name)
      ? smallestElapsedMs(witness.base, poll.clocks) + live.at - handledAt
      : 0,
  );
  return (totalWaitMs(state) ?? 0) - Math.min(live.at - live.leaseAt, Math.max(0, ...witnessed));
}

/** `promisedUntil` believes only a part of a long promise at a time, so the end is read from the reports. */
function waitForPromises(state: ClusterState): Wait | null {
  const { live, durable } = state;
  const until = promisedUntil(state);
  if (until === null) return null;
  const running = durable.electorate.members.flatMap((name) => {
    const { poll, handledAt = 0 } = live.hosts[name] ?? {};
    const promise = isReporting(state, name) ? poll?.promises[0] : undefined;
    return promise ? { name, endsAt: handledAt + promise.remainingMs } : [];
  });
  const givers = running.length > 0 ? joinWithAnd(running.map(({ name }) => name)) : "a member";
  const leftMs = Math.max(until, ...running.map(({ endsAt }) => endsAt)) - live.at;
  return { what: `the promise of ${givers} not to take over to expire`, leftMs, isForPromise: true };
}

function waitForOpening(state: ClusterState, { primary }: PhaseOf<"reigning">): Wait {
  const { durable, live } = state;
  const sinceElectionMs = live.wallMs - (durable.reigns.at(-1)?.mintedWallMs ?? 0);
  const connectors = findAwaitedConnectors(state);
  if (connectors) {
    const what = `the connector of ${joinWithAnd(connectors.hosts)} to leave ${connectors.member}`;
    return { what, leftMs: (totalWaitMs(state) ?? 0) - sinceElectionMs };
  }
  const server = live.hosts[primary]?.poll.server;
  if (server && hasUnappliedLog(server))
    return { what: `${primary} to apply its log`, leftMs: durable.settings.recoverMs - sinceElectionMs };
  return { what: `${primary} to open`, leftMs: live.phaseAt + durable.settings.promoteMs - live.at };
}

function waitInElection(state: ClusterState, phase: PhaseOf<"collecting">): Wait {
  const { durable, live } = state;
  const waitedMs = live.at - live.phaseAt;
  const promise = isProofByTimeout(phase.proof) ? waitForPromises(state) : null;
  if (promise) return promise;
  if (startingOldPrimary(state) !== null) return { what: `the server of ${phase.deposed} to start`, leftMs: null };
  if (phase.salvage.kind === "fetching") {
    const leftMs = durable.settings.recoverMs - (live.wallMs - (durable.operation?.startedWallMs ?? 0));
    return { what: `${phase.salvage.winner} to fetch the end of the log from ${phase.deposed}`, leftMs };
  }
  const heldBackMs = budgetDelayMs(state, phase) - waitedMs;
  if (heldBackMs > 0) return { what: "the end of that delay", leftMs: heldBackMs };
  const what = describeMissing(state, phase) ?? "the members' final positions";
  return { what, leftMs: durable.settings.failoverMs - waitedMs };
}

function describeMissing(state: ClusterState, phase: PhaseOf<"collecting" | "vacant">): string | null {
  const eligible = eligibleMembers(state, phase);
  const missing = listMissingMembers(missingQuorums(state, eligible));
  if (missing.length > 0) return `${joinWithAnd(missing)} to return`;
  return eligible.length === 0 ? "a member that can take over" : null;
}

function waitWithoutPrimary(state: ClusterState, phase: PhaseOf<"vacant">): Wait | null {
  const { durable, live } = state;
  const { code } = phase;
  // These problems say themselves that nothing happens without an operator.
  if (durable.policy !== "automatic" || code === "operators-word") return null;
  if (phase.welcomed !== null) return { what: `the server of ${phase.welcomed} to run`, leftMs: null };
  if (code === "members-awaited") {
    const leftMs = live.phaseAt + durable.settings.bootWaitMs - live.at;
    return { what: `${joinWithAnd(listAwaitedMembers(state, phase))} to return`, leftMs };
  }
  const blocked = code === "promotion-failed" ? findBlockedWinner(state, phase) : null;
  if (blocked?.retryInMs) return { what: `the next attempt with ${blocked.member}`, leftMs: blocked.retryInMs };
  if (code === "commits-missing") return { what: `${phase.deposed} to return`, leftMs: null };
  if (hasTrait({ code }, "ends-by-return")) return { what: "a member that can take over", leftMs: null };
  const what = code === "no-candidate" || code === "read-quorum-missing" ? describeMissing(state, phase) : null;
  return { what: what ?? "an operator's decision", leftMs: null };
}
