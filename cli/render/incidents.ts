/** Renders incidents as plain text that can be pasted into a post-mortem. Times are in UTC. */
import { formatUtcDateTime } from "#shared/domain/utc.ts";
import {
  formatAvailability,
  LOSS_LABELS,
  formatOutage,
  buildIncidentSections,
  formatStepTime,
  formatIncidentTitle,
} from "#shared/protocol/incident-text.ts";
import type { Incident, Incidents } from "#shared/protocol/incidents.ts";
import { formatTable, hangingIndent } from "./columns.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

const [WIDTH, LABEL_WIDTH] = [100, 12];

export function renderIncidents(all: Incidents): string {
  const summary = formatAvailability(all).split(/(?<=\.) /);
  if (all.incidents.length === 0) return joinLines(["No incident is recorded.", ...summary]);
  const head = ["N", "BEGAN (UTC)", "NO WRITES", "LOST", "WHAT", "CAUSE"];
  const rows = all.incidents
    .toReversed()
    .map((each) => [
      String(each.id),
      formatUtcDateTime(each.fromWallMs),
      formatOutage(each),
      LOSS_LABELS[each.loss.verdict],
      formatIncidentTitle(each),
      each.isPlanned ? "planned" : each.cause.text,
    ]);
  return joinLines([...formatTable([head, ...rows]), "", ...summary]);
}

export function renderIncident(incident: Incident, service: string): string {
  const { id, isPlanned, fromWallMs, toWallMs, timeline } = incident;
  const end = toWallMs === null ? "" : ` to ${formatUtcDateTime(toWallMs)}`;
  const outage = `${formatOutage(incident)}, from ${formatUtcDateTime(fromWallMs)}${end} UTC`;
  return joinLines([
    `Incident ${id} of ${service}: ${formatIncidentTitle(incident)} (${isPlanned ? "planned" : "unplanned"})`,
    "",
    ...labelled("No writes", [outage]),
    ...buildIncidentSections(incident).flatMap(([title, lines]) => labelled(title, lines)),
    "",
    ...timeline.flatMap(({ atMs, text }) => labelled(formatStepTime(incident, atMs), [text])),
  ]);
}

function labelled(label: string, texts: string[]): string[] {
  return hangingIndent(label, texts, LABEL_WIDTH, WIDTH);
}

function joinLines(lines: string[]): string {
  return lines.map((line) => `${sanitize(line).trimEnd()}\n`).join("");
}
