/** What a tool has warned of during a backup, a restore or a copy, on its way to the operator. */
import { withoutPasswords } from "./secret-text.ts";

/** How many are reported, and the characters of each. */
export const MAX_WARNINGS = { count: 6, text: 300 } as const;

const MORE = "there were more warnings: the agent's log has them";
const SEPARATOR = "; WARNING: ";

/** Adds a warning as one line without passwords, unless it is there already. */
export function withWarning(warnings: readonly string[], text: string): string[] {
  const line = withoutPasswords(text.replaceAll(/\s+/g, " ").trim()).slice(0, MAX_WARNINGS.text);
  if (line === "" || warnings.includes(line) || warnings.includes(MORE)) return [...warnings];
  return [...warnings, warnings.length < MAX_WARNINGS.count - 1 ? line : MORE];
}

/** The `detail` of a command's result, followed by the warnings. */
export function detailWith(detail: string, warnings: readonly string[]): string {
  return [detail, ...warnings].join(SEPARATOR);
}

/** Gives each warning in such a text a line of its own. */
export function warningLines(text: string): string[] {
  return text.split(SEPARATOR).map((part, index) => (index === 0 ? part : `WARNING: ${part}`));
}

/** The lines that begin as those of most tools do: `WARNING:`, `pg_basebackup: warning:`, `[Warning]`. */
export function warningsIn(output: string): string[] {
  return output.split(/[\r\n]+/).filter((line) => /\bwarn(?:ing)?[:\]]/i.test(line));
}
