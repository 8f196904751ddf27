/** Messages of real servers and tools, with the marker where they quote data. Spec: DATA-1 */
import { expect, test } from "vitest";
import { dropRowValues, withoutRowValues } from "#shared/domain/row-values.ts";
import { describeApplierError } from "../../../agent/engine/binlog/replication/applier-error.ts";
import { formatLastOutput } from "../../../agent/os/programs.ts";

const WORKER = "Worker 1 failed executing transaction 'ab-12:7' at source log bin.000002, end_log_pos 913; ";
const APPLIER_ERRORS: [number, string, string][] = [
  [
    1062,
    "Could not execute Write_rows_v1 event on table app.t; Duplicate entry 'MARKER' for key 'email', Error_code: 1062",
    "1062 Duplicate entry in Write_rows_v1 on table app.t",
  ],
  [
    1062,
    `${WORKER}Could not execute Update_rows event on table app.t; Doppelter Eintrag 'MARKER; on table x' für Schlüssel`,
    "1062 Duplicate entry in Update_rows on table app.t (transaction ab-12:7)",
  ],
  [
    1054,
    "Could not execute Write_rows_v1 event on table app.t; Incorrect integer value: 'MARKER', Error_code: 1366; Unknown",
    "1054 (see its server's error log) in Write_rows_v1 on table app.t",
  ],
  [
    1644,
    "Error 'MARKER' on query. Default database: 'app'. Query: 'CALL p(MARKER)'",
    "1644 (see its server's error log)",
  ],
  [
    1050,
    "Error 'Table 't' already exists' on query. Default database: ''. Query: 'CREATE TABLE t SELECT 'MARKER' on query.'",
    "1050 Table 't' already exists",
  ],
  [1146, "Error executing row event: 'Table 'app.t' doesn't exist'", "1146 Table 'app.t' doesn't exist"],
];

test.each(APPLIER_ERRORS)("an applier's error %i is described by its code and names: %s", (code, message, expected) => {
  expect(describeApplierError(code, message)).toBe(expected);
  expect(withoutRowValues(expected)).toBe(expected);
});

test.each([
  ...APPLIER_ERRORS.map(([, message]) => message),
  "2026-01-02 3:04:05 9 [Warning] Slave: Doppelter Eintrag 'MARKER' | [ERROR] Aborting",
  "[ERROR] [MY-010584] [Repl] Replica SQL for channel '': Worker 1 failed: MARKER",
  "[ERROR] Event Scheduler: [root@localhost][app.nightly] MARKER",
  "[ERROR] InnoDB: Record in index `i` was not found on update: TUPLE (info_bits=0, 2 fields): {[6]MARKER(0x4D)}",
  "mariadbd got signal 11 | Query (0x7f0c): UPDATE t SET a = 'MARKER'",
  "Found a misplaced row (part 0 should be 1) id:MARKER",
  "Truncated incorrect DOUBLE value: 'MARKER'",
  'ERROR:  could not create unique index "i" | DETAIL:  Key (email)=(MARKER) is duplicated.',
  'ERROR:  invalid input syntax for type integer: "MARKER"',
  "DETAIL:  Failed process was running: SELECT 'a |\nMARKER'",
  "pg_restore: error: could not execute query: ERROR:  no function f | LINE 2:  SELECT f('MARKER') | Command was: CREATE",
  "the restored backup b is damaged in public.users in database app (public.i: cannot compare MARKER): check these",
  "pg_restore: error: could not execute query: ERROR:  in a function: MARKER | CONTEXT:  PL/pgSQL function f(text)",
])("a message is cut before its data: %s", (message) => {
  const cut = withoutRowValues(message);
  expect(cut).not.toContain("MARKER");
  expect(cut.length).toBeLessThanOrEqual(message.length);
  expect(withoutRowValues(cut)).toBe(cut);
});

test.each([
  'FATAL:  invalid value for parameter "wal_level": "hot" | HINT:  Available values: minimal, replica, logical.',
  "[ERROR] mariadbd: unknown variable 'innodb_foo=1' | [ERROR] Aborting",
  "1236 Got fatal error 1236 from master when reading data from binary log: 'could not find next log'",
])("a message without data stays whole: %s", (message) => {
  expect(withoutRowValues(message)).toBe(message);
});

test("only the messages in a document are cut", () => {
  const text = "Duplicate entry 'MARKER'";
  const document = { settings: { init: text }, jobs: [{ detail: text, warnings: [text] }] };
  expect(JSON.parse(JSON.stringify(document, dropRowValues))).toEqual({
    settings: { init: text },
    jobs: [{ detail: "Duplicate entry '…", warnings: ["Duplicate entry '…"] }],
  });
});

test("a program's last lines are cut too, if an earlier line has begun to quote a value", () => {
  const output = `ERROR:  duplicate key\nDETAIL:  Key (body)=(Dear${"\nMARKER".repeat(9)}) already exists.`;
  const message = formatLastOutput({ how: "exit status 1", output });
  expect(message).toContain("MARKER");
  expect(withoutRowValues(message)).toBe("exit status 1 | DETAIL:  Key (body)=…");
});
