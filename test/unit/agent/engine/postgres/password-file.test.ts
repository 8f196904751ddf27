/** The password file, read as the server's own libpq reads it. */
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import {
  findPassword,
  findInvalidPasswordLines,
  checkPasswordFile,
} from "../../../../../agent/engine/postgres/files/password-file.ts";

const QUERY = { host: "db1", port: 5432, database: "replication", user: "rep" };
const OWN_UID = process.getuid?.() ?? 0;

let directory: string;
let path: string;

beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-password-"));
  path = join(directory, "pgpass");
});

afterAll(() => rmSync(directory, { recursive: true, force: true }));

test.each([
  ["Windows line endings", "db1:5432:replication:rep:one\r\n", QUERY, "one"],
  ["a backslash at the end", "db1:5432:replication:rep:one\\\n", QUERY, "one\\"],
  ["colons and backslashes", "db1:5432:replication:rep:a\\:b\\\\c\n", QUERY, "a:b\\c"],
  ["a socket directory by its path", "/run/pg:5432:*:rep:one\n", { ...QUERY, host: "/run/pg" }, "one"],
  ["a socket directory as localhost", "localhost:5432:*:rep:one\n", { ...QUERY, host: "/run/pg" }, "one"],
  ["an escaped asterisk", "\\*:5432:*:rep:no\n*:*:*:*:yes\n", QUERY, "yes"],
  ["a password with spaces", "*:*:*:*: a b \n", QUERY, " a b "],
  ["a byte-order mark, after which nothing matches", "\uFEFFdb1:5432:*:rep:one\n", QUERY, undefined],
  ["a line for another role, which does not match", "db1:5432:replication:other:one\n", QUERY, undefined],
])("the agent looks up a password in a PostgreSQL password file correctly, given %s", (_, text, query, expected) => {
  writeFileSync(path, text, { mode: 0o600 });
  expect(findPassword(path, query)).toBe(expected);
});

test("lines that libpq cannot use are listed", () => {
  writeFileSync(path, "\uFEFFdb1:5432:*:rep:one\n# why\n\ndb1:5432:rep:two\r\ndb1:5432:*:rep:\n", { mode: 0o600 });
  expect(findInvalidPasswordLines(path)).toEqual([1, 4]);
});

test("the check says why libpq would ignore a password file: its owner, its mode, or that it is missing or not a file", () => {
  writeFileSync(path, "", { mode: 0o600 });
  expect(checkPasswordFile(path, OWN_UID)).toBeNull();
  expect(checkPasswordFile(path, OWN_UID + 1)?.found).toContain(`belongs to uid ${OWN_UID}`);
  chmodSync(path, 0o644);
  expect(checkPasswordFile(path, OWN_UID)?.found).toContain("mode 644");
  expect(checkPasswordFile(join(directory, "missing"), OWN_UID)?.found).toContain("ENOENT");
  expect(checkPasswordFile(directory, OWN_UID)?.found).toContain("is no file");
});
