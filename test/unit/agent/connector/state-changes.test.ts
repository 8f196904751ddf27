/** Which SQL outdates the snapshot of a session. Spec: KEEP-8 */
import { expect, test } from "vitest";
import { findEffects } from "../../../../agent/connector/keep/mysql/sql-effects.ts";
import { mayChangeState } from "../../../../agent/connector/keep/postgres/state-changes.ts";

test.each([
  "SET ROLE clerk",
  "select 1;\r\n\tset search_path = a",
  "begin -- update it\n  set role clerk; end",
  "begin /* a */ set role clerk; end",
  `begin -- ${"long ".repeat(100)}\n set role clerk; end`,
  "if a then reset role; end if",
  "for r in execute q loop null; end loop",
  "declare c cursor with hold for select 1",
  "select 1 into local temporary t",
  "explain analyze create temp table t as select 1",
  "select pg_catalog.pg_advisory_lock_shared(1)",
  "select query_to_xml($1, true, true, $2)",
])("on PostgreSQL, %j may change the session's state", (sql) => expect(mayChangeState(sql)).toBe(true));

test.each([
  "update t\n  set a = 1",
  "insert into t values (1) on conflict (n) do update set n = 2",
  "select temp, hold, load from weather",
  "begin; set local role clerk; set transaction read only; set constraints all deferred",
  "select pg_advisory_xact_lock(1), pg_advisory_unlock_all()",
])("on PostgreSQL, %j does not change the session's state", (sql) => expect(mayChangeState(sql)).toBe(false));

test.each([
  ["/* app */ SELECT 1;", "select"],
  ["insert into t values ('a; set @b = 1', \"c@d\")", "insert"],
  ["SET autocommit=0", "set"],
  ["set autocommit = 0, time_zone = '+01:00'", null],
  ["select 1; use other", null],
  [String.raw`select 'a\'; set names latin1 -- '`, null],
  ["/*!99999 select */ set names latin1", null],
  ["select 1 into @a", null],
  ["select sys.format_statement('a')", null],
  ["call p()", null],
])(
  "on MariaDB and MySQL, %j is recognised as one simple command of the kind %s (null if it is not one)",
  (sql, command) => {
    expect(findEffects(sql, true).plainCommand).toBe(command);
  },
);
