/**
 * Tracks the values that a move lost because no statement can set them in another session. A request that may read one
 * ends the session instead of getting a wrong result. Spec: KEEP-3
 */
import { codeOf } from "./sql-text.ts";
import type { StoredCode } from "./stored-code.ts";
import type { Outcome, Counted } from "./tally.ts";
import type { Effects } from "./texts.ts";

/** For each value, a pattern for the SQL that reads it. */
const READERS = {
  "FOUND_ROWS()": /(?<![a-z_])found_rows\b/i,
  "ROW_COUNT()": /row_count|%\s{0,64}rowcount/i,
  "the warnings": /show\b[^;]{0,256}?\b(?:warnings|errors)\b|diagnostics|\b(?:warning|error)_count|sqlcode|sqlerrm/i,
  "LASTVAL()": /lastval|currval|previous\b/i,
  "@@last_gtid": /last_gtid/i,
  "the profiles": /show\b[^;]{0,256}?\bprofiles?\b|information_schema\W{1,64}(?:profiling|optimizer_trace)/i,
  // These are read by name, so they have no fixed pattern.
  "a package's variables": /(?!)/,
  "a user variable": /(?!)/,
};
export type Loss = keyof typeof READERS;

/** These values describe the server's own work. Stored programs whose source is hidden are assumed not to read them. */
const OF_THE_SERVER = new Set<Loss>(["@@last_gtid", "the profiles"]);
/**
 * ER_WRONG_ARGUMENTS and ER_UNKNOWN_STMT_HANDLER. MySQL adds these errors to the diagnostics of the previous statement
 * instead of replacing them.
 */
const BEFORE_EXECUTION = new Set([1_210, 1_243]);
const DYNAMIC = String.raw`(?<![a-z_])execute\b`;
const SELECT = /^\s{0,64}select\b/i;
/** MariaDB keeps the warnings until a statement uses a table. */
const USES_TABLE = /^\s{0,64}(?:insert|update|delete|replace|select\b[^'"#(;]{0,1024}\bfrom\s{1,64}(?!dual)[\w`])/i;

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
    const suspectsHidden = isVariable ? code.hasHiddenFunction : !OF_THE_SERVER.has(loss);
    const words = [((loss === "a package's variables" && code.packages) || READERS[loss]).source];
    if (suspectsHidden || !isVariable) words.push(DYNAMIC);
    this.#readers.set(loss, code.waysTo(new RegExp(words.join("|"), "i"), suspectsHidden));
  }

  /**
   * Returns a lost value that the request may read, or null. `known` holds the user variables that were moved or have
   * been set since.
   */
  readBy({ text, isWhole, effects: { variables } }: Request, known: ReadonlySet<string> | null): Loss | null {
    if (this.isEmpty) return null;
    for (const [loss, readers] of this.#readers)
      if (readers.test(text) && (!isWhole || readers.test(codeOf(text)))) return loss;
    const isUnknown = variables.some(({ name, isAssigned }) => !isAssigned && known?.has(name) === false);
    return isUnknown && this.#readers.has("a user variable") ? "a user variable" : null;
  }

  /** Forgets the losses that a finished statement has overwritten with its own values. */
  overwrite(text: string, { error }: Outcome): void {
    if (this.isEmpty || BEFORE_EXECUTION.has(error ?? 0)) return;
    this.#readers.delete("ROW_COUNT()");
    if (error === null && SELECT.test(text)) this.#readers.delete("FOUND_ROWS()");
    if (!this.#isMariadb || error !== null || USES_TABLE.test(text)) this.#readers.delete("the warnings");
  }

  reset(): void {
    for (const loss of ["ROW_COUNT()", "LASTVAL()", "a user variable"] as const) this.#readers.delete(loss);
  }
}

export interface Request {
  effects: Effects;
  counted: Counted;
  /** The SQL text. For a prepared statement it is filled in only while there are losses. */
  text: string;
  /** False if `text` is truncated, or is preceded by query attributes. */
  isWhole: boolean;
  isPrepared: boolean;
}
