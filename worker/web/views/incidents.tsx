/** The views of incidents, which are periods without writes. The coordinator provides their texts. */
import { formatUtcDateTime } from "#shared/domain/utc.ts";
import {
  formatAvailability,
  LOSS_LABELS,
  formatOutage,
  buildIncidentSections,
  formatStepTime,
  formatIncidentTitle,
} from "#shared/protocol/incident-text.ts";
import type { Incident, IncidentLine, Incidents as Listed } from "#shared/protocol/incidents.ts";
import { formatClock } from "../format.ts";
import type { ResourceSource } from "../resource.ts";
import { Panel, Table } from "./panel.tsx";
import { Sentence } from "./problems.tsx";

export function LastIncident({ source, last }: { source: ResourceSource; last: IncidentLine | null }) {
  if (!last) return null;
  return (
    <section aria-label="The last incident" class="card">
      <p class="summary">
        <a href={`#${source.service}/incidents/${last.id}`}>The last incident</a>: {formatIncidentTitle(last)}. No
        writes for <b>{formatOutage(last)}</b>, from {formatUtcDateTime(last.fromWallMs)} UTC.
      </p>
      <p class="soft">
        {last.cause.text}. <Sentence text={last.loss.text} />
      </p>
    </section>
  );
}

export function Incidents({ source, id }: { source: ResourceSource; id: number }) {
  const row = (each: IncidentLine) => ({
    key: each.id,
    cells: [
      <a href={`#${source.service}/incidents/${each.id}`}>
        {each.id}: {formatIncidentTitle(each)}
      </a>,
      formatOutage(each),
      <b class={each.loss.verdict === "none" ? "" : "trouble"}>{LOSS_LABELS[each.loss.verdict]}</b>,
      formatClock(each.fromWallMs),
      each.cause.text,
    ],
  });
  const list = (all: Listed) => (
    <>
      <p>{formatAvailability(all)}</p>
      <Table heads={["Incident", "No writes", "Lost", "Began", "Cause"]} rows={all.incidents.map(row)} />
    </>
  );
  return (
    <>
      {id > 0 ? (
        <Panel key={id} title={`Incident ${id}`} source={source} path={`incidents/${id}`} show={renderReport} />
      ) : null}
      <Panel key="all" title="Times without writes" source={source} path="incidents" show={list} />
    </>
  );
}

/** Renders an incident's report. In the timeline, each step's bar lasts until the next step. */
function renderReport(incident: Incident) {
  const { timeline, durationMs, fromWallMs, isAtMost } = incident;
  const percent = (ms: number): string => `${(ms / Math.max(1, durationMs)) * 100}%`;
  return (
    <>
      <p class="summary">
        No writes for <b>{formatOutage(incident)}</b>, from {formatUtcDateTime(fromWallMs)} UTC:{" "}
        {formatIncidentTitle(incident)}.
      </p>
      <dl class="report">
        {buildIncidentSections(incident).map(([title, lines]) => (
          <div key={title}>
            <dt>{title}</dt>
            <dd>
              {lines.map((line) => (
                <p key={line}>
                  <Sentence text={line} />
                </p>
              ))}
            </dd>
          </div>
        ))}
      </dl>
      <ol class="steps">
        {timeline.map(({ atMs, text }, index) => (
          <li key={index}>
            <span class="at">{formatStepTime(incident, atMs)}</span>
            <span>{text}</span>
            <span class="track" aria-hidden="true">
              <span
                class={isAtMost && index === 0 ? "bar unknown" : "bar"}
                style={{ left: percent(atMs), width: percent((timeline[index + 1]?.atMs ?? durationMs) - atMs) }}
              />
            </span>
          </li>
        ))}
      </ol>
    </>
  );
}
