/**
 * How accounts log in: an option file like those of MariaDB's own clients, with a group for each account.
 *
 *     [replicator]
 *     password = secret
 *     ssl-ca = /etc/mysql/tls/ca.pem
 */
import { readFileSync, readdirSync } from "node:fs";
import { join } from "node:path";

/** Empty where there is none. */
export function passwordOf(file: string | null, account: string): string {
  return optionsOf(file, account).get("password") ?? "";
}

/**
 * The options of an account, by their names with dashes; one without a value counts as 1. Reads the file again at each
 * call, so that a changed password needs no restart.
 */
export function optionsOf(file: string | null, account: string): Map<string, string> {
  // Only the agent reads this file, so it may take more than the servers' tools do: CR as the line end, and `PASSWORD`.
  const text = file === null ? "" : readFileSync(file, "utf8");
  const options = groupIn(text.includes("\n") ? text : text.replaceAll("\r", "\n"), account, 0);
  const plainName = (name: string) =>
    name
      .trim()
      .toLowerCase()
      .replaceAll("_", "-")
      .replace(/^loose-/, "");
  return new Map(options.map(([name, value]) => [plainName(name), value ?? "1"]));
}

/**
 * The password as version 0.2 read it, without comments and escapes. Files that were written for it, such as one with
 * `password = se#cret`, must continue working: this is tried when the server refuses `passwordOf`.
 */
export function literalPasswordOf(file: string | null, account: string): string {
  let [group, password] = ["", ""];
  for (const line of file === null ? [] : readFileSync(file, "utf8").split("\n")) {
    group = /^\[(.+)\]$/.exec(line.trim())?.[1] ?? group;
    const value = /^password\s*=\s*(.*)$/.exec(line.trim())?.[1];
    if (value !== undefined && group === account) password = unquoted(value);
  }
  return password;
}

const MAX_INCLUDE_DEPTH = 10;
const BLANKS_AROUND = /^[ \t\r\v\f]+|[ \t\r\v\f]+$/g;
/** All before the first `#` outside quotes. Only inside quotes can a backslash protect a quote, and a quote need not be closed. */
const BEFORE_COMMENT = /^(?:[^#'"]|"(?:\\.|[^"\\])*(?:"|\\?$)|'(?:\\.|[^'\\])*(?:'|\\?$))*/s;
const ESCAPES: Readonly<Record<string, string>> = { b: "\b", n: "\n", r: "\r", s: " ", t: "\t" };

/** An option's name as it is written, and its value; null if it has none. */
export type Option = [name: string, value: string | null];

/** The options of one group or several, in their order. Names are compared without letter case. Throws if `file` cannot be read. */
export function readGroup(file: string, group: string | readonly string[], depth = 0): Option[] {
  return groupIn(readFileSync(file, "utf8"), group, depth);
}

function groupIn(text: string, group: string | readonly string[], depth: number): Option[] {
  const names = new Set<unknown>([group].flat().map((name) => name.toLowerCase()));
  const options: Option[] = [];
  let isInGroup = false;
  // Some editors begin a file with a byte order mark.
  const lines = text.replace(/^\uFEFF/, "").split("\n");
  for (const line of lines.map(trimmed)) {
    if (line.startsWith("!")) options.push(...(depth < MAX_INCLUDE_DEPTH ? readIncluded(line, group, depth + 1) : []));
    else if (line.startsWith("[")) isInGroup = names.has(/^\[(.*?)\s*]/.exec(line)?.[1]?.toLowerCase());
    else if (isInGroup && /^[^#;]/.test(line)) options.push(optionIn(line));
  }
  return options;
}

/** What cannot be read is skipped. */
function readIncluded(line: string, group: string | readonly string[], depth: number): Option[] {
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

export function optionIn(line: string): Option {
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
