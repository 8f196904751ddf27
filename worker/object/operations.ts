/** Operations between the HTTP API's form and the state machine's. */
import {
  DEFAULT_SYNC_POLICY,
  type OperatorRequest,
  type SyncPolicy,
  type ClusterState,
  type OperationRecord,
} from "#shared/core/cluster/state.ts";
import type { DurabilityChange, OperatorCommand, OperationStatus } from "#shared/protocol/api.ts";
import { copyOf } from "#shared/core/cluster/status.ts";
import { transcriptOf } from "#shared/protocol/transcript.ts";
import type { FailedRecovery } from "#shared/core/cluster/problems/member.ts";
import { refuse, type Refused } from "../answer.ts";
import type { Store } from "./store.ts";

export function requestOf(command: OperatorCommand): OperatorRequest {
  switch (command.command) {
    case "failover":
    case "switch":
      return { kind: command.command, to: command.to ?? null };
    case "recover":
    case "coordinator-restored":
      return { kind: command.command };
    case "coordinator-takeover":
      return { kind: command.command, random: Math.random() };
    case "set-policy":
      return { kind: "set-policy", policy: command.policy };
    case "set-durability":
      return { kind: "set-durability", sync: syncOf(command) };
    case "datasource-shun":
      return { kind: command.command, member: command.member, drainMs: command.drainMs };
    case "datasource-fail":
    case "datasource-welcome":
    case "datasource-online":
    case "datasource-offline":
    case "datasource-recover":
    case "datasource-restart":
    case "datasource-upgraded":
      return { kind: command.command, member: command.member };
    case "datasource-provision":
      return { kind: command.command, member: command.member, from: command.from ?? null };
    case "restart":
      return { kind: "restart", onlyPending: command.onlyPending };
    case "cancel":
      return { kind: "cancel" };
  }
}

/** How many replicas must acknowledge a commit; null for asynchronous durability. */
function syncOf({ durability, sync }: DurabilityChange): SyncPolicy | null {
  return durability === "async" ? null : (sync ?? DEFAULT_SYNC_POLICY);
}

/** Why a command contradicts itself; null if it does not. */
export function refuseCommand(command: OperatorCommand): Refused | null {
  if (command.command !== "set-durability" || command.durability === "sync" || command.sync === undefined) return null;
  return refuse("invalid-request", "sync: it means nothing with durability 'async': leave it out, or ask for 'sync'");
}

/** Whether the operator overrides the guards that this command names. */
export function isForced(command: OperatorCommand): boolean {
  return "force" in command && command.force;
}

export function operationStatus(
  store: Store,
  record: OperationRecord,
  { state, ...names }: { dataservice: string; coordinator: string; state: ClusterState },
): OperationStatus {
  const { kind: command } = record;
  return {
    ...record,
    kind: publishedKind(command),
    command,
    ...(state.durable.operation?.op === record.op && copyOf(state)),
    transcript: transcriptOf(store.transcript(record.op), { ...names, operation: command }),
  };
}

/** Programs of the first release know no other kinds than these. */
function publishedKind(kind: OperationRecord["kind"]): OperationStatus["kind"] {
  if (kind === "datasource-provision" || kind === "datasource-restart" || kind === "datasource-upgraded") {
    return "datasource-recover";
  }
  if (kind === "coordinator-takeover") return "coordinator-restored";
  return kind === "restart" || kind === "cancel" ? "recover" : kind;
}

/** How many operations are searched, the newest first. Older failures no longer matter. */
const OPERATIONS_READ = 10;

/** Newest first; empty if every member is ONLINE. */
export function failedRecoveries(
  store: Pick<Store, "operations" | "transcript">,
  { durable }: ClusterState,
): FailedRecovery[] {
  if (Object.values(durable.members).every(({ state }) => state === "online")) return [];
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
