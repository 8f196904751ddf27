/**
 * Jobs: host checks, backups, verifications and the steps of an upgrade. An agent runs them in parallel with the current operation, which they
 * never delay. A reply names at most one job of each kind, by its id alone. The agent runs each job once, and only for
 * as long as replies keep naming it. Its polls report the progress and the result.
 */
import type { CheckResult } from "./host-check.ts";
import type { MemberName } from "./names.ts";

/** The kinds of job that run one at a time in the whole dataservice, and of which the coordinator keeps a history. */
export const LISTED_JOB_KINDS = ["backup", "verify"] as const;
export const JOB_KINDS = ["check", "upgrade", ...LISTED_JOB_KINDS] as const;
export type ListedJobKind = (typeof LISTED_JOB_KINDS)[number];
export type JobKind = (typeof JOB_KINDS)[number];

/** What people call a job of each kind. */
export const JOB_NOUNS: Record<JobKind, string> = {
  check: "check",
  upgrade: "step of the upgrade",
  backup: "backup",
  verify: "verification",
};

/** The maximum length of each text in a `JobRun`, in characters. */
export const MAX_JOB_TEXT = { id: 128, label: 300, code: 64, detail: 1_000 } as const;

export interface JobRun {
  /** The id from `JobOrders`. */
  id: string;
  /** A backup is `done` only once the tool has reported success and the backup is on disk. */
  state: "running" | "done" | "failed";
  /** The bytes copied so far, and the expected total; null if unknown. */
  bytes: number | null;
  totalBytes: number | null;
  /** The tool's name for the backup that is made or verified, or its path; empty if there is none. */
  label: string;
  /** A stable code for the failure; empty if the job has not failed. */
  code: string;
  /** For people: what the job is doing, what it found, or why it failed. */
  detail: string;
  /** The warnings of the job's tools; absent if there are none. */
  warnings?: string[] | undefined;
  /** The failures and warnings of a host check, failures first. Requirements that are met are left out. */
  results?: CheckResult[] | undefined;
}

/** The id of each job that a host is to run. */
export type JobOrders = Partial<Record<JobKind, string>>;

/** A host's newest job of each kind. */
export type JobRuns = Partial<Record<JobKind, JobRun>>;

export function newJobRun(id: string): JobRun {
  return { id, state: "running", bytes: null, totalBytes: null, label: "", code: "", detail: "" };
}

/** An entry in the coordinator's history of backups or verifications. */
export interface JobRecord extends Omit<JobRun, "id" | "totalBytes" | "results"> {
  id: number;
  member: MemberName;
  epoch: number;
  /** The member's backup tool. */
  tool: string;
  /** Who requested the job, or `schedule`. */
  by: string;
  startedWallMs: number;
  endedWallMs: number | null;
  /** For a backup: the result of its latest verification. */
  verified?: "passed" | "failed";
}

/** `member` is null if the coordinator is to choose. */
export type ListedJobRequest =
  | { kind: "begin"; job: ListedJobKind; member: MemberName | null }
  | { kind: "cancel"; job: ListedJobKind };

export type JobRequest =
  | ListedJobRequest
  /** Checks every host, but no sooner than `gapMs` after its last check. */
  | { kind: "check"; gapMs: number };

export interface JobEvent {
  kind: "job";
  at: number;
  wallMs: number;
  request: JobRequest;
  by: string;
}

type Changed<Kind extends ListedJobKind> = Record<Kind, number> & { member: MemberName } & (
    | { kind: `${Kind}-started`; by: string }
    | { kind: `${Kind}-completed`; label: string }
    | { kind: `${Kind}-failed`; code: string; detail: string }
  );

/**
 * The events of backups and verifications. The job's number is in a field named after its kind: `backup` or `verify`.
 */
export type JobChanged = { [Kind in ListedJobKind]: Changed<Kind> }[ListedJobKind];
