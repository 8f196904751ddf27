/** Asks an idle session of PostgreSQL for its state, and gives that to another. Spec: KEEP-1, KEEP-3 */
import { randomUUID } from "node:crypto";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { Channel } from "../channel.ts";
import { CannotMove } from "../keeper.ts";
import { failureIn } from "./login.ts";
import { errorIn, int16, int32, message, type Message, readMessage } from "./messages.ts";

/** The texts of all prepared statements and the values of all settings together. */
const MAX_STATE_BYTES = 8_388_608;
/** The unnamed statement is the client's, which may still need it. */
const OWN = "interrex_keep_sessions";
const SYNC = message("S");

export interface SessionState {
  settings: { name: string; value: string }[];
  statements: Statement[];
}

interface Statement {
  name: string;
  text: string;
  /** The types of the parameters of a statement that was prepared by a Parse; null for SQL's PREPARE. */
  types: number[] | null;
}

/** The end of an answer. */
interface Answer {
  rows: string[][];
  /** The body of its ErrorResponse. */
  error: Buffer | null;
  isIdle: boolean;
}

/** The connector's own requests in a session. */
export class Questions {
  /** Messages that the server has sent unasked: notifications, and changes of parameters. */
  readonly unasked: Message[] = [];
  readonly #server: Channel;
  #bytesLeft = MAX_STATE_BYTES;

  constructor(server: Channel) {
    this.#server = server;
  }

  /** Sends each batch with a Sync, all at once. Rejects if the server ends the session. */
  async ask(...batches: Buffer[][]): Promise<Answer[]> {
    await this.#server.write(Buffer.concat(batches.flatMap((batch) => batch.concat(SYNC))));
    const answers: Answer[] = [];
    while (answers.length < batches.length) answers.push(await this.#answer());
    return answers;
  }

  /** The rows of a query. Rejects unless they are certainly the answer to it, and no client's. */
  async rows(sql: string, ...values: string[]): Promise<string[][]> {
    const mark = randomUUID();
    const marked = `SELECT '${mark}', '', '', '' UNION ALL ${sql}`;
    const [answer] = await this.ask([...execute(OWN, marked, values), message("C", `S${OWN}\0`)]);
    if (answer?.error) throw failureIn(answer.error);
    const rows = answer?.rows.filter(([kind]) => kind !== mark) ?? [];
    if (!answer?.isIdle || rows.length === answer.rows.length) throw new Error("the session was not idle");
    return rows;
  }

  async #answer(): Promise<Answer> {
    const answer: Answer = { rows: [], error: null, isIdle: false };
    for (;;) {
      const said = await readMessage(this.#server, MAX_STATE_BYTES);
      const { type, body } = said;
      if (type === "D" || type === "A" || type === "S") this.#bytesLeft -= body.length;
      if (this.#bytesLeft < 0) throw new CannotMove("too-large");
      if (type === "Z") return { ...answer, isIdle: body.toString("latin1") === "I" };
      if (type === "D") answer.rows.push(cellsIn(body));
      if (type === "A" || type === "S") this.unasked.push(said);
      if (type === "E" && errorIn(body).sqlState.startsWith("57P")) throw failureIn(body);
      if (type === "E") answer.error = body;
    }
  }
}

/** By the extended protocol, which refuses a text with several statements. */
function execute(name: string, sql: string, values: readonly string[] = []): Buffer[] {
  const bound = values.flatMap((value) => [int32(value.length), value]);
  return [
    message("P", `${name}\0${sql}\0`, int16(0)),
    message("B", `\0${name}\0`, int16(0), int16(values.length), ...bound, int16(0)),
    message("E", "\0", int32(0)),
  ];
}

/** NULL is read as an empty text. */
function cellsIn(row: Buffer): string[] {
  const cells: string[] = [];
  for (let at = 2; at < row.length;) {
    const end = at + 4 + Math.max(0, row.readInt32BE(at));
    cells.push(row.toString("latin1", at + 4, end));
    at = end;
  }
  return cells;
}

/** Rows of a kind, a name and two texts. `$1` has the names of custom settings, with spaces between them. */
const STATE_SQL = `
  SELECT 'stays', 'temporary-objects', '', '' WHERE pg_catalog.pg_my_temp_schema() <> 0 AND EXISTS (
    SELECT FROM pg_catalog.pg_depend
    WHERE refclassid = 'pg_catalog.pg_namespace'::pg_catalog.regclass AND refobjid = pg_catalog.pg_my_temp_schema())
  UNION ALL SELECT 'stays', 'locks', '', '' WHERE EXISTS (
    SELECT FROM pg_catalog.pg_lock_status() WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid())
  UNION ALL SELECT 'stays', 'cursors', '', '' FROM pg_catalog.pg_cursor() WHERE is_holdable
  UNION ALL SELECT 'stays', 'listen', '', '' FROM pg_catalog.pg_listening_channels()
  UNION ALL SELECT 'set', name, setting, '' FROM pg_catalog.pg_show_all_settings()
    WHERE source = 'session' AND name NOT IN ('transaction_isolation', 'transaction_read_only', 'transaction_deferrable')
  UNION ALL SELECT 'custom', name, pg_catalog.current_setting(name, true), ''
    FROM pg_catalog.unnest(pg_catalog.string_to_array($1, ' ')) name
    WHERE pg_catalog.current_setting(name, true) IS NOT NULL AND NOT EXISTS (
      SELECT FROM pg_catalog.pg_show_all_settings() known WHERE pg_catalog.lower(known.name) = pg_catalog.lower(name.name))
  UNION ALL SELECT 'user', 'session_authorization', session_user::text, ''
  UNION ALL SELECT 'role', 'role', pg_catalog.current_setting('role'), ''
  UNION ALL SELECT CASE WHEN from_sql THEN 'sql' ELSE 'parsed' END, name, statement,
      pg_catalog.array_to_string(parameter_types::oid[], ' ')
    FROM pg_catalog.pg_prepared_statement() WHERE name <> '${OWN}'`;

/** The parts of the database's own functions that may set a custom setting. */
const FUNCTIONS_SQL = String.raw`
  SELECT DISTINCT 'text', found[1], '', '' FROM pg_catalog.pg_proc,
    pg_catalog.regexp_matches(prosrc, E'((?:set_config\\s*\\(\\s*''+|\\mset\\s+(?:session\\s+)?)"?\\w+"?(?:\\."?\\w+"?)+)', 'gi') found
  WHERE oid >= 16384 AND prosrc ~* 'set'`;

export async function functionTexts(questions: Questions): Promise<string[]> {
  return (await questions.rows(FUNCTIONS_SQL)).map(([, text = ""]) => text);
}

/** The server keeps the whole text in which PREPARE stood. */
const IS_PREPARE = /^(?:\s|--[^\n]*\n|\/\*[^*]*\*\/)*prepare\s(?!\s*transaction\s)/i;

/** The state of an idle session, or why it cannot move. `names` are those of custom settings that it may have. */
export async function askState(questions: Questions, names: Iterable<string>): Promise<SessionState | CutReason> {
  const rows = await questions.rows(STATE_SQL, [...names].join(" "));
  const of = (...kinds: string[]): string[][] => kinds.flatMap((kind) => rows.filter((row) => row[0] === kind));
  const [stays] = of("stays");
  if (stays) return stays[1] as CutReason;
  const statements = of("sql", "parsed").map(([kind, name = "", text = "", types = ""]) => ({
    name,
    text,
    types: kind === "sql" ? null : types.split(" ").filter(Boolean).map(Number),
  }));
  if (statements.some(({ text, types }) => types === null && !IS_PREPARE.test(text))) return "not-supported";
  // The others are in this encoding. A role may lack the right to set what the session's user has set.
  const settings = of("set", "custom", "user", "role")
    .map(([, name = "", value = ""]) => ({ name, value }))
    .toSorted((a, b) => Number(b.name === "client_encoding") - Number(a.name === "client_encoding"));
  const valid = await stillValid(questions, statements);
  return valid === null ? "not-supported" : { settings, statements: valid };
}

/** A schema, table, function or type is not found, or not permitted. */
const NOT_VISIBLE = new Set(["3F000", "42P01", "42883", "42704", "42501"]);

/**
 * A statement whose table has other columns by now fails when it is used. It is left out, and so goes on
 * failing: prepared again, it could send the client rows of a form that this does not expect. Null if one names what
 * is not visible: that may work again under another `search_path` or role, and cannot be prepared under this one.
 */
async function stillValid(questions: Questions, statements: Statement[]): Promise<Statement[] | null> {
  if (statements.length === 0) return [];
  const answers = await questions.ask(...statements.map(({ name }) => [message("D", `S${name}\0`)]));
  if (answers.some(({ error }) => error && NOT_VISIBLE.has(errorIn(error).sqlState))) return null;
  return statements.filter((_, index) => {
    const error = answers[index]?.error;
    if (error && !/^(?:0A|42)/.test(errorIn(error).sqlState)) throw failureIn(error);
    return !error;
  });
}

/** Gives a new session this state. Nothing of the client's is executed. `unnamed` is the body of a Parse. */
export async function restoreState(questions: Questions, state: SessionState, unnamed: Buffer | null): Promise<void> {
  const settings = state.settings.flatMap(({ name, value }) =>
    execute("", "SELECT pg_catalog.set_config($1, $2, false)", [name, value]),
  );
  const statements = state.statements.flatMap(({ name, text, types }) =>
    types ? [message("P", `${name}\0${text}\0`, int16(types.length), ...types.map(int32))] : execute("", text),
  );
  const last = [message("C", "S\0"), ...(unnamed ? [message("P", unnamed)] : [])];
  // The unnamed statement may have failed before, too.
  const answers = await questions.ask(settings, statements, last);
  const error = answers[0]?.error ?? answers[1]?.error;
  if (error) throw failureIn(error);
}
