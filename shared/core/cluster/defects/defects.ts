/**
 * Lists a member's known defects: those problems in `ls` or `validate` that would hurt the member's clients. Elections,
 * switches and the routing of readers all use this list, so they agree. A defect never makes a member ineligible, and
 * in an election it never outweighs having more log. Spec: DEFECT-1
 */
import { type Difference, formatDifference, lacksExtension } from "../../../domain/differences.ts";
import type { ProblemReport } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type DefectConsequences, type DefectKind, type Harm, HARMS } from "../../../domain/problems/harms.ts";
import { meaningOf, MEANINGS } from "../../../domain/problems/meanings.ts";
import { unsharedCollationProblems } from "./collations.ts";
import { activePrimary } from "../members/datasources.ts";
import { getMemberEngine } from "../members/engines.ts";
import { isOwnDurability, waitsForNobody } from "../members/own-durability.ts";
import { unintendedDifferences } from "../members/profiles.ts";
import { refusedStreamsProblem } from "./refused-streams.ts";
import { findReachResult } from "../members/reach.ts";
import { listReports, reportedProblem } from "./reported-problem.ts";
import { lastPrimary } from "../members/sites.ts";
import type { ClusterState } from "../state/state.ts";
import { countUnlogged } from "../members/unlogged.ts";

const MILDEST_FIRST = Object.keys(HARMS).toReversed();

export interface Defect extends DefectConsequences {
  /** The code of the problem or requirement, or the name of the setting that differs. */
  code: string;
  harm: Harm;
  /** The rest of a sentence that begins with the member's name. */
  summary: string;
  /** What was found, and what to do about it. It is null for a difference in settings, which a switch prints anyway. */
  advice: string | null;
}

const NO_STREAMS = MEANINGS["replication-refused"].defect;
const FEW_STREAMS: DefectKind = ["may-fail-later", "would not let every replica stream"];
const NO_EXTENSION: DefectKind = ["lacks-code", "lacks the files of an installed extension"];
const NO_START: DefectKind = ["may-fail-later", "may not start again"];

/**
 * The defect for each requirement of the host check (`rex agent --check`). It applies if the host's last check has
 * failed that requirement. That check can be hours old, or five minutes if it has failed. `validate` renews it.
 * Spec: DEFECT-1
 */
const CHECKED: ReadonlyMap<string, DefectKind> = new Map([
  ["streaming-to", NO_STREAMS],
  ["max-wal-senders", NO_STREAMS],
  ["wal-level", NO_STREAMS],
  ["server-starts", NO_START],
  ["tls-files", NO_START],
  ["hba-valid", NO_START],
]);

/**
 * With these settings on, sessions of MariaDB and MySQL are read-only by default. PostgreSQL's agents report the same
 * as `read-only-default`.
 */
const READ_ONLY_DEFAULTS = new Set(["transaction_read_only", "tx_read_only"]);

function createDefect(code: string, [harm, summary]: DefectKind, advice: string | null): Defect {
  return { code, harm, summary, advice, ...HARMS[harm] };
}

/** Returns a member's defects, the worst first. */
export function listDefects(state: ClusterState, member: MemberName): Defect[] {
  return [
    ...reportedDefects(state, member),
    ...streamDefects(state, member),
    ...dataDefects(state, member),
    ...checkDefects(state, member),
    ...settingDefects(state, member),
  ].toSorted((a, b) => scoreDefects([b]) - scoreDefects([a]));
}

/**
 * Scores defects so that members can be compared. One defect outweighs many milder ones, and two of the same harm
 * outweigh one.
 */
export function scoreDefects(defects: readonly Defect[]): number {
  return defects.reduce((sum, { harm }) => sum + 100 ** MILDEST_FIRST.indexOf(harm), 0);
}

function reportedDefects(state: ClusterState, member: MemberName): Defect[] {
  return listReports(state, member).flatMap((report) => {
    const kind = classifyReport(state, member, report);
    if (!kind) return [];
    const { detail, remedy } = reportedProblem(state, member, report);
    return createDefect(
      report.names?.includes("expired") ? "certificate-expired" : report.code,
      kind,
      `${detail} ${remedy}`,
    );
  });
}

function classifyReport(state: ClusterState, member: MemberName, report: ProblemReport): DefectKind | null {
  const { code, names } = report;
  if (isOwnDurability(report) && !waitsForNobody(state, member)) return null;
  if (code === "certificate-ends" && names?.includes("expired"))
    return ["refuses-logins", "has an expired certificate"];
  const isPostgres = getMemberEngine(state, member) === "postgres";
  // PostgreSQL can be promoted on a session that its agent has open.
  if (isPostgres && meaningOf(code).defect?.[0] === "cannot-open") return ["fails-as-primary", "refuses its agent"];
  // On MariaDB and MySQL a stopped SQL thread is a milder defect while there is nothing to apply. Such a replica can
  // still be promoted, so a switch to it works.
  const hasAppliedAll = !isPostgres && state.live.hosts[member]?.poll.server?.latencyMs === 0;
  if (code === "replay-paused" && hasAppliedAll) return ["fails-as-replica", "has a stopped SQL thread"];
  return meaningOf(code).defect;
}

/**
 * The primary never has this defect. Its replicas' streams are open already, so it must not excuse the same defect in
 * the target of a switch. Spec: REACH-4
 */
function streamDefects(state: ClusterState, member: MemberName): Defect[] {
  const problem = member === activePrimary(state) ? null : refusedStreamsProblem(state, member);
  if (problem === null) return [];
  const isPartial = Object.keys(state.durable.members).some((name) => {
    const found = name === member ? null : findReachResult(state, name, member);
    return found?.isReached === true && !found.refusal;
  });
  return [createDefect(problem.code, isPartial ? FEW_STREAMS : NO_STREAMS, `${problem.detail} ${problem.remedy}`)];
}

function dataDefects(state: ClusterState, member: MemberName): Defect[] {
  const found = unsharedCollationProblems(state, member).map(({ code, detail, remedy }) =>
    createDefect(code, MEANINGS["collation-mismatch"].defect, `${detail} ${remedy}`),
  );
  if (countUnlogged(state, member) === 0) return found;
  const kind = MEANINGS["unlogged-transactions"].defect;
  return [...found, createDefect("unlogged-transactions", kind, `${member} ${kind[1]}. \`ls\` says how to clone it.`)];
}

function checkDefects({ durable, live }: ClusterState, member: MemberName): Defect[] {
  const failures = live.checks[member]?.last?.results.filter(({ level }) => level === "fail") ?? [];
  return failures.flatMap(({ code, name, found: finding, remedy }, index) => {
    const [kind, same] = [CHECKED.get(code), failures.filter((other) => other.code === code)];
    if (!kind || same[0] !== failures[index]) return [];
    // `streaming-to` has one result for each other member. If only some of them could not stream from this one, clients
    // may still be served, so the defect is milder.
    const isPartial = code === "streaming-to" && same.length < Object.keys(durable.members).length - 1;
    const advice = `The last check of ${member} has failed at '${name}': ${finding}: ${remedy}. \`validate\` checks again.`;
    const found = createDefect(code, isPartial ? FEW_STREAMS : kind, advice);
    // The check is minutes old and the operator may have fixed the cause since, so it must not block a switch.
    // The switch tries the logins again itself (REACH-3).
    return Object.assign(found, { switch: "allowed" as const });
  });
}

/**
 * Returns the defects that follow from server settings that differ from the last primary's. Clients would notice those
 * differences if this member were promoted. Spec: ALIKE-4
 */
function settingDefects(state: ClusterState, member: MemberName): Defect[] {
  const [, summary] = MEANINGS["members-differ"].defect;
  const defects = unintendedDifferences(state, member).flatMap((difference) => {
    const { name, effect } = difference;
    const text = formatDifference(difference, { primary: lastPrimary(state), member });
    if (lacksExtension(difference))
      return createDefect(
        name,
        NO_EXTENSION,
        `${member} ${NO_EXTENSION[1]} (${text}). Install the primary's package there.`,
      );
    if (isReadOnlyByDefault(difference)) {
      return createDefect(
        name,
        MEANINGS["read-only-default"].defect,
        `${member} would refuse writes (${text}). Make them the same.`,
      );
    }
    // A `max_connections` that is too low for the primary's sessions may well be enough for readers.
    if (effect === "logins")
      return createDefect(name, [name === "max_connections" ? "fails-as-primary" : "refuses-logins", summary], null);
    return effect === "results" ? createDefect("members-differ", MEANINGS["members-differ"].defect, null) : [];
  });
  return [...new Map(defects.map((each) => [each.code, each])).values()];
}

function isReadOnlyByDefault({ name, onMember }: Difference): boolean {
  return READ_ONLY_DEFAULTS.has(name) && onMember?.toLowerCase() === "on";
}
