/** The event log, with filters. */
import { useMemo, useState } from "hono/jsx/dom";
import type { EventLine } from "#shared/protocol/api.ts";
import { type EventFilter, matchesEventFilter, formatRequester, type Topic } from "#shared/protocol/event-filter.ts";
import { formatExactClock } from "../format.ts";
import { Sentence } from "./problems.tsx";
import { formatEventData } from "#shared/protocol/event-data.ts";

/** This many lines are shown at first, and added by each "Show more". */
const LINES = 30;

const TOPICS: Record<Topic, string> = {
  watch: "Losses while watching",
  primary: "The primary",
  members: "States of members",
  durability: "Durability",
  problems: "Problems",
  operators: "What operators did",
  coordinator: "The coordinator",
};
const AGES = { "900000": "Last 15 minutes", "3600000": "Last hour", "86400000": "Last 24 hours" };

interface EventsProps {
  events: EventLine[];
  members: string[];
  /** Null when there are no older events. */
  loadOlder: (() => void) | null;
}

export function Events({ events, members, loadOlder }: EventsProps) {
  const [topic, setTopic] = useState("");
  const [member, setMember] = useState("");
  const [text, setText] = useState("");
  const [lines, setLines] = useState(LINES);
  const [age, setAge] = useState("");
  const [by, setBy] = useState("");
  const [isDetailed, setDetailed] = useState(false);
  const found = useMemo(() => {
    const filter: EventFilter = {
      kinds: topic === "" ? [] : [topic],
      members: member === "" ? [] : [member],
      sinceWallMs: age === "" ? undefined : Date.now() - Number(age),
      by: by || undefined,
      withoutInternal: !isDetailed,
    };
    const wanted = text.trim().toLowerCase();
    const hasText = (event: EventLine) => `${event.text} ${formatRawEvent(event)}`.toLowerCase().includes(wanted);
    return events
      .filter((event) => matchesEventFilter(event, filter) && (wanted === "" || hasText(event)))
      .toReversed();
  }, [events, topic, member, age, by, isDetailed, text]);
  const requesters = events.flatMap(({ data }) => (typeof data["by"] === "string" ? [data["by"]] : []));
  const people = Object.fromEntries(
    requesters.map((requester) => [requester.split(":").at(-1), formatRequester(requester)]),
  );
  return (
    <section aria-labelledby="events">
      <h2 id="events">Events</h2>
      <div class="card">
        <div class="filters">
          <Choice name="Topic" options={TOPICS} value={topic} choose={setTopic} />
          <Choice
            name="Member"
            options={Object.fromEntries(members.map((name) => [name, name]))}
            value={member}
            choose={setMember}
          />
          <Choice name="Time" options={AGES} value={age} choose={setAge} />
          <Choice name="Person" options={people} value={by} choose={setBy} />
          <label class="search">
            Search
            <input
              type="search"
              value={text}
              onInput={(event: Event) => setText((event.target as HTMLInputElement).value)}
            />
          </label>
          <label class="toggle">
            <input type="checkbox" checked={isDetailed} onChange={() => setDetailed(!isDetailed)} />
            Internal events and details
          </label>
        </div>
        {found.length === 0 ? <p class="soft">No event matches.</p> : null}
        <ol class="events" reversed>
          {found.slice(0, lines).map((event) => (
            <li key={event.id}>
              <time dateTime={new Date(event.wallMs).toISOString()} title={new Date(event.wallMs).toISOString()}>
                {formatExactClock(event.wallMs)}
              </time>
              <p>
                <Sentence text={event.text ?? ""} />
                {isDetailed || event.text === undefined ? <span>{formatRawEvent(event)}</span> : null}
              </p>
            </li>
          ))}
        </ol>
        {found.length > lines ? (
          <button type="button" onClick={() => setLines(lines + LINES)}>
            Show more
          </button>
        ) : loadOlder ? (
          <button type="button" onClick={loadOlder}>
            Load older events
          </button>
        ) : null}
      </div>
    </section>
  );
}

function formatRawEvent(event: EventLine): string {
  return [event.kind, ...formatEventData(event)].join(" ");
}

interface ChoiceProps {
  name: string;
  /** The label of each value. */
  options: Record<string, string>;
  value: string;
  choose: (value: string) => void;
}

function Choice({ name, options, value, choose }: ChoiceProps) {
  return (
    <label>
      {name}
      <select onChange={(event: Event) => choose((event.target as HTMLSelectElement).value)}>
        {[["", "All"], ...Object.entries(options)].map(([option, label]) => (
          <option key={option} value={option} selected={option === value}>
            {label}
          </option>
        ))}
      </select>
    </label>
  );
}
