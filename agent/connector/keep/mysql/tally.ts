/** What was sent to a session's present server, to be compared with what that has counted. Spec: KEEP-3 */
import { codeOf } from "./sql-text.ts";

/** Enough for the comments that frameworks put before a statement. */
const HEAD_LENGTH = 1_024;
/** Most requests begin with one of these. */
const PLAIN_SELECT = /^select\s/i;
const NOT_COUNTED = /^(?:insert|update|delete|begin|start|commit|rollback)\b/i;
/** The statements that the counters Com_select and Com_do count, and those of Com_set_option. */
const SELECT = /^[ (]*(?:select|do|with (?!.*\b(?:update|delete)\b)|explain (?:format ?= ?\w+ )?select)\b/i;
const SET = /^ ?set\b(?! (?:statement|password|default|resource|role)\b)/i;
const SET_ROLE = /^ ?set role\b/i;
/** A server may skip it. */
const FOR_LATER_VERSIONS = /\/\*(?:M|!(?:[6-9]\d{4}|50[7-9]|5[1-9]|\d{6}))/;
/** A statement that fails with one of these was parsed, and so counted. */
const AFTER_PARSING = new Set([
  1_052, 1_054, 1_142, 1_143, 1_146, 1_205, 1_213, 1_227, 1_229, 1_231, 1_232, 1_242, 1_298, 1_317, 1_621, 1_969, 3_024,
  3_572,
]);
const UNKNOWN_STATEMENT = 1_243;

export type Counted = "select" | "set" | null;

export interface Outcome {
  error: number | null;
  results: number;
}

/** No number is too high: the server has counted at least as many, unless its counters were reset. */
export class Tally {
  bytes = 0;
  selects = 0;
  sets = 0;
  /** Tables that are not temporary. */
  tables = 0;
  /** Statements that have named a statement which was not prepared. The server counts such a DEALLOCATE too. */
  unknownStatements = 0;
  readonly #isMariadb: boolean;

  constructor(isMariadb: boolean) {
    this.#isMariadb = isMariadb;
  }

  /** As what the server counts the first statement of a text. */
  countedAs(text: string): Counted {
    if (PLAIN_SELECT.test(text)) return "select";
    if (NOT_COUNTED.test(text)) return null;
    const head = text.slice(0, HEAD_LENGTH);
    return FOR_LATER_VERSIONS.test(head) ? null : this.#kindOf(codeOf(head));
  }

  add(counted: Counted, { error, results }: Outcome): void {
    if (error === UNKNOWN_STATEMENT) this.unknownStatements += 1;
    if (results === 0 && !AFTER_PARSING.has(error ?? 0)) return;
    if (counted === "select") this.selects += 1;
    if (counted === "set") this.sets += 1;
  }

  /** Counts the later statements of a text without compound statements, if each has had one result. */
  addFurther(text: string, results: number): void {
    if (/\\|\bcall\b/i.test(text) || FOR_LATER_VERSIONS.test(text)) return;
    for (const code of codeOf(text, "'\"`").split(";").slice(1, results))
      this.add(this.#kindOf(code), { error: null, results });
  }

  #kindOf(code: string): Counted {
    if (SELECT.test(code)) return "select";
    return SET.test(code) || (this.#isMariadb && SET_ROLE.test(code)) ? "set" : null;
  }
}
