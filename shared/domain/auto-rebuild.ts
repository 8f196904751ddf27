/** What coordinator and agents tell each other about rebuilds without an operator; protocol version 3. */

/** `server.rebuild` of a host. */
export type RebuildMethod = "refuse" | "rewind" | "clone";

/** Marks a `rebuild` or `provision` that no operator has asked for. What it saves is deleted in time. */
export interface AutomaticRebuild {
  /** The incarnation of the data that is given up. */
  incarnation: string;
  /** The incarnations whose lost writes no operator has acknowledged. What was saved of them stays. */
  held: string[];
  /** Those whose lost writes an operator has acknowledged. Only this releases what was held once: a coordinator can forget. */
  acknowledged: string[];
}

/** Lost writes that a host has saved, and holds. */
export interface SavedLoss {
  incarnation: string;
  wallMs: number;
  paths: string[];
}

/** What a poll says about its host's rebuilds. */
export interface RebuildReport {
  method: RebuildMethod;
  /** Whether its data directory holds anything. */
  hasData: boolean;
  losses?: SavedLoss[] | undefined;
}

/** What a poll has room for. The time is one that a `Date` can hold. */
export const MAX_REPORTED = { losses: 8, paths: 6, pathChars: 512, wallMs: 2 ** 52 };

/** A member with so many unacknowledged losses is not rebuilt automatically: each holds a copy on its disk. */
export const MAX_HELD = 5;

/** Why a member that needs a rebuild gets none without an operator. */
export type RebuildObstacle =
  | "old-agent"
  | "not-allowed"
  | "needs-clone"
  | "no-data"
  | "unacknowledged"
  | "primary-unwell"
  | "another-copy"
  | "last-copy";
