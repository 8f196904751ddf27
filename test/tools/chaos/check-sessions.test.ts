/** What the checker of `npm run chaos` makes of logins, on histories that are written by hand. Times are in seconds. */
import { expect, test } from "vitest";
import { changedSessions, refusedLogins } from "./check-sessions.ts";
import type { Entry } from "./history.ts";

const TUNED = { zone: "Asia/Kolkata", isolation: "repeatable read", changing: "1" };
const START: Entry = {
  kind: "start",
  engine: "postgres",
  seed: 1,
  time: "",
  members: ["db1", "db2"],
  boundMs: 0,
  settings: TUNED,
};

function login(via: string, at: number, settings = {}): Entry {
  return {
    kind: "login",
    via,
    server: via,
    sentMs: at * 1_000 - 5,
    atMs: at * 1_000,
    settings: { ...TUNED, ...settings },
  };
}
const typed = (at: number): Entry => ({ kind: "change", atMs: at * 1_000, value: "2", isDone: false });
const done = (at: number): Entry => ({ kind: "change", atMs: at * 1_000, value: "2", isDone: true });
const well = (at: number): Entry => ({ kind: "well", atMs: at * 1_000 });
const NEW = { changing: "2" };

test.each([
  ["the primary's settings", [login("connector", 1)], 0],
  ["another time zone", [login("connector", 1, { zone: "UTC" })], 1],
  ["another isolation level", [login("connector", 1, { isolation: "read committed" })], 1],
  ["a value that nobody has set", [login("connector", 1, NEW), typed(2)], 1],
  ["either value during a change", [typed(1), login("connector", 2), login("connector", 3, NEW), done(4)], 0],
  ["the old value after a change", [typed(1), done(2), login("connector", 3)], 1],
  ["the old value on a member that returns", [typed(1), done(2), login("db2", 3), login("db2", 4, NEW), well(5)], 0],
  ["the old value on a member when all is well", [typed(1), done(2), login("db2", 3), well(5)], 1],
  ["both values after a change that has failed", [typed(1), login("db1", 2), login("db2", 3, NEW), well(5)], 1],
])("the chaos checker counts the sessions whose settings changed unexpectedly, given %s", (_, entries, count) => {
  expect(changedSessions([START, ...entries])).toHaveLength(count);
});

const refusal = (via: string): Entry => ({ kind: "error", via, atMs: 1, error: "no entry", isRefusal: true });

test.each([
  ["a refusal through the connector", [refusal("connector")], 1],
  ["a refusal by a member that then lets it in", [refusal("db2"), login("db1", 2), login("db2", 2), well(3)], 0],
  ["no recent login on a member when all is well", [login("db2", 2), login("db1", 60), well(61)], 1],
])(
  "the chaos checker finds the expected number of wrongly refused database logins in a run with %s",
  (_, entries, count) => {
    expect(refusedLogins([START, ...entries])).toHaveLength(count);
  },
);
