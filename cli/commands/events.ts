import type { EventLine } from "#shared/protocol/api.ts";
import { followEvents } from "#shared/protocol/follow-events.ts";
import { type EventFilter, matchesEventFilter, TOPICS } from "#shared/protocol/event-filter.ts";
import { createEventLog } from "../event-stream.ts";
import { withProgress } from "../progress.ts";
import { renderEvent, renderSentence } from "../render/events.ts";
import { formatLogTime } from "../render/text.ts";
import { getClient, requireService, writeJson, type Session } from "../session.ts";
import { COMMAND_DEFAULTS, type CommandSpec, type CommandCall } from "./command.ts";
import { expectNoOperands, optionText, optionTime, parseValue, parseNames } from "./operands.ts";
import { failure } from "../failure.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/** Shows the event log. */
export const EVENTS: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "events",
  summary: "show what happened and why, oldest first",
  details: [
    "On a terminal each event is a sentence, and the steps of the protocol are left out.",
    "In a pipe or file all events are printed: number, time, kind, then key=value. With --json: one event a line.",
    "--since and --until take an age (15min) or a time (03:00, '2026-12-27 03:00 CET'), in UTC unless it names a zone.",
    "They take the times that `ls`, `events`, `backups` and the status page print. 23:50 is the last 23:50 that has passed.",
  ],
  example: "events --since 2h --member db1 --kind failover",
  options: [
    { flags: "--since <time>", summary: "only events from then on" },
    { flags: "--until <time>", summary: "only events up to then" },
    { flags: "--member <names>", summary: "only events about these hosts, separated by commas" },
    { flags: "--kind <kinds>", summary: `only these kinds, their first words, or topics: ${TOPICS.join(", ")}` },
    { flags: "--by <person>", summary: "only what was done with the token of this label or id, or by admin" },
    { flags: "--all", summary: "with sentences: also the steps of the protocol" },
    { flags: "--format <word>", summary: "text for sentences, or raw for key=value, wherever the output goes" },
    { flags: "--after <n>", summary: "only the events after number n (default 0)" },
    { flags: "--follow", summary: "continue with new events as they happen, until Ctrl-C" },
  ],
  run: async (call, session) => {
    expectQuotedTimes(call);
    expectNoOperands(call, EVENTS);
    const after = parseValue("count", optionText(call, "after") ?? "0", "--after");
    const unmatched = buildNameFilters(call);
    const printMatching = createPrinter(call, session);
    const print: Printer = (events) => {
      for (const [name, filter] of unmatched)
        if (events.some((event) => matchesEventFilter(event, filter))) unmatched.delete(name);
      return printMatching(events);
    };
    const { reached, count } = await printAll(session, after, print);
    if (call.options["follow"]) await follow(session, reached, printMatching);
    else if (session.screen.isTerminal && !session.json) {
      if (count === 0) session.screen.note("No event matches.\n");
      for (const name of unmatched.keys())
        session.screen.note(`The log has nothing for ${name}: check the spelling.\n`);
    }
  },
};

/**
 * Returns a separate filter for each value of `--by`, `--member` and `--kind`. The command reports values that match no
 * event, so that a typo does not look as if nothing had happened.
 */
function buildNameFilters(call: CommandCall): Map<string, EventFilter> {
  const by = optionText(call, "by");
  const names = new Map<string, EventFilter>(by === undefined ? [] : [[`--by ${sanitize(by)}`, { by }]]);
  for (const member of parseMembers(call)) names.set(`--member ${member}`, { members: [member] });
  for (const kind of parseKinds(call)) if (!isTopic(kind)) names.set(`--kind ${sanitize(kind)}`, { kinds: [kind] });
  return names;
}

function parseMembers(call: CommandCall): readonly string[] {
  return parseNames(optionText(call, "member"), "a name in --member");
}

function parseKinds(call: CommandCall): string[] {
  return parseValue("list", optionText(call, "kind")?.toLowerCase() ?? "", "--kind");
}

function isTopic(kind: string): boolean {
  return TOPICS.some((topic) => topic === kind);
}

/** Prints the events that match the options, and returns how many. */
type Printer = (events: readonly EventLine[]) => number;

function createPrinter(call: CommandCall, session: Session): Printer {
  const format = optionText(call, "format")?.toLowerCase() ?? (session.screen.isTerminal ? "text" : "raw");
  if (format !== "text" && format !== "raw") throw failure("usage", `--format is '${format}'`, "give text or raw");
  const isText = format === "text" && !session.json;
  const kinds = parseKinds(call);
  // A kind that is named explicitly is shown even if it is internal.
  const isNamed = !kinds.every(isTopic);
  const filter = {
    ...parsePeriod(call, session),
    members: parseMembers(call),
    kinds,
    by: optionText(call, "by"),
    withoutInternal: isText && !isNamed && call.options["all"] !== true,
  };
  return (events) => {
    const matching = events.filter((event) => matchesEventFilter(event, filter));
    for (const event of matching) {
      if (session.json) writeJson(session, event);
      else session.screen.write(`${isText ? renderSentence(event) : renderEvent(event)}\n`);
    }
    return matching.length;
  };
}

function expectQuotedTimes(call: CommandCall): void {
  const [extra] = call.operands;
  if (extra === undefined || (optionText(call, "since") ?? optionText(call, "until")) === undefined) return;
  throw failure(
    "usage",
    `'${extra}' is not understood after 'events'`,
    "put a time that has spaces in quotes: --since '2026-12-27 03:00'",
  );
}

const HALF_A_DAY_MS = 43_200_000;

/**
 * Parses `--since` and `--until`. An `--until` without a date is the first such time after `--since`. Without
 * `--since`, it is the occurrence nearest to now.
 */
function parsePeriod(call: CommandCall, session: Session): Pick<EventFilter, "sinceWallMs" | "untilWallMs"> {
  const nowMs = Date.now();
  const since = optionTime(call, "since", { nowMs });
  const until = optionTime(call, "until", { nowMs, notBeforeMs: since ?? nowMs - HALF_A_DAY_MS });
  if (since !== undefined && until !== undefined && until < since && !session.json)
    session.screen.note(`--until is before --since: ${formatLogTime(until)} and ${formatLogTime(since)}.\n`);
  return { sinceWallMs: since, untilWallMs: until };
}

/** Reads all events after `from`, page by page. `reached` is the number of the last one. */
async function printAll(session: Session, from: number, print: Printer): Promise<{ reached: number; count: number }> {
  let [reached, count] = [from, 0];
  for (;;) {
    const page = getClient(session).events(requireService(session), reached);
    const { events, last } = await withProgress(session, "asking the coordinator", page);
    count += print(events);
    reached = events.at(-1)?.id ?? reached;
    // `--after` may be beyond the end of the log. `reached` is capped, so that `--follow` still shows the next event.
    if (events.length === 0 || reached >= last) return { reached: Math.min(reached, last), count };
  }
}

/**
 * Prints new events until Ctrl-C. If the coordinator is unreachable for a while, the missed events follow when it is
 * back.
 */
async function follow(session: Session, from: number, print: Printer): Promise<void> {
  try {
    for await (const events of followEvents(createEventLog(session), from)) print(events);
  } catch (error) {
    if (!session.signal.aborted) throw error;
  }
}
