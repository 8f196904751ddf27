/** Finds the `KILL` statements in the SQL text of a request. Spec: SIGNAL-1 */

export interface Kill {
  /** True for `KILL QUERY`, which ends only the running statement. */
  isQuery: boolean;
  /** The connection id, if it is a plain number or a parameter, and its position in the text. */
  named: { id: number | "?"; start: number; end: number } | null;
  /**
   * For other operands, a condition on information_schema.processlist that selects the same connections. It is null if
   * the operand is not understood.
   */
  condition: string | null;
}

/**
 * Matches comments and quoted text. Of a versioned comment it matches only the delimiters, because the server executes
 * the content.
 */
const NOT_CODE =
  /\/\*M?!\d{0,6}|\*\/|\/\*[^]*?(?:\*\/|$)|(?:#|--\s)[^\n]*|'(?:[^'\\]|\\[^])*'?|"(?:[^"\\]|\\[^])*"?|`[^`]*`?/g;
const STATEMENT = /^\s*kill\b\s*(?:(?:hard|soft)\b\s*)?(?:(query)\b|connection\b)?\s*/i;
const NUMBER = /^(\(\s*)?(?:(['"]?)(\d{1,10})\2|\?)(\s*\))?$/;

export function parseKills(text: string): { kills: Kill[]; isAlone: boolean } {
  // Offsets are preserved: comments become spaces, and semicolons inside quotes become commas.
  const code = text.replaceAll(NOT_CODE, (found) =>
    /^['"`]/.test(found) ? found.replaceAll(";", ",") : " ".repeat(found.length),
  );
  const statements = code.split(";");
  const kills: Kill[] = [];
  let offset = 0;
  for (const statement of statements) {
    const [keywords, query] = STATEMENT.exec(statement) ?? [];
    if (keywords !== undefined) {
      const [operand, start] = [statement.slice(keywords.length).trimEnd(), offset + keywords.length];
      const number = NUMBER.exec(operand);
      const id = number?.[3] === undefined ? "?" : Number(number[3]);
      const named: Kill["named"] = number && { id, start, end: start + operand.length };
      kills.push({ isQuery: query !== undefined, named, condition: buildProcesslistCondition(operand) });
    }
    offset += statement.length + 1;
  }
  return { kills, isAlone: statements.filter((statement) => statement.trim() !== "").length === 1 };
}

/**
 * Accepts only operands without side effects, because they are evaluated twice: in the connector's lookup and in the
 * `KILL`.
 */
function buildProcesslistCondition(operand: string): string | null {
  if (/^(?:\d{1,10}\s*\+\s*0|@\w{1,64})$/.test(operand)) return `id = ${operand}`;
  const [, queryId] = /^id\s+(\d{1,20})$/i.exec(operand) ?? [];
  if (queryId !== undefined) return `query_id = ${queryId}`;
  const [, user] = /^user\s+['"`]?([\w$.-]{1,128})/i.exec(operand) ?? [];
  return user === undefined ? null : `user = '${user}'`;
}

/**
 * Classifies a statement by what it can commit. Outside a transaction, a `read` commits only what a stored function has
 * written. Inside one, `read` and `write` commit nothing.
 */
export type StatementKind = "read" | "write" | "call" | "rollback" | "other";

const FIRST_WORD = /^(?:[\s(]|\/\*(?!M?!)(?:[^*]|\*(?!\/))*\*\/){0,200}([a-z]+)/i;
const KINDS = new Map<string, StatementKind>([
  ...["select", "with", "show", "do", "explain"].map((word) => [word, "read"] as const),
  ...["insert", "update", "delete", "replace", "load"].map((word) => [word, "write"] as const),
  ["call", "call"],
  ["rollback", "rollback"],
]);

export function classifyStatement(text: string): StatementKind {
  return KINDS.get(FIRST_WORD.exec(text)?.[1]?.toLowerCase() ?? "") ?? "other";
}
