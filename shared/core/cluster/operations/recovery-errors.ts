/** The errors with which a recovery gives a member up. */
import type { MemberName } from "../../../domain/names.ts";
import { isOutOfSpace } from "../members/disk-space.ts";
import type { RecoverFailure } from "../state/events.ts";
import type { ClusterState } from "../state/state.ts";
import { type StepContext } from "../state/context.ts";

export interface RecoveryError {
  code: RecoverFailure;
  detail: string;
}

/**
 * How long an agent may be silent, or a following server may apply nothing, before the member's recovery fails.
 * Spec: RECOVER-4
 */
export const TIMEOUT_MS = 30_000;

export const FORKED = {
  code: "identity-forked",
  detail: "two agents report as this member: shut one of them down, then recover it with --force",
} as const;

export const NOT_REBUILT = { code: "rebuild-failed", detail: "its log still differs from the primary's" } as const;

/** Without `autoRebuild`, an automatic recovery discards no writes. Only an operator may decide that. */
export const NEEDS_OPERATOR = {
  code: "rebuild-refused",
  detail:
    "it has writes that the primary does not have: an operator's `recover` saves them in a directory and rebuilds it",
} as const;

export const NO_DATA = {
  code: "rebuild-refused",
  detail: "its data directory is empty: mount its disk, or provision it",
} as const;

export const LOG_REMOVED = {
  code: "does-not-stream",
  detail:
    "the primary has again removed log that this member needs since its rebuild: keep more log on the primary (wal_keep_size, or binlog_expire_logs_seconds), then recover it again",
} as const;

export const STOPPED_BY_HOST = { code: "server-does-not-start", detail: "its host has stopped its service" } as const;

export const SILENT = { code: "manager-stopped", detail: "its agent is silent" } as const;

export const CANNOT_FOLLOW = {
  code: "does-not-stream",
  detail: "its server runs again and cannot follow the primary: recover it",
} as const;

export const CANNOT_RESTORE =
  "its `agent.toml` names no tool that restores a backup: docs/operate/backups.md shows how";

export const CANCELLED = { code: "cancelled", detail: "" } as const;

function hasProblem({ live }: ClusterState, name: MemberName, sought: string): boolean {
  return live.hosts[name]?.poll.server?.health.troubles.some(({ code }) => code === sought) ?? false;
}

export function isShortOfSpace(state: ClusterState, name: MemberName): boolean {
  return isOutOfSpace(state, name) || hasProblem(state, name, "disk-full");
}

/**
 * Describes the problems that a member's agent reports. A pending restart and a failed hook are left out, because they
 * cannot cause a recovery to fail.
 */
export function describeProblems(ctx: StepContext, name: MemberName): string {
  const problems = ctx.live.hosts[name]?.poll.server?.health.troubles ?? [];
  const harmful = problems.filter(({ code }) => code !== "restart-pending" && code !== "hook-failed");
  return harmful.flatMap(({ detail }) => detail || []).join("; ");
}
