/** A moved session of PostgreSQL is the same, or is cut: each kind that the comparison has found, and a sample of its histories. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { Stage } from "../../support/harness/stage.ts";
import { compare, differenceText, sample } from "../../tools/moved-sessions/compare.ts";
import type { Subject } from "../../tools/moved-sessions/history.ts";
import { bound, type Step } from "../../tools/moved-sessions/postgres/steps.ts";
import { startPostgres } from "../../tools/moved-sessions/postgres/subject.ts";

let stage: Stage;
let subject: Subject<Step>;
beforeAll(async () => {
  stage = await Stage.open(() => {});
  subject = await startPostgres(stage);
});
afterAll(async () => {
  await subject.close();
  await stage.end();
});

const names = ["app.n#"];
const POLICY = `create table own.t as select 'another tenant' a; alter table own.t enable row level security;
  create policy p on own.t using (a = coalesce(current_setting('app.n#', true), a))`;
const SETS = "set_config('app.n#', 'mine', false)";
const plpgsql = (body: string): string =>
  `create function own.f(k text = '') returns text language plpgsql as $$ begin ${body}; return ''; end $$`;
const SETTER = plpgsql("perform set_config('app.' || k, 'v', false)");
const TRIGGER = `${SETTER}; create table own.t (n int); create view own.v as table own.t;
  create function own.g() returns trigger language plpgsql as $$ begin perform own.f('n#'); return new; end $$;
  create trigger g before insert on own.t for each row execute function own.g()`;
const DATE = "select extract(doy from '01/02/03'::date)";
const prepared = (sql: string, step: Step = {}): Step => ({
  send: [{ parse: sql, as: "p" }],
  probes: [[{ execute: "p", with: [] }]],
  ...step,
});
const SHADOWED = { login: { search_path: "tenant, own" }, before: "create table own.t as select 1 n" };
const MIGRATED = {
  login: { search_path: "own" },
  before: "create table own.t (n int)",
  other: "alter table own.t add m int",
};
const SHADOW = "create table tenant.t as select 2 n";

/** The steps, under what becomes of them. */
const HISTORIES: Record<string, Record<string, Step[]>> = {
  same: {
    "a setting is first set and read after a move": [
      { send: ["select 1"] },
      { send: ["set app.n# = 'a'", "show app.n#", "begin", "set local app.m# = 'b'", "show app.m#", "commit"] },
      { send: ["select 1/0", "select current_setting('app.n#', true)"] },
    ],
    "an extension's threshold": [{ send: ["select set_limit(0.45)"], probes: [["select show_limit()"]] }],
    "a setting was reset, and queries run in a parallel worker": [
      { send: ["set app.n# = 'a'; reset app.n#"], names },
      // PostgreSQL 16 has renamed it.
      { send: ["set force_parallel_mode = on", "set debug_parallel_query = on"] },
    ],
    "a BEGIN ATOMIC body sets what a policy reads": [
      {
        before: `${POLICY}; create function own.f() returns text begin atomic select ${SETS}; end`,
        send: ["select own.f()"],
        probes: [["table own.t"]],
      },
    ],
    "a function that is gone has set what a policy reads": [
      {
        before: `${POLICY}; ${plpgsql(`perform ${SETS}`)}`,
        send: ["select own.f()"],
        other: "drop function own.f",
        probes: [["table own.t"]],
      },
    ],
    "a view sets a setting": [{ before: `create view own.v as select ${SETS}`, send: ["table own.v"], names }],
    "a function is made and called between two moves": [
      { send: ["select 1"] },
      { other: plpgsql(`perform ${SETS}`) },
      { send: ["select own.f()"], names },
    ],
    "SET LOCAL leaves an empty text": [{ send: ["begin; set local app.n# = 1; commit"], names }],
    "a function's SET clause leaves an empty text": [
      { before: `${plpgsql("null")} set app.n# = 1`, send: ["select own.f()"], names },
    ],
    "a local setting with a computed name is read by a policy": [
      { before: POLICY, send: bound("select set_config('app.' || $1, 'v', true)", "n#"), probes: [["table own.t"]] },
    ],
    "a function that computes names is not called": [{ before: TRIGGER, send: ["select 'own.f(), own.t'"] }],
    "a role hides a setting": [
      { login: { user: "boss" }, send: ["set dynamic_library_path = '$libdir:/x'; set role clerk"] },
    ],
    "a value is not in the client's encoding": [{ send: ["set app.n# = 'Жук'", "set client_encoding = latin1"] }],
    "a library's setting is set locally": [
      { send: ["select show_limit(); begin; set local pg_trgm.similarity_threshold = 0.9; commit"] },
      { send: ["select current_setting('pg_trgm.similarity_threshold', true), show_limit()"] },
    ],
    "a date is prepared after DateStyle was set": [{ send: ["set datestyle = 'ISO, DMY'"] }, prepared(DATE)],
    "two schemas have the table of a statement": [
      prepared("insert into t values (3)", { ...SHADOWED, before: `${SHADOWED.before}; ${SHADOW}` }),
    ],
    "a migration adds a column, and the statement is prepared again": [
      prepared("select * from t", MIGRATED),
      { send: [{ execute: "p", with: [] }] },
      { send: ["deallocate p", { parse: "select * from t", as: "p" }] },
    ],
    "a migration adds a column to what PREPARE returns, in a read-only session": [
      {
        ...MIGRATED,
        send: ["prepare p as insert into t values ($1) returning *", "set default_transaction_read_only = on"],
      },
      { send: ["execute p (1)", "table t"] },
    ],
    "the unnamed statement is bound after a move": [{ send: [{ parse: "select $1::int", as: "" }] }],
  },
  "cut unknown-settings": {
    "a name is computed": [{ send: ["select set_config('app.' || 'n#', 'v', false)"], names }],
    "a view's table has a trigger that computes a name": [
      { before: TRIGGER, send: ["insert into own.v values (1)"], names },
    ],
    "dynamic SQL computes a name": [
      { before: plpgsql("execute format('set app.%I = 1', k)"), send: ["select own.f('n#')"], names },
    ],
    "set_config is called by the fast path": [{ send: [{ call: 2_078, with: ["app.n#", "v", "false"] }], names }],
  },
  "cut lost at a later statement": {
    "a default was removed, and a local SET would hide that": [
      { before: "alter role app set app.n# = 'old'", other: "alter role app reset app.n#" },
      { send: ["set local app.n# = 'own'"], names },
    ],
    "a local setting is set and read by computed names": [
      {
        send: ["select set_config('app.' || 'n#', 'v', true)"],
        probes: [["select current_setting('app.' || 'n#', true)"]],
      },
    ],
    "a setting is first named after its function is gone": [
      { before: plpgsql(`perform ${SETS}`), send: ["select own.f()"], other: "drop function own.f", names },
    ],
  },
  "cut failed": {
    "the user under the session's role has become a superuser": [
      { login: { user: "boss" }, send: ["set session authorization app; set role clerk"] },
      { other: "alter role app superuser", undo: "alter role app nosuperuser" },
    ],
    "the role has a new default": [{ other: "alter role app set work_mem = '9MB'", undo: "alter role app reset all" }],
    "the default under the session's own value has changed": [
      { send: ["set app.n# = 'own'"], other: "alter role app set app.n# = 'new'", undo: "alter role app reset all" },
    ],
    "another role has the name of the session's": [
      {
        send: ["set role clerk"],
        other: "alter role clerk rename to former; create role clerk role app",
        undo: "drop role clerk; alter role former rename to clerk",
      },
    ],
  },
  "cut hidden-state": {
    "an extension's threshold has more than six digits": [
      { send: ["select similarity('a', 'b'); set pg_trgm.similarity_threshold = 0.6666666"] },
    ],
    "an extension's threshold is computed": [{ send: ["select set_limit(2 / 3.0)"] }],
    "a function has set the seed": [{ before: plpgsql("perform setseed(0.5)"), send: ["select own.f()"] }],
    "a library is loaded": [{ login: { user: "boss" }, send: ["load 'auto_explain'"] }],
    "a function has parsed a date before DateStyle was set": [
      { before: plpgsql(`return (${DATE})`), send: ["select own.f()", "set datestyle = 'ISO, DMY'"] },
    ],
  },
  "cut stale-statements": {
    "DateStyle is set after a date was prepared": [prepared(DATE), { send: ["set datestyle = 'ISO, DMY'"] }],
    "DateStyle is reloaded after a date was prepared": [
      prepared(DATE, { other: "alter system set datestyle = 'ISO, DMY'", undo: "alter system reset datestyle" }),
    ],
    "a date is prepared under a local DateStyle": [
      prepared(DATE, { send: [...bound("select set_config('datestyle', 'DMY', true)"), { parse: DATE, as: "p" }] }),
    ],
    "a statement has 'now'": [prepared("select 'now'::date > '2000-01-01'")],
    "a migration adds a column to a table that is named with its schema": [prepared("table own.t", MIGRATED)],
    "a migration changes the type of a column": [
      prepared("select n from t", { ...MIGRATED, other: "alter table own.t alter n type bigint" }),
    ],
    "another search_path gives a statement other columns": [
      prepared("table t", { ...MIGRATED, other: "create table tenant.t (n int, m int)" }),
      { send: ["set search_path = tenant"] },
      { send: ["reset search_path"] },
    ],
    "a new table hides that of a statement": [prepared("insert into t values (3)", { ...SHADOWED, other: SHADOW })],
  },
  "cut not-supported": {
    "two statements are prepared in one text": [{ send: ["prepare a as select 1; prepare b as select 2"] }],
  },
  "error 26000": {
    "the server has skipped the last Parse": [
      {
        send: [
          { parse: "select $1::int + 1", as: "" },
          { execute: "missing", with: [] },
          { parse: "select $1::int + 2", as: "" },
        ],
      },
    ],
  },
};

// Spec: KEEP-1, KEEP-3
test.each(
  Object.entries(HISTORIES).flatMap(([outcome, histories]) =>
    Object.entries(histories).map(([title, history]) => [title, outcome, history] as const),
  ),
)(
  'in the case "%s", a switch either keeps the session unchanged ("same") or cuts it for a reason; expected: %s',
  async (_, outcome, history) => {
    const verdict = await compare(subject, history);
    const found = verdict.kind === "different" ? differenceText(subject, { history, verdict }) : verdict.kind;
    expect("reason" in verdict ? `${found} ${verdict.reason}` : found).toBe(outcome);
  },
);

test("randomly generated sessions behave as on a direct connection despite switches, and over 15 of 60 survive uncut", async () => {
  const { tally, differences } = await sample(subject, 60);
  expect(differences).toEqual([]);
  expect(tally.counts.same).toBeGreaterThan(15);
});
