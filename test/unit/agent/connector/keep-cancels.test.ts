/** Cancels and ids of kept sessions, in orders of events that real servers do not show on demand. */
import { describe, expect, test } from "vitest";
import { NOTHING } from "../../../../agent/connector/bytes.ts";
import { CommitGuard } from "../../../../agent/connector/keep/postgres/commit-guard.ts";
import { int16, int32, message } from "../../../../agent/connector/keep/postgres/messages.ts";
import { type SessionIdEntry, SessionIds } from "../../../../agent/connector/keep/session-ids.ts";
import { parseKills } from "../../../../agent/connector/protocol/kill-parser.ts";
import { fc } from "../../../tools/fuzz/property.ts";
import { damage, damaged, feed, RUNS, sizes, WHOLE } from "./streams.ts";

function seated(
  ids: SessionIds,
  member: string,
  id: number,
  more: Partial<Pick<SessionIdEntry, "user" | "isReader">> = {},
) {
  return ids.add({ shownId: id, user: "app", isReader: false, at: { member, id }, ...more });
}

// Spec: COMMIT-1
describe("the connector's protection against a cancelled PostgreSQL commit that falsely reports success", () => {
  const query = (sql: string) => message("Q", `${sql}\0`);
  const parse = (sql: string) => message("P", `\0${sql}\0`, int16(0));
  const bind = (value: Buffer) =>
    message("B", "\0\0", int16(1), int16(1), int16(1), int32(value.length), value, int16(0));
  const done = (tag: string) => message("C", `${tag}\0`);
  const [EXECUTE, SYNC, READY] = [message("E", "\0", int32(0)), message("S"), message("Z", "I")];
  const [PARSED, BOUND, CLOSED] = [message("1"), message("2"), message("3")];
  const INSERT = [parse("insert"), bind(NOTHING), EXECUTE, SYNC];
  const INSERTED = [PARSED, BOUND, done("INSERT 0 1")];
  const WARNING = message("N", "SWARNUNG\0C01000\0Mabgebrochen\0RSyncRepWaitForLSN\0\0");
  const CANCELLED = message("E", "C57014\0\0");
  const said = (word: string) => [CLOSED, PARSED, BOUND, message("D", int16(1), int32(word.length), word), READY];
  const text = (...messages: Buffer[]) => Buffer.concat(messages).toString("latin1");

  function guarded(cuts = WHOLE) {
    const ids = new SessionIds();
    const idEntry = seated(ids, "db1", 1);
    const guard = new CommitGuard({ ids, idEntry, ends: { wakeClient: () => {}, refuse: () => {} } });
    const play = (way: "toServer" | "toClient") => (messages: Buffer[]) => {
      let passed = "";
      feed(Buffer.concat(messages), cuts, (chunk) => (passed += text(guard[way](chunk))));
      return passed;
    };
    return { ids, seat: idEntry, guard, up: play("toServer"), down: play("toClient") };
  }

  test("replaces a success with an error if the server warns that the wait for a replica was cancelled, however the stream is split", async () => {
    await fc.assert(
      fc.property(sizes, (cuts) => {
        const { up, down } = guarded(cuts);
        const sent = [...INSERT, ...INSERT, ...INSERT];
        expect(up(sent)).toBe(text(...sent));
        const got = down([...INSERTED, READY, ...INSERTED, WARNING, READY, ...INSERTED, READY]);
        const before = text(...INSERTED, READY, PARSED, BOUND);
        expect(got.slice(0, before.length + 1)).toBe(`${before}E`);
        expect(got).toMatch(/C08007\0[^\0]*\0[^\0]*\0\0$/);
        expect(up(INSERT)).toBe("");
      }),
      RUNS,
    );
  });

  test("forwards the responses at once if the client has asked for them with a Flush message", () => {
    for (const rest of [[], [SYNC]]) {
      const { up, down } = guarded();
      up([parse("insert"), bind(NOTHING), EXECUTE, message("H"), ...rest]);
      expect(down(INSERTED)).toBe(text(...INSERTED));
    }
  });

  test.each([
    ["sent", "insert", true],
    ["none", "set local client_min_messages = error", true],
    ["sent", "set client_min_messages to 'warning'", true],
    ["sent", "set local client_min_messages = error", false],
    ["hidden", "insert", false],
    ["unsure", "insert", false],
  ])(
    "after a cancel, forwards a success only if the server cannot have hidden a warning (warnings: %s, SQL: %j, forwarded: %s)",
    async (word, sql, passes) => {
      await fc.assert(
        fc.property(sizes, (cuts) => {
          const { up, down, guard, seat } = guarded(cuts);
          up([query(sql)]);
          seat.cancels.add();
          expect(down([done("INSERT 0 1"), READY])).toBe("");
          expect(text(guard.toServer(NOTHING))).toContain("client_min_messages");
          // The cancel hits the question.
          expect(down([CANCELLED, READY])).toBe("");
          expect(text(guard.toServer(NOTHING))).toContain("client_min_messages");
          const got = down(said(word));
          expect([got === text(done("INSERT 0 1"), READY), /^E[^]*08007/.test(got)]).toEqual([passes, !passes]);
          expect(guard.isEmpty).toBe(passes);
        }),
        { numRuns: 20 },
      );
    },
  );

  test("withholds the success of a request sent before the cancel reached the server, but not that of a later request", () => {
    const { up, down, seat, guard } = guarded();
    const land = seat.cancels.add();
    up(INSERT);
    land();
    expect(down([...INSERTED, READY])).toBe(text(PARSED, BOUND));
    guard.toServer(NOTHING);
    down(said("sent"));
    up(INSERT);
    expect(down([...INSERTED, READY])).toBe(text(...INSERTED, READY));
  });

  test("sends the client an error if the first of two pipelined requests succeeds despite a cancel, but not if that request fails", () => {
    for (const first of [[CANCELLED], INSERTED]) {
      const { up, down, seat } = guarded();
      up([...INSERT, ...INSERT]);
      seat.cancels.add()();
      expect(down([...first, READY, ...INSERTED, READY]).includes("08007")).toBe(first === INSERTED);
    }
  });

  // Spec: SIGNAL-1
  test("rewrites pg_cancel_backend() to a moved session's new id, and hides the resulting extra responses from the client", async () => {
    await fc.assert(
      fc.property(sizes, (cuts) => {
        const { ids, up, down } = guarded(cuts);
        const moved = seated(ids, "db2", 7);
        ids.move(moved, { member: "db1", id: 4_711 });
        expect(up([...INSERT, parse("select pg_cancel_backend($1)"), bind(int16(7)), EXECUTE, SYNC])).toContain(
          "'4711'",
        );
        expect(moved.cancels.isInFlight).toBe(true);
        const [before, after] = [
          [...INSERTED, READY, PARSED],
          [BOUND, done("SELECT 1"), READY],
        ];
        expect(down([...before, CLOSED, PARSED, ...after])).toBe(text(...before, ...after));
        expect(moved.cancels.isInFlight).toBe(false);
      }),
      RUNS,
    );
  });

  // Spec: KEEP-5
  test("throws no exception on corrupted streams", async () => {
    const streams = [
      Buffer.concat([
        parse("select pg_cancel_backend($1)"),
        bind(int32(7)),
        EXECUTE,
        SYNC,
        query("select pg_cancel_backend(1)"),
      ]),
      Buffer.concat([...INSERTED, READY, CANCELLED, READY, ...said("sent")]),
    ];
    await fc.assert(
      fc.property(sizes, damage, (cuts, changes) => {
        const [sent = NOTHING, answered = NOTHING] = damaged(streams, changes);
        const { up, down } = guarded(cuts);
        expect(() => up([sent]) + down([answered])).not.toThrow();
      }),
      RUNS,
    );
  });
});

// Spec: SIGNAL-1
describe("after sessions have moved to another server, the session id in a client's cancel or KILL", () => {
  const REFUSED = { kind: "refused" };
  const session = (id: number) => ({ kind: "session", id });

  /** The session that was 10 on db1 is 20 on db2. */
  function afterSwitch() {
    const ids = new SessionIds();
    const moved = seated(ids, "db1", 10);
    ids.move(moved, { member: "db2", id: 20 });
    return { ids, moved, asker: seated(ids, "db2", 1) };
  }

  test("is translated to the session's current id, whether the client names the old id or the current one", () => {
    const { ids, asker } = afterSwitch();
    expect([10, 20, 30].map((id) => ids.resolve(id, asker))).toEqual([20, 20, 30].map(session));
    expect([ids.chooseShownId(10) > 2 ** 30, ids.chooseShownId(20)]).toEqual([true, 20]);
  });

  test.each([{}, { user: "other" }, { user: null }, { isReader: true }])(
    "is refused if it is a moved session's old id and now belongs to another session (that session: %j)",
    (other) => {
      const { ids, asker } = afterSwitch();
      seated(ids, "db2", 10, other);
      expect(ids.resolve(10, asker)).toMatchObject(REFUSED);
    },
  );

  test("is refused if two sessions once had that id, or if the session with that id is not on the requesting client's server", () => {
    const { ids, moved, asker } = afterSwitch();
    const reader = seated(ids, "db3", 10, { isReader: true });
    ids.move(reader, { member: "db2", id: 21 });
    expect(ids.resolve(10, asker)).toMatchObject(REFUSED);
    ids.remove(reader, false);
    for (const to of [null, { member: "db3", id: 10 }]) {
      ids.move(moved, to);
      expect(ids.resolve(10, asker)).toMatchObject(REFUSED);
    }
  });

  test("refers to the session on the primary if replica sessions have the same id, but is refused if two replica sessions could be meant", () => {
    const ids = new SessionIds();
    const isReader = true;
    seated(ids, "db1", 10);
    seated(ids, "db2", 10, { isReader });
    seated(ids, "db3", 10, { isReader });
    expect(ids.resolve(10, seated(ids, "db1", 1))).toEqual(session(10));
    expect(ids.resolve(10, seated(ids, "db2", 1, { isReader }))).toMatchObject(REFUSED);
  });

  test("is refused as ambiguous if a session that moved twice has read that id on the server in between, and another session has it now", () => {
    const { ids, moved, asker } = afterSwitch();
    for (const [seat, id] of [
      [moved, 30],
      [asker, 31],
    ] as const)
      ids.move(seat, { member: "db1", id });
    expect(ids.resolve(20, asker)).toEqual(session(30));
    seated(ids, "db1", 20);
    expect(ids.resolve(20, asker)).toEqual(session(20));
    moved.hasReadId = true;
    expect(ids.resolve(20, asker)).toMatchObject(REFUSED);
  });

  test("still refers to the moved session after that session's client has disconnected during a statement", () => {
    const { ids, moved, asker } = afterSwitch();
    ids.remove(moved, true);
    expect(ids.resolve(10, asker)).toEqual(session(20));
  });
});

test.each([
  ["KILL QUERY 5", [5]],
  ["/* a; kill 1 */ kill hard connection '5' -- kill 2", [5]],
  ["/*!50000 kill 5 */; # why\n kill query (6)", [5, 6]],
  ["insert into t values ('a; kill 5'), ('\\'; kill 6')", []],
  ["kill 5 + 0; kill query id 5; kill @id", [undefined, undefined, undefined]],
  ["kill query ?", ["?"]],
])("the session ids that KILL statements name are parsed from %j", (sql, ids) => {
  expect(parseKills(sql).kills.map(({ named }) => named?.id)).toEqual(ids);
});
