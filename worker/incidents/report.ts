/** Turns the stored incidents into reports, for the API and for webhooks. */
import { formatCutCount } from "#shared/domain/kept-sessions.ts";
import { formatDurationInTwoUnits } from "#shared/domain/durations.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { withFullStop } from "#shared/domain/problems/declare.ts";
import { DAY_MS } from "#shared/domain/tolerance.ts";
import type { Status } from "#shared/protocol/api.ts";
import { formatRequester } from "#shared/protocol/event-filter.ts";
import type { Incident, IncidentLine, Incidents } from "#shared/protocol/incidents.ts";
import { describeLoss } from "./loss-text.ts";
import type { IncidentCause, IncidentRecord, Span } from "./record.ts";
import { INCIDENTS_TRACKED, INCIDENTS_KEPT, type IncidentTable } from "./table.ts";
import type { ExitSign } from "#shared/domain/wire/limits.ts";

const AVAILABILITY_WINDOW_MS = 30 * DAY_MS;

/** `%` is replaced by the primary's name. */
const CAUSES: Record<IncidentCause, string> = {
  "server-died": "The server of % stopped",
  "stopped-by-host": "The host of % stopped its server",
  "lease-lost": "The lease of % expired, so its agent stopped the server",
  "agent-silent": "% fell silent",
  unresponsive: "The server of % did not answer",
  "commit-stalled": "Commits on % hung",
  "commits-wait": "Commits on % waited for a synchronous replica",
  "writes-refused": "% refused writes",
  disturbed: "Writes on % paused while hosts were slow or out of reach",
  "not-accepting": "% answered no new connection",
  "cut-off": "No replica could reach %",
  "disk-full": "The disk of % was full",
  "log-lost": "The data directory of % was an older copy",
  "identity-forked": "Two agents reported as %",
  "operator-failed": "An operator failed %",
  "operator-shunned": "An operator shunned %",
  "operator-offline": "An operator took % offline",
  "operator-restart": "An operator restarted %",
  "operator-asserted": "An operator declared % dead",
  switch: "A switch from %",
  "switch-undone": "A switch from %",
  "switch-of-upgrade": "A major upgrade of %",
  "promotion-failed": "The promotion of a successor of % failed",
  "promotion-timed-out": "The promotion of a successor of % timed out",
  "release-unexplained": "% stopped being the primary",
  "no-primary": "% stopped being the primary",
  retry: "% stopped being the primary",
};
const PLANNED: ReadonlySet<IncidentCause> = new Set([
  "switch",
  "switch-undone",
  "switch-of-upgrade",
  "operator-restart",
  "operator-offline",
  "operator-shunned",
]);

/**
 * Texts for a server that its own agent stopped because of what it found there. They replace the text in `CAUSES`,
 * which does not say who stopped the server.
 */
const FINDINGS: Record<NonNullable<IncidentRecord["found"]>, [cause: string, evidence: string]> = {
  "read-only": [
    "The server of % was found read-only, so its agent fenced it",
    "Somebody restarted it or, on MariaDB and MySQL, ran SET GLOBAL read_only = 1.",
  ],
  "log-reset": [
    "The binary log of % was reset, so its agent stopped the server",
    "Its GTIDs went backwards, as after RESET MASTER or RESET BINARY LOGS AND GTIDS.",
  ],
};

const SIGNS: Record<ExitSign, [brief: string, evidence: string]> = {
  "oom-killer": ["OOM killer", "The kernel's OOM killer ended a database process on its host."],
  "no-space": ["disk full", "Its log says that a disk had no space left."],
  "io-error": ["I/O error", "Its log names an I/O error."],
  "shutdown-request": ["shutdown request", "Its log says that it was asked to shut down."],
};

/** `openGap` is the time up to now in which nothing was observed. */
export function listIncidents(table: IncidentTable, wallMs: number, openGap: Span | null): Incidents {
  const incidents = table.list().map((record) => toIncidentLine(record, wallMs));
  const [start, ...gaps] = table.gaps().concat(openGap ?? []);
  if (!start) return { availability: null, unobserved: [], incidents };
  const oldestMs = incidents[INCIDENTS_KEPT - 1]?.fromWallMs ?? 0;
  const period = { fromWallMs: Math.max(start.toWallMs, wallMs - AVAILABILITY_WINDOW_MS, oldestMs), toWallMs: wallMs };
  const downMs = (isPlanned: boolean): number =>
    overlapMs(incidents.filter((each) => each.isPlanned === isPlanned).map(toSpan), period);
  const [plannedMs, unplannedMs] = [downMs(true), downMs(false)];
  const lostMs = overlapMs([...incidents.map(toSpan), ...gaps], period);
  const share = 1 - lostMs / Math.max(1, wallMs - period.fromWallMs);
  // Rounded down, so that any outage shows.
  const percent = Math.max(0, Math.floor(share * 1e6) / 1e4);
  return {
    availability: { ...period, percent, plannedMs, unplannedMs, unobservedMs: overlapMs(gaps, period) },
    unobserved: gaps.filter(({ toWallMs }) => toWallMs > period.fromWallMs),
    incidents,
  };
}

/** A pause goes unnoticed if the log has grown both before and after the one poll that falls into it. */
export function describeResolution(pollMs: number): Pick<Incidents, "resolutionMs"> {
  return pollMs > DEFAULT_SETTINGS.pollMs ? { resolutionMs: 2 * pollMs } : {};
}

/**
 * Returns the report of incident `id`, or of the newest without `id`. Returns null if there is no such incident.
 * `problems` are the cluster's current problems.
 */
export function reportIncident(
  table: IncidentTable,
  { id, wallMs, problems }: { id?: number | undefined; wallMs: number; problems: Status["problems"] },
): Incident | null {
  const [record] = table.list(1, id);
  if (!record || (id !== undefined && record.id !== id)) return null;
  const line = toIncidentLine(record, wallMs);
  const isNewest = table.list(INCIDENTS_TRACKED).find(({ member }) => member === record.member)?.id === record.id;
  const isInDoubt = (member: string | null) =>
    record.conflict?.member === member || record.doubts.some((doubt) => doubt.member === member && !doubt.end);
  const remaining = problems.filter(({ code, member }) =>
    code === "writes-lost" ? isInDoubt(member) : isNewest && (member === record.member || record.toWallMs === null),
  );
  const first =
    line.kind === "switch"
      ? "Connectors hold new clients."
      : line.isAtMost
        ? "Writes are last known to be possible."
        : "Writes stop.";
  const last = record.toWallMs === null ? [] : [{ atMs: line.durationMs, text: "Clients can write again." }];
  return {
    ...line,
    evidence: listEvidence(record),
    sessions: describeSessions(record),
    timeline: [{ atMs: 0, text: first }, ...record.timeline, ...last],
    unknowns: listUnknowns(record, overlapMs(table.gaps().slice(1), toSpan(line))),
    todo: remaining.map(({ code, detail, remedy }) =>
      code === "writes-lost" ? `Check the writes in doubt. ${remedy}` : `${detail} ${remedy}`.trim(),
    ),
  };
}

function toIncidentLine(record: IncidentRecord, wallMs: number): IncidentLine {
  const { id, cause, member, fromWallMs, toWallMs, by, exit, found } = record;
  const template = found && (cause === "server-died" || cause === "log-lost") ? FINDINGS[found][0] : CAUSES[cause];
  const sign = exit?.signs[0] ? SIGNS[exit.signs[0]][0] : exit?.signal;
  const isStopped = record.isFencedByOrder === true && !found && !/^(?:switch|operator)/.test(cause);
  const stop = isStopped ? ", so Interrex ordered its server to stop" : "";
  const requester =
    by !== undefined && /^(?:switch|operator)/.test(cause) ? `, asked for by ${formatRequester(by)}` : "";
  return {
    id,
    kind: cause.startsWith("switch") ? "switch" : record.fencedWallMs === null ? "interruption" : "failover",
    isPlanned: PLANNED.has(cause),
    fromWallMs,
    toWallMs,
    durationMs: Math.max(0, (toWallMs ?? wallMs) - fromWallMs),
    isAtMost: record.isAtMost,
    oldPrimary: member,
    newPrimary: record.successor,
    cause: { code: cause, text: template.replace("%", member) + stop + (sign ? ` (${sign})` : "") + requester },
    loss: describeLoss(record),
  };
}

function listEvidence(record: IncidentRecord): string[] {
  const { exit, hasRebooted, wasDiskFull, cause, found: finding, missingPromise } = record;
  const found = [
    record.refusal,
    missingPromise !== undefined && withFullStop(`On ${record.member}, ${missingPromise}`),
    finding && FINDINGS[finding][1],
    exit?.signal && `It was ended by ${exit.signal}.`,
    ...(exit?.signs.map((sign) => SIGNS[sign][1]) ?? []),
    wasDiskFull && cause !== "disk-full" && "Its disk was full.",
    hasRebooted && "Its host was booted again before its agent returned.",
  ];
  return found.filter((text) => typeof text === "string");
}

function describeSessions({ member, fencedWallMs, sessions }: IncidentRecord): string {
  const { open, terminated, moved, cut } = sessions;
  if (cut !== undefined) {
    const total = cut.reduce((sum, { count }) => sum + count, 0);
    const cuts = total === 0 ? "" : ` Cut by them: ${total}, namely ${cut.map(formatCutCount).join(", ")}.`;
    return `Moved by connectors: ${moved}.${cuts} Any others on ${member} were cut.`;
  }
  if (terminated !== undefined)
    return `Terminated on ${member}: ${terminated}.${moved === undefined ? "" : ` Moved by connectors: ${moved}.`}`;
  if (fencedWallMs === null) return "Interrex has terminated none on the server.";
  if (open === null) return `All on ${member} were cut. How many is not known.`;
  return `All on ${member} were cut: ${open} through connectors at their last report, and any direct ones.`;
}

function listUnknowns(record: IncidentRecord, unobservedMs: number): string[] {
  const { member, cause, isAtMost, bootId, fencedWallMs, hasAgentRestarted } = record;
  const isUnexplained = listEvidence(record).length === 0;
  const suspects =
    bootId === null && fencedWallMs !== null && !record.isBootUnknown
      ? `${hasAgentRestarted ? "its agent was started again, and its log may say why" : "a pause, its network or its agent"}; its host was not rebooted`
      : "its host, its network or its agent";
  const found = [
    isAtMost && "Exactly when writes stopped and resumed: clients may have been able to write for a part of that time.",
    unobservedMs > 0 &&
      `What happened for ${formatDurationInTwoUnits(unobservedMs)}, in which the coordinator was away, or lacked reports.`,
    isUnexplained && cause === "agent-silent" && `Why ${member} fell silent: ${suspects}.`,
    isUnexplained &&
      cause === "server-died" &&
      `Why the server stopped: ${record.exit ? "its agent found no trace, as after SIGKILL. See" : "see"} its log, and the kernel's.`,
  ];
  return found.filter((text) => typeof text === "string");
}

function toSpan({ fromWallMs, durationMs }: IncidentLine): Span {
  return { fromWallMs, toWallMs: fromWallMs + durationMs };
}

/** How much of the period the spans cover. Time that several cover counts once. */
function overlapMs(spans: readonly Span[], period: Span): number {
  let [sum, reachedMs] = [0, period.fromWallMs];
  for (const { fromWallMs, toWallMs } of spans.toSorted((a, b) => a.fromWallMs - b.fromWallMs)) {
    sum += Math.max(0, Math.min(toWallMs, period.toWallMs) - Math.max(fromWallMs, reachedMs));
    reachedMs = Math.max(reachedMs, toWallMs);
  }
  return sum;
}
