/** Operators' commands for a dataservice. A refusal says why, and changes nothing. */
import { type Policy, isSetByOperator } from "../../../domain/datasource.ts";
import type { MemberName } from "../../../domain/names.ts";
import {
  type ClusterResponse,
  type CommandOptions,
  refuseNoPrimary,
  refused,
  refuseWhileRestoring,
  refuseOperationUnderWay,
  refuseUnknownMember,
  refuseEndlessLease,
} from "../state/responses.ts";
import { budgetDelayMs } from "../failover/budget.ts";
import {
  presentCandidates,
  buildCandidates,
  chooseMostAdvanced,
  whyIneligible,
  describeIneligible,
} from "../failover/candidates.ts";
import { emitPositions } from "../failover/winner.ts";
import { handleDatasourceCommand } from "./datasource-commands.ts";
import { isReporting, isReignChanging, isStoppedByHost, activePrimary } from "../members/datasources.ts";
import { interruptDurability, setDurability } from "../durability/change.ts";
import { endReign } from "../failover/end-of-reign.ts";
import { handleBeforeBootstrap } from "./bootstrap-commands.ts";
import { isDeciding, refuseNotDeciding } from "../coordinators/installation.ts";
import { describeLoss, describeMissingCommits } from "../../../domain/problems/missing-commits.ts";
import { describeMissingAcknowledgers } from "../../../domain/problems/primary.ts";
import { listMissingMembers, missingQuorums } from "../durability/sync-sets.ts";
import { buildLossFacts } from "../failover/loss.ts";
import { canFetchTail } from "../failover/salvage.ts";
import { needsPromises } from "../lease/electorate.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { beginSwitchTo, canSwitchTo } from "../operations/switchover.ts";
import { isMemberUnreachable } from "../members/reach.ts";
import { cancelOperation } from "./cancel-command.ts";
import { provision } from "./provision-command.ts";
import { recoverAll } from "./recovery-commands.ts";
import { startReplicator, stopReplicator } from "./replicator-commands.ts";
import { restartAll } from "./restart-commands.ts";
import { coordinatorRestored } from "../failover/restored-coordinator.ts";
import { yieldToOperator } from "../operations/rejoin.ts";
import { isRestoring } from "../state/voucher.ts";
import type { OperatorRequest, PhaseOf } from "../state/state.ts";
import { assertReignOver, retryElection } from "../failover/no-primary.ts";
import { type StepContext, emit, beginOperation, endOperation, endPlan, member, nextOp } from "../state/context.ts";
import { mayWin, listSiteMembers, nearestTargets, getSite, listSites } from "../members/sites.ts";
import {
  type FailoverRequest,
  failoverToSite,
  refuseLeavingSite,
  refuseUnrelatedConsent,
  refuseUnknownSite,
  requestedSite,
  pickSiteFields,
} from "./site-failover.ts";
import { setAndConfirm } from "../operations/confirmations.ts";
import { hasSeveralDomains, findDomainMismatch } from "../members/gtid-domains.ts";
import { countUnlogged } from "../members/unlogged.ts";
import { cancelConfig, changeConfig, refuseDuringConfig } from "../config/requests.ts";
import { withMildestDefects } from "../operations/alike-target.ts";
import { adopt, planDurability } from "../watch/adoption.ts";
import { isWatched } from "../members/watched.ts";
import { cancelUpgrade, handleUpgradeRequest, refuseDuringUpgrade } from "../upgrade/requests.ts";
import { yieldUpgrade } from "../upgrade/steps.ts";
import { restoreDuringTakeover, takeOver } from "./takeover-command.ts";

/** Who has given a command, for the event log, and whether it overrides guards (`set force true`). */
export interface CommandOrigin {
  by: string;
  force: boolean;
}

const NEEDS_SERVER: ReadonlySet<OperatorRequest["kind"]> = new Set([
  "switch",
  "failover",
  "datasource-recover",
  "datasource-restart",
  "datasource-provision",
  "datasource-restore",
]);

/** Carries out an operator's command, or refuses it. Spec: POLICY-6 */
export function handleRequest(
  ctx: StepContext,
  request: OperatorRequest,
  { by, force }: CommandOrigin,
): ClusterResponse {
  const named = "member" in request ? request.member : "to" in request ? request.to : null;
  if (named !== null && !Object.hasOwn(ctx.durable.members, named)) return refuseNoMember(ctx, named);
  const noSite = "site" in request && request.site !== undefined && refuseUnknownSite(ctx, request.site);
  if (noSite) return noSite;
  // These are accepted at any time, also during an operation.
  const isAllowedAnyTime = ["set-policy", "coordinator-restored", "datasource-acknowledge"].includes(request.kind);
  const event = { kind: "operator-command", command: request.kind, member: named, by, force } as const;
  const logRequest = () => emit(ctx, { ...event, ...pickSiteFields(request) });
  if (request.kind === "coordinator-takeover") return takeOver(ctx, { random: request.random, force, logRequest });
  if (!isDeciding(ctx)) {
    if (request.kind !== "coordinator-restored") return refuseNotDeciding(ctx);
    return restoreDuringTakeover(ctx, () => coordinatorRestored(ctx, { force, logRequest }));
  }
  if (isRestoring(ctx) && request.kind !== "coordinator-restored") return refuseWhileRestoring(ctx);
  if (request.kind === "adopt") return adopt(ctx, { force, logRequest });
  if (request.kind === "set-durability" && isWatched(ctx)) return planDurability(ctx, request.sync, logRequest);
  const { phase } = ctx.durable;
  if (phase.kind === "founding" && !isAllowedAnyTime)
    return handleBeforeBootstrap(ctx, phase, request, { force, logRequest });
  if (request.kind === "cancel")
    return (
      cancelUpgrade(ctx, request.op, { by, logRequest }) ??
      cancelConfig(ctx, request.op, { by, logRequest }) ??
      cancelOperation(ctx, request.op, { by, logRequest })
    );
  if (named !== null && NEEDS_SERVER.has(request.kind) && isStoppedByHost(ctx, named) && isReporting(ctx, named)) {
    return refused(
      "wrong-state",
      `the server of '${named}' was stopped on its host: run \`systemctl start\` with the name of its service there`,
    );
  }
  if (!isAllowedAnyTime) yieldToOperator(ctx);
  if (!isAllowedAnyTime) yieldUpgrade(ctx);
  const busy = isAllowedAnyTime
    ? null
    : (refuseDuringUpgrade(ctx, request) ?? refuseDuringConfig(ctx, request) ?? refuseBusy(ctx, request, force));
  if (busy) return busy;
  switch (request.kind) {
    case "failover": {
      const site = requestedSite(ctx, request);
      const begin = () => failover(ctx, { ...request, site }, { force, logRequest });
      return site === undefined
        ? (refuseUnrelatedConsent(request) ?? begin())
        : failoverToSite(ctx, { ...request, site, force }, begin);
    }
    case "switch":
      return beginSwitch(ctx, request, { force, logRequest });
    case "upgrade":
    case "upgrade-finish":
    case "upgrade-undo":
      return handleUpgradeRequest(ctx, request, logRequest);
    case "recover":
      return recoverAll(ctx, logRequest);
    case "coordinator-restored":
      return coordinatorRestored(ctx, { force, logRequest });
    case "set-policy":
      return setPolicy(ctx, request.policy, logRequest);
    case "set-durability":
      return setDurability(ctx, request.sync, logRequest);
    case "datasource-fail":
    case "datasource-shun":
    case "datasource-welcome":
    case "datasource-online":
    case "datasource-offline":
    case "datasource-recover":
    case "datasource-restart":
    case "datasource-upgraded":
    case "datasource-acknowledge":
      return handleDatasourceCommand(ctx, request, { force, logRequest });
    case "datasource-provision":
    case "datasource-restore":
      return provision(ctx, request, { force, logRequest });
    case "replicator-offline":
      return stopReplicator(ctx, request.member, { force, logRequest });
    case "replicator-online":
      return startReplicator(ctx, request.member, { force, logRequest });
    case "restart":
      return restartAll(ctx, request, logRequest);
    case "config":
    case "config-undo":
      return changeConfig(ctx, request, { by, logRequest });
  }
}

/**
 * Refuses a command while another operation runs. The main exception is an operator's assertion that the primary is
 * dead, because the operation may be waiting for that primary. Spec: POLICY-7
 */
function refuseBusy(ctx: StepContext, request: OperatorRequest, force: boolean): ClusterResponse | null {
  const { operation, phase } = ctx.durable;
  const mayAssert = request.kind === "failover" && force && (phase.kind === "deposing" || phase.kind === "reigning");
  const isChanging = isReignChanging(ctx);
  // An operator may request another durability while a change of durability is still under way.
  const isRevision = request.kind === "set-durability" && ctx.durable.durabilityChange !== null && !isChanging;
  // The delay between repeated failovers limits only automatic ones, so an operator can skip it.
  const isHeldBack = request.kind === "failover" && phase.kind === "collecting" && budgetDelayMs(ctx, phase) > 0;
  // An operator's failover to another site does not have to wait for an election within the primary's site.
  const isToSite = request.kind === "failover" && requestedSite(ctx, request) !== undefined;
  if (isToSite && (phase.kind !== "collecting" || (ctx.durable.plan === null && !phase.toSite))) return null;
  if ((operation === null && !isChanging) || mayAssert || isRevision || isHeldBack) return null;
  return refuseOperationUnderWay(ctx);
}

/**
 * Handles `failover`: it asserts that a silent primary is dead, retries an election that has failed, or skips the delay
 * of a repeated failover. Spec: CHOOSE-5
 */
function failover(
  ctx: StepContext,
  { to, site, acceptLoss }: FailoverRequest,
  { force, logRequest }: CommandOptions,
): ClusterResponse {
  const { phase, dataservice } = ctx.durable;
  const isLossAccepted = force || acceptLoss === true;
  switch (phase.kind) {
    case "deposing":
    case "reigning":
      return assertDead(ctx, phase, { force, logRequest, to, site });
    case "vacant": {
      const { deposed } = phase;
      if (to === deposed) return refuseOldPrimary(to);
      if (member(ctx, deposed).state === "online") {
        return refused(
          "primary-is-healthy",
          `the primary '${deposed}@${dataservice}' is ONLINE, though its server is stopped: \`datasource ${deposed} fail\` first, or start its server`,
        );
      }
      if (phase.code === "upstream-writable" && !force) {
        return refused(
          "needs-force",
          `the server of '${deposed}@${dataservice}' was seen to accept writes after its lease ended: stop it first, or \`set force true\` to assert that it is dead`,
        );
      }
      const leaving = to === null && site === undefined && !force && refuseLeavingSite(ctx, phase);
      if (leaving) return leaving;
      const refusal =
        to !== null && refuseTarget(ctx, { ...phase, ...(force && { proof: "asserted" }), target: to }, to);
      if (refusal) return refusal;
      const lossy = !isLossAccepted && site === undefined && refuseLoss(ctx, phase);
      if (lossy) return lossy;
      logRequest();
      const op = nextOp(ctx);
      beginOperation(ctx, op, "failover", true);
      emitPreview(ctx, op, { deposed, to, site });
      const attempt = { kind: "failover", cause: "retry", target: to, byOperator: true, isForced: false } as const;
      // With force, or with consent to the loss, this attempt goes ahead without the members that may have the last
      // commits, and are away.
      const mayLose = isLossAccepted && missingQuorums(ctx, presentCandidates(ctx, phase)).length > 0;
      const proof = force ? assertReignOver(ctx, phase) : phase.proof;
      retryElection(ctx, { ...phase, proof }, { ...attempt, mayLose, isLossAccepted });
      return { kind: "accepted", op };
    }
    // Only a failover that is delayed after repeated failovers gets here. During any other election, `refuseBusy` has
    // refused the command.
    case "collecting": {
      // An old primary that reports may still supply its log, which the election finds out.
      const lossy = !isLossAccepted && site === undefined && !isReporting(ctx, phase.deposed) && refuseLoss(ctx, phase);
      if (lossy) return lossy;
      logRequest();
      ctx.durable = { ...ctx.durable, phase: { ...phase, byOperator: true } };
      if (isLossAccepted) acceptLossInElection(ctx);
      return restrictElection(ctx, to) ?? { kind: "accepted", op: ctx.durable.operation?.op ?? phase.op };
    }
    // This is unreachable, because `handleBeforeBootstrap` has handled that phase.
    case "founding":
      return refused("operation-under-way", "a failover is under way: wait for it to finish");
  }
}

/** Refuses a `failover` that would give up acknowledged commits, and names the commands that do. Spec: SYNC-7, SYNC-15 */
function refuseLoss(ctx: StepContext, phase: PhaseOf<"vacant" | "collecting">): ClusterResponse | null {
  const present = presentCandidates(ctx, phase);
  const candidates = buildCandidates(ctx, present, null);
  const choice = chooseMostAdvanced(candidates);
  const unread = listMissingMembers(missingQuorums(ctx, present));
  if (choice.kind !== "chosen" || (!choice.winner.missing && unread.length === 0)) return null;
  if (phase.kind === "vacant" && canFetchTail(ctx, phase)) return null;
  const facts = buildLossFacts(ctx, phase, { best: choice.winner, candidates });
  const why = choice.winner.missing ? describeMissingCommits(facts) : describeMissingAcknowledgers(unread);
  const back = [...new Set([facts.holder, ...(choice.winner.missing ? [] : unread)])].join(" or ");
  return refused(
    "loss-not-accepted",
    `${why}. ${describeLoss(facts)} To lose nothing, bring ${back} back. To give those commits up, run \`failover --accept-loss\` or \`failover --force\`, or choose a SHUNNED member with \`datasource MEMBER welcome --force\``,
  );
}

function acceptLossInElection(ctx: StepContext): void {
  const { phase } = ctx.durable;
  if (phase.kind === "collecting") ctx.durable = { ...ctx.durable, phase: { ...phase, isLossAccepted: true } };
}

/**
 * Ends the reign of a silent primary because the operator asserts that its host is dead. No timeout can prove that. The
 * command also works while the coordinator waits for a proof that does not come, and then ends a switch or recovery of
 * that primary too. Spec: POLICY-3
 */
function assertDead(
  ctx: StepContext,
  phase: PhaseOf<"reigning" | "deposing">,
  { force, logRequest, to, site }: CommandOptions & Pick<FailoverRequest, "to" | "site">,
): ClusterResponse {
  const { dataservice } = ctx.durable;
  const { primary } = phase;
  if (to === primary && phase.kind === "reigning" && isReporting(ctx, primary))
    return refused("primary-is-healthy", `'${to}@${dataservice}' is the primary already: \`ls\` shows its state`);
  if (!force && hasNoExpiry(ctx) && !isReporting(ctx, primary)) return refuseEndlessLease(ctx, primary);
  if (!force && !isReporting(ctx, primary) && !needsPromises(ctx, phase)) {
    return refused(
      "needs-force",
      `'${primary}@${dataservice}' is not reporting, but may still be writing, and may have commits that no other member has. To lose nothing, bring it back. If you are certain that its host is down, and give those commits up, run \`failover --force\`: \`--accept-loss\` is not enough`,
    );
  }
  if (!force && phase.kind === "reigning") {
    return refused(
      "primary-is-healthy",
      `the primary '${primary}@${dataservice}' is not FAILED: use \`switch\`, or \`datasource ${primary} fail\``,
    );
  }
  // Even with force, the primary must have been silent for the length of one lease. A cut-off connector may route to
  // the old primary for that long.
  const silentMs = ctx.live.at - (ctx.live.hosts[primary]?.handledAt ?? 0);
  const ttlMs = Math.max(ctx.durable.settings.ttlMs, ctx.lease?.ttlMs ?? 0);
  if (silentMs < ttlMs) {
    return refused(
      "primary-is-live",
      `the agent of '${primary}@${dataservice}' reported within the last ${ttlMs / 1_000} s, so it may be alive. To replace it anyway, run \`datasource ${primary} fail\`. If its host has just died, try again in ${ttlMs / 1_000} s`,
    );
  }
  logRequest();
  const op = nextOp(ctx);
  // Any operation under way depended on this primary, so it fails.
  interruptDurability(ctx, "primary-lost");
  if (ctx.durable.plan) endPlan(ctx, "primary-lost");
  else if (ctx.durable.operation) endOperation(ctx, "promotion-failed");
  beginOperation(ctx, op, "failover", true);
  emitPreview(ctx, op, { deposed: primary, to, site });
  endReign(ctx, { ...phase, op }, "asserted", "operator-asserted");
  acceptLossInElection(ctx);
  return restrictElection(ctx, to) ?? { kind: "accepted", op };
}

/**
 * Restricts the election under way to the member that the operator has named. Returns a refusal if that member cannot
 * be promoted. Spec: COMMAND-3
 */
function restrictElection(ctx: StepContext, to: MemberName | null): ClusterResponse | null {
  const { phase } = ctx.durable;
  if (to === null || phase.kind !== "collecting") return null;
  const restricted = { ...phase, target: to };
  ctx.durable = { ...ctx.durable, phase: restricted };
  return refuseTarget(ctx, restricted, to);
}

function refuseOldPrimary(to: MemberName): ClusterResponse {
  return refused("wrong-state", `'${to}' is the primary that failed: name another member, or none`);
}

function refuseTarget(
  ctx: StepContext,
  phase: Parameters<typeof whyIneligible>[1] & { deposed: MemberName },
  to: MemberName,
): ClusterResponse | null {
  if (to === phase.deposed) return refuseOldPrimary(to);
  const reason = whyIneligible(ctx, phase, to);
  if (reason === null) return null;
  return refused(
    "target-not-eligible",
    `'${to}@${ctx.durable.dataservice}' cannot be promoted: ${describeIneligible(reason)}. Name another member, or run \`failover\` alone`,
  );
}

/**
 * Logs the candidates' positions and the likely winner at the time of the command. Their final positions are logged
 * later.
 */
function emitPreview(
  ctx: StepContext,
  op: number,
  { deposed, to, site }: { deposed: MemberName } & Pick<FailoverRequest, "to" | "site">,
): void {
  const { policy, members } = ctx.durable;
  emit(ctx, { kind: "operation-locked", op, policy }, op);
  const names = Object.values(members)
    .filter(({ name, state, reason }) => name !== deposed && state === "online" && !isSetByOperator(reason))
    .filter(({ replicator }) => replicator === undefined)
    .filter(({ name }) => (site === undefined ? mayWin(ctx, name) : getSite(ctx, name) === site))
    .map(({ name }) => name);
  emitPositions(ctx, op, names);
  const candidates = buildCandidates(ctx, names, null);
  const choice = chooseMostAdvanced(candidates);
  const best = choice.kind === "chosen" ? choice.winner : undefined;
  const likely = to === null ? best : candidates.find(({ member: name }) => name === to);
  if (!likely) return;
  const { lsn, timeline } = likely.position;
  emit(ctx, { kind: "candidate-chosen", op, member: likely.member, lsn, timeline }, op);
}

function beginSwitch(
  ctx: StepContext,
  { to, site, noKill }: Extract<OperatorRequest, { kind: "switch" }>,
  { force, logRequest }: CommandOptions,
): ClusterResponse {
  const { dataservice, members, policy } = ctx.durable;
  const primary = activePrimary(ctx);
  if (primary === null) return refuseNoPrimary(ctx);
  if (to === primary) return refused("wrong-state", `'${to}@${dataservice}' is the primary already`);
  if (site !== undefined && site === getSite(ctx, primary))
    return refused("wrong-state", `site ${site} is the active one already: \`switch\` moves the primary within it`);
  if (hasSeveralDomains(ctx, primary))
    return refused(
      "target-not-eligible",
      `'${primary}@${dataservice}' has several GTID domains: \`ls\` has the remedy`,
    );
  const others =
    site === undefined ? Object.keys(members).filter((name) => name !== primary) : listSiteMembers(ctx, site);
  const names = to === null ? others : [to];
  const streaming = names.filter((name) => canSwitchTo(ctx, name, primary));
  const flaws = streaming.map((name) => findTargetFlaw(ctx, name, primary));
  const usable = streaming.filter((_, index) => flaws[index] === null);
  if (usable.length === 0 && flaws[0]) return refused("target-not-eligible", flaws[0]);
  const isNamed = to !== null || site !== undefined;
  const targets = isNamed ? usable : nearestTargets(ctx, usable);
  if (targets.length === 0 && usable.length > 0) {
    const detail = `no replica in site ${getSite(ctx, primary)} can take over: to move to another site, run \`switch to site ${listSites(ctx, usable)[0]}\``;
    return refused("target-not-eligible", detail);
  }
  const choice = chooseMostAdvanced(
    buildCandidates(ctx, targets.length > 0 ? mostCaughtUp(ctx, withMildestDefects(ctx, targets, primary)) : [], null),
  );
  if (choice.kind !== "chosen") {
    const detail = isNamed
      ? names.map((name) => whyNoTarget(ctx, name, primary)).join("; ")
      : `no replica of '${dataservice}' is ONLINE and streams from '${primary}'`;
    return refused("target-not-eligible", detail);
  }
  logRequest();
  const op = nextOp(ctx);
  beginOperation(ctx, op, "switch", true);
  emit(ctx, { kind: "operation-locked", op, policy }, op);
  emitPositions(ctx, op, targets);
  const choices = { ...(force && { isForced: force }), ...(to === null && { isAnyTarget: true as const }) };
  beginSwitchTo(ctx, {
    op,
    primary,
    target: choice.winner.member,
    needsNoRestart: true,
    ...choices,
    ...(noKill && { noKill }),
  });
  return { kind: "accepted", op };
}

/** Returns why a streaming replica cannot be the target of a switch, or null if it can. */
function findTargetFlaw(ctx: StepContext, name: MemberName, primary: MemberName): string | null {
  const target = `'${name}@${ctx.durable.dataservice}'`;
  if (countUnlogged(ctx, name) > 0)
    return `${target} lacks transactions that '${primary}' has not logged: \`datasource ${name} provision\` first`;
  const domain = findDomainMismatch(ctx, name);
  if (!domain) return null;
  return `${target} is set to write in a second GTID domain, in which no failover is possible: ${domain.detail}. ${domain.remedy ?? ""}`.trim();
}

function whyNoTarget(ctx: StepContext, to: MemberName, primary: MemberName): string {
  const { dataservice, members } = ctx.durable;
  if (isMemberUnreachable(ctx, to))
    return `no other member can connect to the server of '${to}@${dataservice}': see \`ls\``;
  if (members[to]?.neverPrimary) {
    return `'${to}@${dataservice}' is set never to be the primary: \`member set ${to} never-primary off\` first`;
  }
  if (members[to]?.replicator === "offline")
    return `the replicator of '${to}@${dataservice}' is OFFLINE: \`replicator ${to} online\` first`;
  const state = members[to]?.state ?? "failed";
  if (state !== "online") return `'${to}@${dataservice}' is ${state.toUpperCase()}: only an ONLINE replica takes over`;
  return (
    `'${to}@${dataservice}' does not stream from '${primary}', so it cannot take over without losing writes. ` +
    "After a switch or a failover it may still be reconnecting: try again when its replicator is ONLINE"
  );
}

/** Returns the replicas that have applied the most log, because a switch to one of them finishes soonest. */
function mostCaughtUp(ctx: StepContext, names: readonly MemberName[]): MemberName[] {
  const applied = (name: MemberName): number => ctx.live.hosts[name]?.poll.server?.applied ?? -1;
  const most = Math.max(...names.map(applied));
  return names.filter((name) => applied(name) === most);
}

/**
 * Changes the policy, which is allowed at any time. The command succeeds when the agents have stored it, because the
 * policy decides whether their leases expire. Spec: POLICY-2, POLICY-6
 */
function setPolicy(ctx: StepContext, policy: Policy, logRequest: () => void): ClusterResponse {
  const from = ctx.durable.policy;
  logRequest();
  if (policy !== "automatic") yieldToOperator(ctx);
  return setAndConfirm(ctx, { kind: "set-policy", awaited: { kind: "policy" } }, () => {
    // By setting a policy, the operator acknowledges that the coordinator was restored.
    if (ctx.durable.restoration !== null) ctx.durable = { ...ctx.durable, restoration: null };
    if (from === policy) return;
    const policyVersion = ctx.durable.policyVersion + 1;
    // Remember the policy version that ends MAINTENANCE. A member that has not confirmed this version may still act as
    // in MAINTENANCE, where its lease does not expire.
    const expiresFromPolicyVersion = from === "maintenance" ? policyVersion : ctx.durable.endlessBelow;
    ctx.durable = { ...ctx.durable, policy, policyVersion, endlessBelow: expiresFromPolicyVersion };
    emit(ctx, { kind: "policy-changed", from, to: policy, policyVersion });
  });
}

function refuseNoMember(ctx: StepContext, name: string): ClusterResponse {
  if (listSites(ctx).includes(name))
    return refused(
      "unknown-member",
      `'${name}' is a site, not a member: \`switch\` and \`failover\` take \`to site ${name}\``,
    );
  return refuseUnknownMember(ctx, name);
}
