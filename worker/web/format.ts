/** Formats numbers, times and member states for the status page. */
import { formatDurationInAnyUnit } from "#shared/domain/durations.ts";
import { positionNumber, getLogUnit, type EngineName, type Position } from "#shared/domain/position.ts";
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { ENGINES } from "#shared/domain/engines.ts";
import { hostAndPort } from "#shared/domain/names.ts";
import { formatUtcDateTime } from "#shared/domain/utc.ts";

/** `512 B`, `1.2 kB`, `16 MB`. */
export function formatBytes(count: number): string {
  const units = ["B", "kB", "MB", "GB"];
  let [value, unit] = [count, 0];
  while (value >= 1_000 && unit < units.length - 1) [value, unit] = [value / 1_000, unit + 1];
  return `${value.toFixed(unit === 0 || value >= 10 ? 0 : 1)} ${units[unit]}`;
}

/** `06:08:47`. All times are in UTC, like those in the coordinator's messages. */
export function timeOfDay(wallMs: number): string {
  return formatUtcDateTime(wallMs).slice(11);
}

/**
 * `06:08:47 UTC`, with the date if it is not today. The format ignores the locale, so that `events --since` can parse
 * it.
 */
export function formatClock(wallMs: number, fraction = ""): string {
  const isToday = formatUtcDateTime(wallMs).startsWith(formatUtcDateTime(Date.now()).slice(0, 10));
  return `${isToday ? timeOfDay(wallMs) : formatUtcDateTime(wallMs)}${fraction} UTC`;
}

/** Like `formatClock`, with milliseconds. */
export function formatExactClock(wallMs: number): string {
  return formatClock(wallMs, `.${String(Math.trunc(wallMs % 1_000)).padStart(3, "0")}`);
}

/**
 * Returns the state label on a member's card, and its colour. The stored state is not enough, because a dead member
 * stays ONLINE in MAINTENANCE, or until its lease ends.
 */
export function describeMemberState(
  datasource: DatasourceStatus,
  { problems }: Status,
): { word: string; tone: string } {
  const { member, state, status, isUnknown, manager, dataserver } = datasource;
  if (isUnknown) return { word: "UNKNOWN", tone: "warn" };
  if (state !== "online") return { word: state.toUpperCase(), tone: status };
  const isSilent = problems.some((each) => each.code === "primary-silent" && each.member === member);
  if (isSilent || manager.state === "stopped") return { word: "SILENT", tone: "warn" };
  if (dataserver.state === "stopped") return { word: "STOPPED", tone: "critical" };
  return dataserver.state === "unknown" ? { word: "NO ANSWER", tone: "warn" } : { word: "ONLINE", tone: status };
}

export function listMemberFigures(datasource: DatasourceStatus, status: Status): [string, string][] {
  const { member, role, latencyMs, position, connections, dataserver, manager, sinceWallMs, endpoint } = datasource;
  const { lease, wallMs } = status;
  const figures: [string, string][] = [
    ["Sessions", `${connections.active} open`],
    ["In this state for", formatDurationInAnyUnit(Math.max(0, wallMs - sinceWallMs))],
    [
      ENGINES[dataserver.engine as EngineName]?.title,
      dataserver.state === "online" ? dataserver.version : SERVER_STATE_TEXTS[dataserver.state],
    ],
    ["Position", position ? formatPosition(position) : "unknown"],
  ];
  if (endpoint) figures.push(["Address", hostAndPort(endpoint.host, endpoint.port)]);
  if (manager.state === "stopped") figures.unshift(["Agent", "not reporting"]);
  else if (manager.version !== undefined) figures.splice(3, 0, ["Agent", manager.version]);
  if (role === "replica") figures.unshift(["Lag", latencyMs === null ? "unknown" : formatDurationInAnyUnit(latencyMs)]);
  if (lease?.member === member) figures.unshift(["Lease", leaseText(lease)]);
  // "In this state for" refers to the stored state, so it is hidden when the card shows another state, such as STOPPED
  // or SILENT.
  const isAsStored = describeMemberState(datasource, status).word === datasource.state.toUpperCase();
  return figures.filter(([name]) => isAsStored || name !== "In this state for");
}

const SERVER_STATE_TEXTS = { stopped: "stopped", unknown: "does not answer" };

/** Formats a position as the engine's administrators write it. Only PostgreSQL has LSNs. */
function formatPosition(position: Position): string {
  return getLogUnit(position.engine) === "bytes" ? position.lsn : `transaction ${positionNumber(position)}`;
}

function leaseText({ leftMs }: NonNullable<Status["lease"]>): string {
  if (leftMs === null) return "has no end";
  return leftMs === 0 ? "over" : `${(leftMs / 1_000).toFixed(1)} s left`;
}

/**
 * Texts for the reasons that were added in later releases. They arrive in `cause`, while `reason` holds only an older,
 * less exact substitute.
 */
const NEWER_CAUSE_TEXTS: Record<string, string> = {
  "not-replicating": "gets nothing from the primary",
  "log-removed": "the primary has deleted the changes that it needs",
};

/** Describes why a member is in its state, or returns null if there is no reason. */
export function describeReason({ reason, cause }: DatasourceStatus): string | null {
  if (Object.hasOwn(NEWER_CAUSE_TEXTS, cause)) return NEWER_CAUSE_TEXTS[cause] ?? null;
  switch (reason.kind) {
    case "none":
      return null;
    case "dataserver-stopped":
      return "its server is stopped";
    case "manager-stopped":
      return "its agent is not reporting";
    case "manually-failed":
      return "an operator has failed it";
    case "manually-shunned":
      return "an operator has shunned it";
    case "failed-over-to":
      return `${reason.to} took over`;
    case "diverged":
      return "holds writes that the primary lacks";
    case "needs-provision":
      return "its rebuild has failed";
    case "identity-forked":
      return "two agents report as this member";
    case "log-lost":
      return "its log has gone backwards";
    case "failsafe-shun":
      return "its lease ran out";
    case "failover-aborted":
      return "no member could take over from it";
  }
}
