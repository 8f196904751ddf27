/** Describes, for people, which writes an incident has lost or may have lost. Spec: INCIDENT-2 */
import { formatUnloggedTables } from "#shared/domain/messages.ts";
import { withFullStop } from "#shared/domain/problems/declare.ts";
import { formatUtcDateTime } from "#shared/domain/utc.ts";
import { formatRequester } from "#shared/protocol/event-filter.ts";
import type { IncidentLine } from "#shared/protocol/incidents.ts";
import type { Doubt, IncidentRecord, Span } from "./record.ts";

type LossReport = IncidentLine["loss"];

/** PostgreSQL flushes an asynchronous commit within three times `wal_writer_delay`, whose maximum is 10 s. */
const MAX_UNFLUSHED_MS = 30_000;

const ASSURANCES = {
  switch: "the next primary had all that the old one had written",
  synchronous: "commits were synchronous, and the next primary has all that had waited for a replica",
  "whole-log": "the next primary has the old one's WAL or binary log to its end",
};

/** The caveat for "nothing was lost" on PostgreSQL, which does not show one session's settings to another session. */
const UNSEEN_SESSIONS =
  " That does not cover a session that lowered synchronous_commit for itself, which Interrex cannot see.";

/** `%` is replaced by the old primary's name. */
const RISKS: Record<NonNullable<IncidentRecord["risk"]>, string> = {
  asynchronous: "commits were asynchronous, and the end of the log of % was not known",
  unprotected: "some commits may not have waited for a replica",
  unobserved: "% did not answer its agent, so nobody saw whether its commits waited for a replica",
  forced: "an operator forced the failover",
  uncompared:
    "% was opened without the coordinator, and its log was not compared with that of every member. If those follow it again without a rebuild, it lacked nothing that they had",
};

export function describeLoss(record: IncidentRecord): LossReport {
  const [report, { unloggedTables, successor, fencedWallMs }] = [describeLostCommits(record), record];
  if (!unloggedTables || successor === null || fencedWallMs === null) return report;
  const others = report.text.replace("Nothing was lost", "Nothing else was lost");
  const text = `These unlogged tables were emptied: ${formatUnloggedTables(unloggedTables)}. ${others}`;
  return { ...report, verdict: report.verdict === "none" ? "possible" : report.verdict, text };
}

function describeLostCommits(record: IncidentRecord): LossReport {
  const { member, successor, fencedWallMs, lateWrites, filteredOn, hadOwnWrite, cancelledUntil, conflict } = record;
  if (successor === null)
    return { verdict: "unknown", window: null, text: "Whether anything is lost is not known yet." };
  if (fencedWallMs === null) return nothingLost(`${member} stayed the primary`);
  let report = describeLostLog(record, successor, fencedWallMs);
  if (successor === member) return report;
  const differences = [
    cancelledUntil &&
      `A commit on ${member} was cancelled or terminated while it waited for a replica. Its client may have got a success, although ${successor} lacks it.`,
    filteredOn && `What the replication filters of ${filteredOn} have left out is missing on ${successor}.`,
    conflict && !filteredOn && `${conflict.member} may have had rows that ${successor} lacks: ${conflict.evidence}.`,
    hadOwnWrite && `${successor} had a write of its own, for which it may have skipped a transaction of ${member}.`,
  ];
  for (const text of differences.filter((each) => typeof each === "string"))
    report = appendLoss(report, { verdict: report.verdict === "certain" ? "certain" : "possible", window: null, text });
  if (lateWrites) {
    const window = roundToSeconds(report.window?.fromWallMs ?? record.fromWallMs, lateWrites.toWallMs);
    const count = `${lateWrites.count} transaction${lateWrites.count === 1 ? "" : "s"}`;
    const text = `${member} has at least ${count} that ${successor} lacks: a privileged client wrote there after it had stopped being the primary, ${formatSpan(window)}.`;
    report = appendLoss(report, { verdict: "certain", window, text });
  }
  return report;
}

function describeLostLog(record: IncidentRecord, successor: string, fencedWallMs: number): LossReport {
  const { member, safeWallMs, freshWallMs, assurance, risk, doubts } = record;
  const open = doubts.filter(({ end }) => end !== "disproved");
  // After a switch the caveat is not needed, because a switch shuts the server down cleanly, which flushes every
  // commit.
  const exception = record.engine === "postgres" && !record.cause.startsWith("switch") ? UNSEEN_SESSIONS : "";
  if (open.length === 0 && doubts.length > 0)
    return nothingLost(`${member} has returned, with nothing that the primary lacks`, exception);
  if (open.length === 0 && assurance !== null) return nothingLost(ASSURANCES[assurance], exception);
  const cause = open.find((doubt) => doubt.cause !== undefined)?.cause;
  const freshMs = freshWallMs[successor] ?? safeWallMs;
  const fromWallMs = cause === undefined ? freshMs : Math.max(safeWallMs, freshMs - MAX_UNFLUSHED_MS);
  const window = roundToSeconds(Math.min(fromWallMs, fencedWallMs), fencedWallMs);
  const lost = open.find(({ amount }) => amount !== null);
  const followUp = open.map(describeFollowUp).join("");
  const incomplete = cause && `the log of ${member} may lack some, because ${cause}`;
  if (lost?.amount) {
    const amount = `${lost.amount.bytes} ${lost.amount.unit ?? "bytes of WAL"}`;
    const text = `${lost.member} had at least ${amount} that ${successor} lacks. Any write that was acknowledged ${formatSpan(window)} may be lost${incomplete ? `: ${incomplete}` : ""}.${followUp}`;
    return { verdict: "certain", window, text };
  }
  const why = incomplete ?? (risk && RISKS[risk].replace("%", member));
  const isAwaited = cause === undefined && open.some(({ end, rebuild, isDataGone }) => !end && !rebuild && !isDataGone);
  const outlook = isAwaited ? ` This report is corrected when ${member} returns.` : "";
  const text = `Writes that were acknowledged ${formatSpan(window)} are in doubt${why ? `: ${why}` : ""}.${outlook}${followUp}`;
  return { verdict: "possible", window, text };
}

function nothingLost(why: string, exception = ""): LossReport {
  return { verdict: "none", window: null, text: `Nothing was lost: ${why}.${exception}` };
}

/** Adds a further loss to a report. Its text replaces "nothing was lost", and is appended to any other text. */
function appendLoss(report: LossReport, further: LossReport): LossReport {
  if (report.verdict === "none") return further;
  return { verdict: further.verdict, window: further.window ?? report.window, text: `${report.text} ${further.text}` };
}

function describeFollowUp({ member, rebuild, acknowledgedBy }: Doubt): string {
  const rebuilt = rebuild ? ` ${withFullStop(`${member} was rebuilt by ${rebuild}`)}` : "";
  return acknowledgedBy ? `${rebuilt} The loss was acknowledged by ${formatRequester(acknowledgedBy)}.` : rebuilt;
}

/** Rounds the span outwards to whole seconds, because the text shows no fractions. */
function roundToSeconds(fromWallMs: number, toWallMs: number): Span {
  return { fromWallMs: Math.floor(fromWallMs / 1_000) * 1_000, toWallMs: Math.ceil(toWallMs / 1_000) * 1_000 };
}

export function formatSpan({ fromWallMs, toWallMs }: Span): string {
  return `from ${formatUtcDateTime(fromWallMs)} to ${formatUtcDateTime(toWallMs)} UTC`;
}
