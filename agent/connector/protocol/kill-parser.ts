/** Finds the `KILL` statements in the SQL text of a request. Spec: SIGNAL-1 */

export interface Kill {
  /** The position of `KILL`, with `HARD` or `SOFT` if that follows. */
  verb: { start: number; end: number };
  /** The connection id, if it is a plain number or a parameter, and its position in the text. */
  named: { id: number | "?"; start: number; end: number } | null;
}

/**
 * Matches comments and quoted text. Of a versioned comment it matches only the delimiters, because the server executes
 * the content.
 */
const NOT_CODE =
  /\/\*M?!\d{0,6}|\*\/|\/\*[^]*?(?:\*\/|$)|(?:#|--\s)[^\n]*|'(?:[^'\\]|\\[^])*'?|"(?:[^"\\]|\\[^])*"?|`[^`]*`?/g;
const STATEMENT = /^(\s*)(kill\b(?:\s*(?:hard|soft)\b)?)\s*(?:query\b|connection\b)?\s*/i;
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
    const [keywords, before = "", verb = ""] = STATEMENT.exec(statement) ?? [];
    if (keywords !== undefined) {
      const [operand, start] = [statement.slice(keywords.length).trimEnd(), offset + keywords.length];
      const number = NUMBER.exec(operand);
      const id = number?.[3] === undefined ? "?" : Number(number[3]);
      const named: Kill["named"] = number && { id, start, end: start + operand.length };
      const verbAt = offset + before.length;
      kills.push({ verb: { start: verbAt, end: verbAt + verb.length }, named });
    }
    offset += statement.length + 1;
  }
  return { kills, isAlone: statements.filter((statement) => statement.trim() !== "").length === 1 };
}
