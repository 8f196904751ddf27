/**
 * Counts what was sent to a session's current server. A comparison with the server's status counters reveals statements
 * that the connector has not seen. Spec: KEEP-3
 */
import { stripCommentsAndStrings } from "./sql-text.ts";

/** This is long enough for the comments that frameworks put before a statement. */
const HEAD_LENGTH = 1_024;
/** A fast path: most requests match one of these two patterns. */
const PLAIN_SELECT = /^select\s/i;
const NOT_COUNTED = /^(?:insert|update|delete|begin|start|commit|rollback)\b/i;
/** `SELECT` matches the statements that Com_select and Com_do count, and `SET` those that Com_set_option counts. */
const SELECT = /^[ (]*(?:select|do|with (?!.*\b(?:update|delete)\b)|explain (?:format ?= ?\w+ )?select)\b/i;
const SET = /^ ?set\b(?! (?:statement|password|default|resource|role)\b)/i;
const SET_ROLE = /^ ?set role\b/i;
/** A versioned comment that the server may skip, depending on its version. */
const FOR_LATER_VERSIONS = /\/\*(?:M|!(?:[6-9]\d{4}|50[7-9]|5[1-9]|\d{6}))/;
/** A statement that fails with one of these errors was parsed, so the server has counted it. */
const AFTER_PARSING = new Set([
  1_052, 1_054, 1_142, 1_143, 1_146, 1_205, 1_213, 1_227, 1_229, 1_231, 1_232, 1_242, 1_298, 1_317, 1_621, 1_969, 3_024,
  3_572,
]);
const UNKNOWN_STATEMENT = 1_243;

export type CounterKind = "select" | "set" | null;

export interface StatementOutcome {
  error: number | null;
  results: number;
}

/** Every count is a lower bound: the server has counted at least as many, unless its counters were reset. */
export class Tally {
  bytes = 0;
  selects = 0;
  sets = 0;
  /** The number of permanent tables created. */
  tables = 0;
  /**
   * The number of statements that failed with ER_UNKNOWN_STMT_HANDLER. The server counts a DEALLOCATE that fails in
   * this way too.
   */
  unknownStatements = 0;
  readonly #isMariadb: boolean;

  constructor(isMariadb: boolean) {
    this.#isMariadb = isMariadb;
  }

  /** Returns the counter under which the server counts the first statement of the text. */
  countedAs(text: string): CounterKind {
    if (PLAIN_SELECT.test(text)) return "select";
    if (NOT_COUNTED.test(text)) return null;
    const head = text.slice(0, HEAD_LENGTH);
    return FOR_LATER_VERSIONS.test(head) ? null : this.#classify(stripCommentsAndStrings(head));
  }

  add(counted: CounterKind, { error, results }: StatementOutcome): void {
    if (error === UNKNOWN_STATEMENT) this.unknownStatements += 1;
    if (results === 0 && !AFTER_PARSING.has(error ?? 0)) return;
    if (counted === "select") this.selects += 1;
    if (counted === "set") this.sets += 1;
  }

  /**
   * Counts the statements after the first in a multi-statement text. The text must have no compound statement, so that
   * each statement has one result.
   */
  addFurther(text: string, results: number): void {
    if (/\\|\bcall\b/i.test(text) || FOR_LATER_VERSIONS.test(text)) return;
    for (const code of stripCommentsAndStrings(text, "'\"`").split(";").slice(1, results))
      this.add(this.#classify(code), { error: null, results });
  }

  #classify(code: string): CounterKind {
    if (SELECT.test(code)) return "select";
    return SET.test(code) || (this.#isMariadb && SET_ROLE.test(code)) ? "set" : null;
  }
}
