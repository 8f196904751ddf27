/** However a statement that changes a session is written, the connector notices it. Spec: KEEP-3, KEEP-5, KEEP-8 */
import * as fc from "fast-check";
import { describe, expect, test } from "vitest";
import { findEffects, type SqlEffects } from "../../../../agent/connector/keep/mysql/sql-effects.ts";
import {
  classifyMention,
  findSettingMentions,
  leavesHiddenState,
  stripNonCode,
} from "../../../../agent/connector/keep/postgres/sql-text.ts";
import { mayRequestChangeState } from "../../../../agent/connector/keep/postgres/state-changes.ts";

const OPTIONS = { seed: 1, numRuns: 600 };
const SPACES = [" ", "\t", "\r\n", "\f", " ".repeat(62), " ".repeat(297), " ".repeat(1_000)];
const COMMENTS = ["/**/", " /* it's an update */ ", "/* a*b */", `/*${"x".repeat(400)}*/`, " -- alter\n", " -- 'x\n"];
const POSTGRES_GAPS = [...SPACES, ...COMMENTS, "/* /* nested */ */", "--x\r", `--${"x".repeat(400)}\n`];
const MYSQL_GAPS = [...SPACES, ...COMMENTS, " # it's\n", " --\u0001'\n"];

type Wrapper = (statement: string) => string;

const quote = (text: string): string => text.replaceAll("'", "''");
const POSTGRES_WRAPPERS: Wrapper[] = [
  (text) => text,
  (text) => `/*action='update'*/ ${text}`,
  (text) => `-- update items\n${text}`,
  (text) => `update items set name = '--/*'; ${text}; select 1`,
  (text) => `do $$ begin if tg_op = 'UPDATE' then ${text}; end if; end $$`,
  (text) => `do $x$ begin for r in select from items for update loop ${text}; end loop; end $x$`,
  (text) => `do 'begin ${quote(text)}; end'`,
  (text) => `do $$ begin execute '${quote(text)}'; end $$`,
  (text) => `do $$ begin execute E'\\n${quote(text).replaceAll("\n", "\\n")}'; end $$`,
];
const MYSQL_WRAPPERS: Wrapper[] = [
  (text) => text,
  (text) => `select '--/*#'; ${text}`,
  (text) => String.raw`select 'a\\'; ${text}`,
  (text) => `# select\n${text}`,
  (text) => `/*!40101 */ ${text}`,
  (text) => `set statement max_statement_time = 1 for ${text}`,
];

/** Each space of the statement becomes some gap, each word gets some letter case, and the whole some wrapper. */
function spellings(statement: string, gaps: string[], wrappers: Wrapper[]): fc.Arbitrary<string> {
  const gap = fc.oneof(fc.constant(" "), fc.constantFrom(...gaps));
  const words = statement.split(" ").flatMap((word) => [gap, fc.constantFrom(word, word.toUpperCase())]);
  return fc.tuple(fc.constantFrom(...wrappers), fc.tuple(...words)).map(([wrap, parts]) => wrap(parts.join("")));
}

/** Rejects with the simplest spelling that is not noticed. */
function search(texts: fc.Arbitrary<string>, isNoticed: (text: string) => boolean): Promise<void> {
  return fc.assert(fc.property(texts, isNoticed), OPTIONS);
}

/** A name that cannot be read keeps the session from moving. */
function sets(text: string, wanted: string): boolean {
  return findSettingMentions(text).some(({ use, name }) => use.startsWith("set") && (name === wanted || name === null));
}

describe("on PostgreSQL, the statement", () => {
  const trySpellings = (statement: string, isNoticed: (text: string) => boolean) =>
    search(spellings(statement, POSTGRES_GAPS, POSTGRES_WRAPPERS), isNoticed);

  test.each([
    "set local synchronous_commit to off",
    'set "synchronous_commit" = off',
    "select set_config ( 'synchronous_commit' , 'off' , true )",
    "update pg_settings set setting = 'off' where name = 'synchronous_commit'",
  ])("%s is detected as making commits unsafe", async (statement) => {
    const isNoticed = (text: string) => findSettingMentions(text).some((each) => classifyMention(each) === "unsynced");
    await expect(trySpellings(statement, isNoticed)).resolves.toBeUndefined();
  });

  test.each([
    ["set app.tenant = 1", "app.tenant"],
    ["set session app . tenant to 1", "app.tenant"],
    ["set local app . user . id to 1", "app.user.id"],
    ["select pg_catalog.set_config ( 'app.tenant' , '1' , false )", "app.tenant"],
    ["set seed to 0.5", "seed"],
    ["set local time zone 'UTC'", "timezone"],
    ["set datestyle = 'dmy'", "datestyle"],
  ])("%s is detected as setting %s", async (statement, name) => {
    await expect(trySpellings(statement, (text) => sets(text, name))).resolves.toBeUndefined();
  });

  test.each([
    "select setseed ( 0.5 )",
    "load 'auto_explain'",
    "select dblink_connect ( '' )",
    "do language plperl '1'",
  ])("%s is detected as leaving hidden session state", async (statement) => {
    await expect(trySpellings(statement, leavesHiddenState)).resolves.toBeUndefined();
  });

  test.each([
    "set role reader",
    "reset search_path",
    "prepare q as select 1",
    "listen news",
    "create temp table t ( )",
    "select 1 into t",
    "declare c cursor with hold for select 1",
    "select pg_advisory_lock ( 1 )",
  ])("%s invalidates the connector's saved copy of the session's state", async (statement) => {
    await expect(trySpellings(statement, (text) => mayRequestChangeState(stripNonCode(text)))).resolves.toBeUndefined();
  });

  test.each([
    "UPDATE users SET timezone = $1 WHERE id = $2",
    'update "public"."games" g\n  set seed = 4',
    "INSERT INTO users VALUES (1) ON CONFLICT (id) DO UPDATE SET timezone = 'UTC'",
    "/*action='update'*/ UPDATE users SET name = 'x' /* all */",
  ])("%s is detected as changing no session state", (text) => {
    expect([findSettingMentions(text), mayRequestChangeState(stripNonCode(text))]).toEqual([[], false]);
  });
});

describe("on MariaDB and MySQL, the statement", () => {
  test.each<[string, (effects: SqlEffects) => boolean]>([
    ["use other", ({ changesDatabase }) => changesDatabase],
    ["set sql_mode = ''", ({ settings }) => settings.includes("sql_mode")],
    ["set names latin1", ({ settings }) => settings.includes("names")],
    ["set transaction read only", ({ setsNextTransaction }) => setsNextTransaction],
    ["set insert_id = 5", ({ seeds }) => seeds],
    ["set profiling = 1", ({ traces }) => traces],
    ["flush status", ({ flushes }) => flushes],
    ["execute immediate 'use other'", ({ isDynamic }) => isDynamic],
    ["select sql_calc_found_rows 1", ({ countsRows }) => countsRows],
    ["select get_lock ( 'a' , 1 )", ({ takesLock }) => takesLock],
    ["select 1 into @a", ({ variables }) => variables.length > 0],
    ["select sys . format_path ( '' )", () => true],
    ["create temporary table t ( id int )", () => true],
  ])(
    "%s is detected, and invalidates the connector's saved copy of the session's state",
    async (statement, isNoticed) => {
      const tried = search(spellings(statement, MYSQL_GAPS, MYSQL_WRAPPERS), (text) => {
        const effects = findEffects(text, true);
        // The count of rows has a check of its own.
        return isNoticed(effects) && (effects.plainCommand === null || effects.countsRows);
      });
      await expect(tried).resolves.toBeUndefined();
    },
  );
});
