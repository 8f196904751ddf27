/** How a session of PostgreSQL is followed, however its streams are split or damaged. FUZZ_RUNS runs longer. */
import { expect, test } from "vitest";
import { NOTHING } from "../../../agent/connector/bytes.ts";
import { Activity, MAX_NAMES, settingsIn } from "../../../agent/connector/keep/postgres/activity.ts";
import { int16, int32, MAX_PART_BYTES, message } from "../../../agent/connector/keep/postgres/messages.ts";
import { READ_WRITE } from "../../../agent/connector/route-proof.ts";
import { fc } from "../../fuzz/property.ts";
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
test("a session is idle after the last byte of its last answer, and never before", () => {
  fc.assert(
    fc.property(exchanges, sizes, (all, cuts) => {
      const activity = new Activity();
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
      expect(activity.names).toEqual(new Set(all.flatMap(({ name }) => name ?? [])));
    }),
    RUNS,
  );
});

// Spec: KEEP-5
test("damaged streams throw nothing, and mean the same however they are split", () => {
  fc.assert(
    fc.property(exchanges, sizes, damage, (all, cuts, changes) => {
      const [up = NOTHING, down = NOTHING] = damaged(
        [Buffer.concat(all.flatMap((each) => each.up)), Buffer.concat(all.flatMap((each) => each.down))],
        changes,
      );
      const [whole, split] = [WHOLE, cuts].map((each) => {
        const activity = new Activity();
        feed(up, each, (chunk) => activity.fromClient(chunk));
        feed(down, each, (chunk) => activity.fromServer(chunk));
        const { isIdle, names, unnamed, reported, isTooLarge } = activity;
        return { isIdle, names, unnamed, reported, isTooLarge };
      });
      expect(split).toEqual(whole);
    }),
    RUNS,
  );
});

test("a name is found where a long statement is split, and too many names keep a session where it is", () => {
  const activity = new Activity();
  feed(query(`${" ".repeat(MAX_PART_BYTES - 8)}set app.far = 1`), [65_536], (chunk) => activity.fromClient(chunk));
  expect(activity.names).toContain("app.far");
  expect(activity.isTooLarge).toBe(false);
  for (let number = 0; number < MAX_NAMES; number += 1) activity.fromClient(query(`set app.n${number} = 1`));
  expect([activity.names.size, activity.isTooLarge]).toEqual([MAX_NAMES, true]);
});

test.each([
  ['set "App"."Tenant" = 1', ["App.Tenant"]],
  ["SELECT pg_catalog.SET_CONFIG( E'app.a', '', false)", ["app.a"]],
  ["select set_config($$app.b$$, '', false)", ["app.b"]],
  ["set -- why\r\n app.c to 1", ["app.c"]],
  ["set local app.d = 1; reset app.e; update t set a = b.c", []],
])("the settings in %j", (text, names) => {
  expect(settingsIn(text).names).toEqual(names);
});

// Spec: KEEP-4
test.each([
  [{ epoch: 4 }, true],
  [{ epoch: 5, inherits: 4 }, true],
  [{ epoch: 5 }, false],
  [{ epoch: 6, inherits: 5 }, false],
])("a writer that has left epoch 4 may continue in %j: %s", (to, expected) => {
  const target = { member: "db1", host: "127.0.0.1", port: 5432 };
  expect(READ_WRITE.mayMove?.({ epoch: 4, target }, { ...to, target })).toBe(expected);
});
