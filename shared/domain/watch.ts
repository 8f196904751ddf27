/** A watched dataservice: another manager, or none, runs the servers, and Interrex changes nothing until `adopt`. Spec: TRIAL-1 */
import type { MemberName } from "./names.ts";
import { formatUtcDateTime } from "./utc.ts";

/** What the coordinator stores for a watched dataservice. Its size does not grow over time. */
export interface WatchState {
  /** The member that was last seen to be the only writable one; null before the first. */
  primary: MemberName | null;
  /** The ongoing loss of that primary; set while no server accepts writes. */
  loss: OpenLoss | null;
  /** How many times the primary was lost, and a server then accepted writes again. */
  losses: number;
  /** Since when each member has been observed in its present role and state, which `as` names. */
  since: Record<MemberName, { as: string; wallMs: number }>;
  /**
   * Whether the last `adopt` had `--force`, with which the operator asserts that no other manager is active where
   * agents cannot check.
   */
  isVouched: boolean;
}

export const NEW_WATCH: WatchState = { primary: null, loss: null, losses: 0, since: {}, isVouched: false };

/**
 * How a primary stopped accepting writes. `stopped`: there was no sign of a clean shutdown. `restarting`: the server
 * was not seen to stop. `silent`: only the agent stopped reporting, so the server may have kept running.
 *
 * `unresponsive`: it did not answer when another server had become writable. Only `stopped`, `silent` and
 * `unresponsive` are failures, after which Interrex's time is compared with the other manager's. Spec: TRIAL-3
 */
export type PrimaryLossKind = "stopped" | "shut-down" | "restarting" | "read-only" | "unresponsive" | "silent";

/** A loss of the primary, and what Interrex would have done. Times are wall times of the coordinator. Spec: TRIAL-3 */
export interface WatchedLoss {
  member: MemberName;
  how: PrimaryLossKind;
  /** When the agent reported the loss, or when it last polled. */
  seenWallMs: number;
  /** When the election would have been decided; null if the loss was over before that. */
  couldActWallMs: number | null;
  wouldChoose: MemberName | null;
  /**
   * Why no member would have been elected, as a stable code. Empty if one would have been, or if the loss was over
   * before the election.
   */
  whyNobody: keyof typeof WHY_NOBODY | "";
}

export type OpenLoss = WatchedLoss & { isAnnounced: boolean };

export type WatchEvent =
  | ({ kind: "watched-loss" } & WatchedLoss)
  /** `successor` accepts writes, and may be `member` itself. `doneWallMs` is when its agent reported that. */
  | ({ kind: "watched-loss-over"; successor: MemberName; doneWallMs: number } & WatchedLoss);

export type AdoptionEvent =
  /** After the adoption, commits will wait for `k` replicas. */
  | { kind: "durability-planned"; k: number }
  /**
   * `vouched` lists the hosts that cannot check for another manager, and for which the operator asserts that there is
   * none.
   */
  | { kind: "adoption-begun"; member: MemberName; vouched: MemberName[] }
  /** No server was touched, and the dataservice is still watched. */
  | { kind: "adoption-withdrawn"; reasons: string[] }
  /**
   * The dataservice is now managed. `lacking` lists the members that were not seen to hold the lease, or to follow the
   * primary.
   */
  | { kind: "adoption-ended"; member: MemberName; lacking: MemberName[] };

const WHY_NOBODY = {
  "no-candidate": "no replica could take over",
  "no-candidate-in-site": "no replica in the primary's site could take over",
  "candidates-diverged": "the replicas have diverged",
  "loss-exceeds-limit": "the best replica was missing more data than the loss limit allows",
  "not-automatic": "the policy is not AUTOMATIC",
};

const LOSS_TEXTS: Record<PrimaryLossKind, (member: string, time: string) => string> = {
  stopped: (member, time) => `The server of the primary ${member} was found stopped at ${time}.`,
  "shut-down": (member, time) =>
    `The server of the primary ${member} was shut down cleanly at ${time}, as in a planned switchover or restart.`,
  restarting: (member, time) => `The server of the primary ${member} was found restarting at ${time}.`,
  "read-only": (member, time) => `The primary ${member} was found read-only at ${time}, as in a planned switchover.`,
  unresponsive: (member, time) => `The server of the primary ${member} did not answer its agent at ${time}.`,
  silent: (member, time) =>
    `The agent of the primary ${member} stopped reporting at ${time}; the state of its server was unknown.`,
};

/** Whether the loss shows no sign of a failure, so that somebody may have moved the primary on purpose. */
export function mayBePlanned({ how }: WatchedLoss): boolean {
  return how === "shut-down" || how === "restarting" || how === "read-only";
}

/** Describes the event in sentences. Interrex's time is compared with the actual time only after a real failure. */
export function describeWatchedLoss(event: WatchEvent): string {
  const { member, how, seenWallMs } = event;
  const seen = LOSS_TEXTS[how](member, `${formatUtcDateTime(seenWallMs)} UTC`);
  if (event.kind === "watched-loss")
    return `${seen} ${describeWouldBeFailover(event)} It only watches, and does nothing.`;
  const { successor, doneWallMs } = event;
  const who =
    successor === member ? `${member} was seen to accept writes again` : `${successor} was seen as the new primary`;
  const done = `${who} ${doneWallMs > seenWallMs ? formatTimeSinceLoss(event, doneWallMs) : "by then"}.`;
  return mayBePlanned(event) ? `${seen} ${done}` : `${seen} ${done} ${describeWouldBeFailover(event)}`;
}

function describeWouldBeFailover(loss: WatchedLoss): string {
  const { couldActWallMs, wouldChoose, whyNobody } = loss;
  if (couldActWallMs === null) return "That was before Interrex could have chosen a successor.";
  if (whyNobody !== "") return `Interrex would not have promoted any member: ${WHY_NOBODY[whyNobody]}.`;
  if (mayBePlanned(loss)) return `In a failover Interrex would have chosen ${wouldChoose}.`;
  return `Interrex would have chosen ${wouldChoose}, and could have begun its promotion ${formatTimeSinceLoss(loss, couldActWallMs)}.`;
}

function formatTimeSinceLoss({ seenWallMs }: WatchedLoss, wallMs: number): string {
  return `after ${(Math.max(0, wallMs - seenWallMs) / 1_000).toFixed(1)} s`;
}
