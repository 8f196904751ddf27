/**
 * Detects hard-to-see damage that word processors, web pages and editors of other systems leave in a configuration
 * file.
 */

export interface Misprint {
  found: string;
  remedy: string;
}

const MISPRINTS: [RegExp, Misprint][] = [
  [/\0/, { found: "is in UTF-16", remedy: "save the file as UTF-8" }],
  [/\r[^\r]/, { found: "has CR alone as a line end", remedy: "save the file with LF as the line end" }],
  [/[‘’‚“”„«»]/, { found: "has curly quotes", remedy: 'type straight ones (") in their place' }],
  [
    /[\p{Cf}\u00a0\u2000-\u200a\u202f\u3000]/u,
    { found: "has a no-break space or another invisible character", remedy: "type the line again" },
  ],
];

/**
 * Returns the first kind of damage found in the line, if any. The result never quotes the line, because it may contain
 * a secret.
 */
export function findMisprint(line: string): Misprint | undefined {
  return MISPRINTS.find(([pattern]) => pattern.test(line))?.[1];
}

/**
 * Explains why a line is not valid TOML: its key, the cause and the remedy. Returns undefined if no known cause
 * applies, so that the caller shows the parser's message.
 */
export function explainTomlError(text: string, lineNumber: number): string | undefined {
  const line = text.split("\n")[lineNumber - 1] ?? "";
  const [, key = "the line", value = ""] = /^\s*([\w.-]+)\s*=\s*(.*)/.exec(line) ?? [];
  const misprint = findMisprint(line.replace(/ #[^\r]*/, ""));
  if (misprint) return `${key} ${misprint.found}: ${misprint.remedy}`;
  if (/^\d+(?:[,' ]\d{3})+\s*(?:#|$)/.test(value)) return `${key} has separators between thousands: leave them out`;
  const isBare = /^(?!(?:true|false|\d+)\s*(?:#|$))[\w/~.]/.test(value);
  return isBare ? `${key} has a value without quotes: put it between " and "` : undefined;
}
