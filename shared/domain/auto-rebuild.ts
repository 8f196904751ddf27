/** The messages between the coordinator and agents about automatic rebuilds. */

/** The value of `server.rebuild` in a host's agent.toml. */
export type RebuildMethod = "refuse" | "rewind" | "clone";

/**
 * Lets a rebuild overwrite the old data instead of keeping it beside a clone: `rebuild` then rewinds, and `provision`
 * first deletes the data. Spec: RECOVER-6
 */
export type InPlace = "always" | "if-no-room";

/** Whether an agent's report of a failed clone says that the disk cannot hold it. All versions say so only in words. */
export function isLackOfRoom(detail: string): boolean {
  // InnoDB gives only the number of that error.
  return /a second copy of the|No space left on device|error (?:number )?28\b/.test(detail);
}

/**
 * Marks a `rebuild` or `provision` command that no operator requested. The old data that the host saves during such a
 * rebuild is eventually deleted.
 */
export interface AutomaticRebuild {
  /** The id (incarnation) of the data directory that the rebuild discards. */
  incarnation: string;
  /**
   * The ids of earlier data directories whose lost writes no operator has acknowledged yet. The host must keep what it
   * has saved of them.
   */
  held: string[];
  /**
   * The ids of earlier data directories whose lost writes an operator has acknowledged. Saved data that was once listed
   * in `held` may be deleted only when it is listed here. Being absent from `held` is not enough, because a coordinator
   * can lose state.
   */
  acknowledged: string[];
}

/** Lost writes that a host has saved, and keeps until an operator acknowledges them. */
export interface SavedLoss {
  incarnation: string;
  wallMs: number;
  paths: string[];
}

/** What a poll reports about rebuilds on its host. */
export interface RebuildReport {
  method: RebuildMethod;
  /** False if the data directory is empty. */
  hasData: boolean;
  losses?: SavedLoss[] | undefined;
}

/** The limits of `RebuildReport.losses` in a poll. The limit of `wallMs` keeps it within the range of a `Date`. */
export const MAX_REBUILD_REPORT = { losses: 8, paths: 6, pathChars: 512, wallMs: 2 ** 52 };

/**
 * A member with this many unacknowledged losses is not rebuilt automatically, because each loss keeps a saved copy on
 * its disk.
 */
export const MAX_HELD_LOSSES = 5;

/**
 * Why a member that needs a rebuild is not rebuilt automatically. `problems/members.ts` has a sentence for each code.
 */
export type RebuildBlocker =
  | "old-agent"
  | "not-allowed"
  | "needs-clone"
  | "no-data"
  | "unacknowledged"
  | "primary-unwell"
  | "another-copy"
  | "own-rows"
  | "last-copy";
