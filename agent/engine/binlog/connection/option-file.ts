/**
 * Parses option files. The agent's password file has the same format, with one group for each account:
 *
 *     [replicator]
 *     password = secret
 *     ssl-ca = /etc/mysql/tls/ca.pem
 */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { readEditedFile } from "#shared/io/read-file.ts";

/** Returns the empty string if the account has no password. */
export function readPassword(file: string | null, account: string): string {
  return readAccountOptions(file, account).get("password") ?? "";
}

/**
 * Returns an account's options, with dashes in their names. An option without a value counts as "1". The file is read
 * at each call, so that a changed password needs no restart. It is parsed as the servers' own tools parse it.
 * Spec: LOGIN-2
 */
export function readAccountOptions(file: string | null, account: string): Map<string, string> {
  // Only the agent reads this file, so it can be more lenient than the servers' tools: it accepts CR as a line end, and
  // `PASSWORD` in capitals.
  const text = file === null ? "" : readEditedFile(file);
  const options = parseGroup(text.includes("\n") ? text : text.replaceAll("\r", "\n"), account, 0);
  const normaliseName = (name: string) =>
    name
      .trim()
      .toLowerCase()
      .replaceAll("_", "-")
      .replace(/^loose-/, "");
  return new Map(options.map(([name, value]) => [normaliseName(name), value ?? "1"]));
}

/**
 * Reads the password as version 0.2 did, without handling comments and escapes. Files written for that version, such as
 * one with `password = se#cret`, must keep working, so this is tried when the server rejects the result of
 * `readPassword`.
 */
export function readLiteralPassword(file: string | null, account: string): string {
  let [group, password] = ["", ""];
  for (const line of file === null ? [] : readEditedFile(file).split("\n")) {
    group = /^\[(.+)\]$/.exec(line.trim())?.[1] ?? group;
    const value = /^password\s*=\s*(.*)$/.exec(line.trim())?.[1];
    if (value !== undefined && group === account) password = unquoted(value);
  }
  return password;
}

const MAX_INCLUDE_DEPTH = 10;
const BLANKS_AROUND = /^[ \t\r\v\f]+|[ \t\r\v\f]+$/g;
/**
 * Matches everything before the first `#` outside quotes. A backslash escapes a quote only inside quotes, and a quote
 * need not be closed.
 */
const BEFORE_COMMENT = /^(?:[^#'"]|"(?:\\.|[^"\\])*(?:"|\\?$)|'(?:\\.|[^'\\])*(?:'|\\?$))*/s;
const ESCAPES: Readonly<Record<string, string>> = { b: "\b", n: "\n", r: "\r", s: " ", t: "\t" };

/** An option's name as it is written, and its value, which is null if the line has no `=`. */
export type ParsedOption = [name: string, value: string | null];

/**
 * Reads the options of one or several groups, in file order. Group names are case-insensitive. Throws if `file` cannot
 * be read.
 */
export function readGroup(file: string, group: string | readonly string[], depth = 0): ParsedOption[] {
  return parseGroup(readEditedFile(file), group, depth);
}

function parseGroup(text: string, group: string | readonly string[], depth: number): ParsedOption[] {
  const names = new Set<unknown>([group].flat().map((name) => name.toLowerCase()));
  const options: ParsedOption[] = [];
  let isInGroup = false;
  for (const line of text.split("\n").map(trimmed)) {
    if (line.startsWith("!")) options.push(...(depth < MAX_INCLUDE_DEPTH ? readIncluded(line, group, depth + 1) : []));
    else if (line.startsWith("[")) isInGroup = names.has(/^\[(.*?)\s*]/.exec(line)?.[1]?.toLowerCase());
    else if (isInGroup && /^[^#;]/.test(line)) options.push(parseOptionLine(line));
  }
  return options;
}

/** Follows an `!include` or `!includedir` directive. Unreadable files are skipped. */
function readIncluded(line: string, group: string | readonly string[], depth: number): ParsedOption[] {
  const [, isDirectory, path] = /^!\s*include(dir)?\s+(.+)$/.exec(line) ?? [];
  if (path === undefined) return [];
  const inDirectory = () =>
    readdirSync(path)
      .filter((name) => name.endsWith(".cnf"))
      .toSorted();
  const files = isDirectory ? orEmpty(inDirectory).map((name) => join(path, name)) : [path];
  return files.flatMap((file) => orEmpty(() => readGroup(file, group, depth)));
}

function orEmpty<T>(read: () => T[]): T[] {
  try {
    return read();
  } catch {
    return [];
  }
}

export function parseOptionLine(line: string): ParsedOption {
  const text = BEFORE_COMMENT.exec(line)?.[0] ?? "";
  const at = text.indexOf("=");
  if (at === -1) return [trimmed(text), null];
  const value = unquoted(trimmed(text.slice(at + 1)));
  return [
    trimmed(text.slice(0, at)),
    value.replaceAll(/\\([bnrst"'\\])/g, (_, character: string) => ESCAPES[character] ?? character),
  ];
}

export function quoteOptionValue(value: string): string {
  return `"${value
    .replaceAll(/["\\]/g, String.raw`\$&`)
    .replaceAll("\n", String.raw`\n`)
    .replaceAll("\r", String.raw`\r`)}"`;
}

export function unquoted(value: string): string {
  return /^(["'])(.*)\1$/s.exec(value)?.[2] ?? value;
}

function trimmed(text: string): string {
  return text.replaceAll(BLANKS_AROUND, "");
}
