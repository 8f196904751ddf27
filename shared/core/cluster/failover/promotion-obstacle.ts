/**
 * Recognizes a member whose promotion would fail. Trying it all the same would stop its server, and delay a member that
 * can open. Spec: DEFECT-6
 */
import type { MemberName } from "../../../domain/names.ts";
import { DISK_IS_FULL } from "../../../domain/problems/primary.ts";
import { getMemberEngine } from "../members/engines.ts";
import { findRefusal } from "../members/reach.ts";
import type { ClusterState } from "../state/state.ts";

/** The pause after a member's second failed promotion in a row. Each further one makes it four times as long. */
const FIRST_PAUSE_MS = 5_000;
const MAX_PAUSE_MS = 600_000;

/**
 * The errors of an SQL thread that say nothing about its data: a lock, a `KILL`, a write to a full disk, or a stop
 * in the middle of a transaction (1756). A promotion starts that thread again, and may well succeed.
 */
const PASSING_ERROR = /^(?:1205|1213|1317|1756|1927|3|1021|1026|1030|1114|1180) /;

export interface PromotionObstacle {
  /** The rest of a sentence that begins with "It cannot be promoted, because". */
  reason: string;
  /** The time until the member is tried again; null if time alone does not end the obstacle. */
  retryInMs: number | null;
}

export function findPromotionObstacle(state: ClusterState, name: MemberName): PromotionObstacle | null {
  const { durable, live } = state;
  // PostgreSQL can be promoted on a session that its agent has open.
  if (findRefusal(state, name, name) && getMemberEngine(state, name) !== "postgres")
    return { reason: "its server refuses new sessions of its agent", retryInMs: null };
  const troubles = live.hosts[name]?.poll.server?.health.troubles ?? [];
  if (troubles.some(({ code }) => code === "data-deleted"))
    return { reason: "files that its server needs were deleted", retryInMs: null };
  const since = durable.reigns.slice(durable.reigns.findLastIndex(({ opened }) => opened) + 1);
  // A full disk is worth one attempt, because PostgreSQL may have WAL segments to reuse.
  if (since.some(({ member }) => member === name) && troubles.some(({ code }) => code === "disk-full"))
    return { reason: DISK_IS_FULL, retryInMs: null };
  const failed = since.filter(({ member, failure }) => member === name && failure !== undefined);
  const last = failed.at(-1);
  // A failed promotion restarts the server, which then no longer reports the error.
  const isStuck =
    last?.failure === "not-applied" ||
    troubles.some(({ code, detail }) => code === "replay-failed" && !PASSING_ERROR.test(detail));
  if (isStuck) return { reason: "it has stopped applying its relay log at an error", retryInMs: null };
  if (!last || failed.length < 2) return null;
  const waitedMs = live.wallMs - last.mintedWallMs;
  const retryInMs = Math.min(MAX_PAUSE_MS, FIRST_PAUSE_MS * 4 ** (failed.length - 2)) - waitedMs;
  if (waitedMs < 0 || retryInMs <= 0) return null;
  return { reason: `its promotion has failed ${failed.length} times (${last.failure})`, retryInMs };
}
