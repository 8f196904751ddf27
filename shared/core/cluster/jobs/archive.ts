/**
 * Tracks the health of the log archive (WAL or binary log) from the agents' reports. Most of this is kept only in
 * memory. A gap in the archive is stored, so that a failover or a restart of the coordinator neither clears it nor
 * triggers a second backup for it. Spec: WINDOW-1, WINDOW-2
 */
import type { ArchiveSummary, ArchiveWatch } from "../../../domain/archive.ts";
import { formatDuration } from "../../../domain/durations.ts";
import type { Poll, ArchiveReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { StepContext } from "../state/context.ts";
import { isReporting, isStoppedByHost, activePrimary } from "../members/datasources.ts";
import { getBackups, lastGoodJob, storeBackups } from "./records.ts";
import type { ClusterState } from "../state/state.ts";

/**
 * How long a failure, or a gap, must last to become a problem. A webhook waits another 30 s, so the alert still goes
 * out within a minute.
 */
const FAILING_MS = 15_000;
const GAP_MS = 20_000;
/**
 * An observation of the archive is stale after this time. Its recovery windows are then no longer current, and it
 * counts as a failure of the archive. Spec: WINDOW-1, WINDOW-2
 */
const STALE_MS = 300_000;
/** A backup must be visible to all members after this time. NFS caches the listing of a directory for a minute. */
const VISIBLE_MS = 75_000;
/** A failure is remembered for this long without a report, so that a restarted agent has time to detect it again. */
const UNREPORTED_MS = 60_000;

export function recordArchiveReport(ctx: StepContext, { host, backup, server }: Poll): void {
  const report = backup?.archive;
  if (!Object.hasOwn(ctx.durable.members, host)) return;
  const isPrimary = activePrimary(ctx) === host && server?.phase === "open";
  if (report) recordFailure(ctx, host, findFailure(report, isPrimary));
  if (!isPrimary) return;
  if (!report) forgetIfUnreported(ctx);
  else if (report.epoch === ctx.durable.epoch) recordObservation(ctx, host, report);
}

function findFailure({ failing, ageMs }: ArchiveReport, isPrimary: boolean): ArchiveReport["failing"] {
  if (failing || !isPrimary || ageMs <= STALE_MS) return failing;
  return { forMs: ageMs, detail: `its agent has not read the archive for ${formatDuration(ageMs)}` };
}

/**
 * Records or clears a host's archive failure. A new failure is recorded once it has lasted `FAILING_MS`. One that is
 * already recorded stays without that wait, because a restarted agent counts the failure's duration from zero again.
 */
function recordFailure(ctx: StepContext, host: MemberName, failure: ArchiveReport["failing"]): void {
  const { [host]: known, ...others } = ctx.live.archive.failures;
  const isKnown = known !== undefined && ctx.live.at - known.at <= UNREPORTED_MS;
  if (failure && (isKnown || failure.forMs >= FAILING_MS))
    updateArchiveWatch(ctx, { failures: { ...others, [host]: { detail: failure.detail, at: ctx.live.at } } });
  else if (known) updateArchiveWatch(ctx, { failures: others });
}

function recordObservation(
  ctx: StepContext,
  member: MemberName,
  { windows, gap, failing, ageMs }: ArchiveReport,
): void {
  const { at, wallMs, archive } = ctx.live;
  const { epoch } = ctx.durable;
  // A recovery window is a period to which a point-in-time recovery is possible. The windows are cut off at the
  // present, because the agent's clock may be ahead.
  const past = windows
    .filter(({ fromWallMs }) => fromWallMs <= wallMs)
    .map(({ fromWallMs, toWallMs }) => ({ fromWallMs, toWallMs: Math.min(toWallMs, Math.floor(wallMs)) }));
  const before = archive.seen?.epoch === epoch ? archive.seen.gap : null;
  const seenGap = gap && { detail: gap.detail, sinceAt: before?.sinceAt ?? at };
  updateArchiveWatch(ctx, { seen: { member, epoch, windows: past, gap: seenGap, observedAt: at - ageMs } });
  const stored = getBackups(ctx).gap;
  if (seenGap && !stored && at - seenGap.sinceAt >= GAP_MS)
    storeBackups(ctx, { gap: { detail: seenGap.detail, sinceWallMs: wallMs, isAnswered: false } });
  // An agent that cannot read the archive reports no gap either, so only a successful read ends the gap.
  else if (!seenGap && !failing && stored) endGap(ctx);
}

/**
 * Forgets the archive when the primary has not reported on it for `STALE_MS`: the operator has turned archiving off.
 */
function forgetIfUnreported(ctx: StepContext): void {
  const { at, phaseAt, archive } = ctx.live;
  if (at - Math.max(phaseAt, archive.seen?.observedAt ?? 0) <= STALE_MS) return;
  if (archive.seen) updateArchiveWatch(ctx, { seen: null });
  if (getBackups(ctx).gap) endGap(ctx);
}

function endGap(ctx: StepContext): void {
  const { gap: _, ...backups } = getBackups(ctx);
  ctx.durable = { ...ctx.durable, backups };
}

function updateArchiveWatch(ctx: StepContext, change: Partial<ArchiveWatch>): void {
  ctx.live = { ...ctx.live, archive: { ...ctx.live.archive, ...change } };
}

/**
 * Returns why a member cannot use the archive. Returns null if it can, or while its server is stopped by its host or is
 * being recovered.
 */
export function archiveFailure(state: ClusterState, member: MemberName): string | null {
  const { durable, live } = state;
  const failure = live.archive.failures[member];
  if (!failure || !isReporting(state, member) || live.at - failure.at > UNREPORTED_MS) return null;
  const isBusy = isStoppedByHost(state, member) || (durable.plan?.kind === "recover" && durable.plan.member === member);
  return isBusy ? null : failure.detail;
}

/** Whether the member's agent cannot use the archive, or its server reports that `archive_command` fails. */
export function cannotArchive(state: ClusterState, member: MemberName): boolean {
  const troubles = isReporting(state, member) ? state.live.hosts[member]?.poll.server?.health.troubles : undefined;
  return archiveFailure(state, member) !== null || (troubles ?? []).some(({ code }) => code === "archive-failing");
}

/** Whether the last observation of the archive is recent, and was made by the current primary in this epoch. */
export function isArchiveCurrent(state: ClusterState): boolean {
  const { at, archive } = state.live;
  if (archive.seen?.epoch !== state.durable.epoch || activePrimary(state) !== archive.seen.member) return false;
  return isReporting(state, archive.seen.member) && at - archive.seen.observedAt <= STALE_MS;
}

/** Returns, for each member that has read its storage, the time of the newest backup there, and when it has looked. */
export function listBackupViews(
  state: ClusterState,
): { member: MemberName; newestWallMs: number; seenWallMs: number }[] {
  const { durable, live } = state;
  return Object.keys(durable.members).flatMap((member) => {
    const host = live.hosts[member];
    const { newestBackupWallMs: newestWallMs, ageMs = 0, failing } = host?.poll.backup?.archive ?? {};
    if (!host || newestWallMs === undefined || failing || ageMs > STALE_MS || !isReporting(state, member)) return [];
    return { member, newestWallMs, seenWallMs: live.wallMs - (live.at - host.handledAt) - ageMs };
  });
}

/**
 * Finds the members that do not see the newest backup, and those that do. If all lack it, it has been deleted.
 * Otherwise they do not share their storage. Spec: WINDOW-5
 */
export function findMissingBackup(state: ClusterState): { lacking: MemberName[]; having: MemberName[] } {
  const views = listBackupViews(state);
  const newest = Math.max(0, ...views.map(({ newestWallMs }) => newestWallMs));
  const dueWallMs = newest || (lastGoodJob(state, "backup")?.endedWallMs ?? Infinity);
  const having = views.filter(({ newestWallMs }) => newest > 0 && newestWallMs === newest);
  const lacking = views.filter((view) => !having.includes(view) && view.seenWallMs > dueWallMs + VISIBLE_MS);
  return { lacking: lacking.map(({ member }) => member), having: having.map(({ member }) => member) };
}

/** Describes the gap in the archive. Returns null until a gap has lasted long enough to be stored. */
export function archiveGap(state: ClusterState): string | null {
  const { gap } = getBackups(state);
  return gap ? (state.live.archive.seen?.gap ?? gap).detail : null;
}

/**
 * Builds the `archive` field of the backup summary. Returns undefined until a primary has reported on its archive to
 * this instance of the coordinator.
 */
export function archiveSummary(state: ClusterState): { archive: ArchiveSummary } | undefined {
  const { at, archive } = state.live;
  if (!archive.seen) return undefined;
  const { windows, member, observedAt } = archive.seen;
  return {
    archive: {
      windows,
      member,
      ageMs: Math.round(at - observedAt),
      isCurrent: isArchiveCurrent(state),
      gap: archiveGap(state),
      failingOn: Object.keys(state.durable.members).filter((name) => cannotArchive(state, name)),
    },
  };
}
