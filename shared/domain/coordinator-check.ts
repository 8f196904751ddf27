/** `rex coordinator check`: the names of its dataservices, and what its simulated agents tell the console. */
import type { DataserviceName, MemberName } from "./names.ts";
import type { Epoch } from "./reign.ts";

const NAME = /^rex-check-(\d{4})(\d\d)(\d\d)-(\d\d)(\d\d)(\d\d)-[0-9a-f]{4}$/;

/** `rex-check-20261230-101500-3fa2`: the time of its start in UTC, and four random hexadecimal digits. */
export function checkName(wallMs: number, random: string): DataserviceName {
  const time = new Date(wallMs).toISOString().slice(0, 19).replaceAll(/[-:]/g, "").replace("T", "-");
  return `rex-check-${time}-${random}`;
}

/** Whether a check has made this dataservice. It then has no servers. */
export function isOfCheck(name: DataserviceName): boolean {
  return NAME.test(name);
}

/** When the check began that has made this dataservice; NaN for any other. */
export function checkBeganWallMs(name: DataserviceName): number {
  return isOfCheck(name) ? Date.parse(name.replace(NAME, "$1-$2-$3T$4:$5:$6Z")) : Number.NaN;
}

/** All moments here are those of `performance.now()`. */
export interface TimedPoll {
  member: MemberName;
  isFirst: boolean;
  sentMs: number;
  tookMs: number;
  /** The epoch of the lease that the reply has granted or extended; null without one. */
  leaseEpoch: Epoch | null;
  /** Why there was no reply; null if there was one. */
  failure: { detail: string; remedy: string } | null;
}

/** A member has begun to accept writes. */
export interface Opening {
  member: MemberName;
  epoch: Epoch;
  atMs: number;
}

export interface Observed {
  polls: TimedPoll[];
  openings: Opening[];
  /** Two leases at once, or a broken invariant of an agent. */
  violations: Set<string>;
}

export interface SimulatedAgents {
  observed: Observed;
  /** Its agent notices at once. */
  killServer: (member: MemberName) => void;
  /** Agent and server fall silent. */
  loseHost: (member: MemberName) => void;
  stop: () => void;
}

export type StartAgents = (options: {
  coordinator: string;
  ca: string | undefined;
  dataservice: DataserviceName;
  tokens: readonly { host: MemberName; token: string }[];
  primary: MemberName;
  timeoutMs: number;
  fenceMs: number;
}) => SimulatedAgents;
