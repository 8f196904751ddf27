/** The operation under way as `ls` and the status page show it: what it waits for, and whether it can be cancelled. */
import { estimateCopyRemainingMs } from "../../../domain/copy-progress.ts";
import { formatDuration } from "../../../domain/durations.ts";
import type { MemberName } from "../../../domain/names.ts";
import { configOperation } from "../config/view.ts";
import { findAwaitedConnectors } from "../failover/old-routes.ts";
import { startingOldPrimary } from "../failover/slow-candidates.ts";
import { totalWaitMs } from "../lease/lease.ts";
import { findRunningCopy } from "../members/copies.ts";
import { isCancellable } from "../requests/cancel-command.ts";
import type { ClusterState, DurabilityStep, DurableState, Phase, RecoverPlan, SwitchPlan } from "../state/state.ts";
import { upgradeOperation } from "../upgrade/state.ts";

export interface OperationView {
  op: number;
  kind: string;
  step: string;
  /** The rest of a sentence that begins with "It waits for". */
  waitsFor?: string;
  canCancel: boolean;
  copy?: CopyView;
}

/** The progress of the copy into a member's data directory. */
export interface CopyView {
  member: MemberName;
  copiedBytes: number;
  totalBytes: number | null;
  leftMs: number | null;
}

export function operationView(state: ClusterState): OperationView | null {
  const { operation, plan, durabilityChange, phase } = state.durable;
  const upgrading = upgradeOperation(state);
  if (upgrading) return { ...upgrading, ...copyView(state) };
  if (operation === null) return configOperation(state);
  const waitsFor = describeOldPrimaryWait(state) ?? describeWait(state.durable);
  return {
    op: operation.op,
    kind: operation.kind,
    step: plan?.step.kind ?? durabilityChange?.step.kind ?? phase.kind,
    ...(waitsFor !== null && { waitsFor }),
    canCancel: isCancellable(state),
    ...copyView(state),
  };
}

/**
 * Builds the `copy` field, which shows the progress of a recovery's clone. Returns an empty object if no copy is being
 * made, or if the agent has not reported any progress yet.
 */
export function copyView(state: ClusterState): { copy?: CopyView } {
  const { plan } = state.durable;
  if (plan?.kind !== "recover") return {};
  const progress = findRunningCopy(state, plan.member)?.progress ?? null;
  if (progress === null) return {};
  const { copiedBytes, totalBytes } = progress;
  return { copy: { member: plan.member, copiedBytes, totalBytes, leftMs: estimateCopyRemainingMs(progress) } };
}

function describeOldPrimaryWait(state: ClusterState): string | null {
  const starting = startingOldPrimary(state);
  if (starting !== null) return `the server of ${starting} to start`;
  const awaited = findAwaitedConnectors(state);
  if (awaited === null) return null;
  const limit = formatDuration(totalWaitMs(state) ?? 0);
  return `the routes to ${awaited.member} to expire on silent connectors (${awaited.hosts.join(", ")}), for up to ${limit} in all`;
}

function describeWait({ plan, durabilityChange, phase, watch }: DurableState): string | null {
  if (watch)
    return phase.kind === "reigning"
      ? `the agent of ${phase.primary} to take its server over`
      : "every agent to check its server again";
  const phaseWait = describePhaseWait(phase);
  if (phaseWait !== null) return phaseWait;
  if (plan) return plan.kind === "switch" ? describeSwitchWait(plan) : describeRecoveryWait(plan);
  return durabilityChange && DURABILITY_WAITS[durabilityChange.step.kind];
}

function describePhaseWait(phase: Phase): string | null {
  switch (phase.kind) {
    case "deposing":
      return `proof that ${phase.primary} accepts no more writes`;
    case "collecting":
      return phase.salvage.kind === "fetching"
        ? `${phase.salvage.winner} to fetch the changes that it lacks`
        : "the replicas' positions, to elect the next primary";
    case "reigning":
      return phase.opened ? null : `${phase.primary} to accept writes`;
    case "founding":
    case "vacant":
      return null;
  }
}

function describeSwitchWait({ step, primary, target }: SwitchPlan): string {
  switch (step.kind) {
    case "preparing":
      switch (step.stage?.kind) {
        case undefined:
          return `${primary} to prepare its stop, and for ${target} to catch up`;
        case "waiting":
          return `open transactions on ${primary} to end, for up to ${formatDuration(step.stage.forMs)} in all`;
        case "terminating":
          return `${primary} to terminate open transactions`;
        case "rolling-back":
          return `${primary} to roll back the terminated transactions`;
        case "saving-sessions":
          return "the connectors to save their idle sessions, while clients continue";
        case "applying":
          return `${target} to catch up`;
      }
    case "holding":
    case "settling":
      return "the connectors to hold new connections";
    case "draining":
      return `the sessions on ${primary} to end`;
    case "flushing":
      return `${target} to receive the last changes of ${primary}`;
    case "stopping":
      return `${primary} to stop`;
    case "returning":
      return `${primary} to replicate from ${target}`;
    case "undoing":
      return `${primary} to confirm that the switch is undone`;
  }
}

function describeRecoveryWait({ step, member }: RecoverPlan): string {
  switch (step.kind) {
    case "verifying":
      return `the server of ${member} to run and to report its position`;
    case "rebuilding":
      return `${member} to be rebuilt`;
    case "following":
      return `${member} to catch up`;
    case "provisioning":
      return `${member} to be ${step.fromBackup ? "restored from a backup" : `cloned from ${step.source}`}`;
    case "restarting":
      return `the server of ${member} to restart`;
    case "cancelling":
      return `${member} to end its work`;
  }
}

const DURABILITY_WAITS: Record<DurabilityStep["kind"], string> = {
  preparing: "the replicas to apply the new settings",
  arming: "the primary to ask replicas for acknowledgements",
  covering: "enough replicas to receive the earlier commits",
  adjusting: "the primary to apply the new settings",
  relaxing: "the primary to stop asking for acknowledgements",
};
