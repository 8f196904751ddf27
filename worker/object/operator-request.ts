/** Translates an operator's command from the HTTP API's form into the state machine's. */
import { DEFAULT_SYNC_POLICY, type OperatorRequest, type SyncPolicy } from "#shared/core/cluster/state.ts";
import type { DurabilityChange, OperatorCommand } from "#shared/protocol/api.ts";
import { refuse, type Refused } from "../answer.ts";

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
