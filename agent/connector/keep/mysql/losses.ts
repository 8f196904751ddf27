/**
 * Tracks the values that a move lost because no statement can set them in another session. A request that may read one
 * ends the session instead of getting a wrong result.
 *
 * Nearly every session has such a value, for example `ROW_COUNT()`, but hardly any session reads it. So a session is
 * not cut at the move, only at the read. Returning an error instead of ending the session would let a retry read the
 * wrong value. Spec: KEEP-3
 */
import { stripCommentsAndStrings } from "./sql-text.ts";
import type { StoredCode } from "./stored-code.ts";
import type { StatementOutcome, CounterKind } from "./tally.ts";
import type { SqlEffects } from "./sql-effects.ts";

/** For each value, a pattern for the SQL that reads it. */
const READERS = {
  "FOUND_ROWS()": /(?<![a-z_])found_rows\b/i,
  "ROW_COUNT()": /row_count|%\s{0,64}rowcount/i,
  "the warnings": /show\b[^;]{0,256}?\b(?:warnings|errors)\b|diagnostics|\b(?:warning|error)_count|sqlcode|sqlerrm/i,
  "LAST_INSERT_ID()": /last_insert_id|@@[\w.`]{0,16}identity|sql_auto_is_null/i,
  "LASTVAL()": /lastval|currval|previous\b/i,
  "@@last_gtid": /last_gtid/i,
  "the profiles": /show\b[^;]{0,256}?\bprofiles?\b|information_schema\W{1,64}(?:profiling|optimizer_trace)/i,
  // These are read by name, so they have no fixed pattern.
  "a package's variables": /(?!)/,
  "a user variable": /(?!)/,
};
export type Loss = keyof typeof READERS;

/** These values describe the server's own work. Stored programs whose source is hidden are assumed not to read them. */
const SERVER_DIAGNOSTICS = new Set<Loss>(["@@last_gtid", "the profiles"]);
/**
 * ER_WRONG_ARGUMENTS and ER_UNKNOWN_STMT_HANDLER. MySQL adds these errors to the diagnostics of the previous statement
 * instead of replacing them.
 */
const BEFORE_EXECUTION = new Set([1_210, 1_243]);
const DYNAMIC = String.raw`(?<![a-z_])execute\b`;
const SELECT = /^\s{0,64}select\b/i;
/** MariaDB keeps the warnings until a statement uses a table. */
export const USES_TABLE =
  /^\s{0,64}(?:insert|update|delete|replace|select\b[^'"#(;]{0,1024}\bfrom\s{1,64}(?!dual)[\w`])/i;

export class Losses {
  readonly #isMariadb: boolean;
  readonly #readers = new Map<Loss, RegExp>();

  constructor(isMariadb: boolean) {
    this.#isMariadb = isMariadb;
  }

  get isEmpty(): boolean {
    return this.#readers.size === 0;
  }

  add(loss: Loss, code: StoredCode): void {
    const isVariable = loss === "a user variable";
    // A function is the only stored program that can set a variable without a statement that the server counts.
    const suspectsHidden = isVariable ? code.hasHiddenFunction : !SERVER_DIAGNOSTICS.has(loss);
    const patterns = [((loss === "a package's variables" && code.packages) || READERS[loss]).source];
    if (suspectsHidden || !isVariable) patterns.push(DYNAMIC);
    this.#readers.set(loss, code.extendWithCallers(new RegExp(patterns.join("|"), "i"), suspectsHidden));
  }

  /**
   * Returns a lost value that the request may read, or null. `known` holds the user variables that were moved or have
   * been set since.
   */
  findReadBy({ text, isComplete, effects: { variables } }: SqlRequest, known: ReadonlySet<string> | null): Loss | null {
    if (this.isEmpty) return null;
    for (const [loss, readers] of this.#readers)
      if (readers.test(text) && (!isComplete || readers.test(stripCommentsAndStrings(text)))) return loss;
    const isUnknown = variables.some(({ name, isAssigned }) => !isAssigned && known?.has(name) === false);
    return isUnknown && this.#readers.has("a user variable") ? "a user variable" : null;
  }

  /** Forgets the losses that a finished statement has overwritten with its own values. */
  overwrite(text: string, { error }: StatementOutcome): void {
    if (this.isEmpty || BEFORE_EXECUTION.has(error ?? 0)) return;
    this.#readers.delete("ROW_COUNT()");
    if (error === null && SELECT.test(text)) this.#readers.delete("FOUND_ROWS()");
    if (!this.#isMariadb || error !== null || USES_TABLE.test(text)) this.#readers.delete("the warnings");
  }

  reset(): void {
    for (const loss of ["ROW_COUNT()", "LAST_INSERT_ID()", "LASTVAL()", "a user variable"] as const)
      this.#readers.delete(loss);
  }
}

export interface SqlRequest {
  effects: SqlEffects;
  counted: CounterKind;
  /** The SQL text. For a prepared statement it is empty, unless `SessionHistory.needsText` is true. */
  text: string;
  /** False if `text` is truncated, or is preceded by query attributes. */
  isComplete: boolean;
  isPrepared: boolean;
}
