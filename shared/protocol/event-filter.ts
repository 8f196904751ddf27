/** Which events a person asks for, in the console and on the page. */
import type { EventLine } from "./api.ts";

export const TOPICS = ["primary", "members", "durability", "problems", "operators", "coordinator", "watch"] as const;
export type Topic = (typeof TOPICS)[number];

/** What is left out does not restrict. */
export interface EventFilter {
  sinceWallMs?: number | undefined;
  untilWallMs?: number | undefined;
  /** An event passes if it names one of these hosts. */
  members?: readonly string[] | undefined;
  /** Topics, kinds, or the first words of kinds: `failover` stands for `failover-started` too. */
  kinds?: readonly string[] | undefined;
  /** A token's label or id, or `admin`. */
  by?: string | undefined;
  withoutInternal?: boolean | undefined;
}

/** The label in `operator:ID:LABEL`, or else what there is. */
export function personOf(by: string): string {
  const [kind, id, label] = by.split(":");
  return label ?? (id === undefined ? by : `${kind} ${id}`);
}

export function passes(event: EventLine, filter: EventFilter): boolean {
  const { wallMs, kind, topic, data, isInternal } = event;
  const { sinceWallMs = wallMs, untilWallMs = wallMs, members = [], kinds = [], by } = filter;
  const asker = typeof data["by"] === "string" ? data["by"].toLowerCase().split(":") : [];
  return (
    wallMs >= sinceWallMs &&
    wallMs <= untilWallMs &&
    !(isInternal && filter.withoutInternal) &&
    (members.length === 0 || members.some((member) => mentions(data, member))) &&
    (kinds.length === 0 || kinds.some((each) => each === topic || `${kind}-`.startsWith(`${each}-`))) &&
    (by === undefined || asker.includes(by.normalize("NFC").toLowerCase()))
  );
}

/** Names are compared whole: `db1` is not `db1.example.com`. */
function mentions(value: unknown, name: string): boolean {
  return typeof value === "object" && value !== null
    ? Object.values(value).some((each) => mentions(each, name))
    : value === name;
}
