/** Collects the warnings that tools print during a backup, a restore or a copy, and passes them on to the operator. */
import { redactPasswords } from "./secret-text.ts";
import { MAX_WARNINGS } from "./wire/limits.ts";

const MORE = "there were more warnings: the agent's log has them";
const SEPARATOR = "; WARNING: ";

/** Adds a warning as one line without passwords, unless it is there already. */
export function withWarning(warnings: readonly string[], text: string): string[] {
  const line = redactPasswords(text.replaceAll(/\s+/g, " ").trim()).slice(0, MAX_WARNINGS.text);
  if (line === "" || warnings.includes(line) || warnings.includes(MORE)) return [...warnings];
  return [...warnings, warnings.length < MAX_WARNINGS.count - 1 ? line : MORE];
}

/** Appends the warnings to the `detail` of a command's result. */
export function appendWarnings(detail: string, warnings: readonly string[]): string {
  return [detail, ...warnings].join(SEPARATOR);
}

/** Splits the output of `appendWarnings` into the detail and one line for each warning. */
export function splitWarningLines(text: string): string[] {
  return text.split(SEPARATOR).map((part, index) => (index === 0 ? part : `WARNING: ${part}`));
}

/**
 * Returns the lines that are marked as warnings in the way of most tools: `WARNING:`, `pg_basebackup: warning:`,
 * `[Warning]`.
 */
export function extractWarnings(output: string): string[] {
  return output.split(/[\r\n]+/).filter((line) => /\bwarn(?:ing)?[:\]]/i.test(line));
}
