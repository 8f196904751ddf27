/**
 * Lists a member's known defects: those problems in `ls` or `validate` that would hurt the member's clients. Elections,
 * switches and the routing of readers all use this list, so they agree. A defect never makes a member ineligible, and
 * in an election it never outweighs having more log. Spec: DEFECT-1
 */
import { type Difference, formatDifference } from "../../domain/differences.ts";
import type { ProblemReport } from "../../domain/messages.ts";
import type { MemberName } from "../../domain/names.ts";
import { unsharedCollationProblems } from "./collations.ts";
import { getMemberEngine } from "./engines.ts";
import { isOwnDurability, waitsForNobody } from "./own-durability.ts";
import { unintendedDifferences } from "./profiles.ts";
import { reportedProblem } from "./reported-problem.ts";
import { lastPrimary } from "./sites.ts";
import type { ClusterState } from "./state.ts";
import { countUnlogged } from "./unlogged.ts";

interface DefectConsequences {
  /** How much the defect counts among the preferences of an election (CHOOSE-4). */
  grade: "grave" | "noticeable" | "slight";
  switch: "refused" | "needs-force" | "allowed";
  /** `avoid`: new readers go to another replica, if there is one. */
  readers: "none" | "avoid" | "allowed";
}

/** The ways in which a defect can hurt clients, the worst first, and what follows from each. */
const HARMS = {
  "stopped-replay": { grade: "grave", switch: "refused", readers: "avoid" },
  "wrong-results": { grade: "grave", switch: "needs-force", readers: "none" },
  // A replication filter may be intended, and may leave out nothing that readers need.
  "may-lack-rows": { grade: "grave", switch: "needs-force", readers: "avoid" },
  "fails-as-primary": { grade: "grave", switch: "needs-force", readers: "allowed" },
  "refuses-logins": { grade: "noticeable", switch: "needs-force", readers: "avoid" },
  // This harm ends with a promotion, which cuts the readers' sessions and starts the SQL thread. So a switch is
  // allowed.
  "fails-as-replica": { grade: "noticeable", switch: "allowed", readers: "avoid" },
  "other-settings": { grade: "noticeable", switch: "allowed", readers: "allowed" },
  "may-fail-later": { grade: "slight", switch: "allowed", readers: "allowed" },
} as const satisfies Record<string, DefectConsequences>;
type Harm = keyof typeof HARMS;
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

type DefectKind = readonly [harm: Harm, summary: string];

const HANGS: DefectKind = ["fails-as-primary", "would let commits wait for nobody"];
const READ_ONLY: DefectKind = ["fails-as-primary", "would refuse writes"];
const UNSAFE: DefectKind = ["may-fail-later", "may lose commits in a crash"];
const NO_STREAMS: DefectKind = ["fails-as-primary", "would let no replica stream"];
const NO_START: DefectKind = ["may-fail-later", "may not start again"];

/**
 * The defect for each code that an agent reports. The other codes either make a member ineligible or do not affect its
 * clients.
 */
const REPORTED: ReadonlyMap<string, DefectKind> = new Map([
  ["replay-failed", ["stopped-replay", "has stopped applying at an error"]],
  ["replay-paused", ["stopped-replay", "does not apply what it receives"]],
  ["replication-filters", ["may-lack-rows", "has replication filters"]],
  ["was-filtered", ["may-lack-rows", "has replicated with a filter"]],
  ["disk-full", ["fails-as-primary", "has a full disk"]],
  ["read-only-default", READ_ONLY],
  ["own-standby-names", HANGS],
  ["own-semi-sync", HANGS],
  ["gtid-domain-id", ["fails-as-primary", "would write in a second GTID domain"]],
  ["no-connection-free", ["fails-as-replica", "has no free connection"]],
  ["offline-mode", ["fails-as-replica", "is in offline_mode"]],
  ["certificate-ends", ["may-fail-later", "has a certificate that expires soon"]],
  ["disk-low", ["may-fail-later", "has a nearly full disk"]],
  ["fsync-off", UNSAFE],
  ["sync-binlog", UNSAFE],
  ["innodb-flush-log-at-trx-commit", UNSAFE],
]);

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
  return (state.live.hosts[member]?.poll.server?.health.troubles ?? []).flatMap((report) => {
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

function classifyReport(state: ClusterState, member: MemberName, report: ProblemReport): DefectKind | undefined {
  const { code, names } = report;
  if (isOwnDurability(report) && !waitsForNobody(state, member)) return undefined;
  if (code === "certificate-ends" && names?.includes("expired"))
    return ["refuses-logins", "has an expired certificate"];
  // On MariaDB and MySQL a stopped SQL thread is a milder defect while there is nothing to apply. Such a replica can
  // still be promoted, so a switch to it works.
  const hasAppliedAll =
    getMemberEngine(state, member) !== "postgres" && state.live.hosts[member]?.poll.server?.latencyMs === 0;
  if (code === "replay-paused" && hasAppliedAll) return ["fails-as-replica", "has a stopped SQL thread"];
  return REPORTED.get(code);
}

function dataDefects(state: ClusterState, member: MemberName): Defect[] {
  const found = unsharedCollationProblems(state, member).map(({ code, detail, remedy }) =>
    createDefect(
      code,
      ["wrong-results", "has indexes that another version of a collation has built"],
      `${detail} ${remedy}`,
    ),
  );
  if (countUnlogged(state, member) === 0) return found;
  const summary = "lacks transactions that the primary has not logged";
  const advice = `${member} ${summary}. \`ls\` says how to clone it.`;
  return [...found, createDefect("unlogged-transactions", ["wrong-results", summary], advice)];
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
    const found = createDefect(
      code,
      isPartial ? ["may-fail-later", "would not let every replica stream"] : kind,
      advice,
    );
    // The check is minutes old and the operator may have fixed the cause since, so it must not block a switch.
    return Object.assign(found, { switch: "allowed" as const });
  });
}

/**
 * Returns the defects that follow from server settings that differ from the last primary's. Clients would notice those
 * differences if this member were promoted. Spec: ALIKE-4
 */
function settingDefects(state: ClusterState, member: MemberName): Defect[] {
  const summary = "is not configured like the primary";
  const defects = unintendedDifferences(state, member).flatMap((difference) => {
    const { name, effect } = difference;
    if (isReadOnlyByDefault(difference)) {
      const text = formatDifference(difference, { primary: lastPrimary(state), member });
      return createDefect(name, READ_ONLY, `${member} would refuse writes (${text}). Make them the same.`);
    }
    // A `max_connections` that is too low for the primary's sessions may well be enough for readers.
    if (effect === "logins")
      return createDefect(name, [name === "max_connections" ? "fails-as-primary" : "refuses-logins", summary], null);
    return effect === "results" ? createDefect("members-differ", ["other-settings", summary], null) : [];
  });
  return [...new Map(defects.map((each) => [each.code, each])).values()];
}

function isReadOnlyByDefault({ name, onMember }: Difference): boolean {
  return READ_ONLY_DEFAULTS.has(name) && onMember?.toLowerCase() === "on";
}
