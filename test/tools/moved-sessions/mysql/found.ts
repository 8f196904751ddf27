/** The kinds of difference that the comparison has found on MariaDB and MySQL, each as a short history. */
import { setImmediate } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from "vitest";
import type { Database } from "../../../support/harness/database.ts";
import { Stage } from "../../../support/harness/stage.ts";
import { compare, differenceText, sample } from "../compare.ts";
import type { Subject } from "../history.ts";
import { Rig } from "../rig.ts";
import { Client } from "./client.ts";
import type { Step } from "./generate.ts";
import { startMysqlSubject } from "./subject.ts";

/** The steps by title, under what becomes of them: `same`, or the reason of the cut. */
export type Histories = Record<string, Record<string, Step[]>>;

export const LATER = "lost at a later statement";
const ONE_ROW = "select 1 from t limit 1";
export const prepared = (sql: string): Step => ({ prepare: sql, slot: 0 });
const globally = (name: string, value: string): Step => ({
  admin: `set @was = @@global.${name}; set global ${name} = ${value}`,
  undo: `set global ${name} = @was`,
});
const granted = (what: string): Step => ({ admin: `grant ${what} to plain`, undo: `revoke ${what} from plain` });

const ON_BOTH: Histories = {
  same: {
    "what drivers and frameworks send, without a grant": [
      "set names utf8mb4",
      "set sql_mode = concat(@@sql_mode, ',ANSI_QUOTES'), time_zone = '+00:00'; set wait_timeout = 700",
      prepared("select n from t where n = ?"),
      "set names utf8mb4",
    ],
    "user variables, without a grant": ["set @a = 1.50", "select n into @b from t where s = 'a@b' or n = 1"],
    "FOUND_ROWS() after a SELECT": ["select * from t", "select found_rows()"],
    "FOUND_ROWS() after other statements": ["select * from t", "insert into t values (7, '')", "select found_rows()"],
    "a hidden function reads ROW_COUNT()": [
      { account: "caller_diagnostics" },
      ONE_ROW,
      "insert into t values (7, '')",
      "select lib_diagnostics.v(1)",
    ],
    "the types of user variables that are NULL": ["set @a = cast(null as signed), @b = convert(null using latin1)"],
    "a NULL that follows an unsigned number": ["set @a = ~0, @b = 1", "set @a = cast(null as signed)"],
    "a default has changed since the login": [globally("default_week_format", "3")],
    "the session has chosen what was the default": ["set max_join_size = 100000, sql_big_selects = 1"],
    "the connection's character set is UTF-16": ["set collation_connection = utf16_bin"],
    "the collation of results": ["set names utf8mb4 collate utf8mb4_bin", "select 'a'"],
    "a session that was reset": [{ account: "listed" }, "set @b = 1", { command: "reset" }, "set @a = 1"],
  },
  [LATER]: {
    "ROW_COUNT() of several rows": ["update t set s = ''", "select row_count()"],
    "a hidden procedure reads ROW_COUNT() of several rows": [
      { account: "caller_diagnostics" },
      "update t set s = ''",
      "call lib_diagnostics.p(8)",
    ],
    "a view reads ROW_COUNT() of several rows": [
      { account: "owner_diagnostics" },
      "update t set s = ''",
      "select * from lib_diagnostics.w1",
    ],
    warnings: ["select cast('x' as signed)", "show warnings"],
    profiles: ["set profiling = 1", ONE_ROW, "set profiling = 0"],
  },
  locks: {
    "a session that stays has its FOUND_ROWS()": ["lock tables t read", "select * from t", "select found_rows()"],
  },
  busy: {
    "an execution with long data has failed": [
      prepared("insert into t values (?, ?)"),
      { statement: "long data", slot: 0 },
      { execute: [1, 1], slot: 0 },
    ],
    "the server has refused long data": [
      prepared("select 1"),
      { statement: "long data", slot: 0 },
      { execute: [], slot: 0 },
    ],
    "a comment stands in SET TRANSACTION": ["set/* a * b */transaction read only"],
  },
  "hidden-state": {
    "a procedure has set the next transaction": [{ account: "caller_transactions" }, "call lib_transactions.p(0)"],
    "EXECUTE has set the next transaction": [
      "set @s = concat('set trans', 'action read only'); prepare w from @s; execute w; drop prepare w",
    ],
    "sql_auto_is_null finds the latest row": ["set sql_auto_is_null = 1", "insert into ids (k) values (1)"],
  },
  "not-supported": {
    "a DEALLOCATE has failed": ["begin", "prepare q from 'select 1'", "deallocate prepare r", "commit"],
  },
  "stale-statements": {
    "a statement was prepared under other settings": [prepared("select 1/7"), "set div_precision_increment = 9"],
  },
  failed: {
    "a global privilege was granted since the login": [granted("select on *.*")],
    "a new login is of another account": [
      {
        admin: "create user plain@'127.0.0.1'; grant all on app.* to plain@'127.0.0.1'",
        undo: "drop user plain@'127.0.0.1'",
      },
    ],
    "max_allowed_packet has changed since the login": [globally("max_allowed_packet", "1048576")],
  },
};

/** Spec: KEEP-1, KEEP-3 */
export function testHistories(database: Database, own: Histories, seeds: number): void {
  let stage: Stage;
  let subject: Subject<Step>;
  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    subject = await startMysqlSubject(stage, database);
  }, 180_000);
  afterAll(async () => {
    try {
      await subject.close();
    } finally {
      await stage.end();
    }
  });

  describe.each(Object.keys({ ...ON_BOTH, ...own }))("%s", (outcome) => {
    test.each(Object.entries({ ...ON_BOTH[outcome], ...own[outcome] }))("%s", async (_, history) => {
      const verdict = await compare(subject, history);
      const got = "reason" in verdict ? verdict.reason : verdict.kind;
      expect(verdict.kind === "different" ? differenceText(subject, { history, verdict }) : got).toBe(outcome);
    });
  });

  // Spec: DOOR-5
  test("during a switch, the connector keeps a waiting session beyond hold_timeout_ms as long as other sessions keep finishing transactions", async () => {
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout", "performance"] });
    onTestFinished(() => void vi.useRealTimers());
    const rig = await Rig.start({ database, server: subject.server, passwords: ["*:*:*:plain:"] });
    onTestFinished(() => rig.close());
    const open = () => Client.open({ host: "127.0.0.1", port: rig.port }, "plain");
    const [first, ...others] = await Promise.all([open(), open(), open()]);
    await first.must("set @a = 7");
    const before = await first.query("select @a");
    for (const other of others) await other.must("begin");
    const untilParked = async (count: number): Promise<void> => {
      while (rig.connector.report().sessions?.parked !== count) await setImmediate();
    };
    rig.beginSwitch();
    await untilParked(1);
    const answer = first.query("select @a");
    for (const [index, other] of others.entries()) {
      await other.must("do 0");
      vi.advanceTimersByTime(10_000);
      expect(rig.connector.report().sessions).toMatchObject({ parked: index + 1, cut: [] });
      await other.must("commit");
      await untilParked(index + 2);
    }
    expect(await rig.move()).toEqual({ kind: "moved" });
    expect(await answer).toEqual(before);
  });

  test(
    `${seeds} random sessions get the same answers when the connector moves them as on a direct connection, unless they are cut`,
    { timeout: 300_000 },
    async () => {
      const { tally, differences } = await sample(subject, seeds);
      expect(differences).toEqual([]);
      // A connector that cuts everything would have no differences either.
      expect(tally.counts.same).toBeGreaterThan(seeds / 5);
    },
  );
}
