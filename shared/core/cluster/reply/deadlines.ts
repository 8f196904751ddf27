/** Computes when the coordinator must act even if no poll or command arrives. */
import { isSetByOperator } from "../../../domain/datasource.ts";
import { durabilityDeadline } from "../durability/change.ts";
import { degradeDeadline } from "../durability/degrade.ts";
import { isDeciding } from "../coordinators/installation.ts";
import { recoveryDeadlines } from "../operations/recovery.ts";
import type { ClusterState, MemberRecord } from "../state/state.ts";
import { phaseDeadline } from "../failover/phases.ts";
import { switchDeadlines } from "../operations/switchover.ts";
import { silentSince } from "../state/silence.ts";
import { confirmationDeadlines } from "../operations/confirmations.ts";
import { configDeadline } from "../config/steps.ts";
import { adoptionDeadline } from "../watch/adoption.ts";

/**
 * The next time, on the coordinator's clock (`live.at`), at which a timeout can change something; null if there is
 * none. Spec: POLL-7
 */
export function nextDeadlineAt(state: ClusterState): number | null {
  let next = Infinity;
  const consider = (deadline: number | null): void => {
    if (deadline !== null && deadline > state.live.at && deadline < next) next = deadline;
  };
  if (state.durable.confirmations) for (const deadline of confirmationDeadlines(state)) consider(deadline);
  if (!isDeciding(state)) return next === Infinity ? null : next;
  consider(phaseDeadline(state));
  consider(adoptionDeadline(state));
  for (const deadline of planDeadlines(state)) consider(deadline);
  consider(durabilityDeadline(state));
  consider(degradeDeadline(state));
  consider(configDeadline(state));
  considerSilences(state, consider);
  for (const { notBefore } of Object.values(state.live.restarts)) consider(notBefore);
  return next === Infinity ? null : next;
}

function planDeadlines(state: ClusterState): readonly number[] {
  const { plan } = state.durable;
  if (!plan) return NO_DEADLINES;
  return plan.kind === "switch" ? switchDeadlines(state, plan) : recoveryDeadlines(state);
}

const NO_DEADLINES: readonly number[] = [];

function considerSilences(state: ClusterState, consider: (deadline: number) => void): void {
  const { durable } = state;
  const { phase, electorate, settings } = durable;
  if (phase.kind === "reigning" && phase.opened) {
    // A member that falls silent leaves the electorate, in every policy.
    for (const name of electorate.members) {
      if (name !== phase.primary) consider(silentSince(state, name) + settings.silentMs);
    }
  }
  if (durable.phase.kind === "founding" || durable.policy === "maintenance") return;
  for (const record of Object.values(durable.members)) {
    if (record.role !== "replica" || !mayFallSilent(record)) continue;
    consider(silentSince(state, record.name) + settings.silentMs);
  }
}

/**
 * Whether silence would change a member's state. It would not if the member is shunned, set by an operator, or already
 * marked as silent.
 */
function mayFallSilent({ state, reason }: MemberRecord): boolean {
  return state !== "shunned" && !isSetByOperator(reason) && reason.kind !== "manager-stopped";
}
