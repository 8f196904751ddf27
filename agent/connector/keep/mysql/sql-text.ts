/** Scans SQL text in linear time, without parsing it. Spec: KEEP-5 */

const OPENING = /['"`#]|--(?![!-~\x80-\uffff])|\/\*(?:M?!\d{0,6})?|\*\//g;
const VARIABLE = /(?<!@)@(?!@)(?:[`'"]((?:[^`'"]|``|''|""){1,256})[`'"]|([\w$.\x80-\uffff]{1,256}))/g;
const ASSIGNED_AFTER = /\binto ?(?:@[^ ,]+ ?, ?)*$/i;
const BEFORE_ASSIGNMENT = /(?:\bset|,|\bdiagnostics|\bcondition \d+) ?$/i;
const LOOK_BEHIND = 256;
export const MAX_USER_VARIABLES = 1_000;

export interface VariableMention {
  /** The variable's name in lower case. */
  name: string;
  /** Whether the first use in the text appears to assign a value. */
  isAssigned: boolean;
}

/**
 * Removes comments and the contents of strings, and collapses whitespace to single spaces. The meaning of a backslash
 * depends on `sql_mode`, so a text that has one is returned in both interpretations. `quotes` lists the characters that
 * delimit strings.
 */
export function stripCommentsAndStrings(text: string, quotes = "'"): string {
  const interpretations = text.includes("\\") ? [true, false] : [false];
  return interpretations.map((hasEscapes) => strip(text, quotes, hasEscapes)).join("\n");
}

function strip(text: string, quotes: string, hasEscapes: boolean): string {
  let code = "";
  let at = 0;
  for (;;) {
    OPENING.lastIndex = at;
    const match = OPENING.exec(text);
    code += text.slice(at, match?.index);
    if (!match) return code.replaceAll(/\s+/g, " ");
    const [mark] = match;
    at = OPENING.lastIndex;
    if ("'\"`".includes(mark)) {
      at = endOfQuoted(text, at, mark, hasEscapes && mark !== "`");
      const isString = quotes.includes(mark) && text[match.index - 1] !== "@";
      code += isString ? "''" : text.slice(match.index, at);
      continue;
    }
    code += " ";
    // The content of a versioned comment is kept, because the server executes it.
    const closing = mark === "/*" ? "*/" : "\n";
    if (mark === "/*" || mark === "#" || mark === "--") {
      const end = text.indexOf(closing, at);
      at = end < 0 ? text.length : end + closing.length;
    }
  }
}

/** Copies a substring. In V8 a substring keeps the whole original string in memory, and a copy does not. */
export function copyString(part: string): string {
  return Buffer.from(part).toString();
}

function endOfQuoted(text: string, from: number, quote: string, hasEscapes: boolean): number {
  for (let at = from; at < text.length; at += 1) {
    if (hasEscapes && text[at] === "\\") at += 1;
    else if (text[at] === quote && text[(at += 1)] !== quote) return at;
  }
  return text.length;
}

/**
 * Lists each user variable that the text names once. Stops after `MAX_USER_VARIABLES` + 1, so that the caller can
 * detect the overflow.
 */
export function findUserVariables(text: string): VariableMention[] {
  if (!text.includes("@")) return [];
  const code = stripCommentsAndStrings(text, "'\"");
  // CALL can assign to its arguments, and LOAD DATA to the variables in its field list.
  const assignsAll = /^ ?(?:call|load)\b/i.test(code);
  const mentions = new Map<string, VariableMention>();
  for (const { 0: matched, 1: quoted, 2: bare = "", index } of code.matchAll(VARIABLE)) {
    const name = (quoted?.replaceAll(matched.slice(-1).repeat(2), matched.slice(-1)) ?? bare).toLowerCase();
    if (mentions.has(name)) continue;
    const before = code.slice(Math.max(0, index - LOOK_BEHIND), index);
    const after = code.slice(index + matched.length, index + matched.length + 3).trimStart();
    const isSet = after.startsWith(":=") || (after.startsWith("=") && BEFORE_ASSIGNMENT.test(before));
    mentions.set(name, { name: copyString(name), isAssigned: assignsAll || isSet || ASSIGNED_AFTER.test(before) });
    if (mentions.size > MAX_USER_VARIABLES) break;
  }
  return [...mentions.values()];
}
