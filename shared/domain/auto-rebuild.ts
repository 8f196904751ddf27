/** The messages between the coordinator and agents about automatic rebuilds. */

/** Whether an agent's report of a failed clone says that the disk cannot hold it. */
export function isLackOfRoom(detail: string): boolean {
  // InnoDB gives only the number of that error.
  return /a second copy of the|No space left on device|error (?:number )?28\b/.test(detail);
}

/**
 * A member with this many unacknowledged losses is not rebuilt automatically, because each loss keeps a saved copy on
 * its disk.
 */
export const MAX_HELD_LOSSES = 5;

/**
 * Why a member that needs a rebuild is not rebuilt automatically. `problems/members.ts` has a sentence for each code.
 */
export type RebuildBlocker =
  | "not-allowed"
  | "needs-clone"
  | "no-data"
  | "unacknowledged"
  | "primary-unwell"
  | "another-copy"
  | "own-rows"
  | "last-copy";
