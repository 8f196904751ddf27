/**
 * What a text of SQL tells about state that the server cannot be asked for. Nothing is parsed: a pattern is found in strings and comments
 * too, because these may be run. Every repetition is bounded, so the time is linear. Texts are bytes (latin1).
 */

/** `peek` is `current_setting(name, true)`: of all ways to read a setting, the only one that does not fail if it is lost. */
export type Use = "set" | "set-local" | "read" | "peek";

export interface Mention {
  use: Use;
  /** In lower case. A number is that of the parameter which holds the name. Null if the name is computed. */
  name: string | number | null;
}

/** What running a text may do to a session. */
export type Sign =
  | `${Use}-unknown`
  /** It leaves state that no query shows. */
  | "hidden"
  /** It changes a setting by which literals are read. */
  | "set-parsing";

/** The server reports each change of these, unless it is undone before the next ReadyForQuery. */
export const REPORTED_PARSING = ["datestyle", "timezone", "intervalstyle", "standard_conforming_strings"];
const PARSING = [...REPORTED_PARSING, "lc_monetary"];

const LETTER = String.raw`[\w$\u0080-\u00ff]`;
const PART = `"?${LETTER}{1,63}(?!${LETTER})"?`;
const GAP = String.raw`(?:\s|/\*[^*]{0,200}\*/|--[^\n]{0,200}\n){0,200}(?!\s)`;
const NAME = String.raw`[\w$.\u0080-\u00ff-]{1,255}`;
const IS_NAME = new RegExp(`^${NAME}$`);
const DOTTED = String.raw`${PART}(?:\s?\.\s?${PART}){1,8}`;
const NOTABLE = String.raw`"?(?:seed(?="?\s{0,20}(?:=|to\b))|time\s{1,20}zone|${PARSING.join("|")})\b`;
/** The name is continued by `||` or `format()`, or has escapes. */
const UNFINISHED = String.raw`[\w."]{0,255}(?:%|(?:'{1,4}|\$\w{0,63}\$)\s{0,200}(?:\|\||,))|u&"`;
const MENTIONS = new RegExp(
  String.raw`\b(?:(set|reset|show)\b${GAP}(?:(session|local)\b${GAP})?(?:(${UNFINISHED})|("[\w$-]{1,63}\.${NAME}"|${DOTTED})|(${NOTABLE}))|(set_config|current_setting)"?${GAP}\()`,
  "gi",
);
const FIRST_ARGUMENT = new RegExp(
  String.raw`[\s(]{0,200}(?![\s(])(?:cast\s?\()?${GAP}(?:e?('{1,8})(${NAME})\1|(\$\w{0,63}\$)(${NAME}?)\3|\$(\d{1,5}))(?:\s{0,20}(?:::|as\s)\s?[\w."]{1,30}(?: varying)?|\s{0,20}\)(?=\s{0,20}[,:)])){0,6}${GAP}[,)]`,
  "iy",
);
const MAX_CALL_BYTES = 4_096;
const MAX_CALLS = 256;

/** The settings that a text names: all that have a dot, and the few others that matter. The session is asked which are real. */
export function mentionsIn(text: string): Mention[] {
  const mentions: Mention[] = [];
  let calls = 0;
  MENTIONS.lastIndex = 0;
  for (let match = MENTIONS.exec(text); match; match = MENTIONS.exec(text)) {
    const [, verb, scope, unfinished, dotted, notable, called] = match;
    if (called !== undefined) {
      calls += 1;
      mentions.push(callAt(text, MENTIONS.lastIndex, { isSet: /^s/i.test(called), isRead: calls <= MAX_CALLS }));
      continue;
    }
    const use = /^show/i.test(verb ?? "") ? "read" : /^l/i.test(scope ?? "") ? "set-local" : "set";
    const before = text.slice(Math.max(0, match.index - 200), match.index);
    if (dotted !== undefined) mentions.push({ use, name: nameOf(dotted.replaceAll(/["\s]/g, "")) });
    else if (/\b(?:update|alter)\b[^;]*$/i.test(before)) continue;
    else if (notable !== undefined) mentions.push({ use, name: nameOf(notable.replaceAll(/["\s]/g, "")) });
    else if (unfinished?.endsWith('&"') || BEGINS_DYNAMIC_SQL.test(before)) mentions.push({ use, name: null });
  }
  return mentions;
}

/** A string that is run, or kept in a variable, begins here. */
const BEGINS_DYNAMIC_SQL = /(?:\bexecute|:=|\b(?:format|concat)\s?\()[\s(]*(?:e?'+|\$\w*\$)\s*$/i;

/** `at` is behind the parenthesis. Unless the call `isRead` to its end, the worse is assumed. */
function callAt(text: string, at: number, { isSet, isRead }: { isSet: boolean; isRead: boolean }): Mention {
  FIRST_ARGUMENT.lastIndex = at;
  const found = FIRST_ARGUMENT.exec(text);
  const match = found && endsArgument(found[0]) ? found : null;
  const written = match?.[2] ?? match?.[4];
  const name = written === undefined ? (match ? Number(match[5]) : null) : nameOf(written);
  const given = isRead ? argumentsIn(text.slice(at, at + MAX_CALL_BYTES)) : null;
  if (isSet) return { use: /^\s*'*t(?:rue)?'*(?:::\w+)?\s*$/i.test(given?.[2] ?? "") ? "set-local" : "set", name };
  return { use: given && /^\s*false\s*$/i.test(given[1] ?? "false") ? "read" : "peek", name };
}

/** Not so `('app.') || key`. */
function endsArgument(text: string): boolean {
  const depth = text.split("(").length - text.split(")").length;
  return depth < 0 || (depth === 0 && text.endsWith(","));
}

/** Null if the call does not end in this text. */
function argumentsIn(text: string): string[] | null {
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

/** As the server compares names. Null if no setting can be called so. */
export function nameOf(text: string): string | null {
  return IS_NAME.test(text) ? text.replaceAll(/[A-Z]/g, (letter) => letter.toLowerCase()) : null;
}

/** Strings that look like names of custom settings. A computed name is often one of them. */
export function quotedNamesIn(text: string): string[] {
  return (text.match(/(?<=')[a-z_][\w$]{0,63}(?:\.[\w$]{1,63}){1,8}(?=')/gi) ?? []).map((name) => name.toLowerCase());
}

export function signOf({ use, name }: Mention): Sign | null {
  if (typeof name !== "string") return `${use}-unknown`;
  if (use === "read" || use === "peek") return null;
  return name === "seed" ? "hidden" : PARSING.includes(name) ? "set-parsing" : null;
}

/** The numbers in a text that sets a library's setting. */
export function numbersIn(text: string): number[] {
  return (text.match(/(?<![\w$.])\.?\d[\d.]{0,64}(?:e[+-]?\d{1,3})?/gi) ?? []).map(Number);
}

/** Functions that leave something in the server's process. */
export const HIDING_FUNCTIONS = [
  "setseed",
  "dblink_connect(?:_u)?",
  "pg_replication_origin_session_setup",
  "pg_backup_start",
  "pg_start_backup",
  "pg_(?:create|copy)_(?:logical|physical)_replication_slot",
  "pgv_(?:set|insert)[a-z_]{0,20}",
].join("|");

const HIDES = new RegExp(
  String.raw`\b(?:(?:${HIDING_FUNCTIONS})"?${GAP}\(|load(?<=(?:^|[;'$/\n]|\b(?:begin|then|else|loop))\s{0,200}load)(?=[\s/-])${GAP}(?:e?'{1,8}[\w$/%]|\$\w{0,63}\$)|language\s{1,20}["']?pl(?:perl|python|tcl|v8|js|lua|r\b))`,
  "i",
);

/** Whether it calls one of these functions, loads a library, or has code for an interpreter, which has global variables. */
export function hidesState(text: string): boolean {
  return HIDES.test(text);
}

/** What is dropped; or what is kept: a quoted name, or all from where it is not plain what is data. */
const DATA =
  /\be'[^'\\]*(?:(?:\\[^]|'')[^'\\]*)*'|'[^']*'|--[^\n\r]*|\/\*[^*/]*\*\/|("[^"]*"|(?:["']|\be'|\/\*|\$[^\s$]{0,63}\$|\b(?:do(?!\s+(?:update|nothing)\b)|function|procedure)\b)[^]*)/gi;

/** The text without its comments and strings, as far as these are certainly not run. `standard_conforming_strings` must be on. */
export function codeIn(text: string): string {
  return text.replace(DATA, "$1 ");
}

const MOMENT = String.raw`(?:now|today|tomorrow|yesterday)\b`;
const CHANGES_UNSEEN = new RegExp(
  [
    String.raw`(?:'|\$[a-z_]{0,63}\$)[^'a-z]{0,30}${MOMENT}[^'(]{0,30}['$]`,
    // By transform_null_equals, unless it is an assignment.
    String.raw`=(?<![<>!:]=|(?:\bset|,)\s{0,200}[a-z_"][\w."]{0,130}\s{0,20}=)[\s(]{0,20}null\b|\bnull[\s)]{0,20}=`,
    // By array_nulls, timezone_abbreviations and lc_monetary.
    String.raw`\{[^{}':]{0,1000}\bnull\b`,
    String.raw`\d:\d\d(?::[\d.]{1,10})?\s?(?![ap]m|utc|gmt)[a-z]{2,5}\s?['$]`,
    String.raw`'\s?::\s?money\b|\bmoney\s?'`,
  ].join("|"),
  "i",
);

/** Whether a literal's value depends on when it was parsed, or on a setting whose changes the server does not report. */
export function hasUnstableLiteral(text: string): boolean {
  return CHANGES_UNSEEN.test(text);
}

/** Whether it may have a date, a time, an interval or a backslash in a literal. */
export function dependsOnParsing(text: string): boolean {
  const strings = text.slice(text.indexOf("'") + 1, Math.max(0, text.lastIndexOf("'")));
  return /(?<![$\w])\d/.test(strings) || /\\|\$(?:[a-z_]\w{0,63})?\$/i.test(text);
}

/** PL/pgSQL keeps a function's statements prepared. Their literals cannot be told from other strings, so only plain cases count. */
export const HAS_DATE = /['$]\d{2,4}[-/.]\d\d?[-/.]\d/;
export const HAS_MOMENT = new RegExp(`'${MOMENT}'::(?:date|time)|(?:date|timestamp(?:tz)?|zone) '${MOMENT}'`, "i");
