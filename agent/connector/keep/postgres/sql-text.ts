/**
 * Finds in SQL text the signs of session state that cannot be queried from the server. Nothing is parsed: patterns also
 * match in strings and comments, because those may be executed. Every repetition is bounded, so the time is linear.
 * What exceeds a bound, or cannot be read for another reason, counts as the worst that it could be.
 * Texts are bytes, decoded as latin1.
 */
import { mayBeginStatement } from "./state-changes.ts";

/**
 * `peek` is `current_setting(name, true)`. It is the only way to read a setting that does not fail if the setting was
 * lost.
 */
export type SettingUse = "set" | "set-local" | "read" | "peek";

export interface SettingMention {
  use: SettingUse;
  /**
   * The setting's name in lower case, or the number of the parameter that holds the name, or null if the name is
   * computed.
   */
  name: string | number | null;
}

/** What running an SQL text may do to a session. */
export type SessionEffect =
  | `${SettingUse}-unknown`
  /** The text leaves state that no query can read. */
  | "hidden"
  /** The text changes a setting that affects the parsing of literals. */
  | "set-parsing"
  /** The text sets `synchronous_commit`. */
  | "unsynced";

/**
 * The server sends a ParameterStatus for each change of these settings, unless the change is undone before the next
 * ReadyForQuery.
 */
export const REPORTED_PARSING_SETTINGS = ["datestyle", "timezone", "intervalstyle", "standard_conforming_strings"];
const PARSING_SETTINGS = [...REPORTED_PARSING_SETTINGS, "lc_monetary"];

const LETTER = String.raw`[\w$\u0080-\u00ff]`;
const PART = `"?${LETTER}{1,63}(?!${LETTER})"?`;
/** In a string that is executed, a word can also follow an escaped line break. */
const WORD_START = String.raw`(?:\b|(?<=\\[nrtf]))`;
const SIMPLE_GAP = String.raw`(?:\s|/\*[^*]{0,200}\*/|--[^\n\r\\]{0,200}[\n\r]){0,200}`;
const GAP = String.raw`${SIMPLE_GAP}(?!\s)`;
/** The start of a gap that `GAP` may be unable to pass: a comment, an escape, or very much space. */
const ODD_GAP = String.raw`(?:\s{0,199}(?:/\*|--|\\)|\s{200})`;
const OPENS_CALL = String.raw`"?(?:${GAP}\(|${ODD_GAP})`;
const NAME = String.raw`[\w$.\u0080-\u00ff-]{1,255}`;
const IS_NAME = new RegExp(`^${NAME}$`);
const DOTTED = String.raw`${PART}(?:${GAP}\.${GAP}${PART}){1,8}`;
const NOTABLE = String.raw`"?(?:seed(?="?${GAP}(?:=|to\b))|time\b${GAP}zone|synchronous_commit|${PARSING_SETTINGS.join("|")})\b`;
/** Matches a name that is continued by `||` or `format()`, or that has Unicode escapes. */
const UNFINISHED = String.raw`[\w."]{0,255}(?:%|(?:'{1,4}|\$\w{0,63}\$)\s{0,200}(?:\|\||,))|u&"`;
const MENTIONS = new RegExp(
  String.raw`${WORD_START}(?:(set|reset|show)\b${GAP}(?:(session|local)\b${GAP})?(?:(${UNFINISHED})|("[\w$-]{1,63}\.${NAME}"|${DOTTED})|(${NOTABLE}))|(set_config|current_setting)${OPENS_CALL})`,
  "gi",
);
const SETS = new RegExp(String.raw`${WORD_START}(?:re)?set\b`, "gi");
/** Matches a gap and the word or dot after it. Enough of them cover `SET LOCAL app . part . name`. */
const NEXT_WORD = new RegExp(String.raw`${SIMPLE_GAP}(${PART}|\.)?`, "y");
const MAX_WORDS = 7;
const FIRST_ARGUMENT = new RegExp(
  String.raw`[\s(]{0,200}(?![\s(])(?:cast\s?\()?${GAP}(?:e?('{1,8})(${NAME})\1|(\$\w{0,63}\$)(${NAME}?)\3|\$(\d{1,5}))(?:\s{0,20}(?:::|as\s)\s?[\w."]{1,30}(?: varying)?|\s{0,20}\)(?=\s{0,20}[,:)])){0,6}${GAP}[,)]`,
  "iy",
);
const MAX_CALL_BYTES = 4_096;
const MAX_CALLS = 256;

/**
 * Lists the settings that a text names: all names with a dot, and the few others that matter. The session is later
 * queried to see which of them exist.
 */
export function findSettingMentions(text: string): SettingMention[] {
  const mentions: SettingMention[] = hasUnreadableSet(text) ? [{ use: "set", name: null }] : [];
  let calls = 0;
  MENTIONS.lastIndex = 0;
  for (let match = MENTIONS.exec(text); match; match = MENTIONS.exec(text)) {
    const [, verb, scope, unfinished, dotted, notable, called] = match;
    if (called !== undefined) {
      calls += 1;
      mentions.push(analyzeCall(text, MENTIONS.lastIndex, { isSet: /^s/i.test(called), isRead: calls <= MAX_CALLS }));
      continue;
    }
    const use = /^show/i.test(verb ?? "") ? "read" : /^l/i.test(scope ?? "") ? "set-local" : "set";
    const before = text.slice(Math.max(0, match.index - 200), match.index);
    if (dotted !== undefined) mentions.push({ use, name: readWrittenName(dotted) });
    else if (scope === undefined && isClauseOfOtherStatement(before)) continue;
    else if (notable !== undefined) mentions.push({ use, name: readWrittenName(notable) });
    else if (unfinished?.endsWith('&"') || BEGINS_DYNAMIC_SQL.test(before)) mentions.push({ use, name: null });
  }
  // Outliving a lost commit is the worst mistake, so this name counts wherever it is not certainly just read.
  const written = text.match(/synchronous_commit/gi)?.length ?? 0;
  if (written > mentions.filter(({ name }) => name === "synchronous_commit").length)
    mentions.push({ use: "set", name: "synchronous_commit" });
  return mentions;
}

function readWrittenName(written: string): string | null {
  return normalizeSettingName(written.replaceAll(/\/\*[^*]*\*\/|--[^\n\r]*|["\s]/g, ""));
}

/** Whether a SET after this text is certainly part of an UPDATE or ALTER, because no statement can begin there. */
function isClauseOfOtherStatement(before: string): boolean {
  return /\b(?:update|alter)\b[^;]*$/i.test(before) && !mayBeginStatement(before, 200);
}

/** Whether the name after some SET is hidden behind a gap that the patterns cannot pass. */
function hasUnreadableSet(text: string): boolean {
  SETS.lastIndex = 0;
  while (SETS.test(text)) {
    NEXT_WORD.lastIndex = SETS.lastIndex;
    let count = 0;
    while (count < MAX_WORDS && NEXT_WORD.exec(text)?.[1] !== undefined) count += 1;
    const rest = text.slice(NEXT_WORD.lastIndex, NEXT_WORD.lastIndex + 2);
    if (count < MAX_WORDS && /^(?:\/\*|--|\\|\s)/.test(rest)) return true;
  }
  return false;
}

/** Matches the opening of a string that is executed or assigned to a variable. */
const BEGINS_DYNAMIC_SQL = /(?:\bexecute|:=|\b(?:format|concat)\s?\()[\s(]*(?:e?'+|\$\w*\$)\s*$/i;

/**
 * Analyzes a call of `set_config` or `current_setting`. `at` is the offset after the opening parenthesis. If `isRead`
 * is false, the later arguments are not examined. The worse case is then assumed: `set` rather than `set-local`, and
 * `peek` rather than `read`.
 */
function analyzeCall(text: string, at: number, { isSet, isRead }: { isSet: boolean; isRead: boolean }): SettingMention {
  FIRST_ARGUMENT.lastIndex = at;
  const found = FIRST_ARGUMENT.exec(text);
  const match = found && endsArgument(found[0]) ? found : null;
  const written = match?.[2] ?? match?.[4];
  const name = written === undefined ? (match ? Number(match[5]) : null) : normalizeSettingName(written);
  const args = isRead ? splitArguments(text.slice(at, at + MAX_CALL_BYTES)) : null;
  if (isSet) return { use: /^\s*'*t(?:rue)?'*(?:::\w+)?\s*$/i.test(args?.[2] ?? "") ? "set-local" : "set", name };
  return { use: args && /^\s*false\s*$/i.test(args[1] ?? "false") ? "read" : "peek", name };
}

/** Whether the match covers the whole first argument, which is not the case in `('app.') || key`. */
function endsArgument(text: string): boolean {
  const depth = text.split("(").length - text.split(")").length;
  return depth < 0 || (depth === 0 && text.endsWith(","));
}

/** Splits the arguments of a call. Returns null if the call does not end in this text. */
function splitArguments(text: string): string[] | null {
  const found: string[] = [];
  let [depth, from] = [0, 0];
  for (const { 0: token, index } of text.matchAll(/'[^']*'|[(),[\]]/g)) {
    if (token === "(" || token === "[") depth += 1;
    else if (token === ")" || token === "]") depth -= 1;
    if (depth < 0) return [...found, text.slice(from, index)];
    if (depth > 0 || token !== ",") continue;
    found.push(text.slice(from, index));
    from = index + 1;
  }
  return null;
}

/**
 * Folds a setting's name to lower case, as the server does to compare names. Returns null if it is not a valid name.
 */
export function normalizeSettingName(text: string): string | null {
  return IS_NAME.test(text) ? text.replaceAll(/[A-Z]/g, (letter) => letter.toLowerCase()) : null;
}

/** Lists the strings that look like names of custom settings. A computed name is often one of them. */
export function findQuotedNames(text: string): string[] {
  return (text.match(/(?<=')[a-z_][\w$]{0,63}(?:\.[\w$]{1,63}){1,8}(?=')/gi) ?? []).map((name) => name.toLowerCase());
}

export function classifyMention({ use, name }: SettingMention): SessionEffect | null {
  if (typeof name !== "string") return `${use}-unknown`;
  if (use === "read" || use === "peek") return null;
  if (name === "synchronous_commit") return "unsynced";
  return name === "seed" ? "hidden" : PARSING_SETTINGS.includes(name) ? "set-parsing" : null;
}

/** Lists the numbers in a text. It is used on texts that set a library's setting. */
export function findNumbers(text: string): number[] {
  return (text.match(/(?<![\w$.])\.?\d[\d.]{0,64}(?:e[+-]?\d{1,3})?/gi) ?? []).map(Number);
}

/** The functions that leave state in the backend process. */
export const STATEFUL_FUNCTIONS = [
  "setseed",
  "dblink_connect(?:_u)?",
  "pg_replication_origin_session_setup",
  "pg_backup_start",
  "pg_start_backup",
  "pg_(?:create|copy)_(?:logical|physical)_replication_slot",
  "pgv_(?:set|insert)[a-z_]{0,20}",
].join("|");

const LEAVES_HIDDEN_STATE = new RegExp(
  String.raw`${WORD_START}(?:(?:${STATEFUL_FUNCTIONS})${OPENS_CALL}|load(?<=(?:^|[;'$/\n\r]|\\[nrtf]|\s{200}|\b(?:begin|then|else|loop))\s{0,200}load)(?:${GAP}(?:(?:e|u&)?'{1,8}[\w$/%]|\$\w{0,63}\$)|${ODD_GAP})|pl(?:perl|python|tcl|v8|js|lua)|language\b${GAP}["']?plr\b)`,
  "i",
);

/**
 * Whether the text calls one of `STATEFUL_FUNCTIONS`, loads a library, or has code for an interpreter that has global
 * variables.
 */
export function leavesHiddenState(text: string): boolean {
  return LEAVES_HIDDEN_STATE.test(text);
}

/**
 * Matches the strings and comments to remove. Group 1 is kept: a quoted identifier, or the whole rest of the text from
 * the point where data can no longer be told from code.
 */
const DATA =
  /\be'[^'\\]*(?:(?:\\[^]|'')[^'\\]*)*'|'[^']*'|--[^\n\r]*|\/\*[^*/]*\*\/|("[^"]*"|(?:["']|\be'|\/\*|\$[^\s$]{0,63}\$|\b(?:do(?!\s+(?:update|nothing)\b)|function|procedure)\b)[^]*)/gi;

/** Removes the comments and strings that are certainly not executed. `standard_conforming_strings` must be on. */
export function stripNonCode(text: string): string {
  return text.replace(DATA, "$1 ");
}

const RELATIVE_TIME = String.raw`(?:now|today|tomorrow|yesterday)\b`;
const UNSTABLE_LITERAL = new RegExp(
  [
    String.raw`(?:'|\$[a-z_]{0,63}\$)[^'a-z]{0,30}${RELATIVE_TIME}[^'(]{0,30}['$]`,
    // A comparison with NULL depends on `transform_null_equals`. Assignments are excluded.
    String.raw`=(?<![<>!:]=|(?:\bset|,)\s{0,200}[a-z_"][\w."]{0,130}\s{0,20}=)[\s(]{0,20}null\b|\bnull[\s)]{0,20}=`,
    // These literals depend on `array_nulls`, `timezone_abbreviations` and `lc_monetary`.
    String.raw`\{[^{}':]{0,1000}\bnull\b`,
    String.raw`\d:\d\d(?::[\d.]{1,10})?\s?(?![ap]m|utc|gmt)[a-z]{2,5}\s?['$]`,
    String.raw`'\s?::\s?money\b|\bmoney\s?'`,
  ].join("|"),
  "i",
);

/** Whether a literal's value depends on when it was parsed, or on a setting whose changes the server does not report. */
export function hasUnstableLiteral(text: string): boolean {
  return UNSTABLE_LITERAL.test(text);
}

/** Whether the text may have a date, a time, an interval or a backslash in a literal. */
export function dependsOnParsing(text: string): boolean {
  const strings = text.slice(text.indexOf("'") + 1, Math.max(0, text.lastIndexOf("'")));
  return /(?<![$\w])\d/.test(strings) || /\\|\$(?:[a-z_]\w{0,63})?\$/i.test(text);
}

/**
 * Matches an obvious date literal in a PL/pgSQL function, whose statements the server keeps prepared. Other date
 * literals cannot be told from ordinary strings.
 */
export const HAS_DATE = /['$]\d{2,4}[-/.]\d\d?[-/.]\d/;
export const HAS_RELATIVE_TIME = new RegExp(
  `'${RELATIVE_TIME}'::(?:date|time)|(?:date|timestamp(?:tz)?|zone) '${RELATIVE_TIME}'`,
  "i",
);
