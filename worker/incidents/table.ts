/** Stores the incidents, and the gaps in observation, in which the coordinator could not tell whether clients could write. */
import type { IncidentRecord, Span } from "./record.ts";

export const INCIDENTS_KEPT = 1_000;
/** This many of the newest incidents are still updated when new facts arrive. */
export const INCIDENTS_TRACKED = 50;
const GAPS_KEPT = 200;

export class IncidentTable {
  readonly #sql: SqlStorage;

  constructor(sql: SqlStorage) {
    this.#sql = sql;
  }

  /** Lists incidents, newest first. */
  list(limit = INCIDENTS_KEPT, upTo = Number.MAX_SAFE_INTEGER): IncidentRecord[] {
    const rows = this.#sql.exec<{ body: string }>(
      "SELECT body FROM incidents WHERE id <= ? ORDER BY id DESC LIMIT ?",
      upTo,
      limit,
    );
    return rows.toArray().map(({ body }) => JSON.parse(body) as IncidentRecord);
  }

  /**
   * Also stores the id of the newest event as `event_id`, so that a standby is sent only the incidents that may have
   * changed.
   */
  save(record: IncidentRecord): void {
    const insert =
      "INSERT OR REPLACE INTO incidents (id, body, event_id) SELECT ?, ?, coalesce(max(id), 0) FROM events";
    this.#sql.exec(insert, record.id, JSON.stringify(record));
    this.#sql.exec("DELETE FROM incidents WHERE id <= ?", record.id - INCIDENTS_KEPT);
  }

  /**
   * Lists the gaps in observation, oldest first. The first entry is special: its end marks where the
   * stored history begins.
   */
  gaps(): Span[] {
    const select = "SELECT from_wall_ms AS fromWallMs, to_wall_ms AS toWallMs FROM unobserved ORDER BY n";
    return this.#sql.exec<Pick<Span, keyof Span>>(select).toArray();
  }

  addGap({ fromWallMs, toWallMs }: Span): void {
    this.#sql.exec("INSERT INTO unobserved (from_wall_ms, to_wall_ms) VALUES (?, ?)", fromWallMs, toWallMs);
    this.#sql.exec("DELETE FROM unobserved WHERE n <= (SELECT max(n) FROM unobserved) - ?", GAPS_KEPT);
  }
}
