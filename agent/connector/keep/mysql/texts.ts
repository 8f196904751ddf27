/** What the text of a request may do to a session, and the server cannot be asked about afterwards. Spec: KEEP-5 */

export interface Effects {
  /** It may choose another database. */
  uses: boolean;
  /** It may change how later texts are parsed. */
  changesParsing: boolean;
  /** It may set characteristics of the next transaction only. */
  setsNextTransaction: boolean;
  /** It leaves a number for FOUND_ROWS(). */
  countsRows: boolean;
  /** It may take a global lock, or clear the session's counters. */
  flushes: boolean;
  /** It certainly begins with the creation of a table that is not temporary. */
  createsTable: boolean;
  /** It certainly begins with COMMIT or ROLLBACK of the whole transaction. */
  endsTransaction: boolean;
}

/** Every repetition is bounded, so the time is linear. */
const GAP = String.raw`(?:\s|/\*[^*]{0,200}\*/){1,64}`;
const WORDS = /\b(?:use|set|flush|sql_calc_found_rows)\b/gi;
/** What can stand before a statement: nothing, another statement, a comment, or the opening of a versioned one. */
const BEFORE_STATEMENT = /(?:^|;|\*\/|\/\*M?!\d{0,6})$/;
const LOOK_BEHIND = 64;
const NEXT_TRANSACTION = new RegExp(
  String.raw`\bset${GAP}transaction\b|@@(?:tx|transaction)_(?:isolation|read_only)\s{0,64}:?=`,
  "i",
);
const PARSING =
  /\b(?:names|charset|character|character_set_client|character_set_connection|collation_connection|sql_mode)\b/i;

/** In doubt a text has an effect. `isAligned`: false if other bytes stand before the statement. */
export function effectsOf(text: string, isAligned: boolean): Effects {
  const found = new Set<string>();
  const hasLineComment = text.includes("--") || text.includes("#");
  WORDS.lastIndex = 0;
  for (let match = WORDS.exec(text); match; match = WORDS.exec(text)) {
    const word = match[0].toLowerCase();
    const before = text.slice(Math.max(0, match.index - LOOK_BEHIND), match.index);
    const trimmed = before.trimEnd();
    const isAfterComment = hasLineComment && before.includes("\n", trimmed.length);
    if (word === "sql_calc_found_rows" || isAfterComment || BEFORE_STATEMENT.test(trimmed)) found.add(word);
  }
  const has = (word: string): boolean => found.has(word) || (!isAligned && text.toLowerCase().includes(word));
  return {
    uses: has("use"),
    changesParsing: has("set") && PARSING.test(text),
    setsNextTransaction: has("set") && NEXT_TRANSACTION.test(text),
    countsRows: has("sql_calc_found_rows"),
    flushes: has("flush"),
    createsTable: /^\s{0,64}create\s{1,64}table\s/i.test(text),
    endsTransaction: /^\s{0,64}(?:commit|rollback)[\s;]{0,64}$/i.test(text),
  };
}
