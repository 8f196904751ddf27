/** A session of MariaDB or MySQL that loses its server is the same on the next one, or is cut. Spec: KEEP-8 */
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { describeOutcome, sample } from "../../tools/moved-sessions/compare.ts";
import { DISTURBANCES, ONE_FAILOVER, ONLY_SNAPSHOTS } from "../../tools/moved-sessions/disturbances.ts";
import type { Answer, Subject } from "../../tools/moved-sessions/history.ts";
import { Client } from "../../tools/moved-sessions/mysql/client.ts";
import { LATER, prepared } from "../../tools/moved-sessions/mysql/found.ts";
import type { Step } from "../../tools/moved-sessions/mysql/generate.ts";
import { startMysqlSubject } from "../../tools/moved-sessions/mysql/subject.ts";

const START = "select 1";
const UPDATE = "update t set s = 'x; set @a = 1' where n = 2";
/** On MySQL, any other account is cut when it reads a user variable that it has not set. */
const LISTS_VARIABLES = { account: "listed" };
const NEW_ID = "insert into ids (k) values (1)";
const addTrigger = (body: string): Step => ({
  admin: `create trigger app.g before update on app.t for each row ${body}`,
  undo: "drop trigger app.g",
});

/** The snapshot is taken after the first step, and the server is lost after the last. */
const FAILOVERS: Record<string, Record<string, Step[]>> = {
  same: {
    "settings, a variable and a role, and then ordinary work": [
      "set time_zone = '+09:00', names latin1, @a = 5; set role clerk",
      "set autocommit=0",
      prepared("select n from t where n = ? or s = ? order by n"),
      "/* why */ delete from t where n = 1",
      "commit",
      "SET autocommit=1",
      UPDATE,
      LISTS_VARIABLES,
    ],
    "a trigger that only changes its row": [addTrigger("set new.s = 'y'"), UPDATE, LISTS_VARIABLES],
  },
  "cut not-saved": {
    SET: [START, "set time_zone = '+09:00'"],
    "a second statement": [START, "select 1; set time_zone = '+09:00'"],
    "a user variable": [START, "select @a := 5"],
    "another database": [START, { command: "use other" }],
    autocommit: [START, "set autocommit = 0"],
    "a prepared SET is executed": [prepared("set sort_buffer_size = 99999"), { execute: [], slot: 0 }],
    "a session that reads LAST_INSERT_ID() inserts": ["select last_insert_id()", NEW_ID],
    "a trigger sets a variable": [addTrigger("set @a = 5"), UPDATE],
    "a trigger that is newer than the snapshot": [START, addTrigger("set time_zone = '+09:00'"), UPDATE],
  },
  "cut failed": {
    "the default of a read-only variable has changed": [
      START,
      {
        admin: "set @was = @@global.max_allowed_packet; set global max_allowed_packet = 1048576",
        undo: "set global max_allowed_packet = @was",
      },
    ],
  },
  "cut locks": { "a named lock": ["do get_lock('l', 30)"] },
  "cut temporary-objects": { "a temporary table": ["create temporary table t (n int)"] },
  "cut hidden-state": {
    "the account cannot read a program": [{ account: "caller_variables" }],
    "the account can write where it sees no triggers": [
      { admin: "grant insert on other.* to plain", undo: "revoke insert on other.* from plain" },
    ],
    "a trigger may take a lock": [addTrigger("do get_lock('l', 30)")],
  },
  [`cut ${LATER}`]: {
    "a session that its pool has reset survives, until it reads its profiles": [
      { command: "reset" },
      UPDATE,
      LISTS_VARIABLES,
    ],
    "LAST_INSERT_ID() is first read after the failover": [START, NEW_ID],
  },
};

describe.each([MARIADB, MYSQL])("$title", (database) => {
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

  describe.each(Object.entries(FAILOVERS))(
    'a failover either keeps a session unchanged ("same") or cuts it for a reason; expecting %s in this case:',
    (outcome, histories) => {
      test.each(Object.entries(histories))("%s", async (_, history) => {
        expect(await describeOutcome(subject, history, ONE_FAILOVER)).toBe(outcome);
      });
    },
  );

  test.each<[string, Step[]]>([
    ["has a warning", ["insert ignore into t values (1, 'again')", "show warnings"]],
    ["has changed several rows", ["update t set s = 'y'", "select row_count()"]],
    ["has settings", ["set names latin1, sql_mode = 'ANSI', sql_select_limit = 1, autocommit = 0"]],
    ["holds a named lock", ["do get_lock('l', 30)"]],
    ["has a large variable", ["set @big = repeat('x', 9000000)", "select length(@big)"]],
  ])("the connector's snapshot of session state does not disturb a session that %s", async (_, history) => {
    expect(await describeOutcome(subject, history, ONLY_SNAPSHOTS)).toBe("same");
  });

  const RESET = { command: "reset" } as const;
  test.each<[string, Step[], boolean]>([
    ["does nothing else", [UPDATE, RESET], true],
    ["sets it up as before", [UPDATE, RESET, "set names latin1"], true],
    ["has not set it up yet", [RESET], false],
    ["sets it up otherwise", [RESET, "set names utf8mb4"], false],
    ["has used another database", ["use other", RESET, "set names latin1"], false],
  ])(
    "a failover keeps a pooled session only if its state matches the connector's last snapshot: the session is reset and %s",
    async (title, later, survives) => {
      const { rig } = subject;
      const session = await subject.open(rig.port, []);
      onTestFinished(() => session.end().then(() => rig.untilEmpty()));
      await session.take(RESET);
      if (title !== "does nothing else") await session.take("set names latin1");
      await rig.takeSnapshots();
      for (const step of later) await session.take(step);
      expect((await rig.losePrimary()).kind).toBe(survives ? "moved" : "ended");
    },
  );

  test("a session that was killed on the server is closed, not held for a failover, once the connector learns that the server is running", async () => {
    const { rig } = subject;
    const open = (port: number) => Client.open({ host: "127.0.0.1", port }, "plain");
    const [session, killer] = [await open(rig.port), await open(subject.server.port)];
    onTestFinished(() => killer.end());
    const [[id] = []] = await session.must("select connection_id()");
    await rig.takeSnapshots();
    await killer.must(`kill ${id}`);
    await until("the connector holds the session", () =>
      rig.connector.report().targets.every(({ active }) => active === 0),
    );
    const answer = session.query("select 1");
    rig.reportPrimaryRunning();
    expect(await Promise.race([answer, pause(10_000, "still held")])).not.toBe("still held");
    expect(await answer).not.toHaveProperty("value");
    await session.end();
    await rig.untilEmpty();
  });

  // Spec: DOOR-8
  describe.each(["wait_timeout", "KILL"])(
    "a session that its server ends by %s gets the same error as without a connector",
    (how) => {
      /** Returns the answer to the first request after the end. */
      async function askAfterEnd(port: number, { first = START, isLate = false } = {}): Promise<Answer> {
        const { rig, server } = subject;
        const open = (at: number) => Client.open({ host: "127.0.0.1", port: at }, "plain");
        const [session, other] = [await open(port), await open(server.port)];
        onTestFinished(() => other.end());
        const [[id] = []] = await session.must("select connection_id()");
        await session.must(`set wait_timeout = ${how === "KILL" ? 600 : 2}; ${first}`);
        await rig.takeSnapshots();
        if (how === "KILL") await other.must(`kill ${id}`);
        await until("the end of the session", async () => {
          const isGone = (await other.must("show processlist")).every(([each]) => each !== id);
          return isGone && rig.connector.report().targets.every(({ active }) => active === 0);
        });
        if (isLate) rig.reportPrimaryRunning();
        const answer = session.query("select 1");
        // The request must reach the connector before the report does.
        await pause(200);
        rig.reportPrimaryRunning();
        await answer;
        await session.end();
        await rig.untilEmpty();
        return answer;
      }

      test.each([
        ["while the connector holds it for a failover", {}],
        ["when the server is known to be running", { isLate: true }],
        ["in a transaction", { first: "begin" }],
      ])("%s", async (_, options) => {
        expect(await askAfterEnd(subject.rig.port, options)).toEqual(await askAfterEnd(subject.server.port, options));
      });
    },
  );

  test(
    "randomly generated sessions behave as on a direct connection despite failovers, and the connector moves them over 50 times",
    { timeout: 600_000 },
    async () => {
      const { tally, differences } = await sample(subject, 150, DISTURBANCES.failover);
      expect(differences).toEqual([]);
      expect(tally.moves).toBeGreaterThan(50);
    },
  );
});
