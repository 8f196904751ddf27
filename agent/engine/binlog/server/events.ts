/**
 * Manages the server's scheduled events. They run only on the primary, because on a replica an administrator's events
 * would write in spite of `read_only`.
 *
 * A replica marks every replicated event as disabled on the replica side, whether or not it is enabled on the primary.
 * So the primary's agent records each status in the replicated table `interrex.events`, and the next primary's agent
 * restores it. A row is valid only for the version of the event that it was recorded from.
 */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import {
  getErrorCode,
  quoteIdentifier,
  isEnabled,
  isServerError,
  quoteString,
  type Row,
  SESSION_SQL,
  columnText,
  type QueryFn,
} from "../connection/connection.ts";
import { runQuery, type Control } from "../control.ts";
import type { Dialect } from "../dialect.ts";
import type { BinlogOptions } from "../options.ts";
import { problemReport } from "../../engine.ts";
import { isOn, readDefaults } from "./defaults.ts";
import { pause } from "../../../os/wait.ts";

const POLL_EVERY_MS = 5_000;
/** An event's `last_altered` has a resolution of one second. */
const SECOND_MS = 1_000;
const MAX_NAMED = 3;
/**
 * Reading the option files spawns a process. It is delayed by this long, so that the clients that waited for the new
 * primary come first.
 */
const CLIENTS_FIRST_MS = 100;
const DEFAULTS_MS = 30_000;
/** A write may wait long for a replica. It ends at the latest when the server stops. */
const WRITE_MS = 3_600_000;
/** The errors for an unknown table, an unknown database, and a missing privilege. */
const NO_RECORD = new Set<unknown>([1_146, 1_049, 1_142]);

/** MariaDB shows the time of the last change in the event's time zone, and MySQL in the session's, which is UTC. */
const ALTERED = "/*M! CONVERT_TZ( */ last_altered /*M! , time_zone, '+00:00') */";
const EVENTS_SQL = `SELECT event_schema AS db, event_name AS name, status AS status, definer AS definer, sql_mode AS mode,
    character_set_client AS client, collation_connection AS collation, CAST(${ALTERED} AS CHAR) AS altered,
    ${ALTERED} = NOW() AS is_fresh, CONVERT_TZ(execute_at, time_zone, '+00:00') <= NOW() AS is_past,
    @@global.event_scheduler AS scheduler
  FROM information_schema.events ORDER BY 1, 2`;
const TABLE_SQL = `CREATE TABLE IF NOT EXISTS interrex.events (db VARCHAR(64) NOT NULL, name VARCHAR(64) NOT NULL,
  altered VARCHAR(32) NOT NULL, status VARCHAR(32) NOT NULL, scheduler VARCHAR(32) NOT NULL, PRIMARY KEY (db, name))
  ENGINE = InnoDB CHARACTER SET utf8mb4 COLLATE utf8mb4_bin`;
const COLUMNS = ["db", "name", "altered", "status", "scheduler"];

/** Stops the event scheduler on a replica. It may be running if an operator started the server. */
export async function stopEventScheduler(control: Control): Promise<void> {
  const [row] = await runQuery(control, "SELECT @@global.event_scheduler AS value");
  if (row?.["value"] === "ON") await runQuery(control, "SET GLOBAL event_scheduler = OFF");
}

/**
 * `configured` is `event_scheduler` in the option files, or null if it is not set. `byDefault` is the engine's default.
 */
interface SchedulerSetting {
  configured: boolean | null;
  byDefault: boolean;
}

export async function schedulerSetting(options: BinlogOptions, dialect: Dialect): Promise<SchedulerSetting> {
  await pause(CLIENTS_FIRST_MS);
  const value = (await readDefaults(options, new Deadline(DEFAULTS_MS), dialect.program.name)).get("event-scheduler");
  return { configured: value === undefined ? null : isOn(value), byDefault: dialect.engine === "mysql" };
}

export class ScheduledEvents {
  readonly #withExtraConnection: Control["withExtraConnection"];
  readonly #onFailure: (error: unknown) => void;
  #pause = new Deadline(0);
  /**
   * A fingerprint of the events when they were last restored and recorded. It starts as the empty list, so nothing is
   * written on a server without events.
   */
  #syncedFingerprint = "[]";
  /**
   * The events that are still marked as disabled on the replica side. They do not run, because it is unknown whether
   * they were enabled on the old primary.
   */
  #undecided: string[] = [];
  #work: Promise<void> = Promise.resolve();
  #jobs = 0;

  constructor(withExtraConnection: Control["withExtraConnection"], onFailure: (error: unknown) => void) {
    this.#withExtraConnection = withExtraConnection;
    this.#onFailure = onFailure;
  }

  get problems(): ProblemReport[] {
    const { length } = this.#undecided;
    if (length === 0) return [];
    const named = this.#undecided.slice(0, MAX_NAMED).join(", ");
    const detail = length > MAX_NAMED ? `${named} and ${length - MAX_NAMED} more` : named;
    return [problemReport("events-disabled", detail)];
  }

  /**
   * Every few seconds, checks whether the events have changed, and updates `interrex.events`. Call this at each probe
   * of a writable server while no task runs. `probeQuery` runs statements that never block. `mayWrite` says whether the
   * agent may write to this server.
   */
  watch(probeQuery: QueryFn, mayWrite: boolean): void {
    if (this.#jobs > 0 || !this.#pause.isExpired) return;
    this.#pause = new Deadline(POLL_EVERY_MS);
    void this.#queue(async () => {
      const events = await probeQuery(EVENTS_SQL).catch(() => null);
      if (events === null) return;
      if (!mayWrite) this.#undecided = listUndecided(events);
      else if (computeFingerprint(events) !== this.#syncedFingerprint)
        await this.#onPrimary((query) => this.#synchronise(query));
    });
  }

  /** Updates `interrex.events` before a switch. Never rejects. */
  record(): Promise<void> {
    return this.#queue(() => this.#onPrimary((query) => this.#synchronise(query)));
  }

  /** Makes a new primary run the events that the old one ran. Never rejects. */
  resume(setting: () => Promise<SchedulerSetting>): Promise<void> {
    this.#syncedFingerprint = "[]";
    this.#undecided = [];
    this.#pause = new Deadline(0);
    return this.#queue(async () => {
      const { configured, byDefault } = await setting();
      await this.#onPrimary(async (query) => {
        const record = await readRecordedEvents(query);
        const events = await this.#restore(query, await query(EVENTS_SQL), record);
        this.#undecided = listUndecided(events);
        const ran = record[0] && record[0]["scheduler"] === "ON";
        if (configured ?? ran ?? byDefault) await query("SET GLOBAL event_scheduler = ON");
      });
    });
  }

  /** Runs `use` only on a writable server. A lost session is not reopened, because a restarted server is a replica. */
  #onPrimary(use: (query: QueryFn) => Promise<void>): Promise<void> {
    return this.#withExtraConnection(async (connection) => {
      if (isEnabled((await connection.queryOne("SELECT @@global.read_only AS value"))["value"])) return;
      await use(async (sql) => {
        if (!connection.isUp) throw new Error("the session was terminated");
        return connection.query(sql, WRITE_MS);
      });
    });
  }

  #queue(job: () => Promise<void>): Promise<void> {
    this.#jobs += 1;
    this.#work = this.#work
      .then(job)
      .catch(this.#onFailure)
      .finally(() => (this.#jobs -= 1));
    return this.#work;
  }

  async #synchronise(query: QueryFn): Promise<void> {
    let events = await query(EVENTS_SQL);
    if (computeFingerprint(events) === this.#syncedFingerprint) return;
    const record = await readRecordedEvents(query);
    events = await this.#restore(query, events, record);
    // An event that was altered in the current second could be altered again without getting a new timestamp, so that
    // second is waited out.
    if (events.some(isFresh)) events = await pause(SECOND_MS).then(() => query(EVENTS_SQL));
    this.#undecided = listUndecided(events);
    const known = events.filter((event) => !isFresh(event) && !isUndecided(event));
    if (formatRows(known).toSorted().join() !== formatRows(record).toSorted().join()) {
      if (record.length === 0) await query(TABLE_SQL);
      await query("START TRANSACTION");
      await query("DELETE FROM interrex.events");
      if (known.length > 0) await query(`INSERT INTO interrex.events VALUES ${formatRows(known).join()}`);
      await query("COMMIT");
    }
    this.#syncedFingerprint = events.some(isFresh) ? "" : computeFingerprint(events);
  }

  /** Gives the events their recorded status, and returns them as they are afterwards. */
  async #restore(query: QueryFn, events: Row[], record: readonly Row[]): Promise<Row[]> {
    const changes = events.flatMap((event) => {
      const row = record.find((each) => ["db", "name", "altered"].every((key) => each[key] === event[key]));
      // An event can be enabled here although it was disabled on the primary: a copy has its source's status, and the
      // scheduler disables an expired event only on its own server.
      if (row?.["status"] === "DISABLED" && event["status"] !== "DISABLED") return [{ event, verb: "DISABLE" }];
      // A one-time event whose time has passed stays disabled, because nobody knows whether it ran.
      const isDue = row?.["status"] === "ENABLED" && isUndecided(event) && Number(event["is_past"]) !== 1;
      return isDue ? [{ event, verb: "ENABLE" }] : [];
    });
    if (changes.length === 0) return events;
    const altered = new Set<string>();
    for (const { event, verb } of changes) {
      try {
        await alterEvent(query, event, verb);
        altered.add(formatKey(event));
      } catch (error) {
        if (!isServerError(error)) throw error;
        this.#onFailure(error);
      }
    }
    const after = await query(EVENTS_SQL);
    // ALTER EVENT has changed the events' timestamps, which invalidates their rows in `interrex.events`. The rows are
    // updated at once, so that the next primary finds valid ones if this server fails now.
    for (const event of after.filter((each) => altered.has(formatKey(each)))) {
      const [time, status] = ["altered", "status"].map((column) => quoteString(columnText(event[column])));
      await query(
        `UPDATE interrex.events SET altered = ${time} WHERE (db, name) = ${formatKey(event)} AND status = ${status}`,
      );
    }
    return after;
  }
}

/**
 * Enables or disables an event. The definer, `sql_mode` and character sets are given explicitly, because `ALTER EVENT`
 * would replace them with those of the session.
 */
async function alterEvent(query: QueryFn, event: Row, verb: string): Promise<void> {
  const [mode, client, collation] = ["mode", "client", "collation"].map((key) => quoteString(columnText(event[key])));
  const [, user = "", host = ""] = /^([^]*)@([^@]*)$/.exec(columnText(event["definer"])) ?? [];
  // A MariaDB role has no host part.
  const definer = host === "" ? quoteName(user) : `${quoteName(user)}@${quoteName(host)}`;
  await query(`SET SESSION sql_mode = ${mode}, character_set_client = ${client}, collation_connection = ${collation}`);
  try {
    await query(`ALTER DEFINER = ${definer} EVENT ${quoteName(event["db"])}.${quoteName(event["name"])} ${verb}`);
  } finally {
    await query(SESSION_SQL);
  }
}

function readRecordedEvents(query: QueryFn): Promise<Row[]> {
  return query(`SELECT ${COLUMNS.join()} FROM interrex.events`).catch((error: unknown) => {
    if (NO_RECORD.has(getErrorCode(error))) return [];
    throw error;
  });
}

function formatKey({ db, name }: Row): string {
  return `(${quoteString(columnText(db))}, ${quoteString(columnText(name))})`;
}

function quoteName(name: unknown): string {
  return quoteIdentifier(columnText(name));
}

function formatRows(events: readonly Row[]): string[] {
  return events.map((event) => `(${COLUMNS.map((column) => quoteString(columnText(event[column]))).join()})`);
}

function computeFingerprint(events: readonly Row[]): string {
  return JSON.stringify(formatRows(events));
}

function isFresh(event: Row): boolean {
  return Number(event["is_fresh"]) === 1;
}

function isUndecided({ status }: Row): boolean {
  return status !== "ENABLED" && status !== "DISABLED";
}

function listUndecided(events: readonly Row[]): string[] {
  return events.filter(isUndecided).map(({ db, name }) => `${columnText(db)}.${columnText(name)}`);
}
