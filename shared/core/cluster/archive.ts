/**
 * What the coordinator concludes from the agents' reports of the archive. Only a gap is stored, so that neither a failover nor a
 * restart ends it, or brings a second backup for it.
 * Spec: WINDOW-1, WINDOW-2
 */
import type { ArchiveReport, ArchiveSummary, ArchiveWatch } from "../../domain/archive.ts";
import { formatDuration } from "../../domain/durations.ts";
import type { Poll } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import type { StepContext } from "./context.ts";
import { isHeard, isStoppedByHost, livingPrimary } from "./datasources.ts";
import { backupsOf, store } from "./jobs/records.ts";
import type { ClusterState } from "./state.ts";

/** How long a failure and a gap must last. A webhook waits 30 s more, and both together are less than a minute. */
const FAILING_MS = 15_000;
const GAP_MS = 20_000;
/** An observation that is older is not current. */
const STALE_MS = 300_000;
/** An agent that has restarted has so long to find a failure again. */
const UNREPORTED_MS = 60_000;

export function noteArchive(ctx: StepContext, { host, backup, server }: Poll): void {
  const report = backup?.archive;
  if (!Object.hasOwn(ctx.durable.members, host)) return;
  const isPrimary = livingPrimary(ctx) === host && server?.phase === "open";
  if (report) noteFailure(ctx, host, failureIn(report, isPrimary));
  if (!isPrimary) return;
  if (!report) forgetIfUnwatched(ctx);
  else if (report.epoch === ctx.durable.epoch) noteObservation(ctx, host, report);
}

function failureIn({ failing, ageMs }: ArchiveReport, isPrimary: boolean): ArchiveReport["failing"] {
  if (failing || !isPrimary || ageMs <= STALE_MS) return failing;
  return { forMs: ageMs, detail: `its agent has not read the archive for ${formatDuration(ageMs)}` };
}

/** A failure that is known already need not last again, as after a restart of the agent. */
function noteFailure(ctx: StepContext, host: MemberName, failure: ArchiveReport["failing"]): void {
  const { [host]: known, ...others } = ctx.live.archive.failures;
  const isKnown = known !== undefined && ctx.live.at - known.at <= UNREPORTED_MS;
  if (failure && (isKnown || failure.forMs >= FAILING_MS))
    watch(ctx, { failures: { ...others, [host]: { detail: failure.detail, at: ctx.live.at } } });
  else if (known) watch(ctx, { failures: others });
}

function noteObservation(ctx: StepContext, member: MemberName, { windows, gap, failing, ageMs }: ArchiveReport): void {
  const { at, wallMs, archive } = ctx.live;
  const { epoch } = ctx.durable;
  // A clock that is ahead must not promise the future.
  const past = windows
    .filter(({ fromWallMs }) => fromWallMs <= wallMs)
    .map(({ fromWallMs, toWallMs }) => ({ fromWallMs, toWallMs: Math.min(toWallMs, Math.floor(wallMs)) }));
  const before = archive.seen?.epoch === epoch ? archive.seen.gap : null;
  const seenGap = gap && { detail: gap.detail, sinceAt: before?.sinceAt ?? at };
  watch(ctx, { seen: { member, epoch, windows: past, gap: seenGap, observedAt: at - ageMs } });
  const stored = backupsOf(ctx).gap;
  if (seenGap && !stored && at - seenGap.sinceAt >= GAP_MS)
    store(ctx, { gap: { detail: seenGap.detail, sinceWallMs: wallMs, isAnswered: false } });
  // Who cannot read the archive sees no gap in it.
  else if (!seenGap && !failing && stored) endGap(ctx);
}

/** The operator has turned archiving off. */
function forgetIfUnwatched(ctx: StepContext): void {
  const { at, phaseAt, archive } = ctx.live;
  if (at - Math.max(phaseAt, archive.seen?.observedAt ?? 0) <= STALE_MS) return;
  if (archive.seen) watch(ctx, { seen: null });
  if (backupsOf(ctx).gap) endGap(ctx);
}

function endGap(ctx: StepContext): void {
  const { gap: _, ...backups } = backupsOf(ctx);
  ctx.durable = { ...ctx.durable, backups };
}

function watch(ctx: StepContext, change: Partial<ArchiveWatch>): void {
  ctx.live = { ...ctx.live, archive: { ...ctx.live.archive, ...change } };
}

/** Why a member cannot use the archive; null if it can, or if its server is being worked on. */
export function archiveFailure(state: ClusterState, member: MemberName): string | null {
  const { durable, live } = state;
  const failure = live.archive.failures[member];
  if (!failure || !isHeard(state, member) || live.at - failure.at > UNREPORTED_MS) return null;
  const isBusy = isStoppedByHost(state, member) || (durable.plan?.kind === "recover" && durable.plan.member === member);
  return isBusy ? null : failure.detail;
}

/** Also if its server reports that `archive_command` fails. */
export function cannotArchive(state: ClusterState, member: MemberName): boolean {
  const troubles = isHeard(state, member) ? state.live.hosts[member]?.poll.server?.health.troubles : undefined;
  return archiveFailure(state, member) !== null || (troubles ?? []).some(({ code }) => code === "archive-failing");
}

/** Whether what was seen last is the present primary's, and recent. */
export function isArchiveCurrent(state: ClusterState): boolean {
  const { at, archive } = state.live;
  if (archive.seen?.epoch !== state.durable.epoch || livingPrimary(state) !== archive.seen.member) return false;
  return isHeard(state, archive.seen.member) && at - archive.seen.observedAt <= STALE_MS;
}

/** What is missing, once that has lasted. */
export function archiveGap(state: ClusterState): string | null {
  const { gap } = backupsOf(state);
  return gap ? (state.live.archive.seen?.gap ?? gap).detail : null;
}

/** Nothing until a primary has reported on its archive to this instance of the coordinator. */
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
