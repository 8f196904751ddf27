/**
 * Tracks the primary of a watched dataservice. Each time that the primary stops accepting writes (a "loss"), it records
 * what a failover by Interrex would have done.
 *
 * The times are those of reports, so they are late by up to a poll, and they do not include the promotion itself. Moves
 * of the primary while the coordinator is away count as one, or as none. Spec: TRIAL-3
 */
import type { MemberName } from "../../../domain/names.ts";
import { expiryWaitMs } from "../../../domain/settings.ts";
import {
  type PrimaryLossKind,
  mayBePlanned,
  type OpenLoss,
  type WatchState,
  type WatchedLoss,
} from "../../../domain/watch.ts";
import {
  emit,
  newContext,
  setHost,
  setMember,
  setPhase,
  type StepContext,
  restartPhaseTimer,
} from "../state/context.ts";
import { isReporting, activePrimary, recordReports } from "../members/datasources.ts";
import {
  buildCandidates,
  chooseMostAdvanced,
  presentCandidates,
  filterReachable,
  winnerInSite,
} from "../failover/candidates.ts";
import { isBeyondLimit, measureLostLog } from "../failover/loss.ts";
import { whyPolicyForbidsElection } from "../failover/policy.ts";
import { recordReplay, recentMs } from "../members/replication.ts";
import { silentSince } from "../state/silence.ts";
import type { ClusterState } from "../state/state.ts";
import { asIfManaged, buildStateKey, writableMembers } from "../members/watched.ts";

export function setWatch(ctx: StepContext, change: Partial<WatchState>): void {
  const { watch } = ctx.durable;
  if (watch) ctx.durable = { ...ctx.durable, watch: { ...watch, ...change } };
}

/** Records what the members report. The stored state changes only when a role or a member's state does. */
export function trackMembers(ctx: StepContext): void {
  trackPrimary(ctx);
  recordReports(ctx);
  const asManaged = newContext(asIfManaged(ctx));
  const primary = activePrimary(asManaged);
  const records = Object.values(asManaged.durable.members);
  for (const { name } of records) {
    if (primary === null || ctx.live.hosts[name]?.handledAt !== ctx.live.at) continue;
    recordReplay(asManaged, name, name === primary ? null : primary);
    setHost(ctx, name, { replay: asManaged.live.hosts[name]?.replay ?? null });
  }
  // A new instance of the coordinator has not had a poll from every member yet.
  if (ctx.live.at < recentMs(ctx) && records.some(({ name }) => !ctx.live.hosts[name])) return;
  if (records.every((record) => ctx.durable.watch?.since[record.name]?.as === buildStateKey(record))) return;
  const since = records.map(
    (record) => [record.name, { as: buildStateKey(record), wallMs: record.sinceWallMs }] as const,
  );
  setWatch(ctx, { since: Object.fromEntries(since) });
}

function trackPrimary(ctx: StepContext): void {
  const writable = writableMembers(ctx);
  const { primary: last = null, loss = null } = ctx.durable.watch ?? {};
  const [only] = writable;
  if (writable.length > 1 || (only === last && loss === null)) return;
  if (only === undefined) return last === null ? undefined : trackLoss(ctx, last, loss);
  // The last primary may be fine, and just not have polled this instance of the coordinator yet.
  if (last !== null && loss === null && !ctx.live.hosts[last] && ctx.live.at < recentMs(ctx)) return;
  if (last !== null) {
    const { isAnnounced: _, ...fields } = withEvidence(
      ctx,
      loss ?? newLoss(ctx, last, classifyLoss(ctx, last) ?? "unresponsive"),
    );
    emit(ctx, { kind: "watched-loss-over", ...fields, successor: only, doneWallMs: lastPollWallMs(ctx, only) });
  }
  setWatch(ctx, { primary: only, loss: null, losses: (ctx.durable.watch?.losses ?? 0) + Number(last !== null) });
  if (only !== last) designatePrimary(ctx, only);
}

/**
 * Gives a member the primary's role. The replicas' progress is reset, because it was measured against another primary.
 */
export function designatePrimary(ctx: StepContext, primary: MemberName): void {
  for (const { name, role } of Object.values(ctx.durable.members)) {
    if ((role === "primary") !== (name === primary))
      setMember(ctx, name, { role: name === primary ? "primary" : "replica" });
    if (ctx.live.hosts[name]) setHost(ctx, name, { replay: null });
  }
  if (ctx.durable.phase.kind === "founding") setPhase(ctx, { kind: "founding", primary, isForced: false });
}

function trackLoss(ctx: StepContext, member: MemberName, known: OpenLoss | null): void {
  const how = known?.how ?? classifyLoss(ctx, member);
  if (how === null || (known === null && how === "silent" && !wouldHaveExpired(ctx, member))) return;
  let loss = withEvidence(ctx, known ?? newLoss(ctx, member, how));
  const lastedMs = ctx.live.wallMs - loss.seenWallMs;
  if (loss.couldActWallMs === null && (arePositionsFinal(ctx, loss) || lastedMs >= recentMs(ctx)))
    loss = { ...loss, couldActWallMs: ctx.live.wallMs, ...forecast(ctx, member) };
  // A loss that may be a planned switchover gets no event of its own at first. If it ends within `silentMs`, only its
  // end is reported.
  const isWorthReporting = !mayBePlanned(loss) || lastedMs >= ctx.durable.settings.silentMs;
  if (!loss.isAnnounced && loss.couldActWallMs !== null && isWorthReporting) {
    const { isAnnounced: _, ...fields } = loss;
    emit(ctx, { kind: "watched-loss", ...fields });
    loss = { ...loss, isAnnounced: true };
  }
  if (loss !== known) setWatch(ctx, { loss });
  // This makes the agents poll faster for a while, so that the end of the loss is timed accurately.
  if (known === null) restartPhaseTimer(ctx);
}

function newLoss(state: ClusterState, member: MemberName, how: PrimaryLossKind): OpenLoss {
  const undecided = { couldActWallMs: null, wouldChoose: null, whyNobody: "" } as const;
  return { member, how, seenWallMs: lastPollWallMs(state, member), ...undecided, isAnnounced: false };
}

/**
 * Corrects how the primary was lost (`stopped` or `shut-down`), from its newest report. An agent may need a moment to
 * find that its server was shut down cleanly. And an immediate stop looks like a clean shutdown until it is over.
 */
function withEvidence(state: ClusterState, loss: OpenLoss): OpenLoss {
  const how = classifyLoss(state, loss.member);
  const isCorrected =
    (how === "shut-down" && loss.how === "stopped") || (how === "stopped" && loss.how === "shut-down");
  return isCorrected ? { ...loss, how } : loss;
}

/**
 * Returns how the primary was lost, or null while its server may accept writes. A server that does not answer its agent
 * may still serve clients. So a server that hangs, or a full disk, is no loss until another server is writable.
 * Spec: TRIAL-3
 */
function classifyLoss(state: ClusterState, name: MemberName): PrimaryLossKind | null {
  const server = state.live.hosts[name]?.poll.server;
  if (!server || !isReporting(state, name)) return "silent";
  const { report, shutdownLsn, health } = server;
  if (report.state === "running") return report.writable ? null : "read-only";
  if (shutdownLsn !== null || health.troubles.some(({ code }) => code === "server-stopping")) return "shut-down";
  return report.state === "unresponsive" ? null : report.state === "stopped" ? "stopped" : "restarting";
}

/**
 * Whether a lease would have expired by now. Another member must be reporting, because otherwise the coordinator itself
 * may be cut off.
 */
function wouldHaveExpired(state: ClusterState, name: MemberName): boolean {
  const { settings, members } = state.durable;
  const sinceAt = Math.max(silentSince(state, name), state.live.awayUntil ?? 0);
  const isWitnessed = Object.keys(members).some((other) => isReporting(state, other));
  return isWitnessed && state.live.at - sinceAt >= expiryWaitMs(settings, settings);
}

function lastPollWallMs({ live }: ClusterState, name: MemberName): number {
  return Math.round(live.wallMs - (live.at - (live.hosts[name]?.handledAt ?? 0)));
}

/**
 * Whether an election could be decided now. After the primary's server has stopped, an election would wait for the
 * replicas' streams to end. If the primary is silent or read-only, it would stop those streams itself, and not wait.
 */
function arePositionsFinal(state: ClusterState, { member, how }: WatchedLoss): boolean {
  if (how === "silent" || how === "read-only") return true;
  return Object.keys(state.durable.members).every(
    (name) =>
      name === member ||
      !isReporting(state, name) ||
      state.live.hosts[name]?.poll.server?.receiver.state !== "streaming",
  );
}

/**
 * Predicts the winner by the election's own rules, or says why there would be none. It ignores the limit on repeated
 * failovers, and read quorums. Spec: TRIAL-3
 */
function forecast(state: ClusterState, deposed: MemberName): Pick<WatchedLoss, "wouldChoose" | "whyNobody"> {
  const nobody = (whyNobody: WatchedLoss["whyNobody"]) => ({ wouldChoose: null, whyNobody });
  const asManaged = asIfManaged(state, deposed);
  const names = presentCandidates(asManaged, { epoch: asManaged.durable.epoch }).filter((name) => name !== deposed);
  const candidates = buildCandidates(asManaged, names, null);
  const choice = chooseMostAdvanced(candidates);
  if (choice.kind === "none" || filterReachable(candidates).length === 0) return nobody("no-candidate");
  if (whyPolicyForbidsElection(asManaged, "server-died") !== null) return nobody("not-automatic");
  if (choice.kind === "diverged") return nobody("candidates-diverged");
  // A member in the active site would first fetch any further log from a member in another site.
  const local = candidates.map((candidate) => Object.assign({}, candidate, { position: choice.winner.position }));
  const winner = winnerInSite(asManaged, {}, choice.winner, local);
  if (winner === null) return nobody("no-candidate-in-site");
  // Nothing would be lost with synchronous commits, or if the dead server's agent has read the end of its log (`tail`),
  // which the winner would fetch.
  const mayLose = state.durable.durability === "async" && !state.live.hosts[deposed]?.poll.server?.tail;
  if (mayLose && isBeyondLimit(asManaged, winner.position, measureLostLog(asManaged, winner, { candidates, deposed })))
    return nobody("loss-exceeds-limit");
  return { wouldChoose: winner.member, whyNobody: "" };
}
