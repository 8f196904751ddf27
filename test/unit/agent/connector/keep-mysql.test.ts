/** The follower of a session of MariaDB or MySQL, on streams that are split and damaged. Spec: KEEP-2, KEEP-5 */
import { expect, test } from "vitest";
import { MysqlActivity } from "../../../../agent/connector/keep/mysql/activity.ts";
import { Kills } from "../../../../agent/connector/keep/mysql/kills.ts";
import { SessionIds } from "../../../../agent/connector/keep/session-ids.ts";
import { FULL_PAYLOAD, PacketRelay } from "../../../../agent/connector/protocol/mysql-packets.ts";
import { fc } from "../../../tools/fuzz/property.ts";
import { damage, damaged, feed, packets, RUNS, sizes, WHOLE } from "./streams.ts";

const ok = (status: string): string => `\0\0\0${status}\0\0\0`;
const eof = (status: string): string => `\xfe\0\0${status}\0`;
const COLUMN = "\x03def";
const PREPARE = [packets(0, "\x16do ?"), packets(1, "\0\x01\0\0\0\0\0\x01\0\0\0\0", COLUMN, eof("\x02"))];
const execute = (id: string, types: string, flags = "\0"): Buffer =>
  packets(0, `\x17${id}\0\0\0${flags}\x01\0\0\0\0${types}\x07`);
const TYPES = "\x01\x01\0";
/** The client's bytes and the server's, in turns. */
const TURNS = [
  ...PREPARE,
  execute("\x01", TYPES),
  packets(1, ok("\x02")),
  packets(0, "\x03call two()"),
  packets(1, "\x01", COLUMN, eof("\x0a"), "\0", eof("\x0a"), ok("\x02")),
  packets(0, "\x03load data"),
  packets(1, "\xfbname"),
  packets(255, "1\n", "2\n", ""),
  packets(2, ok("\x02")),
];

function follow(): MysqlActivity {
  const dialect = { isMariadb: true, hasEof: true, hasAttributes: false };
  const ids = new SessionIds();
  const idEntry = ids.add({ shownId: 1, user: "app", isReader: false, at: { member: "db1", id: 1 } });
  const kills = new Kills({ ids, idEntry, dialect, wakeClient: () => {} });
  return new MysqlActivity({ dialect, kills, wakeClient: () => {}, cut: () => {} });
}

/** Passes the turns in chunks whose memory is used again, and returns what has come out of each. */
function play(activity: MysqlActivity, turns: Buffer[], cuts = WHOLE): Buffer[] {
  return turns.map((bytes, turn) => {
    const passed: Buffer[] = [];
    feed(bytes, cuts, (chunk) =>
      passed.push(Buffer.from(turn % 2 === 0 ? activity.toServer(chunk) : activity.toClient(chunk))),
    );
    return Buffer.concat(passed);
  });
}

test("a kept MySQL session's bytes pass unchanged however they are split, and it counts as idle only between requests", async () => {
  await fc.assert(
    fc.property(sizes, fc.integer({ min: 1, max: TURNS.length }), (cuts, count) => {
      const [activity, turns] = [follow(), TURNS.slice(0, count)];
      expect(play(activity, turns, cuts)).toEqual(turns);
      expect(activity.isIdle).toBe([2, 4, 6, 10].includes(count));
      expect(activity.blocker).toBeNull();
    }),
    RUNS,
  );
});

test("corrupted MySQL traffic throws no exception in the connector, and gives the same result however it is split", async () => {
  await fc.assert(
    fc.property(sizes, damage, (cuts, changes) => {
      const [whole, split] = [WHOLE, cuts].map((each) => {
        const activity = follow();
        const passed = play(activity, damaged(TURNS, changes), each).map((bytes) => bytes.toString("latin1"));
        return { passed, isIdle: activity.isIdle, obstacle: activity.blocker };
      });
      expect(split).toEqual(whole);
    }),
    RUNS,
  );
});

test("when the connector drops a MySQL packet of maximum size, it also drops the continuation, and still tracks the sequence numbers", () => {
  const relay = new PacketRelay(8, ({ isWrapped }) => (isWrapped ? "pass" : "drop"));
  const passed = relay.pass(packets(254, "x".repeat(FULL_PAYLOAD), "rest", "wrapped", "next"));
  expect(passed.toString("latin1", 0, 100)).toBe("\x07\0\0\0wrapped");
});

test("after a MySQL session is moved, a prepared statement runs under its new id, and its parameter types are resent only the first time", () => {
  const activity = follow();
  play(activity, TURNS.slice(0, 4));
  for (const statement of activity.statements.all) [statement.serverId, statement.serverHasTypes] = [9, false];
  const [first, , second] = play(activity, [execute("\x01", "\0"), packets(1, ok("\x02")), execute("\x01", "\0")], [3]);
  expect([first, second]).toEqual([execute("\x09", TYPES), execute("\x09", "\0")]);
});

test("the connector holds back a pipelined MySQL command until the previous one has its response", () => {
  const [activity, ping] = [follow(), packets(0, "\x0e")];
  expect(activity.toServer(Buffer.concat([ping, ping]))).toEqual(ping);
  expect(activity.isHolding).toBe(true);
  activity.toClient(packets(1, ok("\x02")));
  expect(activity.isIdle).toBe(false);
  expect(activity.toServer(Buffer.alloc(0))).toEqual(ping);
});

// Spec: KEEP-3
test.each([
  ["cursors", [execute("\x01", TYPES, "\x01"), packets(1, "\x01", COLUMN, eof("\x42"))]],
  ["busy", [packets(0, "\x18\x01\0\0\0\0\0data")]],
  ["stale-statements", [packets(0, "\x03use other"), packets(1, ok("\x02"))]],
  ["not-supported", [packets(0, "\x63"), packets(1, "\xff\x17\x04")]],
])(
  "an idle MySQL session with state that cannot be moved to another server is reported as unmovable, with the reason '%s'",
  (reason, turns) => {
    const activity = follow();
    play(activity, [...PREPARE, ...turns]);
    expect([activity.isIdle, activity.blocker]).toEqual([true, reason]);
  },
);
