/** The views of incidents, which are periods without writes. The coordinator provides their texts. */
import { utcDateAndTime } from "#shared/domain/utc.ts";
import {
  availabilityText,
  LOSS_WORDS,
  outageText,
  sectionsOf,
  stepTime,
  titleOf,
} from "#shared/protocol/incident-text.ts";
import type { Incident, IncidentLine, Incidents as Listed } from "#shared/protocol/incidents.ts";
import { clock } from "../format.ts";
import type { Source } from "../resource.ts";
import { Panel, Table } from "./panel.tsx";
import { Sentence } from "./problems.tsx";

export function LastIncident({ source, last }: { source: Source; last: IncidentLine | null }) {
  if (!last) return null;
  return (
    <section aria-label="The last incident" class="card">
      <p class="summary">
        <a href={`#${source.service}/incidents/${last.id}`}>The last incident</a>: {titleOf(last)}. No writes for{" "}
        <b>{outageText(last)}</b>, from {utcDateAndTime(last.fromWallMs)} UTC.
      </p>
      <p class="soft">
        {last.cause.text}. <Sentence text={last.loss.text} />
      </p>
    </section>
  );
}

export function Incidents({ source, id }: { source: Source; id: number }) {
  const row = (each: IncidentLine) => ({
    key: each.id,
    cells: [
      <a href={`#${source.service}/incidents/${each.id}`}>
        {each.id}: {titleOf(each)}
      </a>,
      outageText(each),
      <b class={each.loss.verdict === "none" ? "" : "trouble"}>{LOSS_WORDS[each.loss.verdict]}</b>,
      clock(each.fromWallMs),
      each.cause.text,
    ],
  });
  const list = (all: Listed) => (
    <>
      <p>{availabilityText(all)}</p>
      <Table heads={["Incident", "No writes", "Lost", "Began", "Cause"]} rows={all.incidents.map(row)} />
    </>
  );
  return (
    <>
      {id > 0 ? (
        <Panel key={id} title={`Incident ${id}`} source={source} path={`incidents/${id}`} show={report} />
      ) : null}
      <Panel key="all" title="Times without writes" source={source} path="incidents" show={list} />
    </>
  );
}

/** Renders an incident's report. In the timeline, each step's bar lasts until the next step. */
function report(incident: Incident) {
  const { timeline, durationMs, fromWallMs, isAtMost } = incident;
  const percent = (ms: number): string => `${(ms / Math.max(1, durationMs)) * 100}%`;
  return (
    <>
      <p class="summary">
        No writes for <b>{outageText(incident)}</b>, from {utcDateAndTime(fromWallMs)} UTC: {titleOf(incident)}.
      </p>
      <dl class="report">
        {sectionsOf(incident).map(([title, lines]) => (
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
            <span class="at">{stepTime(incident, atMs)}</span>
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
