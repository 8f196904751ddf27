/** The times without writes, in the coordinator's words. */
import { utcDateAndTime } from "#shared/domain/utc.ts";
import {
  availabilityText,
  LOSS_WORDS,
  outageText,
  sectionsOf,
  stepTime,
  titleOf,
} from "#shared/protocol/incident-text.ts";
import type { Incident, Incidents as Listed } from "#shared/protocol/incidents.ts";
import { type Source, useResource } from "../resource.ts";
import { Panel, Table } from "./panel.tsx";
import { Sentence } from "./problems.tsx";

export function LastIncident({ source }: { source: Source }) {
  const last = useResource<{ incident: Incident | null }>(source, "last-incident", 2_000).value?.incident;
  if (!last) return null;
  return (
    <section aria-label="The last incident" class="card">
      <p class="summary">
        <a href={`#${source.service}/incidents/${last.id}`}>The last incident</a>: {titleOf(last)}. No writes for{" "}
        <b>{outageText(last)}</b>, from {utcDateAndTime(last.fromWallMs)} UTC.
      </p>
      <p class="soft">
        {last.cause.text}. <span class={last.loss.window ? "trouble" : ""}>{last.loss.text}</span>
      </p>
    </section>
  );
}

export function Incidents({ source, id }: { source: Source; id: number }) {
  const list = (all: Listed) => (
    <>
      <p>{availabilityText(all)}</p>
      {all.incidents.length === 0 ? null : (
        <Table heads={["Incident", "Began (UTC)", "No writes", "Lost", "Cause"]}>
          {all.incidents.map((each) => (
            <tr key={each.id}>
              <td>
                <a href={`#${source.service}/incidents/${each.id}`}>
                  {each.id}: {titleOf(each)}
                </a>
              </td>
              <td>{utcDateAndTime(each.fromWallMs)}</td>
              <td>{outageText(each)}</td>
              <td class={each.loss.window ? "trouble" : ""}>{LOSS_WORDS[each.loss.verdict]}</td>
              <td>{each.cause.text}</td>
            </tr>
          ))}
        </Table>
      )}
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

/** Each step lasts until the next one. */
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
