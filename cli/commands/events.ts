import type { EventLine } from "#shared/protocol/api.ts";
import { followEvents } from "#shared/protocol/follow-events.ts";
import { eventLogOf } from "../event-stream.ts";
import { withProgress } from "../progress.ts";
import { renderEvent } from "../render/events.ts";
import { clientOf, serviceOf, writeJson, type Session } from "../session.ts";
import { ORDINARY, type CommandSpec } from "./command.ts";
import { expectNoOperands, optionText, parseValue } from "./operands.ts";

/** Shows the event log. */
export const EVENTS: CommandSpec = {
  ...ORDINARY,
  name: "events",
  summary: "show what happened and why, oldest first",
  details: [
    "One line an event: number, time, kind, then the particulars as key=value in order. With --json: one event a line.",
  ],
  example: "events --after 120 --follow",
  options: [
    { flags: "--after <n>", summary: "only the events after number n (default 0)" },
    { flags: "--follow", summary: "go on with new events as they happen, until Ctrl-C" },
  ],
  run: async (call, session) => {
    expectNoOperands(call, EVENTS);
    const after = parseValue("count", optionText(call, "after") ?? "0", "--after");
    const reached = await printAll(session, after);
    if (call.options["follow"]) await follow(session, reached);
  },
};

/** Prints all events after `from`, page by page. Returns the number of the last one printed. */
async function printAll(session: Session, from: number): Promise<number> {
  let reached = from;
  for (;;) {
    const page = clientOf(session).events(serviceOf(session), reached);
    const { events, last } = await withProgress(session, "asking the coordinator", page);
    print(session, events);
    reached = events.at(-1)?.id ?? reached;
    // No event has the number that was asked for yet: what comes next is wanted all the same.
    if (events.length === 0 || reached >= last) return Math.min(reached, last);
  }
}

/** A coordinator that is away for a while has its events afterwards. */
async function follow(session: Session, from: number): Promise<void> {
  try {
    for await (const events of followEvents(eventLogOf(session), from)) print(session, events);
  } catch (error) {
    if (!session.signal.aborted) throw error;
  }
}

function print(session: Session, events: readonly EventLine[]): void {
  for (const event of events) {
    if (session.json) writeJson(session, event);
    else session.screen.write(`${renderEvent(event)}\n`);
  }
}
