/** Values that no statement can give to another session. A request that may read one ends the session instead. Spec: KEEP-3 */
import { codeOf } from "./sql-text.ts";
import type { StoredCode } from "./stored-code.ts";
import type { Outcome, Counted } from "./tally.ts";
import type { Effects } from "./texts.ts";

/** The words that read each. */
const READERS = {
  "FOUND_ROWS()": /(?<![a-z_])found_rows\b/i,
  "ROW_COUNT()": /row_count|%\s{0,64}rowcount/i,
  "the warnings": /show\b[^;]{0,256}?\b(?:warnings|errors)\b|diagnostics|\b(?:warning|error)_count|sqlcode|sqlerrm/i,
  "LASTVAL()": /lastval|currval|previous\b/i,
  "@@last_gtid": /last_gtid/i,
  "the profiles": /show\b[^;]{0,256}?\bprofiles?\b|information_schema\W{1,64}(?:profiling|optimizer_trace)/i,
  // Their names read them.
  "a package's variables": /(?!)/,
  "a user variable": /(?!)/,
};
export type Loss = keyof typeof READERS;

/** They tell of the server's work. Programs whose texts cannot be read are not suspected of reading them. */
const OF_THE_SERVER = new Set<Loss>(["@@last_gtid", "the profiles"]);
/** Wrong arguments, and an unknown statement: MySQL adds these errors to those of the statement before. */
const BEFORE_EXECUTION = new Set([1_210, 1_243]);
const DYNAMIC = String.raw`(?<![a-z_])execute\b`;
const SELECT = /^\s{0,64}select\b/i;
/** MariaDB keeps warnings until a statement uses a table. */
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
    // Of all programs only a function can set a variable without a statement that the server counts.
    const suspectsHidden = isVariable ? code.hasHiddenFunction : !OF_THE_SERVER.has(loss);
    const words = [((loss === "a package's variables" && code.packages) || READERS[loss]).source];
    if (suspectsHidden || !isVariable) words.push(DYNAMIC);
    this.#readers.set(loss, code.waysTo(new RegExp(words.join("|"), "i"), suspectsHidden));
  }

  /** What a request may read of them. `known`: the user variables that have moved, or were set since. */
  readBy({ text, isWhole, effects: { variables } }: Request, known: ReadonlySet<string> | null): Loss | null {
    if (this.isEmpty) return null;
    for (const [loss, readers] of this.#readers)
      if (readers.test(text) && (!isWhole || readers.test(codeOf(text)))) return loss;
    const isUnknown = variables.some(({ name, isAssigned }) => !isAssigned && known?.has(name) === false);
    return isUnknown && this.#readers.has("a user variable") ? "a user variable" : null;
  }

  /** A statement has left values of its own. */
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
  /** Of a prepared statement it is given only while there are losses. */
  text: string;
  /** False if `text` is only the beginning, or has attributes before it. */
  isWhole: boolean;
  isPrepared: boolean;
}
