/** Converts commands and operations between the form of the HTTP API and that of the state machine. */
import {
  DEFAULT_SYNC_POLICY,
  type OperatorRequest,
  type SyncPolicy,
  type ClusterState,
  type OperationRecord,
} from "#shared/core/cluster/state/state.ts";
import type { DurabilityChange, OperatorCommand, OperationStatus, Status } from "#shared/protocol/api.ts";
import { copyView } from "#shared/core/cluster/views/operation.ts";
import { getPreparingStage } from "#shared/core/cluster/operations/long-transactions.ts";
import { renderTranscript } from "#shared/protocol/transcript.ts";
import { type FailedRecovery, isRecovered } from "#shared/core/cluster/problems/member.ts";
import { refuse, type Refused } from "../rpc-result.ts";
import type { Store } from "./store.ts";
import { findCommandRow } from "#shared/domain/commands.ts";
import { computeDefaultPolicy } from "#shared/core/cluster/durability/default.ts";
import { unconfirmedHosts } from "#shared/core/cluster/operations/confirmations.ts";

export function toOperatorRequest(command: OperatorCommand): OperatorRequest {
  const { command: kind, force: _, ...fields } = { force: false, ...command };
  if (command.command === "set-durability") return { kind: command.command, sync: toSyncPolicy(command) };
  if (kind === "coordinator-takeover") return { kind, random: Math.random() };
  // The state machine expects null for a member that the coordinator should choose.
  const takes = findCommandRow(kind)?.takes ?? [];
  return {
    kind,
    ...(takes.includes("to") && { to: null }),
    ...(takes.includes("from") && { from: null }),
    ...fields,
  } as OperatorRequest;
}

/** Returns how many replicas must acknowledge a commit, or null for asynchronous durability. */
export function toSyncPolicy({ durability, sync }: DurabilityChange): SyncPolicy | null {
  if (durability === "default") return computeDefaultPolicy(1);
  return durability === "async" ? null : (sync ?? DEFAULT_SYNC_POLICY);
}

/** Returns a refusal if the command contradicts itself, and null otherwise. */
export function refuseCommand(command: OperatorCommand): Refused | null {
  if ("site" in command && command.site !== undefined && command.to !== undefined)
    return refuse("invalid-request", "to, site: both are given: name a member or a site");
  if (command.command !== "set-durability" || command.durability === "sync" || command.sync === undefined) return null;
  return refuse(
    "invalid-request",
    `sync: it means nothing with durability '${command.durability}': leave it out, or ask for 'sync'`,
  );
}

/** Whether the operator has asked to override the command's safety checks. */
export function isForced(command: OperatorCommand): boolean {
  return "force" in command && command.force;
}

export function operationStatus(
  store: Store,
  record: OperationRecord,
  { state, ...names }: { dataservice: string; coordinator: string; state: ClusterState },
): OperationStatus {
  const { kind: command } = record;
  const confirmation = state.durable.confirmations?.find(({ operation }) => operation?.op === record.op);
  return {
    ...record,
    kind: (findCommandRow(command)?.listedAs ?? command) as OperationStatus["kind"],
    command,
    ...(state.durable.operation?.op === record.op && copyView(state)),
    ...(confirmation && { unconfirmed: unconfirmedHosts(state, confirmation) }),
    transcript: renderTranscript(store.transcript(record.op), {
      ...names,
      operation: command,
      isRunning: record.state === "running",
    }),
  };
}

/** Adds to the status the open transactions that a switch is waiting for. They are stored only in its transcript. */
export function withTransactions(status: Status, store: Pick<Store, "transcript">, { durable }: ClusterState): Status {
  const { plan } = durable;
  const stage = plan?.kind === "switch" ? getPreparingStage(plan.step)?.kind : undefined;
  if (!status.operation || (stage !== "waiting" && stage !== "rolling-back")) return status;
  const lastReport = store.transcript(status.operation.op).findLast((entry) => entry.kind === "open-transactions");
  if (!lastReport) return status;
  return {
    ...status,
    operation: { ...status.operation, transactions: { count: lastReport.count, oldest: lastReport.oldest } },
  };
}

/** Only this many of the newest operations are searched, because older failures no longer matter. */
const OPERATIONS_READ = 10;

/** Lists the recent failed recoveries, newest first. The list is empty if no member needs a recovery. */
export function failedRecoveries(
  store: Pick<Store, "operations" | "transcript">,
  cluster: ClusterState,
): FailedRecovery[] {
  if (Object.values(cluster.durable.members).every((record) => isRecovered(cluster, record))) return [];
  return store
    .operations(OPERATIONS_READ)
    .filter(({ state }) => state === "failed")
    .flatMap(({ op, endedWallMs }) =>
      store.transcript(op).flatMap((entry): FailedRecovery[] => {
        if (entry.kind !== "recovery-failed") return [];
        const { member, code, detail, agentCode } = entry;
        return [{ member, code, detail, agentCode, endedWallMs: endedWallMs ?? 0 }];
      }),
    );
}
