/** Reads the statements `KILL` in a request's text. Spec: SIGNAL-1 */

export interface Kill {
  /** Whether it ends the statement only. */
  isQuery: boolean;
  /** The connection that it names by a plain number or by a parameter, and where that stands in the text. */
  named: { id: number | "?"; start: number; end: number } | null;
  /** Otherwise the condition on the server's list of connections by which it chooses them; null if that cannot be read. */
  condition: string | null;
}

/** The content of a comment with a version is code. */
const NOT_CODE =
  /\/\*M?!\d{0,6}|\*\/|\/\*[^]*?(?:\*\/|$)|(?:#|--\s)[^\n]*|'(?:[^'\\]|\\[^])*'?|"(?:[^"\\]|\\[^])*"?|`[^`]*`?/g;
const STATEMENT = /^\s*kill\b\s*(?:(?:hard|soft)\b\s*)?(?:(query)\b|connection\b)?\s*/i;
const NUMBER = /^(\(\s*)?(?:(['"]?)(\d{1,10})\2|\?)(\s*\))?$/;

export function killsIn(text: string): { kills: Kill[]; isAlone: boolean } {
  // Strings keep their place, without what could end a statement.
  const code = text.replaceAll(NOT_CODE, (found) =>
    /^['"`]/.test(found) ? found.replaceAll(";", ",") : " ".repeat(found.length),
  );
  const statements = code.split(";");
  const kills: Kill[] = [];
  let at = 0;
  for (const statement of statements) {
    const [words, query] = STATEMENT.exec(statement) ?? [];
    if (words !== undefined) {
      const [operand, start] = [statement.slice(words.length).trimEnd(), at + words.length];
      const number = NUMBER.exec(operand);
      const id = number?.[3] === undefined ? "?" : Number(number[3]);
      const named: Kill["named"] = number && { id, start, end: start + operand.length };
      kills.push({ isQuery: query !== undefined, named, condition: conditionOf(operand) });
    }
    at += statement.length + 1;
  }
  return { kills, isAlone: statements.filter((statement) => statement.trim() !== "").length === 1 };
}

/** Only what can be evaluated twice. */
function conditionOf(operand: string): string | null {
  if (/^(?:\d{1,10}\s*\+\s*0|@\w{1,64})$/.test(operand)) return `id = ${operand}`;
  const [, queryId] = /^id\s+(\d{1,20})$/i.exec(operand) ?? [];
  if (queryId !== undefined) return `query_id = ${queryId}`;
  const [, user] = /^user\s+['"`]?([\w$.-]{1,128})/i.exec(operand) ?? [];
  return user === undefined ? null : `user = '${user}'`;
}

/**
 * What a statement can commit outside a transaction. `read`: only what a stored function has written. `write` and `read` commit nothing
 * inside one.
 */
export type Kind = "read" | "write" | "call" | "rollback" | "other";

const FIRST_WORD = /^(?:[\s(]|\/\*(?!M?!)(?:[^*]|\*(?!\/))*\*\/){0,200}([a-z]+)/i;
const KINDS = new Map<string, Kind>([
  ...["select", "with", "show", "do", "explain"].map((word) => [word, "read"] as const),
  ...["insert", "update", "delete", "replace", "load"].map((word) => [word, "write"] as const),
  ["call", "call"],
  ["rollback", "rollback"],
]);

export function kindOf(text: string): Kind {
  return KINDS.get(FIRST_WORD.exec(text)?.[1]?.toLowerCase() ?? "") ?? "other";
}
