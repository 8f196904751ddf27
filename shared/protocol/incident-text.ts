/** Formats incidents as text, for the console, the status page and chat messages. */
import { formatDurationInTwoUnits } from "../domain/durations.ts";
import { formatUtcDateTime } from "../domain/utc.ts";
import type { Incident, IncidentLine, Incidents } from "./incidents.ts";

export const LOSS_LABELS: Record<IncidentLine["loss"]["verdict"], string> = {
  none: "nothing",
  unknown: "not known yet",
  possible: "IN DOUBT",
  certain: "WRITES",
};

export function formatOutage({ durationMs, isAtMost, toWallMs }: IncidentLine): string {
  return `${isAtMost ? "up to " : ""}${formatDurationInTwoUnits(durationMs)}${toWallMs === null ? " so far" : ""}`;
}

/** `06:14:43.9`, in UTC. */
export function formatStepTime({ fromWallMs }: IncidentLine, atMs: number): string {
  return new Date(fromWallMs + atMs).toISOString().slice(11, 21);
}

export function formatIncidentTitle({ kind, cause, oldPrimary, newPrimary }: IncidentLine): string {
  if (cause.code === "switch-of-upgrade")
    return `upgrade of ${oldPrimary}${[null, oldPrimary].includes(newPrimary) ? "" : ", undone"}`;
  if (kind === "interruption") return `interruption on ${oldPrimary}`;
  // In MAINTENANCE, or without a candidate, no failover is under way.
  if (kind === "failover" && newPrimary === null) return `no primary since ${oldPrimary}`;
  if (newPrimary === oldPrimary) return kind === "switch" ? "switch, rolled back" : `restart of ${oldPrimary}`;
  return `${kind} from ${oldPrimary}${newPrimary === null ? "" : ` to ${newPrimary}`}`;
}

/** The sections of an incident report, without the empty ones. */
export function buildIncidentSections({
  cause,
  evidence,
  loss,
  sessions,
  unknowns,
  todo,
}: Incident): [title: string, lines: string[]][] {
  const all: [string, string[]][] = [
    ["Cause", [`${cause.text}.`, ...evidence]],
    ["Data", [loss.text]],
    ["Sessions", [sessions]],
    ["Not known", unknowns],
    ["Left to do", todo.length > 0 ? todo : ["Nothing."]],
  ];
  return all.filter(([, lines]) => lines.length > 0);
}

export function formatAvailability({ availability, incidents, resolutionMs }: Incidents): string {
  if (!availability) return "Incidents are recorded once Interrex manages a primary.";
  const { percent, fromWallMs, plannedMs, unplannedMs, unobservedMs } = availability;
  const unobservedNote =
    unobservedMs > 0 ? ` Not observed, and not counted as available: ${formatDurationInTwoUnits(unobservedMs)}.` : "";
  const upperBounds = incidents.filter(({ isAtMost, toWallMs }) => isAtMost && (toWallMs ?? Infinity) > fromWallMs);
  const format = (ms: number, isPlanned: boolean): string =>
    `${upperBounds.some((each) => each.isPlanned === isPlanned) ? "up to " : ""}${formatDurationInTwoUnits(ms)}`;
  const resolutionNote = resolutionMs
    ? ` The agents poll rarely, so pauses of up to ${formatDurationInTwoUnits(resolutionMs)} can be missing.`
    : "";
  const share = `${(upperBounds.length > 0 || unobservedMs > 0) && !resolutionMs ? "at least " : ""}${percent} %`;
  return `Available for writes since ${formatUtcDateTime(fromWallMs)} UTC: ${share}. ${unobservedMs > 0 || resolutionMs ? "In incidents" : "Without writes"}: ${format(unplannedMs, false)} unplanned, ${format(plannedMs, true)} planned.${unobservedNote}${resolutionNote}`;
}
