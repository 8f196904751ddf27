/**
 * Checks whether commits really wait for replicas, using what the agents observe in their servers
 * (Spec: WATCH-3, WATCH-4). Sync sets only say what the coordinator has ordered, and a person can change a server's settings without
 * telling its agent. A time in which commits did not wait is a gap. No failover gives up the commits of a `syncGap`. Those of an
 * `optOutGap` were never to be protected, so their loss is only reported.
 */
import type { Poll, ProblemReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { coversPosition, type Position } from "../../../domain/position.ts";
import { hasTrait } from "../../../domain/problems/meanings.ts";
import type { Reign } from "../../../domain/reign.ts";
import { emit, identity, setIdentity, type StepContext } from "../state/context.ts";
import { isReporting, activePrimary } from "../members/datasources.ts";
import type { ClusterState, DurableState, LiveHost, PhaseOf, SyncGap } from "../state/state.ts";
import { findOwnEpoch } from "../state/voucher.ts";
import { membersLackingUnlogged } from "../members/unlogged.ts";
import { listCaughtUpMembers } from "./sync-sets.ts";
import { lastPrimary } from "../members/sites.ts";

/**
 * An unresponsive primary is reported only if it stayed so for this long, because a dying server is also unresponsive
 * for a moment.
 */
const MIN_UNOBSERVED_MS = 1_000;

/**
 * Why synchronous durability cannot be guaranteed now: it is known to be `broken`, or it is `unseen` because the
 * primary cannot be observed.
 */
export interface DurabilityDoubt {
  kind: "broken" | "unseen";
  detail: string;
}

/** G2 is the guarantee that no failover loses an acknowledged commit. */
function breaksDurability({ breaks }: Pick<ProblemReport, "breaks">): boolean {
  return breaks?.includes("G2") === true;
}

const GAP_KINDS = ["syncGap", "optOutGap"] as const;
type GapKind = (typeof GAP_KINDS)[number];

/** Returns the first of these problems or repairs that makes a gap of this kind. */
function findCause(reports: ProblemReport[], kind: GapKind): ProblemReport | undefined {
  // A default for the whole server is no client's own choice.
  const isOptOut = (report: ProblemReport): boolean => hasTrait(report, "opt-out") && !report.names?.includes("server");
  return reports.find((report) => breaksDurability(report) && isOptOut(report) === (kind === "optOutGap"));
}

function findGap({ syncGap, optOutGap }: DurableState): SyncGap | undefined {
  return syncGap ?? optOutGap;
}

/** Whether a problem matters only with synchronous durability. */
export function affectsOnlyDurability({ breaks = [] }: ProblemReport): boolean {
  return breaks.length > 0 && breaks.every((each) => each === "G2");
}

/**
 * Returns the first problem that breaks synchronous durability on one of these members, or null. Callers pass the
 * primary and the replicas that acknowledge or are about to. Members that are not reporting are skipped.
 */
export function findDurabilityBreach(
  state: ClusterState,
  names: readonly MemberName[],
): (ProblemReport & { member: MemberName }) | null {
  for (const member of names) {
    const problem = state.live.hosts[member]?.poll.server?.health.troubles.find(breaksDurability);
    if (problem && isReporting(state, member)) return { ...problem, member };
  }
  return null;
}

/**
 * Returns why synchronous durability cannot be guaranteed now. Returns null if it is observed to hold, or if durability
 * is asynchronous. Spec: WATCH-3
 */
export function findDurabilityDoubt(state: ClusterState): DurabilityDoubt | null {
  const { durability, syncSets } = state.durable;
  if (durability !== "sync") return null;
  const primary = activePrimary(state);
  const newest = syncSets.at(-1);
  const breach =
    primary === null
      ? null
      : findDurabilityBreach(state, [primary, ...(newest?.members ?? []).map(({ name }) => name)]);
  if (breach) return { kind: "broken", detail: `on ${breach.member}, ${breach.detail}` };
  const [incomplete] = membersLackingUnlogged(state);
  if (incomplete) return { kind: "broken", detail: `${incomplete} lacks transactions that the primary has not logged` };
  const gap = findGap(state.durable);
  if (gap) return { kind: "broken", detail: `${gap.member} has acknowledged commits that may be on no replica` };
  const detail = primary === null ? "there is no primary" : whyUnobserved(state, primary);
  return detail === null ? null : { kind: "unseen", detail };
}

function whyUnobserved(state: ClusterState, primary: MemberName): string | null {
  const poll = state.live.hosts[primary]?.poll;
  if (!poll?.server || !isReporting(state, primary)) return `the agent of ${primary} is not reporting`;
  if (poll.server.report.state !== "running") return `the server of ${primary} does not answer its agent`;
  const sets = state.durable.syncSets.filter(({ epoch }) => epoch === state.durable.epoch);
  // While the server changes from one set to the next, it uses one of the two, so commits still wait.
  const isChanging = sets.at(-1)?.from === null && sets.some(({ from, k }) => from !== null && k > 0);
  const isUsed = sets.some(({ version }) => version === poll.server?.sync?.version);
  return isUsed || isChanging ? null : `${primary} is not yet seen to use its sync set`;
}

/**
 * Logs, once each, the server settings that an agent reports having repaired. Records a gap if the primary's commits
 * are not waiting for replicas, or did not wait until such a repair. Spec: WATCH-1, WATCH-4
 */
export function recordRepairs(ctx: StepContext, { host: member, startCount, server }: Poll): void {
  if (!server) return;
  const { repaired } = identity(ctx, member);
  const known = repaired?.startCount === startCount ? repaired.seq : 0;
  const repairs = (server.health.repairs ?? []).filter(({ seq }) => seq > known);
  for (const { seq, code, detail, breaks, gapMs } of repairs) {
    emit(ctx, { kind: "condition-restored", member, code, detail, breaks, gapMs });
    setIdentity(ctx, member, { repaired: { startCount, seq } });
  }
  const { durability, phase } = ctx.durable;
  const reports = [...server.health.troubles, ...(repairs as ProblemReport[])];
  if (!reports.some(breaksDurability) || phase.kind === "founding") return;
  // A primary that was cut off reports its gap only after its reign has ended, or even after the election.
  if (member !== lastPrimary(ctx)) return recordLateGap(ctx, member);
  if (durability !== "sync") return;
  for (const kind of GAP_KINDS) {
    const [cause, gap] = [findCause(reports, kind), ctx.durable[kind]];
    if (!cause || (gap?.until === null && gap.epoch === phase.epoch)) continue;
    if (!findGap(ctx.durable)) emit(ctx, { kind: "durability-broken", member, code: cause.code, detail: cause.detail });
    setGap(ctx, kind, { member, epoch: phase.epoch, until: null });
  }
}

/**
 * Handles an old primary that reports, only after the election, that some of its commits did not wait for replicas. The
 * election assumed that all had waited, so its `isLossless` flag is removed. Otherwise a rebuild of the old primary
 * could discard acknowledged commits without reporting them. Spec: WATCH-4
 */
function recordLateGap(ctx: StepContext, deposed: MemberName): void {
  const { members, reigns, syncVersion } = ctx.durable;
  // If the dataservice was never synchronous, no election has assumed that commits wait.
  if (members[deposed]?.role !== "primary" || syncVersion === 0) return;
  const ownEpoch = findOwnEpoch(ctx, deposed);
  const laterReigns = reigns.filter(
    ({ epoch, parent, member, isLossless }) =>
      isLossless && member !== deposed && parent <= ownEpoch && epoch > ownEpoch,
  );
  const successor = laterReigns.at(-1);
  if (!successor) return;
  const withoutLosslessMark = (reign: Reign): Reign => {
    const { isLossless: _, ...rest } = reign;
    return rest;
  };
  ctx.durable = {
    ...ctx.durable,
    reigns: reigns.map((reign) => (laterReigns.includes(reign) ? withoutLosslessMark(reign) : reign)),
  };
  // Sessions that have not moved yet must not move any more. Spec: KEEP-4
  if (laterReigns.some(({ epoch }) => epoch === ctx.live.handedOver?.to)) ctx.live = { ...ctx.live, handedOver: null };
  emit(ctx, { kind: "commits-unprotected", member: successor.member, deposed });
}

/**
 * Advances a gap, a time in which commits did not wait for replicas. Records where the primary's log ended when commits
 * began to wait again, and ends the gap once `k` replicas have that position. Until then the gap's commits may exist
 * only on the primary. Spec: WATCH-4
 */
export function advanceGaps(ctx: StepContext): void {
  for (const kind of GAP_KINDS) advanceGap(ctx, kind);
}

function advanceGap(ctx: StepContext, kind: GapKind): void {
  const { durability, phase, syncSets, [kind]: gap } = ctx.durable;
  if (!gap) return;
  if (durability !== "sync") return setGap(ctx, kind, undefined);
  if (phase.kind !== "reigning" || !phase.opened) return;
  const until = gap.epoch === phase.epoch && gap.until !== null ? gap.until : positionAfterRepair(ctx, phase, kind);
  if (until === null) return;
  const newest = syncSets.at(-1);
  if (newest && newest.k > 0 && listCaughtUpMembers(ctx, { ...newest, from: until }).length >= newest.k) {
    setGap(ctx, kind, undefined);
    if (!findGap(ctx.durable)) emit(ctx, { kind: "durability-regained", member: phase.primary });
  } else if (until !== gap.until) setGap(ctx, kind, { ...gap, epoch: phase.epoch, until });
}

function positionAfterRepair({ live }: StepContext, { primary }: PhaseOf<"reigning">, kind: GapKind): Position | null {
  const server = live.hosts[primary]?.poll.server;
  const isWaiting = server?.report.state === "running" && server.sync !== null && server.phase === "open";
  return isWaiting && !findCause(server.health.troubles, kind) ? server.position : null;
}

/**
 * Reports during a failover that the winner may lack commits that the old primary acknowledged without waiting for
 * replicas. Spec: WATCH-4
 */
export function emitUnprotected(
  ctx: StepContext,
  op: number,
  winner: { member: MemberName; position: Position },
): void {
  const isMissing = ({ member, until }: SyncGap): boolean =>
    member !== winner.member && (until === null || !coversPosition(winner.position, until));
  const gap = GAP_KINDS.flatMap((kind) => ctx.durable[kind] ?? []).find(isMissing);
  if (gap) emit(ctx, { kind: "commits-unprotected", op, member: winner.member, deposed: gap.member }, op);
}

/**
 * Tracks for how long an open server has not answered its agent. Such a server may still serve clients, with settings
 * that nobody checks. The interval stops growing when the server is no longer open. It is kept only in memory, so a
 * coordinator that restarts forgets it. Spec: WATCH-4
 */
export function trackUnresponsiveTime(
  known: LiveHost | undefined,
  { server }: Poll,
  at: number,
): LiveHost["unanswered"] {
  const before = known?.unanswered ?? null;
  if (server?.report.state === "running") return null;
  const isOpen = server?.report.state === "unresponsive" && server.phase === "open";
  return isOpen ? { from: before?.from ?? at, to: at } : before;
}

/**
 * Reports during a failover that nobody could observe whether the old primary's last commits waited for replicas.
 * Nothing is reported if the winner has the old primary's whole log. Spec: WATCH-4
 */
export function emitUnobserved(
  ctx: StepContext,
  { op, deposed }: PhaseOf<"collecting">,
  winner: { member: MemberName; position: Position },
): void {
  const host = ctx.live.hosts[deposed];
  const forMs = host?.unanswered ? Math.round(host.unanswered.to - host.unanswered.from) : 0;
  if (ctx.durable.durability !== "sync" || forMs < MIN_UNOBSERVED_MS || winner.member === deposed) return;
  const server = host?.poll.server;
  const end = server?.report.state === "stopped" && server.isWhole ? server.position : null;
  if (end !== null && coversPosition(winner.position, end)) return;
  emit(ctx, { kind: "durability-unobserved", op, member: winner.member, deposed, forMs }, op);
}

function setGap(ctx: StepContext, kind: GapKind, gap: SyncGap | undefined): void {
  ctx.durable = { ...ctx.durable, [kind]: gap };
}
