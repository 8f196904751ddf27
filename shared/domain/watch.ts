/** A watched dataservice: another manager, or none, runs the servers, and Interrex changes nothing until `adopt`. Spec: TRIAL-1 */
import type { MemberName } from "./names.ts";
import { utcDateAndTime } from "./utc.ts";

/**
 * Whether another manager can move the primary from a host. `paused`: it runs, and says that it moves nothing. `none`: the host
 * was searched, and has none. `unknown`: that cannot be seen from the host, as with a manager that works from elsewhere.
 */
export const MANAGER_STATES = ["acting", "paused", "none", "unknown"] as const;

export interface OtherManager {
  state: (typeof MANAGER_STATES)[number];
  /** Such as `Patroni`; empty if none is known. */
  name: string;
  /** How to make it stop acting, such as "type `patronictl pause --wait`"; empty if that is not known. */
  remedy: string;
}

/** What the agent of a member says of its host. */
export interface HostWatch {
  /** What keeps the agent from managing its server, each with what to type. Empty: the host is ready. */
  lacks: string[];
  manager: OtherManager;
}

export interface WatchReport extends HostWatch {
  /** The address from which its server is set to replicate; null if there is none. */
  source: { host: string; port: number } | null;
}

export const MAX_WATCH = { lacks: 8, text: 500, name: 64 } as const;

/** What the coordinator stores of a watched dataservice. Its size does not grow with time. */
export interface Watch {
  /** The member that was last seen to be the only writable one; null before the first. */
  primary: MemberName | null;
  /** The loss of that primary, while no server accepts writes. */
  loss: OpenLoss | null;
  /** How many losses have ended. */
  losses: number;
  /** Since when each member has been observed in its present role and state, which `as` names. */
  since: Record<MemberName, { as: string; wallMs: number }>;
  /** Whether the operator of the last `adopt` has vouched for the hosts on which another manager cannot be seen. */
  isVouched: boolean;
}

export const NEW_WATCH: Watch = { primary: null, loss: null, losses: 0, since: {}, isVouched: false };

/**
 * What was seen of a primary that no longer accepts writes. `stopped`: without a sign of an orderly shutdown. `restarting`: its
 * end was not seen. `silent`: only its agent, so the server may have run on.
 */
export type LossKind = "stopped" | "shut-down" | "restarting" | "read-only" | "unresponsive" | "silent";

/** A loss of the primary, and what Interrex would have done. Times are wall times of the coordinator. Spec: TRIAL-3 */
export interface WatchedLoss {
  member: MemberName;
  how: LossKind;
  /** When its agent reported that, or was last heard. */
  seenWallMs: number;
  /** When the election would have been decided; null if the loss was over before that. */
  couldActWallMs: number | null;
  wouldChoose: MemberName | null;
  /** Why nobody would have been elected, as a stable code; empty if somebody would, or the loss was over before. */
  whyNobody: keyof typeof WHY_NOBODY | "";
}

export type OpenLoss = WatchedLoss & { isAnnounced: boolean };

export type WatchEvent =
  | ({ kind: "watched-loss" } & WatchedLoss)
  /** `successor` accepts writes, and may be `member` again. `doneWallMs`: when its agent reported that. */
  | ({ kind: "watched-loss-over"; successor: MemberName; doneWallMs: number } & WatchedLoss);

export type AdoptionEvent =
  /** From the adoption on commits wait for `k` replicas. */
  | { kind: "durability-planned"; k: number }
  /** `vouched`: the hosts on which another manager cannot be seen. */
  | { kind: "adoption-begun"; member: MemberName; vouched: MemberName[] }
  /** No server was touched, and the dataservice is still watched. */
  | { kind: "adoption-withdrawn"; reasons: string[] }
  /** The dataservice is managed. `lacking`: the members that were not seen to hold the lease, or to follow. */
  | { kind: "adoption-ended"; member: MemberName; lacking: MemberName[] };

const WHY_NOBODY = {
  "no-candidate": "no replica could take over",
  "no-candidate-in-site": "no replica in the primary's site could take over",
  "candidates-diverged": "the replicas have diverged",
  "loss-exceeds-limit": "the best replica was missing more data than the loss limit allows",
  "not-automatic": "the policy is not AUTOMATIC",
};

const SEEN: Record<LossKind, (member: string, time: string) => string> = {
  stopped: (member, time) => `The server of the primary ${member} was found stopped at ${time}.`,
  "shut-down": (member, time) =>
    `The server of the primary ${member} was shut down cleanly at ${time}, as in a planned switchover or restart.`,
  restarting: (member, time) => `The server of the primary ${member} was found restarting at ${time}.`,
  "read-only": (member, time) => `The primary ${member} was found read-only at ${time}, as in a planned switchover.`,
  unresponsive: (member, time) => `The server of the primary ${member} did not answer its agent at ${time}.`,
  silent: (member, time) =>
    `The agent of the primary ${member} stopped reporting at ${time}; the state of its server was unknown.`,
};

/** Whether nothing shows that the primary has failed: somebody may have moved it on purpose. */
export function mayBePlanned({ how }: WatchedLoss): boolean {
  return how === "shut-down" || how === "restarting" || how === "read-only";
}

/** The event in sentences. Times are compared only after a failure. */
export function lossText(event: WatchEvent): string {
  const { member, how, seenWallMs } = event;
  const seen = SEEN[how](member, `${utcDateAndTime(seenWallMs)} UTC`);
  if (event.kind === "watched-loss") return `${seen} ${forecastText(event)} It only watches, and does nothing.`;
  const { successor, doneWallMs } = event;
  const who =
    successor === member ? `${member} was seen to accept writes again` : `${successor} was seen as the new primary`;
  const done = `${who} ${doneWallMs > seenWallMs ? after(event, doneWallMs) : "by then"}.`;
  return mayBePlanned(event) ? `${seen} ${done}` : `${seen} ${done} ${forecastText(event)}`;
}

function forecastText(loss: WatchedLoss): string {
  const { couldActWallMs, wouldChoose, whyNobody } = loss;
  if (couldActWallMs === null) return "That was before Interrex could have chosen a successor.";
  if (whyNobody !== "") return `Interrex would not have promoted any member: ${WHY_NOBODY[whyNobody]}.`;
  if (mayBePlanned(loss)) return `In a failover Interrex would have chosen ${wouldChoose}.`;
  return `Interrex would have chosen ${wouldChoose}, and could have begun its promotion ${after(loss, couldActWallMs)}.`;
}

function after({ seenWallMs }: WatchedLoss, wallMs: number): string {
  return `after ${(Math.max(0, wallMs - seenWallMs) / 1_000).toFixed(1)} s`;
}
