/** Leads a session's calls of `pg_cancel_backend` and `pg_terminate_backend` to the sessions that they mean. Spec: SIGNAL-1 */
import { type Landing, landLater } from "../cancels.ts";
import { ambiguous, type Seat, type SessionIds } from "../session-ids.ts";
import { HEADER_BYTES, message, textAt } from "./messages.ts";

const MAX_STATEMENTS = 128;
const CALL = new RegExp(
  String.raw`\bpg_(cancel|terminate)_backend"?\s{0,64}\(\s{0,64}` +
    String.raw`(?:((?:cast\s?\(\s?)?('?)(\$?\d{1,10})\3(?:\s?::\s?\w{1,9}|\sas\s\w{1,9}\s?\))?)(\s?\+\s?0)?(?=\s{0,64}[,)]))?`,
  "dgi",
);
const COMMENT_OR_STRING = String.raw`--[^\n]*|/\*[^]*?(?:\*/|$)|\be'(?:[^'\\]|\\[^]|'')*'?|'[^']*'?|"[^"]*"?`;
const NOT_CODE = new RegExp(String.raw`${COMMENT_OR_STRING}|(?<![\w$])\$([a-z_]\w{0,62})?\$[^]*?(?:\$\1\$|$)`, "gi");
const NOT_CODE_OF_DO = new RegExp(COMMENT_OR_STRING, "gi");

/** The text with spaces for its comments and strings. The body of a DO is code. */
function codeOf(text: string): string {
  const blank = (found: string): string => (found.startsWith('"') ? found : " ".repeat(found.length));
  const code = text.replaceAll(NOT_CODE, blank);
  // What is stored runs later, when its number may mean another session.
  if (/^\s*(?:create|prepare)\b[^;]*;?\s*$/i.test(code.trim())) return "";
  return /^\s*do\b/i.test(code) ? text.replaceAll(NOT_CODE_OF_DO, blank) : code;
}

/** The value of a Bind's parameter, if it is a number. `at` is where the formats begin. */
function parameterIn(bind: Buffer, at: number, number: number): number | null {
  if (at + 2 > bind.length || number < 1) return null;
  const formats = bind.readUInt16BE(at);
  let start = at + 2 + 2 * formats + 2;
  for (let left = number - 1; left > 0 && start + 4 <= bind.length; left -= 1)
    start += 4 + Math.max(0, bind.readInt32BE(start));
  if (start + 4 > bind.length) return null;
  const value = bind.subarray(start + 4, start + 4 + Math.max(0, bind.readInt32BE(start)));
  const isBinary = formats > 0 && bind[at + 1 + 2 * Math.min(number, formats)] === 1;
  if (isBinary) return value.length === 2 || value.length === 4 ? value.readIntBE(0, value.length) : null;
  const text = value.toString("latin1").trim();
  return /^\+?\d{1,10}$/.test(text) ? Number(text) : null;
}

/** An argument that is `id`, or fails with `text`. Only the server knows all its sessions, so it looks for one with the named id. */
function checked(named: string, id: number | null, text: string): string {
  const fails = `pg_catalog.count(*) ${id === null ? ">=" : ">"} 0`;
  const value = `CASE WHEN ${fails} THEN '${text}' ELSE '${id ?? 0}' END`;
  return `(SELECT (${value})::pg_catalog.int4 FROM pg_catalog.pg_stat_get_activity(${named}))`;
}

interface Statement {
  text: string;
  /** The rest of its Parse. */
  types: Buffer;
  /** Whether the server has another text under its name. */
  isChanged: boolean;
}

export class Signals {
  readonly #ids: SessionIds;
  readonly #seat: Seat;
  /** Those that may call one of the functions, by name. */
  readonly #statements = new Map<string, Statement>();
  /** The session's cancels that the server has not answered yet. */
  #landings: { batch: number; land: Landing }[] = [];

  constructor(ids: SessionIds, seat: Seat) {
    this.#ids = ids;
    this.#seat = seat;
  }

  get hasStatements(): boolean {
    return this.#statements.size > 0;
  }

  get isUnderWay(): boolean {
    return this.#landings.length > 0;
  }

  /** What takes the place of a Query that names one of the functions. `batch` counts the ReadyForQuery before its own. */
  query(whole: Buffer, batch: number): Buffer | undefined {
    const text = textAt(whole, HEADER_BYTES);
    const led = this.#lead(text, batch, () => null);
    return led === text ? undefined : message("Q", `${led}\0`);
  }

  parse(whole: Buffer, mayCall: boolean): void {
    if (!mayCall && !this.hasStatements) return;
    const name = textAt(whole, HEADER_BYTES);
    this.#statements.delete(name);
    if (!mayCall) return;
    if (this.#statements.size >= MAX_STATEMENTS) {
      const [oldest] = [...this.#statements].find(([, { isChanged }]) => !isChanged) ?? [];
      if (oldest === undefined) return;
      this.#statements.delete(oldest);
    }
    const text = textAt(whole, HEADER_BYTES + name.length + 1);
    const types = Buffer.from(whole.subarray(HEADER_BYTES + name.length + text.length + 2));
    this.#statements.set(name, { text, types, isChanged: false });
  }

  /** The client has closed the statement, or put one in its place that was not read. */
  forget(name: string): void {
    this.#statements.delete(name);
  }

  /** A number means what it does when the statement runs. Returns a Close and a Parse that must go before this Bind, if any. */
  bind(whole: Buffer, batch: number): Buffer | undefined {
    const nameAt = HEADER_BYTES + textAt(whole, HEADER_BYTES).length + 1;
    const name = textAt(whole, nameAt);
    const statement = this.#statements.get(name);
    if (!statement) return undefined;
    const led = this.#lead(statement.text, batch, (number) => parameterIn(whole, nameAt + name.length + 1, number));
    // It stays so: the server skips these messages after an error.
    statement.isChanged ||= led !== statement.text;
    if (!statement.isChanged) return undefined;
    return Buffer.concat([message("C", `S${name}\0`), message("P", `${name}\0${led}\0`, statement.types)]);
  }

  /** `wasDenied`: it has failed for lack of a privilege. */
  answered(batch: number, wasDenied: boolean): void {
    const over = this.#landings.filter((each) => each.batch <= batch);
    this.#landings = this.#landings.slice(over.length);
    for (const { land } of over) land(wasDenied && over.length === 1);
  }

  close(): void {
    for (const { land } of this.#landings.splice(0)) landLater(land);
  }

  #lead(text: string, batch: number, parameter: (number: number) => number | null): string {
    const code = codeOf(text);
    const cancelled = new Set<number | null>();
    let [led, from] = ["", 0];
    for (const { 1: kind = "", 2: argument = "", 4: word, 5: plusZero, index, indices } of text.matchAll(CALL)) {
      if (code[index] !== text[index]) continue;
      const named = word === undefined ? null : word.startsWith("$") ? parameter(Number(word.slice(1))) : Number(word);
      let id = named;
      if (named !== null && plusZero === undefined) {
        const meaning = this.#ids.resolve(named, this.#seat);
        id = meaning.kind === "session" ? meaning.id : null;
        if (id !== named) {
          const [start = 0, end = 0] = indices?.[2] ?? [];
          led +=
            text.slice(from, start) +
            checked(argument, id, meaning.kind === "refused" ? meaning.text : ambiguous(named));
          from = end;
        }
        if (id === null) continue;
      }
      // A session that is terminated says nothing more.
      if (kind.toLowerCase() === "cancel") cancelled.add(id);
    }
    for (const id of cancelled) {
      const land = this.#ids.cancel(id, this.#seat);
      // An expression may have reached other sessions before the one that was denied.
      this.#landings.push({ batch, land: id === null ? () => land() : land });
    }
    return led + text.slice(from);
  }
}
