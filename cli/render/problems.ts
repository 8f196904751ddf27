/** Renders the problems and their remedies, which appear below the status screen. */
import { describeCutForecast, describeFailoverForecast } from "#shared/domain/cut-forecast.ts";
import { describeDirectSessions } from "#shared/domain/direct-sessions.ts";
import { formatDuration } from "#shared/domain/durations.ts";
import type { Status } from "#shared/protocol/api.ts";
import { type Readiness, STANDBY_CHECK } from "#shared/protocol/readiness.ts";
import type { ToleranceView } from "#shared/protocol/tolerance.ts";
import { describeOperation } from "#shared/protocol/running-operation.ts";
import { formatWatchNotice } from "#shared/protocol/watch.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

type StatusProblem = NonNullable<Status["problems"]>[number];

const MIN_WIDTH = 40;
const BULLET = "* ";

/** Renders each problem as a sentence with its remedy below it. Empty if there are no problems. */
export function renderProblems(problems: readonly StatusProblem[], width: number): string {
  return problems.length === 0 ? "" : ["", "PROBLEMS:", ...bulleted(problems, width), ""].join("\n");
}

/** Renders a bulleted list of sentences, each with its remedy below it. */
export function bulleted(
  sentences: readonly Pick<StatusProblem, "detail" | "remedy">[],
  width: number,
  bullet = BULLET,
): string[] {
  const indent = " ".repeat(bullet.length);
  const textWidth = Math.max(MIN_WIDTH, width) - indent.length;
  return sentences.flatMap(({ detail, remedy }) => [
    ...wrapWords(detail, textWidth).map((line, index) => (index === 0 ? bullet : indent) + line),
    ...(remedy === "" ? [] : wrapWords(remedy, textWidth).map((line) => indent + line)),
  ]);
}

/** A command in backticks or an SQL literal counts as one word. */
const WORD = /(?:`[^`]*`|(?<=[ (=])'[^']*'|(?<=[ (=])"[^"]*"|\S)+/g;

/** Wraps `text` at `width`. A longer word is not split, so that it can be copied. */
function wrapWords(text: string, width: number): string[] {
  const lines: string[] = [];
  for (const word of sanitize(text).match(WORD) ?? []) {
    const last = lines.at(-1);
    if (last !== undefined && last.length + word.length < width) lines[lines.length - 1] = `${last} ${word}`;
    else lines.push(word);
  }
  return lines;
}

type Outlook = Omit<Readiness, "findings" | "ready">;

/** Renders what a failover would do now, followed by one entry for each member. */
export function renderOutlook({ detail, remedy, members }: Outlook, width: number): string {
  const summary = bulleted([{ detail, remedy }], width, "");
  return [...summary, ...(members.length === 0 ? [] : [""]), ...bulleted(members, width), ""].join("\n");
}

/**
 * Renders the result of `validate`: what would stop or hurt a failover, or that nothing would, and then the warnings.
 */
export function renderReadiness(
  { dataservice, detail, findings, standby, backups, tolerance, warnings = [], isWatched }: Readiness,
  width: number,
): string {
  const ready = `${sanitize(dataservice)} is ready for ${isWatched ? "`adopt`" : "a failover"}. ${sanitize(detail)}`;
  const isUnreached = warnings.some(({ facts }) => facts?.["requirement"] === STANDBY_CHECK);
  const standbyLines =
    standby === undefined || isUnreached
      ? []
      : [`If the coordinator fails, its standby at ${sanitize(standby)} takes over.`];
  const verdict = findings.length === 0 ? [ready, ...standbyLines] : renderFindings(findings, width);
  if (isWatched && findings.length > 0)
    verdict.unshift(`Interrex only watches ${sanitize(dataservice)}. Before \`adopt\`:`);
  if (typeof backups?.ageMs === "number") verdict.push(`The last good backup is ${formatDuration(backups.ageMs)} old.`);
  if (tolerance) verdict.push(...renderTiming(tolerance, width));
  return [...verdict, ...(warnings.length === 0 ? [] : ["", "WARNINGS:", ...renderFindings(warnings, width)]), ""].join(
    "\n",
  );
}

/** Renders what the timing tolerates, and what it uses of a Cloudflare account. */
export function renderTiming(tolerance: ToleranceView, width: number): string[] {
  return bulleted(tolerance.usage ? [tolerance, tolerance.usage] : [tolerance], width, "");
}

/**
 * Renders entries of `validate` as a list. The remedy of a host check stays on one line, as in `rex agent --check`, so
 * that it can be copied.
 */
function renderFindings(findings: Readiness["findings"], width: number): string[] {
  return findings.flatMap(({ check, detail, remedy }) =>
    check === undefined || remedy === ""
      ? bulleted([{ detail, remedy }], width)
      : [...bulleted([{ detail, remedy: "" }], width), `  -> ${sanitize(remedy)}`],
  );
}

// The text below the status screen is rendered separately, because scripts rely on the screen's exact bytes. It is
// empty if nothing is wrong or unusual.

/**
 * Renders the running operation, the problems, the sessions that a switch would cut, and the durability guarantee
 * unless it is plain async. `width` is the line length.
 */
export function renderStatusNotes(status: Status, width: number): string {
  const { founding, durability, problems } = status;
  const problemText = renderProblems(problems, width);
  // Before the bootstrap there are no commits, so no guarantee is shown.
  const guarantee =
    founding !== null || isPlainAsync(durability) ? "" : `Durability: ${describeGuarantee(durability)}.\n`;
  const above =
    renderWatch(status, width) + renderUnderWay(status, width) + problemText + renderForecast(status, width);
  return above + (above !== "" && guarantee !== "" ? "\n" : "") + guarantee;
}

/**
 * Renders the running operation. Returns "" if there is none. It also does so if this coordinator is not the active
 * one, because the operation that it has stored may have ended long ago.
 */
export function renderUnderWay({ operation, coordinator }: Status, width: number): string {
  if (operation === null || coordinator.standing) return "";
  const { sentence, sessions } = describeOperation(operation);
  const hint = `\`rex operations ${operation.op}\` shows its transcript.${operation.canCancel ? " `rex cancel` ends it." : ""}`;
  const lines = [
    ...bulleted([{ detail: sentence, remedy: "" }], width),
    ...sessions.map((session) => `    ${sanitize(session)}`),
    ...bulleted([{ detail: hint, remedy: "" }], width, "  "),
  ];
  return ["", "UNDER WAY:", ...lines, ""].join("\n");
}

function renderForecast(status: Status, width: number): string {
  const sentences = [
    ...describeDirectSessions(status),
    ...describeCutForecast(status.routers),
    ...describeFailoverForecast(status),
  ];
  return sentences.length === 0 ? "" : ["", "SESSIONS:", ...bulleted(sentences, width), ""].join("\n");
}

function renderWatch(status: Status, width: number): string {
  return status.watch ? ["", ...wrapWords(formatWatchNotice(status), Math.max(MIN_WIDTH, width)), ""].join("\n") : "";
}

function isPlainAsync({ mode, goal, settled }: Status["durability"]): boolean {
  return mode === "async" && goal === "async" && settled;
}

function describeGuarantee(durability: Status["durability"]): string {
  const { mode, goal, k, settled, doubt, counted } = durability;
  if (counted && counted.length < 2) return "default: commits are local until a replica has caught up";
  if (doubt?.kind === "broken") return `sync, but not for every commit: ${sanitize(doubt.detail)}`;
  if (doubt && k > 0) return `sync is configured, but cannot be confirmed now: ${sanitize(doubt.detail)}`;
  const now = mode === "async" ? "async" : describeSync(durability);
  if (goal !== mode) return `${now}; it is being changed to ${goal}`;
  // After a change from sync to async, a failover still consults enough replicas to find every commit that was
  // acknowledged under sync. That lasts until every replica has those commits.
  return mode === "async" && !settled ? "async; commits acknowledged under sync are still protected" : now;
}

function describeSync({ k, members, settled, onLoss, counted }: Status["durability"]): string {
  if (k === 0) return "sync, but no replica acknowledges: the newest commits are on the primary alone";
  const who = `sync, ${k === members.length ? "" : `${k} of `}${members.join(", ")} must acknowledge every commit`;
  if (!settled) return `${who}; until the replicas have all earlier commits, a failover may still need other members`;
  if (!counted) return who;
  return `${who}. Without a replica, commits ${onLoss === "block" ? "wait" : "continue"}: the default for ${counted.length} members`;
}
