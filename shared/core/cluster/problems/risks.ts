/** Detects risks: conditions that do no harm while the primary serves, but would hurt a failover. */
import type { MemberName } from "../../../domain/names.ts";
import { expiryWaitMs, findConflicts } from "../../../domain/settings.ts";
import { isReporting, activePrimary } from "../members/datasources.ts";
import { buildCandidates, eligibleMembers } from "../failover/candidates.ts";
import { promisedUntil } from "../lease/promises.ts";
import type { ClusterState } from "../state/state.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { getEngineFacts } from "../members/engines.ts";
import { FAILOVER_RISKS } from "../../../domain/problems/dataservice.ts";

const MAX_CLOCK_SKEW_MS = 2_000;

/** Returns the current risks. There are none without a primary. Spec: STATE-7 */
export function listRisks(state: ClusterState): Problem[] {
  const primary = activePrimary(state);
  if (primary === null) return [];
  return [
    ...findConflicts(state.durable.settings).map(({ key, value, remedy: advice }) =>
      buildProblem(FAILOVER_RISKS, "settings-conflict", { key, value, advice }),
    ),
    promisesRisk(state, primary),
    ...lateReplays(state, primary),
    ...Object.keys(state.durable.members).map((name) => clockRisk(state, name)),
  ].filter((risk) => risk !== null);
}

/**
 * Whether this is a `promises-in-use` problem whose promises would not delay a failover. That is so if they end before
 * a lease granted now would count as expired. A single late reply to the primary causes such promises.
 */
export function isBriefPromise(state: ClusterState, { code }: Problem): boolean {
  const { durable, lease, live } = state;
  if (code !== "promises-in-use" || lease === null) return false;
  return (promisedUntil(state) ?? live.at) - live.at <= expiryWaitMs(lease, durable.settings);
}

/**
 * Reports that members have promised the primary not to take over. That is a risk, because a primary asks for promises
 * only when its agent cannot reach the coordinator.
 */
function promisesRisk(state: ClusterState, primary: MemberName): Problem | null {
  const until = promisedUntil(state);
  if (until === null) return null;
  const names = Object.keys(state.durable.members).filter(
    (name) => (state.live.hosts[name]?.poll.promises ?? []).length > 0,
  );
  const forS = Math.ceil((until - state.live.at) / 1_000);
  const isAfterTakeover = isFromTakeover(state, until);
  return buildProblem(FAILOVER_RISKS, "promises-in-use", { primary, members: names, forS, isAfterTakeover });
}

/**
 * Whether the promises that end at `until` were given within one lease of this coordinator's takeover from another. The
 * machine's clock starts at 0 when a takeover ends.
 */
function isFromTakeover({ durable, lease, live }: ClusterState, until: number): boolean {
  return live.originAt > 0 && lease !== null && until <= lease.ttlMs + expiryWaitMs(lease, durable.settings);
}

function lateReplays(state: ClusterState, primary: MemberName): Problem[] {
  const names = eligibleMembers(state, { epoch: state.durable.epoch }).filter((name) => name !== primary);
  return buildCandidates(state, names, null)
    .filter(({ member, isLate }) => isLate && !isPaused(state, member))
    .map(({ member }) =>
      buildProblem(FAILOVER_RISKS, "replay-late", { member, log: getEngineFacts(state, member).log }),
    );
}

/** Whether the member's replay is paused. That is reported as a problem of its own, and not as a backlog. */
function isPaused({ live }: ClusterState, name: MemberName): boolean {
  const troubles = live.hosts[name]?.poll.server?.health.troubles ?? [];
  return troubles.some(({ code }) => code === "replay-paused");
}

/**
 * Detects a member whose wall clock differs from the coordinator's. A message can be delayed, but cannot arrive early.
 * So the member's clock is ahead if its poll seems to arrive before it was sent, and behind if the reply does.
 */
function clockRisk(state: ClusterState, member: MemberName): Problem | null {
  const host = state.live.hosts[member];
  if (!host || !isReporting(state, member)) return null;
  const { at, wallMs } = state.live;
  const { clocks, nonce, nonceClocks } = host.poll;
  const replied = host.issued.find((issued) => issued.nonce === nonce);
  const minSkewMs = clocks.wallMs - (wallMs - (at - host.handledAt));
  const maxSkewMs = replied && nonceClocks ? nonceClocks.wallMs - replied.wallMs : Infinity;
  const skewMs = Math.max(minSkewMs, Math.min(0, maxSkewMs));
  return Math.abs(skewMs) < MAX_CLOCK_SKEW_MS
    ? null
    : buildProblem(FAILOVER_RISKS, "clock-differs", { member, aheadMs: skewMs });
}
