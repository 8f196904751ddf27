/**
 * A standby can take over with a copy that lacks the last changes, and its state then replaces the other coordinator's.
 * Before that, the other hands over what operators had changed there. Spec: STANDBY-6
 */
import { MAX_OWN_CHANGES, type OwnChanges } from "#shared/protocol/copies.ts";
import { eventText, type LoggedEvent } from "./events.ts";

/** These name a person too, but change nothing. */
const NO_CHANGES: ReadonlySet<LoggedEvent["kind"]> = new Set([
  "operator-refused",
  "coordinator-backed-up",
  "token-revoked",
]);

export function readOwnChanges(sql: SqlStorage): OwnChanges {
  const events = sql
    .exec<{ id: number; wallMs: number; body: string }>(
      "SELECT id, wall_ms AS wallMs, body FROM events WHERE json_extract(body, '$.by') IS NOT NULL ORDER BY id DESC",
    )
    .toArray()
    .map(({ id, wallMs, body }) => ({ id, wallMs, event: JSON.parse(body) as LoggedEvent }));
  return {
    revoked: events
      .flatMap(({ event }) => (event.kind === "token-revoked" ? event.token : []))
      .slice(0, MAX_OWN_CHANGES.revoked),
    others: events
      .filter(({ event }) => !NO_CHANGES.has(event.kind))
      .slice(0, MAX_OWN_CHANGES.others)
      .map(({ id, wallMs, event }) => ({ id, wallMs, text: eventText(event).slice(0, MAX_OWN_CHANGES.text) })),
  };
}

/**
 * Returns an event for each change that this log neither has nor has reported as missing, oldest first. After a takeover
 * both logs use the same ids for different events, so the time must agree too.
 */
export function listUndoneChanges(sql: SqlStorage, { others }: OwnChanges): LoggedEvent[] {
  const isKnown = ({ id, wallMs }: OwnChanges["others"][number]): boolean =>
    sql
      .exec(
        `SELECT 1 FROM events WHERE id = ?1 AND wall_ms = ?2
          UNION ALL SELECT 1 WHERE ?1 < (SELECT min(id) FROM events)
          UNION ALL SELECT 1 FROM events WHERE json_extract(body, '$.madeAs') = ?1 AND json_extract(body, '$.madeWallMs') = ?2
          LIMIT 1`,
        id,
        wallMs,
      )
      .toArray().length > 0;
  return others
    .filter((change) => !isKnown(change))
    .map(({ id, wallMs, text }) => ({ kind: "change-undone" as const, madeAs: id, madeWallMs: wallMs, change: text }))
    .toReversed();
}
