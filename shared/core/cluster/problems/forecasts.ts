/**
 * Turns what would block a failover into problems. It also decides which of these risks are worth listing, because no
 * current problem explains them already. Spec: PROBLEM-5
 */
import { hasTrait } from "../../../domain/problems/meanings.ts";
import type { MemberName } from "../../../domain/names.ts";
import type { Problem } from "../../../domain/problems/declare.ts";
import { SITE_PROBLEMS } from "../../../domain/problems/disasters.ts";
import { activePrimary } from "../members/datasources.ts";
import { buildForecast, computeOutlook } from "./outlook.ts";
import { mayWin } from "../members/sites.ts";
import type { ClusterState } from "../state/state.ts";

/**
 * Returns the first thing that would block a failover, and also the policy if it is not AUTOMATIC. Returns nothing
 * without a primary, because the current problems then say why.
 */
export function listForecasts(state: ClusterState): Problem[] {
  const primary = activePrimary(state);
  if (primary === null) return [];
  const { obstacle } = computeOutlook(state, []);
  if (obstacle === null) return [];
  const isPolicyAlsoBlocking = state.durable.policy !== "automatic" && obstacle.code !== "not-automatic";
  return isPolicyAlsoBlocking ? [obstacle, buildForecast(state, primary, "not-automatic")] : [obstacle];
}

/**
 * Whether a risk to a future failover is only a consequence of one of the current `problems`. Problems of severity
 * `info`, such as an operator's shun, do not count: they alert nobody, so they must not hide a risk. Spec: PROBLEM-5
 */
export function isRiskExplained(state: ClusterState, risk: Problem, problems: readonly Problem[]): boolean {
  if (risk.code === "not-automatic") return problems.some(({ code }) => code === "coordinator-restored");
  const affected = listAffectedMembers(state, risk);
  const { plan } = state.durable;
  if (plan?.kind === "recover" && affected.includes(plan.member)) return true;
  return problems.some(
    (problem) =>
      problem.severity !== "info" &&
      hasTrait(problem, "out-of-service", "unfit") &&
      listNamedMembers(problem).some((name) => affected.includes(name)),
  );
}

/** Whether a risk follows only from an operator's settings, and not from a measurement. */
export function isCausedBySettings(state: ClusterState, risk: Problem): boolean {
  const { code } = risk;
  if (code === "no-candidate" || code === "no-candidate-in-site") return listAffectedMembers(state, risk).length === 0;
  return code === "not-automatic" || code === "settings-conflict" || Object.hasOwn(SITE_PROBLEMS, code);
}

const RISKS_THAT_NAME_MEMBERS: ReadonlySet<Problem["code"]> = new Set([
  "read-quorum-missing",
  "candidates-diverged",
  "loss-exceeds-limit",
  "commits-missing",
  "replay-late",
]);

/** The members whose repair could end a risk. */
function listAffectedMembers(state: ClusterState, risk: Problem): MemberName[] {
  const electable = Object.values(state.durable.members)
    .filter(({ name, neverPrimary }) => !neverPrimary && name !== activePrimary(state))
    .map(({ name }) => name);
  const { code } = risk;
  if (code === "no-candidate") return electable;
  if (code === "no-candidate-in-site") return electable.filter((name) => mayWin(state, name));
  return RISKS_THAT_NAME_MEMBERS.has(code) ? listNamedMembers(risk) : [];
}

function listNamedMembers({ member, facts: { members, lacking } }: Problem): MemberName[] {
  return [member, members, lacking].flat().filter((name) => typeof name === "string");
}
