/**
 * Jobs: host checks, backups, verifications and the steps of an upgrade. An agent runs them in parallel with the current operation, which they
 * never delay. A reply names at most one job of each kind, by its id alone. The agent runs each job once, and only for
 * as long as replies keep naming it. Its polls report the progress and the result.
 */
import type { MemberName } from "./names.ts";
import type { LISTED_JOB_KINDS, JOB_KINDS } from "./wire/limits.ts";
import type { JobRun } from "./messages.ts";

export type ListedJobKind = (typeof LISTED_JOB_KINDS)[number];
export type JobKind = (typeof JOB_KINDS)[number];

/** What people call a job of each kind. */
export const JOB_NOUNS: Record<JobKind, string> = {
  check: "check",
  upgrade: "step of the upgrade",
  backup: "backup",
  verify: "verification",
};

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
