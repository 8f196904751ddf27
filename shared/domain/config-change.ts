/**
 * What the coordinator stores for `rex config`: the servers' configuration, the rollout of a change, and its events.
 */
import type { MemberName } from "./names.ts";
import type { ConfigDocument } from "./messages.ts";

export interface ConfigState {
  /** The configuration document that every member should have, until its turn in a change begins. */
  current: ConfigDocument;
  /** The document that `config undo` restores. */
  previous: ConfigDocument | null;
  /** The highest document number assigned so far. */
  issued: number;
  change: ConfigChange | null;
}

/** The rollout of a new document. It runs in parallel with the main operation, so it never delays a failover. */
export interface ConfigChange {
  op: number;
  kind: "config" | "config-undo";
  startedWallMs: number;
  document: ConfigDocument;
  /** The names of the settings that change. */
  names: string[];
  mayRestart: boolean;
  /** The epoch in which the change runs. */
  epoch: number;
  step: ConfigStep;
  /** Increases with each step. The ids under which agents are told to try or apply the document are derived from it. */
  serial: number;
  /** When the step began: the coordinator instance, and that instance's time and nonce. */
  since: { generation: number; at: number; nonce: number };
  /** The members whose turn is still to come. */
  waiting: MemberName[];
  /**
   * `reached` lists the members that were told to apply the document, and `proved` those that were seen running with
   * it.
   */
  reached: MemberName[];
  proved: MemberName[];
  /**
   * Set once the change has failed. The remaining steps then roll back to `current`, and `restored` lists the members
   * that are rolled back.
   */
  failure: ConfigFailure | null;
  restored: MemberName[];
}

export type ConfigStep =
  /** Every member in `waiting` tests the document without changing anything. */
  | { kind: "trying" }
  | MemberStep
  /**
   * A separate operation restarts the server; for the primary that is a switch to `target`. `op` is null until that
   * operation can start.
   */
  | { kind: "restarting"; member: MemberName; op: number | null; target: MemberName | null }
  /** The change has failed, and waits for the restart or switch `op` to end. */
  | { kind: "stopping"; op: number | null };

/**
 * The steps of one member: it applies the document, it must be seen to replicate, and then its agent logs in and reads
 * the values back again.
 */
export interface MemberStep {
  kind: "applying" | "streaming" | "verifying";
  member: MemberName;
  isRestarted: boolean;
}

export type ConfigFailure =
  /** `config-rejected` means that the trial failed, so nothing was changed. */
  "config-rejected" | "restart-needed" | "config-failed" | "primary-lost" | "coordinator-restored" | "cancelled";

export type ConfigEvent =
  | { kind: "config-started"; op: number; number: number; names: string[]; hasRules: boolean; by: string }
  | { kind: "config-tried"; op: number; number: number; members: MemberName[] }
  | { kind: "config-applied"; op: number; number: number; member: MemberName }
  /** `byOp` is the operation that performs the restart. */
  | { kind: "config-restarting"; op: number; member: MemberName; target: MemberName | null; byOp: number }
  | { kind: "config-failed"; op: number; number: number; member: MemberName | null; code: string; detail: string }
  /** `number` is the version now in effect. `unconfirmed` lists the members that were not seen running with it. */
  | { kind: "config-ended"; op: number; number: number; outcome: ConfigEnd; unconfirmed: MemberName[] }
  /** A restored coordinator has adopted the primary's version of the configuration. */
  | { kind: "config-adopted"; number: number; member: MemberName };

/**
 * How a change ended. `kept` means that it failed but was not undone, because the primary was already seen running with
 * the new version.
 */
export type ConfigEnd = "completed" | "unchanged" | "undone" | "kept";

/** Whether the member may have a new document with which it has not yet been seen to work. */
export function hasUnverifiedConfig(config: ConfigState | undefined, member: MemberName): boolean {
  const change = config?.change;
  return !!change?.reached.includes(member) && ![...change.proved, ...change.restored].includes(member);
}
