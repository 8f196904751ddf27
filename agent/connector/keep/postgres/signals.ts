/**
 * Translates the process ids in a session's calls of `pg_cancel_backend` and `pg_terminate_backend`, so that they reach
 * the intended session after a move. Spec: SIGNAL-1
 */
import { type CancelDone, completeCancelLater } from "../cancels.ts";
import { formatAmbiguousIdError, type SessionIdEntry, type SessionIds } from "../session-ids.ts";
import { HEADER_BYTES, message, readCString } from "./messages.ts";

const MAX_STATEMENTS = 128;
const CALL = new RegExp(
  String.raw`\bpg_(cancel|terminate)_backend"?\s{0,64}\(\s{0,64}` +
    String.raw`(?:((?:cast\s?\(\s?)?('?)(\$?\d{1,10})\3(?:\s?::\s?\w{1,9}|\sas\s\w{1,9}\s?\))?)(\s?\+\s?0)?(?=\s{0,64}[,)]))?`,
  "dgi",
);
const COMMENT_OR_STRING = String.raw`--[^\n]*|/\*[^]*?(?:\*/|$)|\be'(?:[^'\\]|\\[^]|'')*'?|'[^']*'?|"[^"]*"?`;
const NOT_CODE = new RegExp(String.raw`${COMMENT_OR_STRING}|(?<![\w$])\$([a-z_]\w{0,62})?\$[^]*?(?:\$\1\$|$)`, "gi");
const NOT_CODE_OF_DO = new RegExp(COMMENT_OR_STRING, "gi");

/** Replaces comments and strings with spaces. The body of a DO is kept, because it is executed. */
function blankCommentsAndStrings(text: string): string {
  const blank = (found: string): string => (found.startsWith('"') ? found : " ".repeat(found.length));
  const code = text.replaceAll(NOT_CODE, blank);
  // Ignore calls in CREATE and PREPARE. They run later, when the id may mean another session.
  if (/^\s*(?:create|prepare)\b[^;]*;?\s*$/i.test(code.trim())) return "";
  return /^\s*do\b/i.test(code) ? text.replaceAll(NOT_CODE_OF_DO, blank) : code;
}

/**
 * Returns the value of a Bind's parameter `number` if it is an integer, or else null. `at` is the offset of the count
 * of format codes.
 */
function readIntegerParameter(bind: Buffer, at: number, number: number): number | null {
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

/**
 * Builds an SQL expression that evaluates to `id`. It fails with `text` if `id` is null, or if the server has a backend
 * with the `named` id. Only the server knows all its backends, so the check runs there.
 */
function buildCheckedArgument(named: string, id: number | null, text: string): string {
  const fails = `pg_catalog.count(*) ${id === null ? ">=" : ">"} 0`;
  const value = `CASE WHEN ${fails} THEN '${text}' ELSE '${id ?? 0}' END`;
  return `(SELECT (${value})::pg_catalog.int4 FROM pg_catalog.pg_stat_get_activity(${named}))`;
}

interface SignalStatement {
  text: string;
  /** The rest of the Parse message, which holds the parameter types. */
  types: Buffer;
  /** Whether the server has a rewritten text under this statement's name. */
  isChanged: boolean;
}

export class Signals {
  readonly #ids: SessionIds;
  readonly #idEntry: SessionIdEntry;
  /** The prepared statements that may call one of the two functions, by name. */
  readonly #statements = new Map<string, SignalStatement>();
  /** The cancels sent by this session that the server has not answered yet. */
  #pendingCancels: { batch: number; done: CancelDone }[] = [];

  constructor(ids: SessionIds, idEntry: SessionIdEntry) {
    this.#ids = ids;
    this.#idEntry = idEntry;
  }

  get hasStatements(): boolean {
    return this.#statements.size > 0;
  }

  get isInFlight(): boolean {
    return this.#pendingCancels.length > 0;
  }

  /**
   * Returns the replacement for a Query message that names one of the functions, if it needs one. `batch` is the number
   * of ReadyForQuery messages that precede its own.
   */
  query(frame: Buffer, batch: number): Buffer | undefined {
    const text = readCString(frame, HEADER_BYTES);
    const translated = this.#translateIds(text, batch, () => null);
    return translated === text ? undefined : message("Q", `${translated}\0`);
  }

  parse(frame: Buffer, mayCall: boolean): void {
    if (!mayCall && !this.hasStatements) return;
    const name = readCString(frame, HEADER_BYTES);
    this.#statements.delete(name);
    if (!mayCall) return;
    if (this.#statements.size >= MAX_STATEMENTS) {
      const [oldest] = [...this.#statements].find(([, { isChanged }]) => !isChanged) ?? [];
      if (oldest === undefined) return;
      this.#statements.delete(oldest);
    }
    const text = readCString(frame, HEADER_BYTES + name.length + 1);
    const types = Buffer.from(frame.subarray(HEADER_BYTES + name.length + text.length + 2));
    this.#statements.set(name, { text, types, isChanged: false });
  }

  /** Called when the client has closed the statement, or replaced it with one that was not inspected. */
  forget(name: string): void {
    this.#statements.delete(name);
  }

  /**
   * Ids are translated at each Bind, because their meaning may have changed since the Parse. Returns a Close and a
   * Parse to send before the Bind, if the statement must be rewritten.
   */
  bind(frame: Buffer, batch: number): Buffer | undefined {
    const nameAt = HEADER_BYTES + readCString(frame, HEADER_BYTES).length + 1;
    const name = readCString(frame, nameAt);
    const statement = this.#statements.get(name);
    if (!statement) return undefined;
    const translated = this.#translateIds(statement.text, batch, (number) =>
      readIntegerParameter(frame, nameAt + name.length + 1, number),
    );
    // The flag is never cleared, because after an error the server skips the messages that would restore the original
    // text.
    statement.isChanged ||= translated !== statement.text;
    if (!statement.isChanged) return undefined;
    return Buffer.concat([message("C", `S${name}\0`), message("P", `${name}\0${translated}\0`, statement.types)]);
  }

  /** Completes the cancels up to this batch. `wasDenied` means that the batch failed with insufficient_privilege. */
  answered(batch: number, wasDenied: boolean): void {
    const completed = this.#pendingCancels.filter((each) => each.batch <= batch);
    this.#pendingCancels = this.#pendingCancels.slice(completed.length);
    for (const { done } of completed) done(wasDenied && completed.length === 1);
  }

  close(): void {
    for (const { done } of this.#pendingCancels.splice(0)) completeCancelLater(done);
  }

  #translateIds(text: string, batch: number, parameter: (number: number) => number | null): string {
    const code = blankCommentsAndStrings(text);
    const cancelled = new Set<number | null>();
    let [translated, from] = ["", 0];
    for (const { 1: kind = "", 2: argument = "", 4: word, 5: plusZero, index, indices } of text.matchAll(CALL)) {
      if (code[index] !== text[index]) continue;
      const named = word === undefined ? null : word.startsWith("$") ? parameter(Number(word.slice(1))) : Number(word);
      let id = named;
      if (named !== null && plusZero === undefined) {
        const resolution = this.#ids.resolve(named, this.#idEntry);
        id = resolution.kind === "session" ? resolution.id : null;
        if (id !== named) {
          const [start = 0, end = 0] = indices?.[2] ?? [];
          translated +=
            text.slice(from, start) +
            buildCheckedArgument(
              argument,
              id,
              resolution.kind === "refused" ? resolution.text : formatAmbiguousIdError(named),
            );
          from = end;
        }
        if (id === null) continue;
      }
      // Only cancels are tracked. A terminated session sends no further response.
      if (kind.toLowerCase() === "cancel") cancelled.add(id);
    }
    for (const id of cancelled) {
      const done = this.#ids.cancel(id, this.#idEntry);
      // A call with a computed argument (`id` is null) may have cancelled other sessions before it was denied, so its
      // cancel never counts as failed.
      this.#pendingCancels.push({ batch, done: id === null ? () => done() : done });
    }
    return translated + text.slice(from);
  }
}
