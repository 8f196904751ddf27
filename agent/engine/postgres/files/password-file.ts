/**
 * Passwords from a libpq password file: `host:port:database:user:password`. It is read as libpq reads it, because the
 * server's own stream uses the same lines.
 */
import { readFileSync, statSync } from "node:fs";
import type { ProblemWithRemedy } from "../../requirements.ts";

export interface PasswordQuery {
  host: string;
  port: number;
  database: string;
  user: string;
}

/** The first password that matches; undefined when none does. Throws when the file cannot be read. */
export function findPassword(path: string, query: PasswordQuery): string | undefined {
  return findPasswordInText(readFileSync(path, "utf8"), query);
}

/** Like `findPassword`, given the file's content. */
export function findPasswordInText(content: string, query: PasswordQuery): string | undefined {
  // libpq looks up its default socket directory as `localhost`, and every other one by its path.
  const hosts = query.host.startsWith("/") ? [query.host, "localhost"] : [query.host];
  const wanted = [hosts, [String(query.port)], [query.database], [query.user]];
  for (const { fields } of parseLines(content)) {
    if (fields.length < 5) continue;
    const matches = ({ raw, text }: Field, index: number) => raw === "*" || wanted[index]?.includes(text) === true;
    if (fields.slice(0, 4).every(matches)) return fields[4]?.text;
  }
  return undefined;
}

/** Returns the numbers of the lines that are neither empty nor comments, but in which libpq finds no password. */
export function findInvalidPasswordLines(path: string): number[] {
  const lines = parseLines(readFileSync(path, "utf8")).filter(
    ({ fields }) => fields.length < 5 || fields[0]?.raw.startsWith("\uFEFF") === true,
  );
  return lines.map(({ number }) => number);
}

interface Field {
  raw: string;
  text: string;
}

/** Skips comments and empty lines. Trims nothing but the line end. */
function parseLines(content: string): { number: number; fields: Field[] }[] {
  const lines = content.split("\n").map((line, index) => ({ number: index + 1, line: line.replace(/\r+$/, "") }));
  return lines
    .filter(({ line }) => line !== "" && !line.startsWith("#"))
    .map(({ number, line }) => ({ number, fields: parseFields(line) }));
}

/** A backslash escapes the next character. At the end of a line it is a literal backslash. */
function parseFields(line: string): Field[] {
  const fields: Field[] = [];
  for (const [, raw = "", end] of line.matchAll(/((?:[^:\\]|\\.|\\$)*)(:|$)/g)) {
    fields.push({ raw, text: raw.replaceAll(/\\(.)/g, "$1") });
    if (end === "") break;
  }
  return fields;
}

/**
 * Returns why the server's libpq would ignore the file, or null if it would use it. `uid` is the account that the
 * server runs as.
 */
export function checkPasswordFile(path: string, uid: number): ProblemWithRemedy | null {
  try {
    const file = statSync(path);
    const { mode, uid: owner } = file;
    if (!file.isFile()) return { found: "is no file", remedy: "name one in server.password_file" };
    if ((mode & 0o077) !== 0)
      return { found: `has mode ${(mode & 0o777).toString(8)}, and libpq ignores it`, remedy: `chmod 600 ${path}` };
    return owner === uid
      ? null
      : { found: `belongs to uid ${owner}, and the server runs as ${uid}`, remedy: `chown ${uid} ${path}` };
  } catch (error) {
    const { code = "unreadable" } = error as NodeJS.ErrnoException;
    return { found: `cannot be read (${code})`, remedy: "make it, with mode 600, for the server's account" };
  }
}
