/**
 * Finds the SQL that can change what a save reads from a session: its settings, role, prepared statements, cursors,
 * locks, channels and temporary objects. The text may be a client's request or the source of a function. In doubt the
 * answer is yes. Calls of `set_config` are left to `findSettingMentions`. Spec: KEEP-8
 */

/** The built-in functions that take a lock for the session, or run SQL that is given as a string. */
export const STATE_CHANGING_FUNCTIONS =
  "pg_(?:try_)?advisory_lock[a-z_]{0,9}|query_to_xml[a-z_]{0,20}|ts_stat|ts_rewrite";
/** These words matter only at the start of a statement. */
export const STATE_CHANGING_COMMANDS = "set|reset|discard|prepare|deallocate|listen|load|do|create|alter|explain";
/** These matter anywhere. An UPDATE of `pg_settings` is a SET, and EXECUTE runs a text that is not seen here. */
export const STATE_CHANGING_WORDS = `execute|pg_settings|pg_temp|${STATE_CHANGING_FUNCTIONS}`;

const CANDIDATES = new RegExp(
  String.raw`(?:\b|(?<=\\[nrtf]))(?:(${STATE_CHANGING_WORDS})|(hold)|(temp|temporary)|${STATE_CHANGING_COMMANDS})\b`,
  "gi",
);
const ENDS_WITH_TRANSACTION = /set\s{1,20}(?:local|transaction|constraints)\s/iy;
const ENDS_STATEMENT = /(?:^|[;'$/]|\\[nrtf]|\b(?:begin|atomic|then|else|loop))$/i;
const LOOK_BEHIND = 300;

export function mayChangeState(text: string): boolean {
  CANDIDATES.lastIndex = 0;
  for (let match = CANDIDATES.exec(text); match; match = CANDIDATES.exec(text)) {
    const [, word, hold, temporary] = match;
    if (word !== undefined) return true;
    const before = text.slice(Math.max(0, match.index - LOOK_BEHIND), match.index);
    // These words are also common names of columns.
    if (hold !== undefined || temporary !== undefined) {
      if (/\b(?:with|into|local|global)$/i.test(before.trimEnd().slice(-7)) || mayBeginStatement(before)) return true;
      continue;
    }
    ENDS_WITH_TRANSACTION.lastIndex = match.index;
    if (mayBeginStatement(before) && !ENDS_WITH_TRANSACTION.test(text)) return true;
  }
  return false;
}

/**
 * Whether a statement may begin after `before`, which has at most `maxLength` characters of the text. That is assumed
 * after any comment, which hides what came before it.
 */
export function mayBeginStatement(before: string, maxLength = LOOK_BEHIND): boolean {
  const trimmed = before.trimEnd();
  // A keyword may have been cut off.
  if (ENDS_STATEMENT.test(trimmed.slice(-7)) || (before.length === maxLength && trimmed.length < 7)) return true;
  if (!/[\n\r]/.test(before.slice(trimmed.length))) return false;
  const lineStart = trimmed.lastIndexOf("\n");
  return trimmed.includes("--", lineStart + 1) || (lineStart < 0 && before.length === maxLength);
}

/**
 * Like `mayChangeState`, for a client's request. There SELECT INTO creates a table, which is temporary if `pg_temp` is
 * first in the search path.
 */
export function mayRequestChangeState(code: string): boolean {
  return mayChangeState(code) || /\binto\b(?<!\b(?:insert|merge)\s{1,200}into)/i.test(code);
}
