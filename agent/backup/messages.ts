/** The messages between an agent and its backup process. */
import type { MemberState } from "#shared/core/member/state.ts";
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import type { ListedJobKind } from "#shared/domain/jobs.ts";
import type { LogPoint, BackupReport, JobRun } from "#shared/domain/messages.ts";
import type { TaskCode } from "#shared/domain/task-codes.ts";
import type { ServerConfig } from "../config/config.ts";
import type { RestoreDestination } from "../engine/restore.ts";

/** The part of the member's state that decides what may be archived. */
export interface ArchivingMember {
  phase: MemberState["phase"];
  durable: Pick<MemberState["durable"], "founded" | "systemId" | "isDamaged" | "incarnation" | "wroteOutsideReign">;
  live: { view: Pick<MemberState["live"]["view"], "engine" | "report" | "position" | "applied" | "receiver"> };
}

export type JobFindings = Partial<Pick<JobRun, "label" | "bytes" | "totalBytes" | "detail">>;

export type BackupProcessRequest =
  | { name: "run" | "discard"; job: ListedJobKind }
  | { name: "end-sessions" | "hand-over" }
  | { name: "close-gaps"; fork: LogPoint }
  | { name: "restore"; place: Omit<RestoreDestination, "tablespaces">; tablespaces: [string, string][] | undefined };

/** An empty message is a heartbeat: the work is still making progress. */
export interface BackupProgress {
  findings?: JobFindings;
  copy?: CopyProgress;
  warning?: string;
}

export type ToBackup =
  | { kind: "start"; server: ServerConfig; host: string }
  | { kind: "member"; member: ArchivingMember; atBootMs: number }
  | { kind: "call"; id: number; request: BackupProcessRequest }
  | { kind: "cancel"; id: number };

export type FromBackup =
  | ({ kind: "status"; atBootMs: number } & Pick<BackupReport, "archive" | "hasTimer">)
  | { kind: "progress"; id: number; progress: BackupProgress }
  /** The call's programs are being killed. The call still cleans up before it ends. */
  | { kind: "cancelling"; id: number }
  | { kind: "done"; id: number; findings: JobFindings }
  /** `code` is set if the error was a Refusal. */
  | { kind: "failed"; id: number; code: TaskCode | undefined; detail: string };
