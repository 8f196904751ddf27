/**
 * Reads the state of an idle PostgreSQL session, and restores it in a session on another server.
 *
 * What can be read is compared on both servers. The rest is judged by the text of the session's statements and of the
 * objects that they name.
 *
 * Other designs were rejected. Asking each session for its defaults at login would make every login pay for a rare
 * switch. Sending the old defaults in the startup packet would override later reloads. Comparing query plans is slow,
 * and misses literals. Cutting all sessions of a database with a doubtful function would let one unused function
 * disable moves. Spec: KEEP-1, KEEP-3
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { Channel } from "../channel.ts";
import type { CatalogPurpose, GiveWay, SessionAccount } from "../keeper.ts";
import type { PostgresActivity } from "./activity.ts";
import { Catalog, PostgresCatalogs } from "./catalog.ts";
import { type Message, readCString } from "./messages.ts";
import { PostgresQueries, statement } from "./queries.ts";
import { peekSettings, restoreSettings, type SavedSettings, saveSettings } from "./settings.ts";
import type { PostgresSessionState, PostgresSnapshot } from "./snapshot.ts";
import { STATEMENTS_QUERY, checkStatements, hasBecomeAmbiguous, prepareAgain } from "./statements.ts";
import { normalizeSettingName, type SessionEffect } from "./sql-text.ts";
import type { SessionTraces } from "./traces.ts";
import { CannotMove } from "../errors.ts";

export interface SessionContext extends SessionAccount {
  activity: PostgresActivity;
  snapshot: PostgresSnapshot | null;
}

export interface ReadResult {
  state: PostgresSessionState | CutReason;
  /** What the server has sent for the client in the meantime. */
  asyncMessages: Message[];
}

/** The steps in which a save and a snapshot differ. */
interface ReadSteps {
  collectAsyncMessages: () => void;
  getCatalog: () => Promise<Catalog>;
  getSettings: (names: ReadonlySet<string>) => Promise<SavedSettings>;
}

/** Returns a `CutReason` in a row for each thing that the session holds and that cannot move. */
const BLOCKERS_QUERY = statement(`
  SELECT 'temporary-objects'::pg_catalog.text WHERE pg_catalog.pg_my_temp_schema() <> 0 AND EXISTS (
    SELECT FROM pg_catalog.pg_depend
    WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND refobjid = pg_catalog.pg_my_temp_schema())
  UNION ALL SELECT 'locks' WHERE EXISTS (
    SELECT FROM pg_catalog.pg_lock_status() WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid())
  UNION ALL SELECT 'cursors' FROM pg_catalog.pg_cursor() WHERE is_holdable
  UNION ALL SELECT 'listen' FROM pg_catalog.pg_listening_channels()`);

const HAS_LIMIT_QUERY = statement(`
  SELECT FROM pg_catalog.pg_roles WHERE rolconnlimit >= 0
  UNION ALL SELECT FROM pg_catalog.pg_database WHERE datconnlimit >= 0 AND datname = pg_catalog.current_database() LIMIT 1`);
/** With such a short timeout, the server might end the session for the snapshot's own transaction. Spec: KEEP-9 */
const IS_IMPATIENT_QUERY = statement(`
  SELECT FROM pg_catalog.unnest(ARRAY['transaction_timeout', 'idle_in_transaction_session_timeout']) name
  WHERE pg_catalog.current_setting(name, true) ~ '^[0-9]{1,3}ms$'`);

const WAL_END_QUERY = statement("SELECT pg_catalog.pg_current_wal_insert_lsn()::pg_catalog.text");
/**
 * Returns a row if this server was promoted before it had the WAL up to `$1`. At the start of a page, that position lies
 * behind the page's header of up to 40 bytes.
 */
const LACKS_WAL_SQL = `
  SELECT FROM pg_catalog.pg_wal_lsn_diff($1::pg_catalog.text::pg_catalog.pg_lsn, pg_catalog.pg_last_wal_replay_lsn()) missing,
    pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_last_wal_replay_lsn(), '0/0') replayed
  WHERE missing > CASE WHEN replayed % 8192 = 0 THEN 40 ELSE 0 END`;

/** Each connector has one instance. */
export class PostgresStateTransfer {
  /** The custom settings that any session has named recently. See `SessionTraces`. */
  readonly commonNames = new Set<string>();
  readonly #declared: string[];
  readonly #catalogs = { switch: new PostgresCatalogs("switch"), failover: new PostgresCatalogs("failover") };

  /**
   * `declared` holds the names in `keep_settings`. If there are any, they are assumed to cover every setting whose name
   * is computed.
   */
  constructor(declared: readonly string[]) {
    this.#declared = declared.flatMap((name) => normalizeSettingName(Buffer.from(name).toString("latin1")) ?? []);
  }

  /**
   * Returns why the session cannot move, judging by its own statements. With `catalog`, it also considers the objects
   * that those may have run.
   */
  findBlocker(traces: SessionTraces, catalog?: Catalog): CutReason | null {
    const { isTooLarge, wordsAtChange } = traces;
    const has = (effect: SessionEffect): boolean => mayHaveEffect(effect, traces, catalog);
    if (isTooLarge) return "too-large";
    if (has("hidden") || (wordsAtChange && catalog?.reaches(wordsAtChange, "dates"))) return "hidden-state";
    // After its transaction, a transaction-local setting reads as an empty string instead of NULL. A move restores that
    // for every name that is known to be read. So it can be lost only if the session both sets and reads computed
    // names.
    const mayLose = has("set-unknown") || (has("set-local-unknown") && has("peek-unknown"));
    return mayLose && this.#declared.length === 0 ? "unknown-settings" : null;
  }

  /** Returns why the session could not continue from its snapshot. Spec: KEEP-8 */
  findSnapshotBlocker(
    { database, snapshot, activity: { traces, unnamed } }: SessionContext,
    catalog = this.#catalogs.failover.peek(database),
  ): CutReason | null {
    if (!snapshot || !catalog) return "not-saved";
    const blocker = this.findBlocker(traces, catalog) ?? snapshot.findBlocker(traces, catalog);
    // A name that is computed may be `synchronous_commit`.
    if (blocker === null && this.#setsUnknownLocals(traces, catalog)) return "unknown-settings";
    // A statement that was parsed after the snapshot is dropped, and one that has not run yet is certainly still needed.
    return blocker ?? (snapshot.hasRun && unnamed?.hasRun === false ? "busy" : null);
  }

  #setsUnknownLocals(traces: SessionTraces, catalog: Catalog): boolean {
    return this.#declared.length === 0 && mayHaveEffect("set-local-unknown", traces, catalog);
  }

  hasCatalogForSnapshots(database: string): boolean {
    return this.#catalogs.failover.peek(database) !== undefined;
  }

  async readCatalog(server: Channel, database: string, purpose: CatalogPurpose): Promise<{ hasLimit: boolean }> {
    const queries = new PostgresQueries(server);
    await this.#catalogs[purpose].get(database, queries, performance.now());
    const [limits = []] = await queries.queryRows(HAS_LIMIT_QUERY);
    return { hasLimit: limits.length > 0 };
  }

  /** Returns the session's state, after which the session cannot be used, or the reason why it must stay. */
  async save(server: Channel, { database, activity }: SessionContext): Promise<ReadResult> {
    const queries = new PostgresQueries(server);
    const asyncMessages: Message[] = [];
    const state = await this.#read(queries, activity, {
      collectAsyncMessages: () => collectAsyncMessages(queries, activity, asyncMessages),
      getCatalog: () => this.#catalogs.switch.get(database, queries, activity.idleSinceMs),
      getSettings: (names) => saveSettings(queries, names),
    });
    return { state, asyncMessages };
  }

  /**
   * Like `save`, but the session continues unchanged, also if a query fails. Rejects only if the session is broken.
   * Spec: KEEP-8
   */
  async takeSnapshot(
    server: Channel,
    { database, user, activity }: SessionContext,
    giveWay: GiveWay,
  ): Promise<ReadResult> {
    const queries = new PostgresQueries(server);
    const asyncMessages: Message[] = [];
    const catalog = this.#catalogs.failover.peek(database) ?? new Catalog();
    const read = async (): Promise<ReadResult["state"]> => {
      const [timeouts = [], [[walEnd = ""] = []] = []] = await queries.queryRows(IS_IMPATIENT_QUERY, WAL_END_QUERY);
      if (timeouts.length > 0) return "not-supported";
      const found = await this.#read(queries.forSnapshot(giveWay), activity, {
        collectAsyncMessages: () => collectAsyncMessages(queries, activity, asyncMessages),
        getCatalog: () => Promise.resolve(catalog),
        getSettings: (names) => peekSettings(queries, names, user),
      });
      return typeof found === "string" ? found : { ...found, walEnd };
    };
    const state = await read().catch(async (error: unknown) => {
      await queries.recover();
      return error instanceof CannotMove ? error.reason : "not-saved";
    });
    // PostgreSQL 13 reports the snapshot's own change of role, although that is rolled back.
    const others = queries.asyncMessages.filter(
      ({ type, body }) => type !== "S" || readCString(body, 0) !== "is_superuser",
    );
    queries.asyncMessages.splice(0, Infinity, ...others);
    // A setting that was reported just now may have changed after it was read.
    const hasChanged = queries.asyncMessages.length > 0;
    collectAsyncMessages(queries, activity, asyncMessages);
    return { state: hasChanged ? "not-saved" : state, asyncMessages };
  }

  async #read(
    queries: PostgresQueries,
    { traces, unnamed }: PostgresActivity,
    { collectAsyncMessages: collect, getCatalog, getSettings }: ReadSteps,
  ): Promise<PostgresSessionState | CutReason> {
    const stays = (reason: CutReason): CutReason => {
      collect();
      return reason;
    };
    const [blockerRows, rows = []] = await queries.queryRows(BLOCKERS_QUERY, STATEMENTS_QUERY);
    const held = blockerRows?.[0]?.[0] as CutReason | undefined;
    if (held) return stays(held);
    const catalog = await getCatalog();
    // An idle session learns of a reloaded configuration only at its next query, so ParameterStatus messages may just
    // have arrived.
    collect();
    const blocker = this.findBlocker(traces, catalog);
    if (blocker) return stays(blocker);
    const setsParsing = mayHaveEffect("set-parsing", traces, catalog);
    const statements = await checkStatements(queries, rows, { traces, unnamed, setsParsing });
    if (typeof statements === "string") return stays(statements);
    collect();
    const mayLackLocals = this.#setsUnknownLocals(traces, catalog);
    const lists = [this.#declared, this.commonNames, catalog.names, traces.names, traces.queriedNames ?? []];
    const settings = await getSettings(new Set(lists.flatMap((list) => Array.from(list))));
    if (!settings.present.rounded.every((number) => traces.isExact(number))) throw new CannotMove("hidden-state");
    return { settings, statements, mayLackLocals };
  }

  /**
   * Restores the state in a new session, and rejects unless that session ends up with the same state. Returns the
   * bodies of the ParameterStatus messages that the server has sent.
   */
  async restore(
    server: Channel,
    { settings, statements, mayLackLocals }: PostgresSessionState,
    activity: PostgresActivity,
  ): Promise<Buffer[]> {
    const queries = new PostgresQueries(server);
    await restoreSettings(queries, settings);
    activity.moved({ hasUnnamed: await prepareAgain(queries, statements) });
    activity.traces.queriedNames = new Set(settings.names);
    activity.traces.mayLackLocals ||= mayLackLocals;
    return queries.asyncMessages.filter(({ type }) => type === "S").map(({ body }) => body);
  }

  /**
   * Like `restore`, for a session that has lost its server. The new primary has every object that the session can have
   * used, so its catalog decides whether the snapshot is still true. Spec: KEEP-8
   */
  async restoreSnapshot(server: Channel, session: SessionContext, snapshot: PostgresSnapshot): Promise<Buffer[]> {
    const [queries, { database, activity }] = [new PostgresQueries(server), session];
    const catalog = await this.#catalogs.failover.get(database, queries, activity.idleSinceMs);
    const blocker = this.findSnapshotBlocker(session, catalog);
    if (blocker) throw new CannotMove(blocker);
    const { state, hasRun } = snapshot;
    // No text shows whether SQL that is computed has turned `synchronous_commit` off. But such SQL outdates a snapshot, so
    // the session's commits are safe if this server has the WAL that the old one had at the snapshot.
    if (state.walEnd !== undefined && mayHaveComputedSql(activity.traces, catalog)) {
      const [lacking = []] = await queries.queryRows(statement(LACKS_WAL_SQL, state.walEnd));
      if (lacking.length > 0) throw new CannotMove("unsynced-commits");
    }
    const statements = hasRun ? { ...state.statements, unnamed: null } : state.statements;
    const reported = await this.restore(server, { ...state, statements }, activity);
    if (await hasBecomeAmbiguous(queries, statements, activity.traces)) throw new CannotMove("stale-statements");
    return reported;
  }
}

/** Moves what the server has sent for the client from `queries` to `collected`. */
function collectAsyncMessages(queries: PostgresQueries, activity: PostgresActivity, collected: Message[]): void {
  for (const received of queries.asyncMessages.splice(0)) {
    collected.push(received);
    if (received.type === "S") activity.recordParameterStatus(received.body);
  }
}

function mayHaveComputedSql({ words }: SessionTraces, catalog: Catalog): boolean {
  const runners = [
    "do",
    "execute",
    // Both words are needed, because many programs only read this view.
    "update pg_settings",
    "query_to_xml",
    "query_to_xmlschema",
    "query_to_xml_and_xmlschema",
    "ts_stat",
    "ts_rewrite",
  ];
  return runners.some((word) => words.mayHave(word)) || catalog.reaches(words, "changes-state");
}

function mayHaveEffect(
  effect: SessionEffect,
  { effects, words }: SessionTraces,
  catalog: Catalog | undefined,
): boolean {
  return effects.has(effect) || catalog?.reaches(words, effect) === true;
}
