/** Decides when and on which member a backup is taken. Spec: BACKUP-1 */
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { StepContext } from "../state/context.ts";
import { isReporting, streamsFrom } from "../members/datasources.ts";
import { isGapBackupDue, recentGapBackups } from "./backup-schedule.ts";
import type { ClusterState } from "../state/state.ts";
import {
  getBackups,
  beginJob,
  pickJobMember,
  failJob,
  type ListedJobSpec,
  findJobBlocker,
  SCHEDULE,
  storeBackups,
} from "./records.ts";

/** If the timers of several hosts fire within this time, they form one round and share one backup. */
const SAME_ROUND_MS = 3_600_000;
/**
 * A scheduled backup that was cancelled for a switch, a failover or work on its server is retried after this pause, up
 * to `MAX_TRIES` attempts in all. Spec: BACKUP-2
 */
const RETRY_MS = 30_000;
const MAX_TRIES = 3;
/** How long a scheduled backup waits for a member that can take it. */
const MEMBER_TIMEOUT_MS = 60_000;

export const BACKUPS: ListedJobSpec = {
  kind: "backup",
  action: "take a backup",
  findBlocker: findBackupBlocker,
  recordPoll: recordTimer,
  schedule,
};

function findBackupBlocker(state: ClusterState, name: MemberName, primary: MemberName): string | null {
  const report = state.live.hosts[name]?.poll.backup;
  if (name === primary) return null;
  if (report?.needsPrimary)
    return `${report.tool} backs up only the primary there: run \`datasource ${primary} backup\``;
  return streamsFrom(state, name, primary) ? null : `it does not replicate from '${primary}', so its data may be old`;
}

function recordTimer(ctx: StepContext, { host, backup }: Poll): void {
  const { due, round } = getBackups(ctx);
  if (backup?.due === undefined || backup.due === due[host]) return;
  const { wallMs } = ctx.live;
  const joins = round && round.hosts.length > 0 && wallMs - round.wallMs < SAME_ROUND_MS && !round.hosts.includes(host);
  const next = joins
    ? { ...round, hosts: [...round.hosts, host] }
    : { wallMs, hosts: [host], tries: 0, ...(backup.hasTimer && { isByTimer: true }) };
  storeBackups(ctx, { due: { ...due, [host]: backup.due }, round: next });
}

/**
 * Schedules a backup after a gap in the log archive. It reuses the last round of backup timers instead of opening a new
 * one. A timer that fires soon therefore does not join this backup, and still gets one of its own. Spec: WINDOW-3
 */
function scheduleGapBackup(ctx: StepContext, primary: MemberName): void {
  const { gap, round } = getBackups(ctx);
  if (!gap || !isGapBackupDue(ctx, primary) || pickJobMember(ctx, BACKUPS, primary) === undefined) return;
  const { wallMs } = ctx.live;
  storeBackups(ctx, {
    gap: { ...gap, isAnswered: true },
    forGapsWallMs: [...recentGapBackups(ctx), wallMs],
    round: { wallMs, hosts: [], ...round, tries: 0 },
  });
}

function schedule(ctx: StepContext, primary: MemberName): void {
  scheduleGapBackup(ctx, primary);
  const {
    round,
    records: [last],
  } = getBackups(ctx);
  if (!round) return;
  const wasPreempted = last?.by === SCHEDULE && last.code === "gave-way";
  const isRetry = wasPreempted && round.tries < MAX_TRIES && ctx.live.wallMs - (last.endedWallMs ?? 0) >= RETRY_MS;
  if (round.tries > 0 && !isRetry) return;
  const name = pickJobMember(ctx, BACKUPS, primary);
  const waitedMs = Math.min(ctx.live.wallMs - round.wallMs, ctx.live.at - ctx.live.phaseAt);
  if (name === undefined && (waitedMs < MEMBER_TIMEOUT_MS || ctx.durable.plan !== null || !isReporting(ctx, primary)))
    return;
  storeBackups(ctx, { round: { ...round, tries: round.tries + 1 } });
  const record = beginJob(ctx, "backup", name ?? primary, SCHEDULE);
  if (name !== undefined) return;
  const detail = `neither a replica nor the primary can take the backup: ${findJobBlocker(ctx, BACKUPS, primary, primary)}`;
  failJob(ctx, "backup", { ...record, code: "no-member", detail });
}
