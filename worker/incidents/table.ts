/** The stored incidents, and the times in which the coordinator heard no member. */
import type { IncidentRecord, Span } from "./record.ts";

export const INCIDENTS_KEPT = 1_000;
/** So many of the newest are still corrected. */
export const FOLLOWED = 50;
const GAPS_KEPT = 200;

export class IncidentTable {
  readonly #sql: SqlStorage;

  constructor(sql: SqlStorage) {
    this.#sql = sql;
  }

  /** The newest first. */
  list(limit = INCIDENTS_KEPT, upTo = Number.MAX_SAFE_INTEGER): IncidentRecord[] {
    const rows = this.#sql.exec<{ body: string }>(
      "SELECT body FROM incidents WHERE id <= ? ORDER BY id DESC LIMIT ?",
      upTo,
      limit,
    );
    return rows.toArray().map(({ body }) => JSON.parse(body) as IncidentRecord);
  }

  /** By `event_id` a standby gets only those that may have changed. */
  save(record: IncidentRecord): void {
    const insert =
      "INSERT OR REPLACE INTO incidents (id, body, event_id) SELECT ?, ?, coalesce(max(id), 0) FROM events";
    this.#sql.exec(insert, record.id, JSON.stringify(record));
    this.#sql.exec("DELETE FROM incidents WHERE id <= ?", record.id - INCIDENTS_KEPT);
  }

  /** The oldest first. That one ends when the recording began, as far as it is kept. */
  gaps(): Span[] {
    const select = "SELECT from_wall_ms AS fromWallMs, to_wall_ms AS toWallMs FROM unobserved ORDER BY n";
    return this.#sql.exec<Pick<Span, keyof Span>>(select).toArray();
  }

  addGap({ fromWallMs, toWallMs }: Span): void {
    this.#sql.exec("INSERT INTO unobserved (from_wall_ms, to_wall_ms) VALUES (?, ?)", fromWallMs, toWallMs);
    this.#sql.exec("DELETE FROM unobserved WHERE n <= (SELECT max(n) FROM unobserved) - ?", GAPS_KEPT);
  }
}
