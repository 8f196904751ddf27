/**
 * Jobs: work that an agent does beside the operation under way, and that holds none up. A reply orders at most one of each kind,
 * by an id alone. The agent runs it once, only while it is ordered, and its polls report the progress and the result.
 */
import type { CheckResult } from "./host-check.ts";
import type { HostName, MemberName } from "./names.ts";

/** The kinds of which the dataservice runs one at a time, and keeps a list. */
export const LISTED_KINDS = ["backup", "verify"] as const;
export const JOB_KINDS = ["check", ...LISTED_KINDS] as const;
export type ListedKind = (typeof LISTED_KINDS)[number];
export type JobKind = (typeof JOB_KINDS)[number];

/** What people call a job of each kind. */
export const JOB_NOUNS: Record<JobKind, string> = { check: "check", backup: "backup", verify: "verification" };

/** The longest texts of a run, in characters. */
export const MAX_JOB_TEXT = { id: 64, label: 300, code: 64, detail: 1_000 } as const;

export interface JobRun {
  /** That of its order. */
  id: string;
  /** A backup is `done` only once the tool has reported success and the backup is on disk. */
  state: "running" | "done" | "failed";
  /** How much is copied, and how much is expected; null if that is unknown. */
  bytes: number | null;
  totalBytes: number | null;
  /** The tool's name for the backup that is made or verified, or its path; empty if there is none. */
  label: string;
  /** Why it has failed, as a stable code. Empty otherwise. */
  code: string;
  /** For people: what it is doing, what it has found, or why it has failed. */
  detail: string;
  /** What its tools have warned of; absent if nothing. */
  warnings?: string[] | undefined;
  /** What a check has found: failures first, and nothing that is well. */
  results?: CheckResult[] | undefined;
}

/** The id of each job that a host is to run. */
export type JobOrders = Partial<Record<JobKind, string>>;

/** A host's newest job of each kind. */
export type JobRuns = Partial<Record<JobKind, JobRun>>;

export function newRun(id: string): JobRun {
  return { id, state: "running", bytes: null, totalBytes: null, label: "", code: "", detail: "" };
}

/** What the coordinator keeps of a job that it lists. */
export interface JobRecord extends Omit<JobRun, "id" | "totalBytes" | "results"> {
  id: number;
  member: MemberName;
  epoch: number;
  /** The member's backup tool. */
  tool: string;
  /** Who asked for it, or `schedule`. */
  by: string;
  startedWallMs: number;
  endedWallMs: number | null;
  /** Of a backup: what its newest verification has found. */
  verified?: "passed" | "failed";
}

/** `member` is null if the coordinator is to choose. */
export type ListedRequest =
  | { kind: "begin"; job: ListedKind; member: MemberName | null }
  | { kind: "cancel"; job: ListedKind };

export type JobRequest =
  | ListedRequest
  /** Every host is to be checked, at least `gapMs` after its last check. */
  | { kind: "check"; gapMs: number }
  /** An agent of protocol version 3 reports a check outside its polls. */
  | { kind: "checked"; host: HostName; run: JobRun };

export interface JobEvent {
  kind: "job";
  at: number;
  wallMs: number;
  request: JobRequest;
  by: string;
}

type Changed<Kind extends ListedKind> = Record<Kind, number> & { member: MemberName } & (
    | { kind: `${Kind}-started`; by: string }
    | { kind: `${Kind}-completed`; label: string }
    | { kind: `${Kind}-failed`; code: string; detail: string }
  );

/** The events of listed jobs. The number of the job is in the field that is named as its kind. */
export type JobChanged = { [Kind in ListedKind]: Changed<Kind> }[ListedKind];
