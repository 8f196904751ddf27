/** A problem that an engine reports about its server. */
import { MOST_TROUBLES, type Trouble } from "#shared/domain/messages.ts";

/** Cuts `detail` to its limit, because a poll with a longer one would be refused as a whole. */
export function troubleOf(code: string, detail: string): Trouble {
  return { code, detail: detail.slice(0, MOST_TROUBLES.detail) };
}

/** A delayed replica turns to another upstream only after its delay. */
export const AWAITS_ITS_DELAY = troubleOf(
  "not-streaming",
  "it is a delayed replica, and first applies what it has received",
);
