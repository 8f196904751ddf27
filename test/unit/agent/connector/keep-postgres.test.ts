/** How a session of PostgreSQL is followed, however its streams are split or damaged. FUZZ_RUNS runs longer. */
import { expect, test } from "vitest";
import { NOTHING } from "../../../../agent/connector/bytes.ts";
import { PostgresActivity } from "../../../../agent/connector/keep/postgres/activity.ts";
import { int16, int32, MAX_PART_BYTES, message } from "../../../../agent/connector/keep/postgres/messages.ts";
import {
  stripNonCode,
  dependsOnParsing,
  hasUnstableLiteral,
  leavesHiddenState,
  findSettingMentions,
} from "../../../../agent/connector/keep/postgres/sql-text.ts";
import { MAX_NAMES } from "../../../../agent/connector/keep/postgres/traces.ts";
import { READ_WRITE } from "#shared/core/connector/route-proof.ts";
import { fc } from "../../../tools/fuzz/property.ts";
import { damage, damaged, feed, RUNS, sizes, WHOLE } from "./streams.ts";

const query = (sql: string) => message("Q", `${sql}\0`);
const parse = (name: string, sql: string) => message("P", `${name}\0${sql}\0`, int16(0));
const bind = (name: string, value: string) =>
  message("B", `\0${name}\0`, int16(0), int16(1), int32(value.length), value, int16(0));
const [EXECUTE, SYNC, COPY_DONE] = [message("E", "\0", int32(0)), message("S"), message("c")];
const ready = (status: string) => message("Z", status);

/** What a client sends, what the server answers, and the custom setting that this names. */
const EXCHANGES: { up: Buffer[]; down: Buffer[]; name?: string }[] = [
  { up: [query("select 1")], down: [message("D", "Z\0\0\0\u0005I"), ready("I")] },
  { up: [query("SET /* a */ SESSION app.one TO 1")], down: [ready("I")], name: "app.one" },
  { up: [query("begin"), query("commit")], down: [ready("T"), ready("I")] },
  {
    up: [parse("s", "select set_config($1, 'v', false)"), bind("s", "app.two"), EXECUTE, SYNC],
    down: [message("1"), message("2"), ready("I")],
    name: "app.two",
  },
  // The server ignores the first Sync.
  {
    up: [parse("", "copy t from stdin"), bind("", ""), EXECUTE, SYNC, message("d", "1\n"), COPY_DONE, SYNC],
    down: [message("G", "\0\0\0"), ready("I")],
  },
  { up: [query("copy t from stdin"), message("d", "1\n"), COPY_DONE], down: [message("G", "\0\0\0"), ready("I")] },
];

const exchanges = fc.array(fc.constantFrom(...EXCHANGES), { minLength: 1, maxLength: 12 });

// Spec: KEEP-2
test("a PostgreSQL session counts as idle only after the last byte of its last response", async () => {
  await fc.assert(
    fc.property(exchanges, sizes, (all, cuts) => {
      const activity = new PostgresActivity();
      for (const { up, down } of all) {
        feed(Buffer.concat(up), cuts, (chunk) => {
          activity.fromClient(chunk);
          expect(activity.isIdle).toBe(false);
        });
        feed(Buffer.concat(down), cuts, (chunk, isLast) => {
          activity.fromServer(chunk);
          expect(activity.isIdle).toBe(isLast);
        });
      }
      expect(activity.traces.names).toEqual(new Set(all.flatMap(({ name }) => name ?? [])));
    }),
    RUNS,
  );
});

// Spec: KEEP-5
test("corrupted PostgreSQL traffic throws no exception in the connector, and gives the same result however it is split", async () => {
  await fc.assert(
    fc.property(exchanges, sizes, damage, (all, cuts, changes) => {
      const [up = NOTHING, down = NOTHING] = damaged(
        [Buffer.concat(all.flatMap((each) => each.up)), Buffer.concat(all.flatMap((each) => each.down))],
        changes,
      );
      const [whole, split] = [WHOLE, cuts].map((each) => {
        const activity = new PostgresActivity();
        feed(up, each, (chunk) => activity.fromClient(chunk));
        feed(down, each, (chunk) => activity.fromServer(chunk));
        const { isIdle, unnamed, reported, traces } = activity;
        return { isIdle, unnamed, reported, traces };
      });
      expect(split).toEqual(whole);
    }),
    RUNS,
  );
});

test("the connector notices a SET deep inside a long statement, and marks a session with too many settings as too large to move", () => {
  const activity = new PostgresActivity();
  feed(query(`${" ".repeat(MAX_PART_BYTES - 8)}set app.far = 1`), [65_536], (chunk) => activity.fromClient(chunk));
  expect(activity.traces.names).toContain("app.far");
  expect(activity.traces.isTooLarge).toBe(false);
  for (let number = 0; number < MAX_NAMES; number += 1) activity.fromClient(query(`set app.n${number} = 1`));
  expect([activity.traces.names.size, activity.traces.isTooLarge]).toEqual([MAX_NAMES, true]);
});

test.each([
  ['set "App"."Tenant" = 1', ["set app.tenant"]],
  ["SELECT pg_catalog.SET_CONFIG( E'app.a', '', false)", ["set app.a"]],
  ["select set_config($$app.b$$, f(1, ')'), true)", ["set-local app.b"]],
  ["set -- why\r\n app.c to 1", ["set app.c"]],
  ["set local app.d = 1; reset app.e; show app.f", ["set-local app.d", "set app.e", "read app.f"]],
  ["select current_setting(('app.g'::text)), current_setting($2::text, true)", ["read app.g", "peek 2"]],
  ["select set_config(('app.h') || k, v, false), set_config('app.' || k, v, true)", ["set null", "set-local null"]],
  ["execute format('set app.%I = 1', k); execute 'set local ' || k", ["set null", "set-local null"]],
  ["SET TIME ZONE 'UTC'; set seed = 1", ["set timezone", "set seed"]],
  ["update t set seed = b.c; execute 'update t ' || 'set ' || k; q := q || ' set ' || k", []],
  ["execute format('set search_path to %I', s); insert into t values ('set', 'reset', 'show 5%')", []],
])("the connector finds which PostgreSQL settings are set or read by the SQL %j", (text, mentions) => {
  expect(findSettingMentions(text).map(({ use, name }) => `${use} ${name}`)).toEqual(mentions);
});

test.each([
  "update t set a = NULL, b = now(), \"c\" = null where d = 'x' and e is null and f = $1 and g = 'y'",
  "insert into t (load, a) values ('load', null, 'heavy load', '{\"a\": null}', now(), 'x') on conflict do nothing",
  "select load, language from t where state = 'new' and at > now() - $1::interval and kind = 'a'",
])("an ordinary statement does not keep its session from being moved to a new primary: %s", (text) => {
  expect([hasUnstableLiteral(text), dependsOnParsing(text), leavesHiddenState(text)]).toEqual([false, false, false]);
});

test.each([
  ["select 'data', e'it\\'s data', \"it's\", code -- data'\n/* data' */ from code", "select code from code"],
  ["select 'data'; do 'begin code; end'", "select do begin code end"],
  ["select $$it's$$, code, 'x'", "select code"],
])("the connector strips comments and string data, but no executable code, from the SQL %j", (text, words) => {
  expect(
    stripNonCode(text)
      .match(/\w{2,}/g)
      ?.filter((word) => word !== "it"),
  ).toEqual(words.split(" "));
});

// Spec: KEEP-4
test.each([
  [{ epoch: 4 }, true],
  [{ epoch: 5, inherits: 4 }, true],
  [{ epoch: 5 }, false],
  [{ epoch: 6, inherits: 5 }, false],
])("a writer's session from epoch 4 may move to the primary of the route %j: %s", (to, expected) => {
  const target = { member: "db1", host: "127.0.0.1", port: 5432 };
  expect(READ_WRITE.mayMove?.({ epoch: 4, target }, { ...to, target })).toBe(expected);
});
