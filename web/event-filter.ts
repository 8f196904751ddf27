/** Which events a visitor chooses to see. */
import type { EventLine } from "#shared/protocol/api.ts";
import { particularsOf } from "../cli/render/events.ts";

/** By the kinds of events. */
export const TOPICS: Record<string, RegExp> = {
  Everything: /(?:)/,
  "The primary":
    /^(?:failover|switch|candidate|epoch|primary|reign|positions|members-awaited|read-quorum|tail|possible-loss|prior-primary|promise|suspicion)/,
  "States of members": /^(?:datasource-changed|recovery|role|agent|identity|log|replicator|member-strayed|founded)/,
  Durability: /^(?:sync|durability|condition|commits-unprotected)/,
  "What operators did":
    /^(?:operator|policy|setting|member-(?:added|changed|removed)|router|token|webhook|dataservice|forbidden)/,
};

export interface EventFilter {
  topic: string;
  /** Empty for all. */
  member: string;
  /** What the line must contain. */
  text: string;
}

/** The events that match, with their particulars in one line; the newest first. */
export function matching(events: readonly EventLine[], { topic, member, text }: EventFilter) {
  const wanted = text.trim().toLowerCase();
  return events
    .filter(({ kind }) => TOPICS[topic]?.test(kind))
    .map((event) => ({ event, particulars: particularsOf(event).join(" ") }))
    .filter(({ event: { kind }, particulars }) => `${kind} ${particulars}`.toLowerCase().includes(wanted))
    .filter(({ particulars }) => member === "" || isAbout(member, particulars))
    .toReversed();
}

/** Names are compared whole: `db1` is not `db1.example.com`. */
function isAbout(member: string, particulars: string): boolean {
  return [...particulars.matchAll(/[\w-]+(?:\.[\w-]+)*/g)].some(([name]) => name === member);
}
