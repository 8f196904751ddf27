/**
 * Changes between asynchronous and synchronous durability while the dataservice runs (Spec: SYNC-8, SYNC-9).
 *
 * What is promised (`durability`) and what the servers do are kept apart. Synchronous durability is promised only once
 * it is in force, and withdrawn before any server stops waiting for replicas.
 *
 *   to synchronous:   preparing -> arming -> covering -> (promised)
 *   to asynchronous:  (withdrawn) -> relaxing
 *
 * Until the promise, the primary's new sync set is stored only in this change, and failover ignores it. Any
 * interruption leaves an asynchronous dataservice, whose servers are told to wait for no replica. After a withdrawal
 * the sets stay until every member holds what was acknowledged under them (`retireHeld` in sync-sets.ts), even if the
 * change itself fails.
 */
import type { Durability } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import { factsOfEngine } from "../engines.ts";
import { type Answer, noPrimary, refused } from "../responses.ts";
import { livingPrimary } from "../datasources.ts";
import type { DurabilityFailure } from "../events.ts";
import type { ClusterState, DurabilityChange, DurabilityStep, OpenSyncSet, SyncPolicy } from "../state.ts";
import { holdersOf, incarnated, isCurrent, isSettled, membersFit, assignSyncSet } from "./sync-sets.ts";
import { advanceGap, breachOf } from "./observed.ts";
import { type StepContext, emit, beginOperation, endOperation, nextOp } from "../context.ts";

/** A change includes a checkpoint of the server, which takes long on a busy one. An agent gives its server as long. */
const CHANGE_MS = 120_000;

/**
 * Starts a change of durability. `sync` says how many replicas must acknowledge; null asks for asynchronous durability.
 * It replaces a change under way.
 * Spec: SYNC-8
 */
export function setDurability(work: StepContext, sync: SyncPolicy | null, tellOf: () => void): Answer {
  const primary = livingPrimary(work);
  if (primary === null) return noPrimary(work);
  const refusal = sync === null ? null : (whyUnable(work, primary, sync) ?? whyTooFew(work, primary, sync));
  if (refusal !== null) return refusal;
  const breach = sync === null ? null : whyBroken(work, primary, sync);
  if (breach !== null) return breach;
  tellOf();
  interruptDurability(work, "durability-superseded");
  const { durability: from, syncPolicy } = work.durable;
  const op = nextOp(work);
  beginOperation(work, op, "set-durability", true);
  const to = sync === null ? "async" : "sync";
  emit(work, { kind: "durability-changing", op, from, to, k: sync?.k ?? 0 }, op);
  work.durable = { ...work.durable, syncPolicy: sync ?? syncPolicy };
  // Less is promised from here on. That is stored before any server hears of it.
  if (sync === null) work.durable = { ...work.durable, durability: "async" };
  const step = sync === null ? "relaxing" : from === "sync" ? "adjusting" : "preparing";
  setStep(work, { op, step: { kind: step } });
  work.live = { ...work.live, planAt: work.live.at };
  return { kind: "accepted", op };
}

function whyUnable({ durable, live }: StepContext, primary: MemberName, { k }: SyncPolicy): Answer | null {
  const { mostToWaitFor, title } = factsOfEngine({ live }, primary);
  if (k <= mostToWaitFor) return null;
  const most =
    mostToWaitFor === 0
      ? "where Interrex does not support synchronous durability: leave it at `async`"
      : "where a commit can wait for one replica only: `set durability sync 1`";
  return refused("not-supported", `'${durable.dataservice}' runs ${title}, ${most}`);
}

function whyTooFew(work: StepContext, primary: MemberName, { k }: SyncPolicy): Answer | null {
  const { dataservice, members, durability, syncPolicy } = work.durable;
  // Fewer acknowledgements need no further replica.
  if (durability === "sync" && k <= syncPolicy.k) return null;
  const replicas = Object.keys(members).length - 1;
  if (k > replicas) {
    return refused(
      "target-not-eligible",
      `'${dataservice}' has ${replicas} replica${replicas === 1 ? "" : "s"}: ${k} cannot acknowledge; ask for fewer`,
    );
  }
  const fit = membersFit(work, primary, []);
  if (fit.length >= k) return null;
  const others = Object.keys(members).filter((name) => name !== primary && !fit.includes(name));
  return refused(
    "target-not-eligible",
    `${fit.length} of the ${k} replicas that are to acknowledge are ONLINE, stream from '${primary}@${dataservice}' and may be elected: \`recover\` ${others.join(", ")} first, or ask for fewer`,
  );
}

/** Spec: WATCH-3 */
function whyBroken(work: StepContext, primary: MemberName, { k }: SyncPolicy): Answer | null {
  const { dataservice, durability, syncPolicy } = work.durable;
  // An operator must be able to ask for less, whatever else is wrong.
  if (durability === "sync" && k < syncPolicy.k) return null;
  const breach = breachOf(work, [primary, ...membersFit(work, primary, [])]);
  if (breach === null) return null;
  const { member, detail, remedy = "" } = breach;
  return refused(
    "wrong-state",
    `commits cannot be promised to outlive a failover: on '${member}@${dataservice}', ${detail}. ${remedy}`.trim(),
  );
}

/** Continues the change under way, and the end of a gap in durability, as far as the members' reports allow. */
export function advanceDurability(work: StepContext): void {
  advanceGap(work);
  const { durabilityChange: change } = work.durable;
  const primary = livingPrimary(work);
  if (change === null || primary === null) return;
  if (change.step.kind !== "relaxing" && breachOf(work, [primary, ...membersFit(work, primary, [])]) !== null)
    return fail(work, change, "condition-broken");
  switch (change.step.kind) {
    case "preparing":
      return prepare(work, change, primary);
    case "arming":
      return arm(work, change, change.step.set);
    case "covering":
      return cover(work, change, change.step.set);
    case "adjusting":
      return isAdjusted(work) ? succeed(work, change, "sync") : watchTime(work, change);
    case "relaxing":
      return isRelaxed(work, primary) ? succeed(work, change, "async") : watchTime(work, change);
  }
}

/** Each server that could be opened must first use a sync set: after the promise, no server without one is opened. */
function prepare(work: StepContext, change: DurabilityChange, primary: MemberName): void {
  const fit = membersFit(work, primary, []);
  if (fit.length < work.durable.syncPolicy.k) return fail(work, change, "too-few-replicas");
  if (!fit.every((name) => isSettled(work, name))) return watchTime(work, change);
  assignToPrimary(work, change, primary, fit);
}

/** Waits until the primary's whole server uses the set, and notes a position that was read after that. Spec: SYNC-8 */
function arm(work: StepContext, change: DurabilityChange, set: OpenSyncSet): void {
  if (replaceOutdated(work, change, set)) return;
  const poll = work.live.hosts[set.primary]?.poll;
  const server = poll?.server;
  const isTaken = server?.phase === "open" && server.sync?.version === set.version && poll?.attempted === set.epoch;
  if (!isTaken || !server.position) return watchTime(work, change);
  const { op } = change;
  emit(work, { kind: "sync-set-taken", member: set.primary, version: set.version }, op);
  const taken = { ...set, from: server.position };
  setStep(work, { op, step: { kind: "covering", set: taken } });
  cover(work, { op, step: { kind: "covering", set: taken } }, taken);
}

/**
 * Waits until `k` members of the set hold all that was written before. This set alone then shows where each commit is.
 * Spec: SYNC-8
 */
function cover(work: StepContext, change: DurabilityChange, set: OpenSyncSet): void {
  if (replaceOutdated(work, change, set)) return;
  if (holdersOf(work, set).length < set.k) return watchTime(work, change);
  const retired = work.durable.syncSets.map(({ version }) => version);
  emit(work, { kind: "sync-sets-covered", version: set.version, retired }, change.op);
  work.durable = { ...work.durable, durability: "sync", syncSets: [set] };
  succeed(work, change, "sync");
}

/**
 * Gives the primary another set if other replicas should acknowledge. Returns true if `set` is obsolete. With too few
 * replicas the change fails: clients would wait without any guarantee. A replica joins once its own server uses a set.
 */
function replaceOutdated(work: StepContext, change: DurabilityChange, set: OpenSyncSet): boolean {
  const before = set.members.map(({ name }) => name);
  const fit = membersFit(work, set.primary, before);
  if (fit.length < work.durable.syncPolicy.k) {
    fail(work, change, "too-few-replicas");
    return true;
  }
  const ready = fit.filter((name) => before.includes(name) || isSettled(work, name));
  if (isCurrent(work, set, { k: set.k, members: ready })) return false;
  assignToPrimary(work, change, set.primary, ready);
  return true;
}

function assignToPrimary(
  work: StepContext,
  { op }: DurabilityChange,
  primary: MemberName,
  members: MemberName[],
): void {
  const { epoch, syncPolicy } = work.durable;
  const assigned = assignSyncSet(work, primary, { k: syncPolicy.k, members });
  const set: OpenSyncSet = { ...assigned, epoch, primary, members: incarnated(work, members), from: null };
  setStep(work, { op, step: { kind: "arming", set } });
  const { version, k } = assigned;
  emit(work, { kind: "sync-set-told", member: primary, version, k, members }, op);
}

/** Whether there is only one set, in force, and it asks for the wanted number of acknowledgements. */
function isAdjusted({ durable: { syncSets, syncPolicy, syncGap } }: StepContext): boolean {
  if (syncGap) return false;
  const [only, ...others] = syncSets;
  return only !== undefined && others.length === 0 && only.from !== null && only.k === syncPolicy.k;
}

/** Whether the primary's whole server was seen to wait for no replica. */
function isRelaxed(work: StepContext, primary: MemberName): boolean {
  const { syncTold, syncSets } = work.durable;
  const assigned = syncTold[primary];
  if (assigned === undefined) return syncSets.length === 0;
  return assigned.k === 0 && isSettled(work, primary) && syncSets.at(-1)?.from !== null;
}

function watchTime(work: StepContext, change: DurabilityChange): void {
  if (work.live.at - work.live.planAt >= CHANGE_MS) fail(work, change, "durability-timed-out");
}

/** When the change under way times out, in `at`; null if there is none. */
export function durabilityDeadline({ durable, live }: ClusterState): number | null {
  return durable.durabilityChange === null ? null : live.planAt + CHANGE_MS;
}

/** Gives up the change under way, because the reign has ended or the operator asks for another one. */
export function interruptDurability(work: StepContext, code: DurabilityFailure): void {
  const { durabilityChange: change } = work.durable;
  if (change !== null) fail(work, change, code);
}

function succeed(work: StepContext, { op }: DurabilityChange, to: Durability): void {
  emit(work, { kind: "durability-changed", op, to }, op);
  work.durable = { ...work.durable, durabilityChange: null };
  endOperation(work, "");
}

/** Ends the operation with a code. A change to synchronous is given up; one that is stored already completes later. */
function fail(work: StepContext, { op, step }: DurabilityChange, code: DurabilityFailure): void {
  const to = step.kind === "relaxing" ? "async" : "sync";
  if (hasBegun(step)) emit(work, { kind: "durability-awaited", op, to, code }, op);
  else emit(work, { kind: "durability-unchanged", op, code }, op);
  work.durable = { ...work.durable, durabilityChange: null };
  endOperation(work, code);
}

function hasBegun({ kind }: DurabilityStep): boolean {
  return kind === "relaxing" || kind === "adjusting";
}

function setStep(work: StepContext, change: DurabilityChange): void {
  work.durable = { ...work.durable, durabilityChange: change };
}
