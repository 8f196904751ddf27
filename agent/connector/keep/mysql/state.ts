/**
 * Reads the state of an idle MariaDB or MySQL session, and restores it in a session on another server.
 * Spec: KEEP-1, KEEP-3
 */
import { COM } from "../../protocol/mysql-packets.ts";
import { randomBytes } from "node:crypto";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { MysqlSessionState, MysqlSnapshot } from "./snapshot.ts";
import type { MysqlActivity } from "./activity.ts";
import { STATUS } from "./response-tracker.ts";
import { MysqlCatalogs } from "./catalogs.ts";
import { queryCharacterSets } from "./character-sets.ts";
import { queryCounters, type CounterFindings } from "./counters.ts";
import {
  DIAGNOSTICS_COLUMNS,
  type Diagnostics,
  parseDiagnostics,
  CAPTURE_DIAGNOSTICS_SQL,
  restoreDiagnostics,
} from "./diagnostics.ts";
import type { Loss } from "./losses.ts";
import { type ProtocolDialect, readInt, type PacketStream } from "./packets.ts";
import { haveSamePrivileges, probePrivileges } from "./privileges.ts";
import { asBytes, assignment, OWN_VARIABLE, MysqlQueries, quoteIdentifier } from "./queries.ts";
import { stripCommentsAndStrings } from "./sql-text.ts";
import type { MysqlPreparedStatement } from "./statements.ts";
import type { StoredCode } from "./stored-code.ts";
import { FIXED_AT_PREPARATION, NEXT_TRANSACTION, SEED } from "./sql-effects.ts";
import { queryUserVariables, listUserVariables, unlistedVariablesError } from "./user-variables.ts";
import { NEUTRAL_SETTINGS, restoreSystemVariables, VariableReader } from "./variables.ts";
import { CannotMove } from "../errors.ts";
import type { CatalogPurpose, GiveWay } from "../keeper.ts";

const AUTOCOMMIT = 0x02;
const OVERRIDDEN_SETTINGS = Object.keys(NEUTRAL_SETTINGS);
const SET_NEUTRAL_SQL = `SET ${Object.entries(NEUTRAL_SETTINGS)
  .map(([name, value]) => assignment(name, value))
  .join()}`;
const IDENTITY = "DATABASE(), CURRENT_ROLE(), CURRENT_USER()";
/** A privileged session can pose as another thread or server. */
const IS_DISGUISED = "@@pseudo_thread_id <> CONNECTION_ID()";
const ON_MARIADB = {
  isDisguised: `${IS_DISGUISED} OR @@session.server_id <> @@global.server_id OR @@gtid_seq_no <> 0`,
  more: ", @@last_gtid, @@rand_seed1, @@rand_seed2",
};

interface SessionContext {
  dialect: ProtocolDialect;
  activity: MysqlActivity;
}

/** The values that must be read before the connector's own queries change them. */
interface OriginalValues {
  diagnostics: Diagnostics;
  timestamp: string | null;
  /** The assignment that restores `collation_connection`. */
  collation: string;
  /** The assignments that undo `SET_NEUTRAL_SQL`. */
  undoAssignments: string[];
}

/** What is known of a session before the rest of its state is read. */
interface Findings extends Pick<MysqlSessionState, "identity" | "code"> {
  original: OriginalValues;
  counters: CounterFindings;
  /** False for a snapshot, which must neither release a lock nor wait for one. */
  isLeaving: boolean;
}

/** Each connector has one instance. */
export class MysqlStateTransfer {
  readonly #variables = new VariableReader();
  readonly catalogs = new MysqlCatalogs();

  /**
   * Uses a session without a client to fill the caches that all saves of its account share. `code` is null if no
   * snapshot may be taken, because the account has an hourly quota. Spec: KEEP-9
   */
  async readCatalog(
    server: PacketStream,
    dialect: ProtocolDialect,
    purpose: CatalogPurpose,
  ): Promise<{ code: StoredCode | null; hasLimit: boolean }> {
    const queries = new MysqlQueries(server, dialect);
    const [account] = await queries.tryQuery(["SHOW CREATE USER CURRENT_USER()"]);
    if (purpose === "failover" && /\bMAX_(?:QUERIES|CONNECTIONS)_PER_HOUR [1-9]/.test(account?.rows[0]?.[0] ?? ""))
      return { code: null, hasLimit: true };
    const [, result] = await queries.query("SET", [SET_NEUTRAL_SQL, `SELECT @@max_user_connections, ${IDENTITY}`]);
    const [limit, ...identity] = result?.rows[0] ?? [];
    const code = await this.catalogs.get(queries, identity);
    await this.#variables.read(queries);
    return { code, hasLimit: limit !== "0" };
  }

  /**
   * Returns the state of an idle session, or the reason why it must stay on its server. Throws if the session cannot
   * move and the queries have already changed it.
   */
  async save(server: PacketStream, { dialect, activity }: SessionContext): Promise<MysqlSessionState | CutReason> {
    const { history } = activity;
    const queries = new MysqlQueries(server, dialect, history);
    // An ERR packet has no status flags, and the failed statement may have begun a transaction. SHOW WARNINGS returns
    // the flags without clearing the diagnostics.
    const [shown] = await queries.query("SHOW WARNINGS", activity.hasFailed ? ["SHOW WARNINGS LIMIT 0"] : []);
    if (shown && (shown.status & STATUS.inTransaction) !== 0) return "busy";
    const original = await queryOriginalValues(queries);
    const { identity, counters } = await queryIdentityAndCounters(queries, activity);
    const code = await this.catalogs.get(queries, identity);
    // A SET TRANSACTION that the connector has not seen may have been pending. The connector's own queries would have
    // used it up, so the session can neither move nor continue on this server.
    if (counters.hasUnseenSet && mayHaveSetUnreadable(activity, code, dialect))
      throw new CannotMove(counters.blocker ?? "hidden-state");
    const stayReason = counters.blocker;
    if (stayReason === null) {
      const state = await this.#read(queries, activity, { original, identity, counters, code, isLeaving: true });
      if (counters.hasPreparedAgain) activity.statements.markTypesLost();
      return state;
    }
    const losses = await undoQueries(queries, original);
    if (history.mayHaveProfiles || counters.hasUnseenSet) losses.push("the profiles");
    for (const loss of losses) history.losses.add(loss, code);
    return stayReason;
  }

  /**
   * Like `save`, but the session continues unchanged. `findSnapshotObstacle` must have found nothing, and the session
   * must have no fragile diagnostics. Spec: KEEP-8
   */
  async takeSnapshot(
    server: PacketStream,
    { dialect, activity }: SessionContext,
    { code, giveWay }: { code: StoredCode; giveWay: GiveWay },
  ): Promise<MysqlSessionState | CutReason> {
    const queries = new MysqlQueries(server, dialect, activity.history);
    const original = await queryOriginalValues(queries);
    queries.giveWay = giveWay;
    const state = await queryIdentityAndCounters(queries, activity)
      .then<MysqlSessionState | CutReason>(
        ({ identity, counters }) =>
          counters.blocker ?? this.#read(queries, activity, { original, identity, counters, code, isLeaving: false }),
      )
      .catch((error: unknown) => (error instanceof CannotMove ? error.reason : "failed"));
    queries.giveWay = null;
    for (const loss of await undoQueries(queries, original)) activity.history.losses.add(loss, code);
    return state;
  }

  async #read(queries: MysqlQueries, { history }: MysqlActivity, known: Findings): Promise<MysqlSessionState> {
    const { original, identity, counters, code } = known;
    const system = await this.#variables.read(queries);
    const listed = await listUserVariables(queries);
    const names = listed ?? (history.variables && [...new Set([...history.variables, ...code.assignedVariables])]);
    // Names with non-ASCII characters cannot be trusted, because their bytes depend on the character set of the
    // statement that used them.
    if (!names || (!listed && (counters.hasUnseenStatement || names.some((name) => /[^ -~]/.test(name)))))
      throw unlistedVariablesError(queries);
    if (!listed) history.variables = new Set(names);
    const assignments = await queryUserVariables(queries, names);
    // A numeric variable takes the connection's collation, which becomes visible when the variable is set to NULL.
    const userVariables =
      assignments.length === 0 ? [] : [`SET ${original.collation}`, ...assignments, SET_NEUTRAL_SQL];
    const privileges = await probePrivileges(queries, identity[0] ?? null);
    const { last, losses } = await queryRemainingState(queries, known);
    if (!listed) losses.push("a user variable");
    if (history.mayHaveProfiles || counters.hasUnseenSet) losses.push("the profiles");
    return { identity, privileges, system, userVariables, last, diagnostics: original.diagnostics, losses, code };
  }

  /** Restores the state in a new session. None of the client's statements is executed. */
  async restore(server: PacketStream, session: SessionContext, state: MysqlSessionState): Promise<void> {
    await this.#restoreState(await this.#beginRestore(server, session, state), session.activity, state);
  }

  /**
   * Like `restore`, for a session that has lost its server. The new primary has every program that the session can have
   * run, so its catalog decides whether the snapshot is still true. Returns the restored state. Spec: KEEP-8
   */
  async restoreSnapshot(
    server: PacketStream,
    session: SessionContext,
    snapshot: MysqlSnapshot,
  ): Promise<MysqlSessionState> {
    const { activity } = session;
    const queries = await this.#beginRestore(server, session, snapshot.state);
    const code = await this.catalogs.get(queries, snapshot.state.identity);
    const blocker = findSnapshotObstacle(session, code) ?? snapshot.findBlocker(activity, code);
    if (blocker) throw new CannotMove(blocker);
    activity.statements.markTypesLost();
    const state = snapshot.buildState(activity, code);
    await this.#restoreState(queries, activity, state);
    return state;
  }

  async #beginRestore(
    server: PacketStream,
    { dialect, activity: { history } }: SessionContext,
    state: MysqlSessionState,
  ): Promise<MysqlQueries> {
    const queries = new MysqlQueries(server, dialect, history);
    // The client's own COM_RESET_CONNECTION undid the effects of `init_connect` on the old server, so undo them on the
    // new one too.
    if (history.wasReset) await queries.query("the reset", [Buffer.of(COM.resetConnection)]);
    history.restart();
    await restoreIdentity(queries, state);
    return queries;
  }

  async #restoreState(queries: MysqlQueries, activity: MysqlActivity, state: MysqlSessionState): Promise<void> {
    await queries.query("a user variable", state.userVariables);
    await restoreSystemVariables(queries, this.#variables, state.system);
    await finishQueries(queries, state.last);
    if (activity.option) await queries.query("the option for multiple statements", [activity.option]);
    await prepareAgain(queries, activity.statements.all);
    // MariaDB changes a user variable's character set when it prepares an assignment to it, so the variables are set
    // again.
    if (activity.statements.all.some(({ request }) => request?.includes("@"))) {
      await queries.query("a user variable", [SET_NEUTRAL_SQL, ...state.userVariables]);
      await finishQueries(queries, state.last);
    }
    for (const loss of [...state.losses, ...(await restoreDiagnostics(queries, state.diagnostics))])
      activity.history.losses.add(loss, state.code);
  }
}

/**
 * Returns why no snapshot can be taken of this session. It may have state that a snapshot would miss, or that the
 * connector's queries would use up. Spec: KEEP-8
 */
export function findSnapshotObstacle({ dialect, activity }: SessionContext, code: StoredCode): CutReason | null {
  if (activity.history.mayHoldLock) return "locks";
  const mayHide = code.mayHideState || activity.history.hasTraced || mayHaveSetUnreadable(activity, code, dialect);
  return mayHide ? "hidden-state" : null;
}

async function queryIdentityAndCounters(
  queries: MysqlQueries,
  { history }: MysqlActivity,
): Promise<Pick<Findings, "identity" | "counters">> {
  const [, result] = await queries.query("SET", [SET_NEUTRAL_SQL, `SELECT @@global.init_connect, ${IDENTITY}`]);
  const [initConnect, ...identity] = result?.rows[0] ?? [];
  const setsAtLogin = history.wasReset
    ? 0
    : (stripCommentsAndStrings(initConnect ?? "").match(/(?:^|;) ?set\b/gi)?.length ?? 0);
  return { identity, counters: await queryCounters(queries, setsAtLogin) };
}

/** Undoes what the connector's queries have changed in a session that stays. Returns what could not be put back. */
async function undoQueries(queries: MysqlQueries, original: OriginalValues): Promise<Loss[]> {
  await finishQueries(queries, [...original.undoAssignments, `@${OWN_VARIABLE} = NULL`]);
  return restoreDiagnostics(queries, original.diagnostics);
}

/**
 * Runs the final assignments. Without autocommit, the connector's queries may have begun a transaction, which is rolled
 * back.
 */
async function finishQueries(queries: MysqlQueries, assignments: string[]): Promise<void> {
  const [result] = await queries.query("SET", [`SET ${assignments.join()}`]);
  if (((result?.status ?? 0) & AUTOCOMMIT) === 0) await queries.query("ROLLBACK", ["ROLLBACK AND NO CHAIN NO RELEASE"]);
}

async function queryOriginalValues(queries: MysqlQueries): Promise<OriginalValues> {
  const mark = randomBytes(6).readUIntLE(0, 6).toString();
  const expressions = [
    mark,
    "@@timestamp",
    ...OVERRIDDEN_SETTINGS.map((name) => `@@session.${name}`),
    ...DIAGNOSTICS_COLUMNS,
  ];
  const sql = `SELECT ${expressions.map((each) => asBytes(each)).join(", ")}, 'a' LIMIT 1`;
  const [, result] = await queries.query("the reading of settings", [CAPTURE_DIAGNOSTICS_SQL, sql]);
  const [echo, timestamp = null, ...values] = result?.rows[0] ?? [];
  const text = result?.columns.at(-1);
  if (echo !== mark || !text || ((result?.status ?? 0) & STATUS.inTransaction) !== 0)
    throw new Error("the session was not idle");
  const saved = new Map(OVERRIDDEN_SETTINGS.map((name, index) => [name, values[index] ?? null]));
  const undoAssignments = await queryCharacterSets(queries, {
    client: saved.get("character_set_client") ?? "",
    results: saved.get("character_set_results") ?? null,
    resultsCollationId: readInt(text, text.length - 12, 2),
  });
  for (const [name, value] of saved)
    if (!name.startsWith("character_set_")) undoAssignments.push(assignment(name, value));
  const collation = assignment("collation_connection", saved.get("collation_connection") ?? null);
  return {
    diagnostics: parseDiagnostics(values.slice(OVERRIDDEN_SETTINGS.length)),
    timestamp,
    collation,
    undoAssignments,
  };
}

/** Whether a SET that the connector has not seen may have changed state that no query can read. */
function mayHaveSetUnreadable(
  { history, statements }: MysqlActivity,
  code: StoredCode,
  { isMariadb }: ProtocolDialect,
): boolean {
  const unreadable = [
    NEXT_TRANSACTION,
    /\bexecute\b/i,
    ...(isMariadb ? [] : [SEED]),
    ...(statements.all.length > 0 ? [FIXED_AT_PREPARATION] : []),
  ];
  return history.hasRunDynamic || unreadable.some((pattern) => code.mayContain(pattern));
}

/**
 * Reads the remaining state, and throws if the session cannot move. Named locks can be detected only by releasing them
 * with RELEASE_ALL_LOCKS(). That is acceptable, because a session that holds one cannot move anyway.
 */
async function queryRemainingState(
  queries: MysqlQueries,
  { original: { undoAssignments, timestamp }, code, isLeaving }: Findings,
): Promise<Pick<MysqlSessionState, "last" | "losses">> {
  const { isDisguised, more } = queries.dialect.isMariadb ? ON_MARIADB : { isDisguised: IS_DISGUISED, more: "" };
  // With `sql_auto_is_null`, `WHERE id IS NULL` finds the most recently inserted row.
  const hasHiddenState = `${isDisguised} OR @@sql_auto_is_null AND @@last_insert_id <> 0`;
  const sql = `SELECT ${isLeaving ? "RELEASE_ALL_LOCKS()" : "0"}, ${hasHiddenState}, CONVERT(@@timestamp USING ascii), @@last_insert_id${more}`;
  const [[locks, hiddenState, laterTimestamp, insertId = null, gtid, ...seeds] = []] = await queries.rows(
    "RELEASE_ALL_LOCKS()",
    sql,
  );
  if (locks !== "0") throw new CannotMove("locks");
  if (hiddenState !== "0") throw new CannotMove("hidden-state");
  const last = [...undoAssignments, assignment("last_insert_id", insertId)];
  last.push(...seeds.map((seed, index) => assignment(`rand_seed${index + 1}`, seed)));
  if (laterTimestamp === timestamp) last.push(assignment("timestamp", timestamp));
  const losses: Loss[] = gtid ? ["@@last_gtid"] : [];
  if (isLeaving ? await hasLastValue(queries, code) : code.sequences.length > 0) losses.push("LASTVAL()");
  if (code.packages) losses.push("a package's variables");
  return { last, losses };
}

async function hasLastValue(queries: MysqlQueries, { sequences }: StoredCode): Promise<boolean> {
  if (sequences.length === 0) return false;
  const [result] = await queries.tryQuery([`SELECT COALESCE(${sequences.map((name) => `LASTVAL(${name})`).join()})`]);
  return result?.rows[0]?.[0] !== null;
}

async function restoreIdentity(queries: MysqlQueries, { identity, privileges }: MysqlSessionState): Promise<void> {
  const [database = null, role = null] = identity;
  const roles = role !== null && queries.dialect.isMariadb ? quoteIdentifier(role) : (role ?? "NONE");
  const use = database === null ? [] : [Buffer.concat([Buffer.of(COM.initDb), Buffer.from(database)])];
  // The role is set first, because it may grant the privileges that the rest needs.
  const requests = [SET_NEUTRAL_SQL, `SET ROLE ${roles}`, ...use, `SELECT ${IDENTITY}`];
  const now = (await queries.query("the choice of the role or the database", requests)).at(-1)?.rows[0];
  if (identity.some((value, index) => value !== now?.[index]))
    throw new Error("a new login is of another account, or has other roles");
  if (!haveSamePrivileges(privileges, await probePrivileges(queries, database)))
    throw new Error("a new login has other privileges: they were granted or revoked while the session was open");
}

async function prepareAgain(queries: MysqlQueries, statements: MysqlPreparedStatement[]): Promise<void> {
  const requests = statements.map(({ request }) => {
    if (!request) throw new CannotMove("too-large");
    return request;
  });
  const results = await queries.query("the preparation of a statement", requests);
  for (const [index, statement] of statements.entries()) {
    statement.serverId = results[index]?.statementId ?? 0;
    statement.serverHasTypes = false;
  }
}
