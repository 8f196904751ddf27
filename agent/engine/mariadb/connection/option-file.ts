/** Reads a group of an option file as the programs of MariaDB and MySQL do, such as `my_print_defaults`. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

const MAX_INCLUDE_DEPTH = 10;
const BLANKS_AROUND = /^[ \t\r\v\f]+|[ \t\r\v\f]+$/g;
/** All before the first `#` outside quotes. Only inside quotes can a backslash protect a quote, and a quote need not be closed. */
const BEFORE_COMMENT = /^(?:[^#'"]|"(?:\\.|[^"\\])*(?:"|\\?$)|'(?:\\.|[^'\\])*(?:'|\\?$))*/s;
const ESCAPES: Readonly<Record<string, string>> = { b: "\b", n: "\n", r: "\r", s: " ", t: "\t" };

/** An option's name as it is written, and its value; null if it has none. */
export type Option = [name: string, value: string | null];

/** The options of a group, in their order. Its name is compared without letter case. Throws if `file` cannot be read. */
export function readGroup(file: string, group: string, depth = 0): Option[] {
  const options: Option[] = [];
  let isInGroup = false;
  // Some editors begin a file with a byte order mark.
  const lines = readFileSync(file, "utf8")
    .replace(/^\uFEFF/, "")
    .split("\n");
  for (const line of lines.map(trimmed)) {
    if (line.startsWith("!")) options.push(...(depth < MAX_INCLUDE_DEPTH ? readIncluded(line, group, depth + 1) : []));
    else if (line.startsWith("[")) isInGroup = /^\[(.*?)\s*]/.exec(line)?.[1]?.toLowerCase() === group.toLowerCase();
    else if (isInGroup && /^[^#;]/.test(line)) options.push(optionIn(line));
  }
  return options;
}

/** What cannot be read is skipped. */
function readIncluded(line: string, group: string, depth: number): Option[] {
  const [, isDirectory, path] = /^!\s*include(dir)?\s+(.+)$/.exec(line) ?? [];
  if (path === undefined) return [];
  const inDirectory = () =>
    readdirSync(path)
      .filter((name) => name.endsWith(".cnf"))
      .toSorted();
  const files = isDirectory ? orNone(inDirectory).map((name) => join(path, name)) : [path];
  return files.flatMap((file) => orNone(() => readGroup(file, group, depth)));
}

function orNone<T>(read: () => T[]): T[] {
  try {
    return read();
  } catch {
    return [];
  }
}

function optionIn(line: string): Option {
  const text = BEFORE_COMMENT.exec(line)?.[0] ?? "";
  const at = text.indexOf("=");
  if (at === -1) return [trimmed(text), null];
  const value = unquoted(trimmed(text.slice(at + 1)));
  return [trimmed(text.slice(0, at)), value.replaceAll(/\\([bnrst"'\\])/g, (_, one: string) => ESCAPES[one] ?? one)];
}

export function unquoted(value: string): string {
  return /^(["'])(.*)\1$/s.exec(value)?.[2] ?? value;
}

function trimmed(text: string): string {
  return text.replaceAll(BLANKS_AROUND, "");
}
