/**
 * Whether commits wait as promised, by what the agents see in their servers (Spec: WATCH-3, WATCH-4). Sync sets say what was
 * ordered; a person can undo that behind an agent's back.
 */
import type { Poll, ProblemReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { coversPosition, type Position } from "../../../domain/position.ts";
import { KNOWS_DURABILITY_CONDITIONS } from "../../../domain/protocol-history.ts";
import type { Reign } from "../../../domain/reign.ts";
import { emit, identity, setIdentity, type StepContext } from "../context.ts";
import { isHeard, livingPrimary } from "../datasources.ts";
import type { ClusterState, LiveHost, PhaseOf, SyncGap } from "../state.ts";
import { ownEpochOf } from "../voucher.ts";
import { membersLackingUnlogged } from "../unlogged.ts";
import { holdersOf } from "./sync-sets.ts";

/** A server that dies is unresponsive for a moment, too. */
const MIN_UNOBSERVED_MS = 1_000;

/** Why synchronous durability is not claimed: something is known to be `broken`, or the primary is `unseen`. */
export interface Doubt {
  kind: "broken" | "unseen";
  detail: string;
}

function breaksDurability({ breaks }: Pick<ProblemReport, "breaks">): boolean {
  return breaks?.includes("G2") === true;
}

/** Whether a trouble matters only where commits are to wait. */
export function isOnlyOfDurability({ breaks = [] }: ProblemReport): boolean {
  return breaks.length > 0 && breaks.every((each) => each === "G2");
}

/** What stands against synchronous durability on the primary, or on a replica that acknowledges or is to. */
export function breachOf(
  state: ClusterState,
  names: readonly MemberName[],
): (ProblemReport & { member: MemberName }) | null {
  for (const member of names) {
    const trouble = state.live.hosts[member]?.poll.server?.health.troubles.find(breaksDurability);
    if (trouble && isHeard(state, member)) return { ...trouble, member };
  }
  return null;
}

/** Null while durability is observed to be as promised, and while nothing is promised. Spec: WATCH-3 */
export function doubtOf(state: ClusterState): Doubt | null {
  const { durability, syncSets, syncGap } = state.durable;
  if (durability !== "sync") return null;
  const primary = livingPrimary(state);
  const newest = syncSets.at(-1);
  const breach =
    primary === null ? null : breachOf(state, [primary, ...(newest?.members ?? []).map(({ name }) => name)]);
  if (breach) return { kind: "broken", detail: `on ${breach.member}, ${breach.detail}` };
  const [lacking] = membersLackingUnlogged(state);
  if (lacking) return { kind: "broken", detail: `${lacking} lacks transactions that the primary has not logged` };
  if (syncGap)
    return { kind: "broken", detail: `${syncGap.member} has acknowledged commits that may be on no replica` };
  const detail = primary === null ? "there is no primary" : whyUnseen(state, primary);
  return detail === null ? null : { kind: "unseen", detail };
}

function whyUnseen(state: ClusterState, primary: MemberName): string | null {
  const poll = state.live.hosts[primary]?.poll;
  if (!poll?.server || !isHeard(state, primary)) return `the agent of ${primary} is not reporting`;
  if (poll.server.report.state !== "running") return `the server of ${primary} does not answer its agent`;
  if (poll.protocol < KNOWS_DURABILITY_CONDITIONS)
    return `the agent of ${primary} is too old to read its settings back`;
  const sets = state.durable.syncSets.filter(({ epoch }) => epoch === state.durable.epoch);
  // While the server changes from one set to the next, it uses one of the two.
  const isChanging = sets.at(-1)?.from === null && sets.some(({ from, k }) => from !== null && k > 0);
  const isUsed = sets.some(({ version }) => version === poll.server?.sync?.version);
  return isUsed || isChanging ? null : `${primary} is not yet seen to use its sync set`;
}

/** Logs each repair once, and notes a gap in the primary's durability. Spec: WATCH-1, WATCH-4 */
export function noteRepairs(ctx: StepContext, { host: member, startCount, server }: Poll): void {
  if (!server) return;
  const { repaired } = identity(ctx, member);
  const known = repaired?.startCount === startCount ? repaired.seq : 0;
  const repairs = (server.health.repairs ?? []).filter(({ seq }) => seq > known);
  for (const { seq, code, detail, breaks, gapMs } of repairs) {
    emit(ctx, { kind: "condition-restored", member, code, detail, breaks, gapMs });
    setIdentity(ctx, member, { repaired: { startCount, seq } });
  }
  const { durability, phase, syncGap } = ctx.durable;
  const trouble = server.health.troubles.find(breaksDurability);
  const cause = trouble ?? repairs.find(breaksDurability);
  if (!cause || phase.kind === "founding") return;
  // A primary that was cut off reports its gap only after its reign has ended, or even after the election.
  if (member !== ("deposed" in phase ? phase.deposed : phase.primary)) return noteLateGap(ctx, member);
  if (durability !== "sync" || (syncGap?.until === null && syncGap.epoch === phase.epoch)) return;
  if (!syncGap) emit(ctx, { kind: "durability-broken", member, code: cause.code, detail: cause.detail });
  setGap(ctx, { member, epoch: phase.epoch, until: null });
}

/** The election after a former primary has counted on commits that may not have waited. Spec: WATCH-4 */
function noteLateGap(ctx: StepContext, deposed: MemberName): void {
  const { members, reigns, syncVersion } = ctx.durable;
  // A dataservice that was never synchronous has not counted on commits that wait.
  if (members[deposed]?.role !== "primary" || syncVersion === 0) return;
  const own = ownEpochOf(ctx, deposed);
  const next = reigns.filter(
    ({ epoch, parent, member, isLossless }) => isLossless && member !== deposed && parent <= own && epoch > own,
  );
  const successor = next.at(-1);
  if (!successor) return;
  const withdrawn = (reign: Reign): Reign => {
    const { isLossless: _, ...rest } = reign;
    return rest;
  };
  ctx.durable = { ...ctx.durable, reigns: reigns.map((reign) => (next.includes(reign) ? withdrawn(reign) : reign)) };
  emit(ctx, { kind: "commits-unprotected", member: successor.member, deposed });
}

/**
 * Notes where the log ended when commits waited again, and ends the gap once enough replicas hold that.
 * Spec: WATCH-4
 */
export function advanceGap(ctx: StepContext): void {
  const { durability, phase, syncGap, syncSets } = ctx.durable;
  if (!syncGap) return;
  if (durability !== "sync") return setGap(ctx, undefined);
  if (phase.kind !== "reigning" || !phase.opened) return;
  const until = syncGap.epoch === phase.epoch && syncGap.until !== null ? syncGap.until : mendedAt(ctx, phase);
  if (until === null) return;
  const newest = syncSets.at(-1);
  if (newest && newest.k > 0 && holdersOf(ctx, { ...newest, from: until }).length >= newest.k) {
    emit(ctx, { kind: "durability-regained", member: phase.primary });
    return setGap(ctx, undefined);
  }
  if (until !== syncGap.until) setGap(ctx, { ...syncGap, epoch: phase.epoch, until });
}

function mendedAt({ live }: StepContext, { primary }: PhaseOf<"reigning">): Position | null {
  const server = live.hosts[primary]?.poll.server;
  const isWaiting = server?.report.state === "running" && server.sync !== null && server.phase === "open";
  return isWaiting && !server.health.troubles.some(breaksDurability) ? server.position : null;
}

/** Says in a failover that its winner may lack commits which were acknowledged during a gap. Spec: WATCH-4 */
export function emitUnprotected(
  ctx: StepContext,
  op: number,
  winner: { member: MemberName; position: Position },
): void {
  const { syncGap } = ctx.durable;
  if (!syncGap || syncGap.member === winner.member) return;
  if (syncGap.until !== null && coversPosition(winner.position, syncGap.until)) return;
  emit(ctx, { kind: "commits-unprotected", op, member: winner.member, deposed: syncGap.member }, op);
}

/** A server that does not answer its agent may still serve its clients. What it does after its reign is of no interest. */
export function unansweredAfter(known: LiveHost | undefined, { server }: Poll, at: number): LiveHost["unanswered"] {
  const before = known?.unanswered ?? null;
  if (server?.report.state === "running") return null;
  const isOpen = server?.report.state === "unresponsive" && server.phase === "open";
  return isOpen ? { from: before?.from ?? at, to: at } : before;
}

/** Says in a failover that nobody saw whether the last commits of the old primary waited. Spec: WATCH-4 */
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

function setGap(ctx: StepContext, syncGap: SyncGap | undefined): void {
  ctx.durable = { ...ctx.durable, syncGap };
}
