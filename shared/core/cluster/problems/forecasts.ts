/**
 * Turns what would block a failover into problems, and decides which risks add something to the current problems.
 * Spec: PROBLEM-5
 */
import type { MemberName } from "../../../domain/names.ts";
import type { Problem } from "../../../domain/problems/declare.ts";
import { SITE_PROBLEMS } from "../../../domain/problems/disasters.ts";
import { REFUSALS } from "../../../domain/problems/members.ts";
import { livingPrimary } from "../datasources.ts";
import { forecastOf, outlookOf } from "../outlook.ts";
import { mayWin } from "../sites.ts";
import type { ClusterState } from "../state.ts";
import { OF_SERVICE } from "./raised.ts";

/**
 * Returns the first thing that would block a failover, and also the policy if it is not AUTOMATIC. Returns nothing
 * without a primary, because the current problems then say why.
 */
export function forecastsOf(state: ClusterState): Problem[] {
  const primary = livingPrimary(state);
  if (primary === null) return [];
  const { obstacle } = outlookOf(state, []);
  if (obstacle === null) return [];
  const isBehindIt = state.durable.policy !== "automatic" && obstacle.code !== "not-automatic";
  return isBehindIt ? [obstacle, forecastOf(state, primary, "not-automatic")] : [obstacle];
}

/** The problems that keep a member from taking over, or make it lag. */
const OF_CANDIDATES: ReadonlySet<string> = new Set([
  ...OF_SERVICE,
  ...Object.keys(REFUSALS),
  "token-revoked",
  "unreachable",
  "login-refused",
  "question-refused",
  "no-connection-free",
  "disk-full",
  "several-domains",
  "primary-not-sending",
  "unlogged-transactions",
]);

/**
 * Whether a risk is only a consequence of one of the problems. An `info` problem, such as an operator's shun, warns
 * nobody, so it must not hide a risk.
 */
export function isExplained(state: ClusterState, risk: Problem, problems: readonly Problem[]): boolean {
  if (risk.code === "not-automatic") return problems.some(({ code }) => code === "coordinator-restored");
  const subjects = subjectsOf(state, risk);
  const { plan } = state.durable;
  if (plan?.kind === "recover" && subjects.includes(plan.member)) return true;
  return problems.some(
    (problem) =>
      problem.severity !== "info" &&
      OF_CANDIDATES.has(problem.code) &&
      namesIn(problem).some((name) => subjects.includes(name)),
  );
}

/** Whether a risk follows only from an operator's settings, and not from a measurement. */
export function isOfConfiguration(state: ClusterState, risk: Problem): boolean {
  const { code } = risk;
  if (code === "no-candidate" || code === "no-candidate-in-site") return subjectsOf(state, risk).length === 0;
  return code === "not-automatic" || code === "settings-conflict" || Object.hasOwn(SITE_PROBLEMS, code);
}

/** The members whose repair could end a risk. */
function subjectsOf(state: ClusterState, risk: Problem): MemberName[] {
  const electable = Object.values(state.durable.members)
    .filter(({ name, neverPrimary }) => !neverPrimary && name !== livingPrimary(state))
    .map(({ name }) => name);
  switch (risk.code) {
    case "no-candidate":
      return electable;
    case "no-candidate-in-site":
      return electable.filter((name) => mayWin(state, name));
    case "read-quorum-missing":
    case "candidates-diverged":
    case "loss-exceeds-limit":
    case "replay-late":
      return namesIn(risk);
    default:
      return [];
  }
}

function namesIn({ member, facts: { members, lacking } }: Problem): MemberName[] {
  return [member, members, lacking].flat().filter((name) => typeof name === "string");
}
