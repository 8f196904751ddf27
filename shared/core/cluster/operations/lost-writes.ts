/**
 * Tracks lost writes: writes that clients may have seen committed, and that the primary lacks. A loss stays on the
 * record of the member that had the writes until an operator acknowledges it, because that member may be ONLINE again
 * before anybody has noticed. Spec: LOSS-1, REBUILD-4
 */
import { type Loss, NO_COMMIT, ONLY_GTIDS_RESET } from "../../../domain/loss.ts";
import type { MemberServerReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import {
  toLogAmount,
  commonPoint,
  type LogAmount,
  logBeyond,
  positionNumber,
  includesTimeline,
} from "../../../domain/position.ts";
import { listAncestry } from "../../../domain/reign.ts";
import { emit, identity, member, setMember, type StepContext } from "../state/context.ts";
import {
  hasDiverged,
  hasEmptyDataDirectory,
  isReporting,
  activePrimary,
  lastReadReport,
} from "../members/datasources.ts";
import { findErrantTransactions } from "../members/errant.ts";
import { hasLostLog, isLogReset } from "../identity/lost-log.ts";
import { type ClusterResponse, refused, setAtOnce } from "../state/responses.ts";
import type { ClusterState, MemberRecord } from "../state/state.ts";
import { findConflict, recordConflict } from "./conflicts.ts";
import { findOwnEpoch } from "../state/voucher.ts";
import { MAX_REBUILD_REPORT } from "../../../domain/wire/limits.ts";

/**
 * The part of a diverged member's log that the primary lacks; null if there is none or it cannot be measured. The
 * member's old data directory keeps that part. Spec: G5
 */
export function divergedLog(ctx: ClusterState, name: MemberName, primary: MemberName) {
  const own = hasEmptyDataDirectory(ctx, name) ? null : ctx.live.hosts[name]?.poll.server?.position;
  const primaryEnd = ctx.live.hosts[primary]?.poll.server?.position;
  const fork =
    own && primaryEnd && hasDiverged(ctx, name) && !isLogReset(ctx, name) ? commonPoint(own, primaryEnd) : null;
  if (!own || !fork) return null;
  // What somebody wrote on a replica is not part of its position.
  const amount = findErrantTransactions(ctx, name)?.count ?? logBeyond(own, fork);
  return { fork, end: own.lsn, ...toLogAmount(own, amount) };
}

/**
 * The losses that an automatic rebuild has found. The member's host keeps their saved data until they are acknowledged.
 */
export function heldLosses(record: MemberRecord | undefined): Loss[] {
  return record?.lostWrites?.filter(({ foundBy }) => foundBy === undefined) ?? [];
}

/**
 * Records that the old primary's successor may lack some of its commits. `known` is the amount of log that is certainly
 * missing.
 */
export function recordPossibleLoss(
  ctx: StepContext,
  deposed: MemberName,
  known: LogAmount | null,
  cause?: string,
): void {
  const loss = { ...createLoss(ctx, deposed, known), ...(cause !== undefined && { cause }) };
  addLoss(ctx, deposed, { ...loss, foundBy: "failover", epoch: ctx.durable.epoch });
}

/**
 * Records a possible loss if an old primary has reported only after the election that some of its commits did not wait
 * for replicas. Spec: WATCH-4
 */
export function recordLateLoss(ctx: StepContext): void {
  const late = ctx.events.find((event) => event.kind === "commits-unprotected");
  if (late && late.op === undefined) recordPossibleLoss(ctx, late.deposed, null);
}

/**
 * Records a loss before a rebuild is commanded, because the rebuild removes the evidence from the member's log.
 * `amount` is null if that log cannot be compared with the primary's.
 */
export function recordLostWrites(ctx: StepContext, name: MemberName, amount: LogAmount | null): void {
  recordConflict(ctx, name);
  const conflict = hasEmptyDataDirectory(ctx, name) ? undefined : findConflict(ctx, name);
  const isInLog = mayLoseCommits(ctx, name, amount);
  const loss = { ...createLoss(ctx, name, isInLog ? amount : null), ...(conflict !== undefined && { conflict }) };
  if (ctx.durable.operation?.requestedBy === "automatic") {
    if (isInLog || conflict !== undefined || hasUnloggedLoss(ctx, name)) addLoss(ctx, name, loss);
  } else if (conflict !== undefined || (isInLog && !isAcknowledged(ctx, name)))
    addLoss(ctx, name, { ...loss, foundBy: "operator" });
}

/** Whether giving up `amount` of the member's log may give up acknowledged commits. */
function mayLoseCommits(state: ClusterState, name: MemberName, amount: LogAmount | null): boolean {
  return mayHoldCommits(state, name) && !(amount?.bytes === 0 && isMeasurable(state, name));
}

/** Whether a loss of the member's present data stands whose commits may be in its tables, but not in its log. Spec: LOSS-3 */
function hasUnloggedLoss(ctx: StepContext, name: MemberName): boolean {
  const { incarnation } = identity(ctx, name);
  const { lostWrites = [] } = member(ctx, name);
  return lostWrites.some((loss) => loss.incarnation === incarnation && loss.cause !== undefined);
}

/**
 * Whether overwriting the member's data could destroy the only copy of an acknowledged row, although no operator has
 * chosen `async` for it or acknowledged its loss. Spec: REBUILD-2
 */
export function mayHoldOnlyCopy(state: ClusterState, name: MemberName): boolean {
  const primary = activePrimary(state);
  const own = primary === null ? null : divergedLog(state, name, primary);
  if (!mayLoseCommits(state, name, own) || isAcknowledged(state, name)) return false;
  return state.durable.durability === "sync" || hasWrittenOutsideReign(state, name);
}

/**
 * Adds the agent's report on the data that a rebuild has just saved. The loss is withdrawn if that data contains no
 * commit, or changed no data. PostgreSQL's amount is in bytes of WAL, so only a rebuild finds that out. On MariaDB and
 * MySQL, a busy agent can finish reading the transactions only after the loss was recorded. Spec: LOSS-1
 */
export function recordRebuildReport(ctx: StepContext, name: MemberName, report: string, incarnation = ""): void {
  const { lostWrites = [] } = member(ctx, name);
  const last = lostWrites.at(-1);
  const isFromThisRebuild =
    last && last.foundBy !== "failover" && last.report === undefined && last.op === ctx.durable.plan?.op;
  if (!isFromThisRebuild || report === "") return;
  // If the amount is unknown, the saved WAL may not be all that the member had, so finding no commit in it proves
  // nothing.
  const hasFoundNothing = report.includes(`(${NO_COMMIT})`) || report.startsWith(ONLY_GTIDS_RESET);
  const isEmpty = hasFoundNothing && (last.amount ?? last.conflict) !== undefined && last.cause === undefined;
  // A reset of the GTIDs leaves the same rows in place, under a new incarnation. Spec: REBUILD-9
  const evidence = report.startsWith(ONLY_GTIDS_RESET) ? (last.conflict ?? last.cause) : undefined;
  if (evidence !== undefined) setMember(ctx, name, { conflict: { incarnation, evidence } });
  setLosses(ctx, name, [...lostWrites.slice(0, -1), ...(isEmpty ? [] : [{ ...last, report }])]);
  if (isEmpty) releaseSavedData(ctx, name, [last]);
}

function setLosses(ctx: StepContext, name: MemberName, lostWrites: Loss[]): void {
  const { lostWrites: _, ...record } = member(ctx, name);
  const members = { ...ctx.durable.members, [name]: { ...record, ...(lostWrites.length > 0 && { lostWrites }) } };
  ctx.durable = { ...ctx.durable, members };
}

/** Allows the member's host to delete the saved data of these losses. */
function releaseSavedData(ctx: StepContext, name: MemberName, lostWrites: Loss[]): void {
  const record = member(ctx, name);
  const held = heldLosses({ ...record, lostWrites }).map(({ incarnation }) => incarnation);
  const all = [...(record.acknowledgedLosses ?? []), ...held];
  if (held.length > 0) setMember(ctx, name, { acknowledgedLosses: all.slice(-2 * MAX_REBUILD_REPORT.losses) });
}

/**
 * Moves the losses of a member that is being removed to another member, so that they stay visible until they are
 * acknowledged. Spec: LOSS-1
 */
export function transferLosses(ctx: StepContext, name: MemberName, recipient: MemberName): void {
  const transfer = (loss: Loss): Loss => ({ of: name, ...loss, foundBy: "operator" });
  const transferred = (member(ctx, name).lostWrites ?? []).map(transfer);
  if (transferred.length > 0)
    setMember(ctx, recipient, { lostWrites: [...transferred, ...(member(ctx, recipient).lostWrites ?? [])] });
}

/** Updates the recorded losses from the members' reports. */
export function reviewLosses(ctx: StepContext): void {
  const primary = activePrimary(ctx);
  for (const name of Object.keys(ctx.durable.members)) {
    recordHeldLosses(ctx, name);
    recordConflict(ctx, name);
    if (primary === null || !isReporting(ctx, primary) || !isReporting(ctx, name)) continue;
    if (member(ctx, name).lostWrites) withdrawDisproved(ctx, name, primary);
    if (name !== primary && member(ctx, name).role === "primary") measureLoss(ctx, name, primary);
  }
}

/**
 * A restored coordinator, or a standby with an outdated copy, learns of losses from the hosts that keep their saved
 * data.
 */
function recordHeldLosses(ctx: StepContext, name: MemberName): void {
  for (const { incarnation, wallMs } of ctx.live.hosts[name]?.poll.rebuild?.losses ?? []) {
    const record = member(ctx, name);
    const held = heldLosses(record).map((loss) => loss.incarnation);
    const isKnown = [...held, ...(record.acknowledgedLosses ?? [])].includes(incarnation);
    if (!isKnown && held.length < MAX_REBUILD_REPORT.losses) addLoss(ctx, name, { incarnation, amount: null, wallMs });
  }
}

/**
 * Withdraws a possible loss if the old primary's whole log turns out to be part of the present primary's. The loss
 * stays if the old primary's log was ever found shorter than before, because the comparison then proves nothing.
 * Spec: LOSS-1
 */
function withdrawDisproved(ctx: StepContext, name: MemberName, primary: MemberName): void {
  const { lostWrites = [] } = member(ctx, name);
  const { incarnation, lostEpoch } = identity(ctx, name);
  const hasNothingOwn = !hasDiverged(ctx, name) || divergedLog(ctx, name, primary)?.bytes === 0;
  const isIntact = name === primary || (isMeasurable(ctx, name) && hasNothingOwn);
  // The old primary's log is longer than the present primary's, but only by transactions that changed no data.
  const isHarmless = findErrantTransactions(ctx, name)?.isRepairable === true;
  if (!(isIntact || isHarmless) || hasLostLog(ctx, name)) return;
  const remaining = lostWrites.filter((loss) => {
    const isOpen = loss.foundBy === "failover" && loss.incarnation === incarnation && lostEpoch < (loss.epoch ?? 0);
    return !isOpen || loss.cause !== undefined || (loss.amount !== null && name !== primary && !isHarmless);
  });
  if (remaining.length < lostWrites.length) setLosses(ctx, name, remaining);
}

/**
 * Measures the loss once an old primary reports its position again. The loss may be new to this coordinator, because no
 * election need have recorded it.
 */
function measureLoss(ctx: StepContext, name: MemberName, primary: MemberName): void {
  const own = isMeasurable(ctx, name) ? divergedLog(ctx, name, primary) : null;
  if (!own || own.bytes === 0 || isAcknowledged(ctx, name) || !mayHoldCommits(ctx, name)) return;
  const known = findLoss(ctx, name, identity(ctx, name).incarnation);
  if (!known || (known.foundBy === "failover" && own.bytes > (known.amount?.bytes ?? 0)))
    recordPossibleLoss(ctx, name, own);
}

/** Whether an operator has acknowledged a loss of known amount since the member was last the primary. */
function isAcknowledged(ctx: ClusterState, name: MemberName): boolean {
  const { role, lossAcknowledgedIn = 0 } = ctx.durable.members[name] ?? {};
  return role === "primary" && lossAcknowledgedIn > findOwnEpoch(ctx, name);
}

/** Whether the member's position accounts for all of its writes, so that it can be compared with the primary's. */
function isMeasurable(ctx: ClusterState, name: MemberName): boolean {
  const server = ctx.live.hosts[name]?.poll.server;
  if (!server?.position || !isEndKnown(server) || server.isDamaged) return false;
  return !hasWrittenOutsideReign(ctx, name);
}

/**
 * Whether the end of the log is known: the server has read all of it, or it ends with a shutdown checkpoint, which no
 * commit follows.
 */
function isEndKnown({ isWhole, shutdownLsn }: MemberServerReport): boolean {
  return isWhole || shutdownLsn !== null;
}

function createLoss(ctx: StepContext, name: MemberName, known: LogAmount | null): Loss {
  const amount = known && known.bytes > 0 ? { bytes: known.bytes, ...(known.unit && { unit: known.unit }) } : null;
  const incarnation = identity(ctx, name).incarnation ?? "";
  return { incarnation, amount, wallMs: ctx.live.wallMs, op: ctx.durable.operation?.op ?? ctx.durable.op };
}

/**
 * Returns the loss of this data directory, unless the member has been the primary again since. Each reign gets a loss
 * of its own. Spec: LOSS-1
 */
function findLoss(ctx: StepContext, name: MemberName, incarnation: string | null): Loss | undefined {
  const own = findOwnEpoch(ctx, name);
  return member(ctx, name).lostWrites?.findLast(
    (loss) => loss.incarnation === incarnation && loss.of === undefined && (loss.epoch ?? own) >= own,
  );
}

/** Adds a loss. If the same writes are already recorded, the new details are merged into that record. */
function addLoss(ctx: StepContext, name: MemberName, found: Loss): void {
  const { lostWrites = [] } = member(ctx, name);
  const known = findLoss(ctx, name, found.incarnation);
  const { foundBy, ...rest } = found;
  const isHeld = foundBy === undefined || (known !== undefined && known.foundBy === undefined);
  const loss: Loss = {
    ...(known?.cause !== undefined && { cause: known.cause }),
    ...(known?.conflict !== undefined && { conflict: known.conflict }),
    ...rest,
    amount: found.amount ?? known?.amount ?? null,
    wallMs: known?.wallMs ?? found.wallMs,
    ...(!isHeld && { foundBy }),
  };
  setMember(ctx, name, { lostWrites: [...lostWrites.filter((each) => each !== known), loss].slice(-MAX_LOSSES) });
  if (foundBy !== "failover" && (!known || known.foundBy === "failover"))
    emit(ctx, { kind: "writes-lost", member: name, amount: loss.amount });
}

/**
 * How many losses are stored per member. Dropping the oldest is harmless: the problem is shown as long as one is left,
 * and a host that still has the saved data of a loss reports it again.
 */
const MAX_LOSSES = 4 * MAX_REBUILD_REPORT.losses;

function hasWrittenOutsideReign({ durable, live }: ClusterState, name: MemberName): boolean {
  const { wroteOutsideReign, position } = live.hosts[name]?.poll.server ?? {};
  return wroteOutsideReign === true || durable.identities[name]?.isStray === true || position?.own !== undefined;
}

/**
 * Whether the member may have acknowledged commits that the primary lacks. If every reign that it has missed began
 * without loss, no client was told that its extra log was committed.
 */
function mayHoldCommits(ctx: ClusterState, name: MemberName): boolean {
  const server = ctx.live.hosts[name]?.poll.server;
  if (!server || findErrantTransactions(ctx, name)?.isRepairable === true) return false;
  const { position, isDamaged } = server;
  if (hasWrittenOutsideReign(ctx, name)) return true;
  const lineage = listAncestry(ctx.durable.reigns, ctx.durable.epoch);
  const mayHaveMissed = lineage.some(({ epoch, isLossless }) => epoch > findOwnEpoch(ctx, name) && !isLossless);
  const wasPrimary = ctx.durable.members[name]?.role === "primary";
  // No replica receives what a primary writes after a reset of its log.
  if (position && isLogReset(ctx, name)) return wasPrimary && (mayHaveMissed || positionNumber(position) > 0);
  if (position && hasDiverged(ctx, name)) {
    const shared = lineage.findIndex(({ timeline }) => includesTimeline(position, timeline));
    return shared <= 0 || lineage.slice(0, shared).some(({ isLossless }) => !isLossless);
  }
  // The only case left is an old primary whose log cannot be read to its end. A damaged member (its rebuild is
  // unfinished) was already checked before its first rebuild.
  if (!wasPrimary || isEndKnown(lastReadReport(ctx, name) ?? server) || isDamaged) return false;
  return mayHaveMissed;
}

export function acknowledgeLostWrites(ctx: StepContext, name: MemberName, logRequest: () => void): ClusterResponse {
  const { lostWrites } = member(ctx, name);
  if (!lostWrites)
    return refused("wrong-state", `'${name}@${ctx.durable.dataservice}' has no lost writes to acknowledge`);
  logRequest();
  return setAtOnce(ctx, "datasource-acknowledge", (op) => {
    const present = findLoss(ctx, name, identity(ctx, name).incarnation);
    setLosses(ctx, name, []);
    releaseSavedData(ctx, name, lostWrites);
    if (present?.amount) setMember(ctx, name, { lossAcknowledgedIn: ctx.durable.epoch });
    const entry = { kind: "loss-acknowledged", op, member: name } as const;
    // Another operation may be under way, and this event must stay out of its transcript.
    emit(ctx, entry);
    ctx.effects.push({ kind: "transcript", op, entry });
  });
}
