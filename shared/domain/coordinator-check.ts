/**
 * Shared by both sides of `rex coordinator check`: the names of its test dataservices, and what its simulated agents
 * report to the console.
 */
import type { DataserviceName, MemberName } from "./names.ts";
import type { Epoch } from "./reign.ts";

const NAME = /^rex-check-(\d{4})(\d\d)(\d\d)-(\d\d)(\d\d)(\d\d)-[0-9a-f]{4}$/;

/**
 * Builds a name such as `rex-check-20261230-101500-3fa2` from the check's start time in UTC and four random hexadecimal
 * digits.
 */
export function buildCheckDataserviceName(wallMs: number, random: string): DataserviceName {
  const time = new Date(wallMs).toISOString().slice(0, 19).replaceAll(/[-:]/g, "").replace("T", "-");
  return `rex-check-${time}-${random}`;
}

/** Whether a check created this dataservice. Such a dataservice has no real servers. */
export function isCheckDataservice(name: DataserviceName): boolean {
  return NAME.test(name);
}

/** Returns the start time of the check that created this dataservice, or NaN for any other dataservice. */
export function parseCheckStartTime(name: DataserviceName): number {
  return isCheckDataservice(name) ? Date.parse(name.replace(NAME, "$1-$2-$3T$4:$5:$6Z")) : Number.NaN;
}

/**
 * One poll of a simulated agent. All points in time in this and the following types are values of `performance.now()`.
 */
export interface TimedPoll {
  member: MemberName;
  isFirst: boolean;
  sentMs: number;
  tookMs: number;
  /** The epoch of the lease that the reply granted or extended; null if it did neither. */
  leaseEpoch: Epoch | null;
  /** Why there was no reply; null if there was one. */
  failure: { detail: string; remedy: string } | null;
}

/** A member has begun to accept writes. */
export interface ObservedOpening {
  member: MemberName;
  epoch: Epoch;
  atMs: number;
}

export interface CheckObservations {
  polls: TimedPoll[];
  openings: ObservedOpening[];
  /** Safety violations: two leases at once, or a broken invariant in an agent. */
  violations: Set<string>;
}

export interface SimulatedAgents {
  observed: CheckObservations;
  /** Simulates a server crash, which the member's agent notices immediately. */
  killServer: (member: MemberName) => void;
  /** Simulates the loss of a host: both agent and server stop responding. */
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
