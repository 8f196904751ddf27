/**
 * Reads the state of an idle MariaDB or MySQL session, and restores it in a session on another server.
 * Spec: KEEP-1, KEEP-3
 */
import { randomBytes } from "node:crypto";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { Activity } from "./activity.ts";
import { STATUS } from "./answer.ts";
import { Catalogs } from "./catalogs.ts";
import { askCharacterSets } from "./character-sets.ts";
import { askCounters, type Counters } from "./counters.ts";
import { DIAGNOSTICS, type Diagnostics, diagnosticsOf, NOTE_DIAGNOSTICS, restoreDiagnostics } from "./diagnostics.ts";
import type { Loss } from "./losses.ts";
import { COM, type Dialect, intAt, type Wire } from "./packets.ts";
import { areAlike, askPrivileges, type Privileges } from "./privileges.ts";
import { asBytes, assignment, OWN_VARIABLE, Questions, quoted } from "./questions.ts";
import { codeOf } from "./sql-text.ts";
import type { Statement } from "./statements.ts";
import type { StoredCode } from "./stored-code.ts";
import { FIXED_AT_PREPARATION, NEXT_TRANSACTION, SEED } from "./texts.ts";
import { askUserVariables, listUserVariables, unlisted } from "./user-variables.ts";
import { PLAIN, restoreSystemVariables, type SystemVariables, VariableReader } from "./variables.ts";
import { CannotMove } from "../errors.ts";

const AUTOCOMMIT = 0x02;
const BENDING = Object.keys(PLAIN);
const MAKE_PLAIN = `SET ${Object.entries(PLAIN)
  .map(([name, value]) => assignment(name, value))
  .join()}`;
const IDENTITY = "DATABASE(), CURRENT_ROLE(), CURRENT_USER()";
/** A privileged session can pose as another thread or server. */
const IS_DISGUISED = "@@pseudo_thread_id <> CONNECTION_ID()";
const ON_MARIADB = {
  isDisguised: `${IS_DISGUISED} OR @@session.server_id <> @@global.server_id OR @@gtid_seq_no <> 0`,
  more: ", @@last_gtid, @@rand_seed1, @@rand_seed2",
};

export interface SessionState {
  /** DATABASE(), CURRENT_ROLE() and CURRENT_USER(). */
  identity: (string | null)[];
  privileges: Privileges;
  system: SystemVariables;
  userVariables: string[];
  /**
   * The assignments to run last: the settings that `SET_NEUTRAL_SQL` overrides, `last_insert_id`, the seeds of RAND(),
   * and `timestamp` if the session has fixed it.
   */
  last: string[];
  diagnostics: Diagnostics;
  losses: Loss[];
  code: StoredCode;
}

interface Followed {
  dialect: Dialect;
  activity: Activity;
}

/** The values that must be read before the connector's own queries change them. */
interface Untouched {
  diagnostics: Diagnostics;
  timestamp: string | null;
  /** The assignment that restores `collation_connection`. */
  collation: string;
  /** The assignments that undo `SET_NEUTRAL_SQL`. */
  bent: string[];
}

/** Each connector has one instance. */
export class States {
  readonly #variables = new VariableReader();
  readonly catalogs = new Catalogs();

  /** Uses a session without a client to fill the caches that all saves of its account share. */
  async readCatalog(server: Wire, dialect: Dialect): Promise<void> {
    const questions = new Questions(server, dialect);
    const [, who] = await questions.ask("SET", [MAKE_PLAIN, `SELECT ${IDENTITY}`]);
    await this.catalogs.get(questions, who?.rows[0] ?? []);
    await this.#variables.read(questions);
  }

  /**
   * Returns the state of an idle session, or the reason why it must stay on its server. Throws if the session cannot
   * move and the queries have already changed it.
   */
  async ask(server: Wire, { dialect, activity }: Followed): Promise<SessionState | CutReason> {
    const { trail } = activity;
    const questions = new Questions(server, dialect, trail);
    // An ERR packet has no status flags, and the failed statement may have begun a transaction. SHOW WARNINGS returns
    // the flags without clearing the diagnostics.
    const [shown] = await questions.ask("SHOW WARNINGS", activity.hasFailed ? ["SHOW WARNINGS LIMIT 0"] : []);
    if (shown && (shown.status & STATUS.inTransaction) !== 0) return "busy";
    const untouched = await askUntouched(questions);
    const [, who] = await questions.ask("SET", [MAKE_PLAIN, `SELECT @@global.init_connect, ${IDENTITY}`]);
    const [atLogin, ...identity] = who?.rows[0] ?? [];
    const setsAtLogin = trail.wasReset ? 0 : (codeOf(atLogin ?? "").match(/(?:^|;) ?set\b/gi)?.length ?? 0);
    const counters = await askCounters(questions, setsAtLogin);
    const code = await this.catalogs.get(questions, identity);
    // The connector's queries may have consumed an unseen SET TRANSACTION, so the session cannot continue on this
    // server either.
    if (counters.hasUnseenSet && mayHaveSetUnreadable(activity, code, dialect))
      throw new CannotMove(counters.obstacle ?? "hidden-state");
    const staysFor = counters.obstacle;
    if (staysFor === null) return this.#read(questions, activity, { untouched, identity, counters, code });
    await endQuestions(questions, [...untouched.bent, `@${OWN_VARIABLE} = NULL`]);
    const losses = await restoreDiagnostics(questions, untouched.diagnostics);
    if (trail.hasTraced || counters.hasUnseenSet) losses.push("the profiles");
    for (const loss of losses) trail.losses.add(loss, code);
    return staysFor;
  }

  async #read(
    questions: Questions,
    { trail, statements }: Activity,
    known: { untouched: Untouched; counters: Counters } & Pick<SessionState, "identity" | "code">,
  ): Promise<SessionState> {
    const { untouched, identity, counters, code } = known;
    const system = await this.#variables.read(questions);
    const listed = await listUserVariables(questions);
    const names = listed ?? (trail.variables && [...new Set([...trail.variables, ...code.assignedVariables])]);
    // Names with non-ASCII characters cannot be trusted, because their bytes depend on the character set of the
    // statement that used them.
    if (!names || (!listed && (counters.hasUnseenStatement || names.some((name) => /[^ -~]/.test(name)))))
      throw unlisted(questions);
    if (!listed) trail.variables = new Set(names);
    const assignments = await askUserVariables(questions, names);
    // A numeric variable takes the connection's collation, which becomes visible when the variable is set to NULL.
    const userVariables = assignments.length === 0 ? [] : [`SET ${untouched.collation}`, ...assignments, MAKE_PLAIN];
    const privileges = await askPrivileges(questions, identity[0] ?? null);
    const { last, losses } = await askLast(questions, untouched, code);
    if (counters.hasPreparedAgain) for (const { history } of statements.all) history?.lose();
    if (!listed) losses.push("a user variable");
    if (trail.hasTraced || counters.hasUnseenSet) losses.push("the profiles");
    return { identity, privileges, system, userVariables, last, diagnostics: untouched.diagnostics, losses, code };
  }

  /** Restores the state in a new session. None of the client's statements is executed. */
  async restore(server: Wire, { dialect, activity }: Followed, state: SessionState): Promise<void> {
    const { trail } = activity;
    const questions = new Questions(server, dialect, trail);
    // The client's own COM_RESET_CONNECTION undid `init_connect`, so undo it here too.
    if (trail.wasReset) await questions.ask("the reset", [Buffer.of(COM.resetConnection)]);
    trail.restart();
    await restoreIdentity(questions, state);
    await questions.ask("a user variable", state.userVariables);
    await restoreSystemVariables(questions, this.#variables, state.system);
    await endQuestions(questions, state.last);
    if (activity.option) await questions.ask("the option for multiple statements", [activity.option]);
    await prepareAgain(questions, activity.statements.all);
    // MariaDB changes a user variable's character set when it prepares an assignment to it, so the variables are set
    // again.
    if (activity.statements.all.some(({ request }) => request?.includes("@"))) {
      await questions.ask("a user variable", [MAKE_PLAIN, ...state.userVariables]);
      await endQuestions(questions, state.last);
    }
    for (const loss of [...state.losses, ...(await restoreDiagnostics(questions, state.diagnostics))])
      trail.losses.add(loss, state.code);
  }
}

/**
 * Runs the final assignments. Without autocommit, the connector's queries may have begun a transaction, which is rolled
 * back.
 */
async function endQuestions(questions: Questions, assignments: string[]): Promise<void> {
  const [reply] = await questions.ask("SET", [`SET ${assignments.join()}`]);
  if (((reply?.status ?? 0) & AUTOCOMMIT) === 0) await questions.ask("ROLLBACK", ["ROLLBACK AND NO CHAIN NO RELEASE"]);
}

async function askUntouched(questions: Questions): Promise<Untouched> {
  const mark = randomBytes(6).readUIntLE(0, 6).toString();
  const asked = [mark, "@@timestamp", ...BENDING.map((name) => `@@session.${name}`), ...DIAGNOSTICS];
  const sql = `SELECT ${asked.map((each) => asBytes(each)).join(", ")}, 'a' LIMIT 1`;
  const [, reply] = await questions.ask("the reading of settings", [NOTE_DIAGNOSTICS, sql]);
  const [echo, timestamp = null, ...values] = reply?.rows[0] ?? [];
  const text = reply?.columns.at(-1);
  if (echo !== mark || !text || ((reply?.status ?? 0) & STATUS.inTransaction) !== 0)
    throw new Error("the session was not idle");
  const was = new Map(BENDING.map((name, index) => [name, values[index] ?? null]));
  const bent = await askCharacterSets(questions, {
    client: was.get("character_set_client") ?? "",
    results: was.get("character_set_results") ?? null,
    resultsCollationId: intAt(text, text.length - 12, 2),
  });
  for (const [name, value] of was) if (!name.startsWith("character_set_")) bent.push(assignment(name, value));
  const collation = assignment("collation_connection", was.get("collation_connection") ?? null);
  return { diagnostics: diagnosticsOf(values.slice(BENDING.length)), timestamp, collation, bent };
}

/** Whether a SET that the connector has not seen may have changed state that no query can read. */
function mayHaveSetUnreadable({ trail, statements }: Activity, code: StoredCode, { isMariadb }: Dialect): boolean {
  const unreadable = [
    NEXT_TRANSACTION,
    /\bexecute\b/i,
    ...(isMariadb ? [] : [SEED]),
    ...(statements.all.length > 0 ? [FIXED_AT_PREPARATION] : []),
  ];
  return trail.hasRunDynamic || unreadable.some((words) => code.mayHold(words));
}

/**
 * Reads the remaining state. The only way to detect named locks is RELEASE_ALL_LOCKS(), which is acceptable because a
 * session that holds one cannot move anyway.
 */
async function askLast(
  questions: Questions,
  { bent, timestamp }: Untouched,
  code: StoredCode,
): Promise<Pick<SessionState, "last" | "losses">> {
  const { isDisguised, more } = questions.dialect.isMariadb ? ON_MARIADB : { isDisguised: IS_DISGUISED, more: "" };
  // With `sql_auto_is_null`, `WHERE id IS NULL` finds the most recently inserted row.
  const isOdd = `${isDisguised} OR @@sql_auto_is_null AND @@last_insert_id <> 0`;
  const sql = `SELECT RELEASE_ALL_LOCKS(), ${isOdd}, CONVERT(@@timestamp USING ascii), @@last_insert_id${more}`;
  const [[locks, odd, later, insertId = null, gtid, ...seeds] = []] = await questions.rows("RELEASE_ALL_LOCKS()", sql);
  if (locks !== "0") throw new CannotMove("locks");
  if (odd !== "0") throw new CannotMove("hidden-state");
  const last = [...bent, assignment("last_insert_id", insertId)];
  last.push(...seeds.map((seed, index) => assignment(`rand_seed${index + 1}`, seed)));
  if (later === timestamp) last.push(assignment("timestamp", timestamp));
  const losses: Loss[] = gtid ? ["@@last_gtid"] : [];
  if (await hasLastValue(questions, code)) losses.push("LASTVAL()");
  if (code.packages) losses.push("a package's variables");
  return { last, losses };
}

async function hasLastValue(questions: Questions, { sequences }: StoredCode): Promise<boolean> {
  if (sequences.length === 0) return false;
  const [reply] = await questions.attempt([`SELECT COALESCE(${sequences.map((name) => `LASTVAL(${name})`).join()})`]);
  return reply?.rows[0]?.[0] !== null;
}

async function restoreIdentity(questions: Questions, { identity, privileges }: SessionState): Promise<void> {
  const [database = null, role = null] = identity;
  const roles = role !== null && questions.dialect.isMariadb ? quoted(role) : (role ?? "NONE");
  const use = database === null ? [] : [Buffer.concat([Buffer.of(COM.initDb), Buffer.from(database)])];
  // The role is set first, because it may grant the privileges that the rest needs.
  const requests = [MAKE_PLAIN, `SET ROLE ${roles}`, ...use, `SELECT ${IDENTITY}`];
  const now = (await questions.ask("the choice of the role or the database", requests)).at(-1)?.rows[0];
  if (identity.some((value, index) => value !== now?.[index]))
    throw new Error("a new login is of another account, or has other roles");
  if (!areAlike(privileges, await askPrivileges(questions, database)))
    throw new Error("a new login has other privileges: they were granted or revoked while the session was open");
}

async function prepareAgain(questions: Questions, statements: Statement[]): Promise<void> {
  const requests = statements.map(({ request }) => {
    if (!request) throw new CannotMove("too-large");
    return request;
  });
  const replies = await questions.ask("the preparation of a statement", requests);
  for (const [index, statement] of statements.entries()) {
    statement.serverId = replies[index]?.statementId ?? 0;
    statement.serverHasTypes = false;
  }
}
