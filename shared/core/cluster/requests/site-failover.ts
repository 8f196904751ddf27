/**
 * An operator's failover to another site. Like any failover, it needs a proof that the old primary has stopped writing.
 * It also needs consent: if writes can be lost, it is refused with a statement of the loss until the operator accepts
 * that loss. Spec: SITE-3
 */
import type { MemberName, SiteName } from "../../../domain/names.ts";
import { toLogAmount } from "../../../domain/position.ts";
import { joinWithAnd } from "../../../domain/problems/declare.ts";
import { describeLoss } from "../../../domain/problems/missing-commits.ts";
import { emit, type StepContext } from "../state/context.ts";
import { isReporting } from "../members/datasources.ts";
import { mayBeOutdated } from "../failover/missing-commits.ts";
import { listMissingMembers, missingQuorums } from "../durability/sync-sets.ts";
import { abortElection } from "../failover/abort.ts";
import {
  buildCandidates,
  chooseMostAdvanced,
  whyIneligible,
  describeIneligible,
  presentCandidates,
} from "../failover/candidates.ts";
import { buildLossFacts, possibleLoss } from "../failover/loss.ts";
import { updateElectorate } from "../lease/electorate.ts";
import { hasNoExpiry } from "../lease/lease.ts";
import { promisedUntil } from "../lease/promises.ts";
import { type ClusterResponse, refused } from "../state/responses.ts";
import { isInActiveSite, lastPrimary, mayWin, listSiteMembers, getSite, listSites } from "../members/sites.ts";
import type { OperatorRequest, PhaseOf } from "../state/state.ts";

export type FailoverRequest = Extract<OperatorRequest, { kind: "failover" }>;

/** Returns the site that a failover asks for, directly or by naming a member outside the active site. */
export function requestedSite(ctx: StepContext, { site, to }: FailoverRequest): SiteName | undefined {
  return site ?? (to === null || isInActiveSite(ctx, to) ? undefined : getSite(ctx, to));
}

/** The site fields of a request, for the event log. */
export function pickSiteFields(request: OperatorRequest): { site?: SiteName; acceptLoss?: true } {
  return {
    ...("site" in request && request.site !== undefined && { site: request.site }),
    ...("acceptLoss" in request && request.acceptLoss && { acceptLoss: true }),
  };
}

export function refuseUnknownSite(ctx: StepContext, site: SiteName): ClusterResponse | null {
  const known = listSites(ctx);
  if (known.includes(site)) return null;
  const others =
    known.length === 0 ? "`site set NAME HOSTS` names its sites" : `its members are in ${joinWithAnd(known)}`;
  return refused("target-not-eligible", `'${ctx.durable.dataservice}' has no member in a site '${site}': ${others}`);
}

/**
 * Refuses a failover within the active site that carries consent to a specific loss. That consent was given for leaving
 * the site, and covers nothing else. Spec: COMMAND-3
 */
export function refuseUnrelatedConsent({ acceptLoss }: FailoverRequest): ClusterResponse | null {
  if (typeof acceptLoss !== "object") return null;
  return refused(
    "loss-not-accepted",
    "this failover would not leave the active site, and the loss was accepted for one that does: `ls` shows the present state",
  );
}

/**
 * Refuses a failover without a target if only members in other sites could take over. The operator must name the site.
 */
export function refuseLeavingSite(ctx: StepContext, phase: PhaseOf<"vacant">): ClusterResponse | null {
  const present = presentCandidates(ctx, phase);
  if (present.length === 0 || present.some((name) => mayWin(ctx, name))) return null;
  const commands = listSites(ctx, present).map((site) => `\`failover to site ${site}\``);
  return refused(
    "target-not-eligible",
    `no member in site ${getSite(ctx, phase.deposed)} can take over: to move to another site, run ${commands.join(" or ")}`,
  );
}

/**
 * Starts a failover to another site. It calls `begin`, which starts an ordinary failover, and then restricts the
 * election to that site. It may still refuse after `begin`, because a refusal discards all changes of this step.
 */
export function failoverToSite(
  ctx: StepContext,
  request: FailoverRequest & { site: SiteName; force: boolean },
  begin: () => ClusterResponse,
): ClusterResponse {
  const { phase: before } = ctx.durable;
  const command = `failover to ${request.to ?? `site ${request.site}`}`;
  if (mayBeOutdated(ctx) && !request.force)
    return refused(
      "needs-force",
      `this coordinator took over by force, so it cannot prove that the primary has stopped: if its site is down for certain, run \`${command} --force\``,
    );
  if ("primary" in before && !request.force) return refuseUnproved(ctx, before.primary, command);
  if (before.kind === "collecting") abortElection(ctx, before, "no-candidate-in-site", []);
  const response = begin();
  const { phase } = ctx.durable;
  if (response.kind === "refused" && response.refusal.code === "primary-is-live" && !isReporting(ctx, lastPrimary(ctx)))
    return refused("proof-awaited", response.refusal.detail);
  if (response.kind === "refused" || phase.kind !== "collecting") return response;
  updateElectorate(ctx);
  return restrictToSite(ctx, { ...phase, target: request.to }, { ...request, command }) ?? response;
}

function refuseUnproved(ctx: StepContext, primary: MemberName, command: string): ClusterResponse {
  const name = `'${primary}@${ctx.durable.dataservice}'`;
  const forced = `if its site is down for certain, run \`${command} --force\``;
  const isAlive = isReporting(ctx, primary) || promisedUntil(ctx) !== null;
  if (isAlive && ctx.durable.phase.kind === "reigning")
    return refused(
      "primary-is-healthy",
      `the primary ${name} was alive a moment ago: \`${command.replace("failover", "switch")}\` moves it and loses nothing. If it has just failed, try again`,
    );
  return hasNoExpiry(ctx)
    ? refused("needs-force", `the lease of ${name} was granted in MAINTENANCE, so it does not expire: ${forced}`)
    : refused(
        "proof-awaited",
        `it is not proved yet that ${name} has stopped writing: try again when its lease has expired, or, ${forced}`,
      );
}

/**
 * Restricts the election to the site, and records the loss that the operator has accepted. Returns a refusal if no
 * member there can take over, or if the loss was not accepted.
 */
function restrictToSite(
  ctx: StepContext,
  phase: PhaseOf<"collecting">,
  { site, acceptLoss, command }: FailoverRequest & { site: SiteName; command: string },
): ClusterResponse | null {
  const toSite = { site, acceptedLoss: null };
  const present = presentCandidates(ctx, { ...phase, toSite });
  const wanted = phase.target === null ? listSiteMembers(ctx, site) : [phase.target];
  if (!wanted.some((name) => present.includes(name))) {
    const reasons = wanted.map(
      (name) => `${name} (${describeIneligible(whyIneligible(ctx, phase, name) ?? "silent")})`,
    );
    return refused(
      "target-not-eligible",
      `nobody in site ${site} can take over: ${reasons.join(", ")}. \`why\` shows the remedies`,
    );
  }
  const candidates = buildCandidates(ctx, present, null);
  const choice = chooseMostAdvanced(candidates);
  if (choice.kind !== "chosen")
    return refused(
      "target-not-eligible",
      `${joinWithAnd(present)} hold different transactions: run \`datasource MEMBER shun\` for the one whose writes you give up`,
    );
  const acceptedLoss = possibleLoss(ctx, phase, { best: choice.winner, candidates });
  const shown = typeof acceptLoss === "object" ? acceptLoss : null;
  const isAsShown = shown !== null && present.includes(shown.member) && (acceptedLoss ?? 0) <= shown.bytes;
  if (acceptedLoss !== null && acceptLoss !== true && !isAsShown) {
    const amount = describeLoss(buildLossFacts(ctx, phase, { best: choice.winner, candidates }));
    const statement = `acknowledged writes may be lost, because ${whyUnprotected(ctx, present)}. ${amount}`;
    const prefix = shown ? `the loss may be greater than the one that was accepted with ${shown.member}: ` : "";
    const detail = `${prefix}${statement} To lose nothing, bring ${phase.deposed} back. To accept the loss, add \`--accept-loss\` to \`${command}\``;
    const loss = { member: choice.winner.member, ...toLogAmount(choice.winner.position, acceptedLoss) };
    return { kind: "refused", refusal: { code: "loss-not-accepted", detail, loss } };
  }
  const { op, deposed, proof } = phase;
  const mayLose = acceptedLoss !== null;
  const { durability, syncPolicy } = ctx.durable;
  const lacksReplicas = durability === "sync" && syncPolicy.onLoss === "block" && present.length <= syncPolicy.k;
  emit(ctx, { kind: "site-failover", op, site, deposed, proof, mayLose, lacksReplicas }, op);
  ctx.durable = {
    ...ctx.durable,
    phase: {
      ...phase,
      mayLose,
      toSite: { site, acceptedLoss, ...(shown && mayLose && { acceptedWith: shown.member }) },
    },
  };
  return null;
}

function whyUnprotected(ctx: StepContext, present: MemberName[]): string {
  if (mayBeOutdated(ctx)) return "the lost coordinator may have let commits continue without this site";
  const unread = listMissingMembers(missingQuorums(ctx, present));
  return unread.length > 0
    ? `${joinWithAnd(unread)} may have acknowledged commits, and cannot be asked`
    : "not every commit waited for a replica";
}
