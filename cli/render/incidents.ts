/** Renders incidents as plain text that can be pasted into a post-mortem. Times are in UTC. */
import { utcDateAndTime } from "#shared/domain/utc.ts";
import {
  availabilityText,
  LOSS_WORDS,
  outageText,
  sectionsOf,
  stepTime,
  titleOf,
} from "#shared/protocol/incident-text.ts";
import type { Incident, Incidents } from "#shared/protocol/incidents.ts";
import { formatTable, hangingIndent } from "./columns.ts";
import { plain } from "./text.ts";

const [WIDTH, LABEL] = [100, 12];

export function renderIncidents(all: Incidents): string {
  const summary = availabilityText(all).split(/(?<=\.) /);
  if (all.incidents.length === 0) return textOf(["No incident is recorded.", ...summary]);
  const head = ["N", "BEGAN (UTC)", "NO WRITES", "LOST", "WHAT", "CAUSE"];
  const rows = all.incidents
    .toReversed()
    .map((each) => [
      String(each.id),
      utcDateAndTime(each.fromWallMs),
      outageText(each),
      LOSS_WORDS[each.loss.verdict],
      titleOf(each),
      each.isPlanned ? "planned" : each.cause.text,
    ]);
  return textOf([...formatTable([head, ...rows]), "", ...summary]);
}

export function renderIncident(incident: Incident, service: string): string {
  const { id, isPlanned, fromWallMs, toWallMs, timeline } = incident;
  const end = toWallMs === null ? "" : ` to ${utcDateAndTime(toWallMs)}`;
  const outage = `${outageText(incident)}, from ${utcDateAndTime(fromWallMs)}${end} UTC`;
  return textOf([
    `Incident ${id} of ${service}: ${titleOf(incident)} (${isPlanned ? "planned" : "unplanned"})`,
    "",
    ...labelled("No writes", [outage]),
    ...sectionsOf(incident).flatMap(([title, lines]) => labelled(title, lines)),
    "",
    ...timeline.flatMap(({ atMs, text }) => labelled(stepTime(incident, atMs), [text])),
  ]);
}

function labelled(label: string, texts: string[]): string[] {
  return hangingIndent(label, texts, LABEL, WIDTH);
}

function textOf(lines: string[]): string {
  return lines.map((line) => `${plain(line).trimEnd()}\n`).join("");
}
