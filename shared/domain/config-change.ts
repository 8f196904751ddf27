/** What the coordinator stores of the servers' configuration, and the events of a change. */
import type { MemberName } from "./names.ts";
import type { ConfigDocument } from "./server-config.ts";

export interface ConfigState {
  /** What every member is to hold, unless the change under way has reached it. */
  current: ConfigDocument;
  /** What `config undo` brings back. */
  previous: ConfigDocument | null;
  /** The highest number that was given out. */
  issued: number;
  change: ConfigChange | null;
}

/** It is an operation beside the one under way, so a failover begins without regard to it. */
export interface ConfigChange {
  op: number;
  kind: "config" | "config-undo";
  startedWallMs: number;
  document: ConfigDocument;
  /** The settings that it is about. */
  names: string[];
  mayRestart: boolean;
  /** The reign in which it is carried out. */
  epoch: number;
  step: ConfigStep;
  /** Counts the steps. It names their orders. */
  serial: number;
  /** When the step began, in the time and the nonces of that instance of the coordinator. */
  since: { generation: number; at: number; nonce: number };
  /** The members whose turn comes after this step's. */
  waiting: MemberName[];
  /** Those that were ordered to apply the document, and those that were seen to run with it. */
  reached: MemberName[];
  proved: MemberName[];
  /** Set once it has failed. The steps then put `current` back, and `restored` names those that have it again. */
  failure: ConfigFailure | null;
  restored: MemberName[];
}

export type ConfigStep =
  /** Every member in `waiting` tries the document, and changes nothing. */
  | { kind: "trying" }
  | MemberStep
  /** An operation of its own restarts the server, the primary's by a switch to `target`. `op` is null until it can begin. */
  | { kind: "restarting"; member: MemberName; op: number | null; target: MemberName | null }
  /** The change has failed, and waits for the end of the restart or switch `op`. */
  | { kind: "stopping"; op: number | null };

/** The member applies the document; then it must replicate; then it logs in and reads the values back once more. */
export interface MemberStep {
  kind: "applying" | "streaming" | "verifying";
  member: MemberName;
  isRestarted: boolean;
}

export type ConfigFailure =
  /** The trial has failed, so nothing was changed. */
  "config-rejected" | "restart-needed" | "config-failed" | "primary-lost" | "coordinator-restored" | "cancelled";

export type ConfigEvent =
  | { kind: "config-started"; op: number; number: number; names: string[]; hasRules: boolean; by: string }
  | { kind: "config-tried"; op: number; number: number; members: MemberName[] }
  | { kind: "config-applied"; op: number; number: number; member: MemberName }
  /** `by` is the operation that does it. */
  | { kind: "config-restarting"; op: number; member: MemberName; target: MemberName | null; byOp: number }
  | { kind: "config-failed"; op: number; number: number; member: MemberName | null; code: string; detail: string }
  /** `number` is the version in force. `unconfirmed`: the members that were not seen to run with it. */
  | { kind: "config-ended"; op: number; number: number; outcome: ConfigEnd; unconfirmed: MemberName[] }
  /** A restored coordinator has taken the primary's version. */
  | { kind: "config-adopted"; number: number; member: MemberName };

/** `kept`: it has failed after the primary was seen to run with the new version. */
export type ConfigEnd = "completed" | "unchanged" | "undone" | "kept";

/** Whether a member may hold a document with which it was not seen to work. */
export function isOnTrial(config: ConfigState | undefined, member: MemberName): boolean {
  const change = config?.change;
  return !!change?.reached.includes(member) && ![...change.proved, ...change.restored].includes(member);
}
