/** Filters the event log, for the console and the status page. */
import type { EventLine } from "./api.ts";

export const TOPICS = ["primary", "members", "durability", "problems", "operators", "coordinator", "watch"] as const;
export type Topic = (typeof TOPICS)[number];

/** An omitted field matches every event. */
export interface EventFilter {
  sinceWallMs?: number | undefined;
  untilWallMs?: number | undefined;
  /** An event matches if it names one of these hosts. */
  members?: readonly string[] | undefined;
  /** Topics, kinds, or the first words of kinds: `failover` also matches `failover-started`. */
  kinds?: readonly string[] | undefined;
  /** A token's label or id, or `admin`. */
  by?: string | undefined;
  withoutInternal?: boolean | undefined;
}

/** The name to show for a requester: the label in `operator:ID:LABEL`, or else the kind and id. */
export function formatRequester(by: string): string {
  const [kind, id, label] = by.split(":");
  return label ?? (id === undefined ? by : `${kind} ${id}`);
}

export function matchesEventFilter(event: EventLine, filter: EventFilter): boolean {
  const { wallMs, kind, topic, data, isInternal } = event;
  const { sinceWallMs = wallMs, untilWallMs = wallMs, members = [], kinds = [], by } = filter;
  const requester = typeof data["by"] === "string" ? data["by"].toLowerCase().split(":") : [];
  return (
    wallMs >= sinceWallMs &&
    wallMs <= untilWallMs &&
    !(isInternal && filter.withoutInternal) &&
    (members.length === 0 || members.some((member) => mentions(data, member))) &&
    (kinds.length === 0 || kinds.some((each) => each === topic || `${kind}-`.startsWith(`${each}-`))) &&
    (by === undefined || requester.includes(by.normalize("NFC").toLowerCase()))
  );
}

/** Whether any value in `value` equals `name`. Only complete names match, so `db1` does not match `db1.example.com`. */
function mentions(value: unknown, name: string): boolean {
  return typeof value === "object" && value !== null
    ? Object.values(value).some((each) => mentions(each, name))
    : value === name;
}
