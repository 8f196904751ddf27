/** The event log, with filters. */
import { useMemo, useState } from "hono/jsx/dom";
import type { EventLine } from "#shared/protocol/api.ts";
import { matching, TOPICS } from "../event-filter.ts";
import { exactClock } from "../format.ts";

/** So many lines are shown at first, and more with each request. */
const LINES = 30;

interface EventsProps {
  events: EventLine[];
  members: string[];
  /** Null when there are none. */
  loadOlder: (() => void) | null;
}

export function Events({ events, members, loadOlder }: EventsProps) {
  const [topic, setTopic] = useState("Everything");
  const [member, setMember] = useState("");
  const [text, setText] = useState("");
  const [lines, setLines] = useState(LINES);
  const found = useMemo(() => matching(events, { topic, member, text }), [events, topic, member, text]);
  return (
    <section aria-labelledby="events">
      <h2 id="events">Events</h2>
      <div class="card">
        <div class="filters">
          <Choice name="Topic" options={Object.keys(TOPICS)} value={topic} choose={setTopic} />
          <Choice name="Member" options={["", ...members]} value={member} choose={setMember} />
          <label class="search">
            Search
            <input
              type="search"
              value={text}
              onInput={(event: Event) => setText((event.target as HTMLInputElement).value)}
            />
          </label>
        </div>
        {found.length === 0 ? <p class="soft">No event matches.</p> : null}
        <ol class="events" reversed>
          {found.slice(0, lines).map(({ event: { id, wallMs, kind }, particulars }) => (
            <li key={id}>
              <time dateTime={new Date(wallMs).toISOString()} title={new Date(wallMs).toISOString()}>
                {exactClock(wallMs)}
              </time>
              <b>{kind}</b>
              <span>{particulars}</span>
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

interface ChoiceProps {
  name: string;
  options: string[];
  value: string;
  choose: (value: string) => void;
}

function Choice({ name, options, value, choose }: ChoiceProps) {
  return (
    <label>
      {name}
      <select onChange={(event: Event) => choose((event.target as HTMLSelectElement).value)}>
        {options.map((option) => (
          <option key={option} value={option} selected={option === value}>
            {option === "" ? "All" : option}
          </option>
        ))}
      </select>
    </label>
  );
}
