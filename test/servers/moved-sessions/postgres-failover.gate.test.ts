/** A session of PostgreSQL that loses its server is the same on the next one, or is cut. Spec: KEEP-8 */
import { readFileSync } from "node:fs";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { describeOutcome, sample } from "../../tools/moved-sessions/compare.ts";
import { DISTURBANCES, ONE_FAILOVER, ONLY_SNAPSHOTS } from "../../tools/moved-sessions/disturbances.ts";
import type { Subject } from "../../tools/moved-sessions/history.ts";
import { bound, type Request, type Step } from "../../tools/moved-sessions/postgres/steps.ts";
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

const send = (...requests: Request[]): Step => ({ send: requests });
const START = send("select 1");
const TABLE = "create table own.t (n int)";
const INSERT = send("insert into own.t values (1)");
const names = ["app.n#"];
const withTrigger = (body: string): string => `
  create function own.g() returns trigger language plpgsql as $$ begin ${body}; return new; end $$;
  create trigger g before insert on own.t for each row execute function own.g()`;
const run = (name: string): Request => ({ execute: name, with: [] });

/** The snapshot is taken after the first step, and the server is lost after the last. */
const FAILOVERS: Record<string, Record<string, Step[]>> = {
  same: {
    "settings, a role and a statement, and then ordinary work": [
      {
        ...send("set search_path = own; set app.n# = 'a'; set role clerk", { parse: "table t", as: "p" }),
        before: TABLE,
        names,
      },
      send(
        "begin",
        "set local work_mem = '9MB'",
        "update t\nset n = 2 where 'x' <> '; set role none'",
        run("p"),
        "commit",
      ),
      { ...send(...bound("insert into t values ($1)", "3")), probes: [[run("p")]] },
    ],
    "a trigger that only writes": [{ ...START, before: `${TABLE}; ${withTrigger("update own.t\nset n = 2")}` }, INSERT],
    "a pool's reset of a session without settings": [
      START,
      send("SELECT pg_advisory_unlock_all(); CLOSE ALL; UNLISTEN *; RESET ALL;"),
    ],
    "DISCARD ALL in a session without settings": [START, send("DISCARD ALL"), START, send(...bound("discard all"))],
    "the reset of a pool that keeps its statements": [
      send({ parse: "select 1", as: "p" }),
      {
        ...send("SET SESSION AUTHORIZATION DEFAULT;RESET ALL;CLOSE ALL;UNLISTEN *;DISCARD SEQUENCES;DISCARD TEMP"),
        probes: [[run("p")]],
      },
    ],
    "a statement is prepared, used and closed": [
      START,
      send({ parse: "select 1", as: "p" }, run("p")),
      send("DEALLOCATE p"),
    ],
    "each transaction sets its tenant": [
      { ...send("begin; set local app.n# = 'a'; commit"), names },
      send("begin", ...bound("select set_config($1, $2, true)", "app.n#", "b"), "commit"),
    ],
    "nothing has run since a function changed the state": [
      { ...INSERT, before: `${TABLE}; ${withTrigger("set work_mem = '9MB'")}` },
    ],
  },
  "cut not-saved": {
    "SET ROLE": [START, send("/* why */ set role clerk")],
    set_config: [START, send(...bound("select set_config($1, $2, false)", "work_mem", "9MB"))],
    "an UPDATE of pg_settings": [START, send("update pg_settings set setting = '9MB' where name = 'work_mem'")],
    "the first SET LOCAL of a custom setting": [{ ...START, names }, send("begin; set local app.n# = 'a'; commit")],
    "a pool's reset of a session with settings": [send("set work_mem = '9MB'"), send("RESET ALL")],
    "a lock": [START, send("select pg_try_advisory_lock(7)")],
    "a temporary table": [START, send("select 1 as a into temp secrets")],
    "a cursor": [START, send("declare c cursor with hold for select 1")],
    "a new statement": [START, send({ parse: "select 1", as: "p" })],
    "a statement is closed": [send({ parse: "select 1", as: "p" }), send({ close: "p" })],
    "closing a statement fails": [
      START,
      send({ parse: "select 1", as: "p" }),
      send("begin", "select 1/0", "deallocate p", "rollback"),
    ],
    "a prepared SET is executed": [send({ parse: "set work_mem = '9MB'", as: "p" }), send(run("p"))],
    "the unnamed SET is executed": [send({ parse: "set work_mem = '9MB'", as: "" }), send(run(""))],
    "a trigger sets the role": [
      { ...START, before: `${TABLE}; ${withTrigger("-- update it\nset role clerk")}` },
      INSERT,
    ],
    "a trigger that is newer than the snapshot": [
      { ...START, before: TABLE },
      { other: withTrigger("set work_mem = '9MB'") },
      INSERT,
    ],
    "a column's default takes a lock": [
      { ...START, before: "create table own.t (n int, b bool default pg_try_advisory_lock(7))" },
      INSERT,
    ],
    "TRUNCATE CASCADE reaches a trigger": [
      {
        ...START,
        before: `create table own.parent (n int primary key); create table own.t (n int references own.parent);
          ${withTrigger("set work_mem = '9MB'").replace("insert on own.t for each row", "truncate on own.t")};
          grant all on own.parent, own.t to public`,
      },
      send("truncate own.parent cascade"),
    ],
    "SELECT INTO with pg_temp first in the search path": [
      send("set search_path = pg_temp, own"),
      send("select 1 as a into secrets"),
    ],
    "DISCARD ALL drops a statement": [send({ parse: "select 1", as: "p" }), send("discard all")],
    "a reset ends a role": [send("set role clerk"), send("set session authorization default")],
    "a function in C": [START, send("select set_limit(0.45)")],
    "a new policy reads a setting that the snapshot did not ask for": [
      { ...START, before: TABLE },
      { other: "create policy p on own.t using (current_setting('app.n#', true) is null)" },
      START,
    ],
  },
  "cut unsynced-commits": {
    "the session's commits do not wait": [{ ...START, login: { synchronous_commit: "local" } }],
    "one commit did not wait": [send("begin; set local synchronous_commit = off; commit")],
    "a trigger lets commits not wait": [
      { ...INSERT, before: `${TABLE}; ${withTrigger("set local synchronous_commit = off")}` },
    ],
    "a comment before the SET names an update": [
      send("begin", "/*action='update'*/ SET LOCAL synchronous_commit TO off", "commit"),
    ],
    "a trigger lets commits not wait after it has tested for an UPDATE": [
      {
        ...INSERT,
        before: `${TABLE}; ${withTrigger("if tg_op <> 'UPDATE' then set local synchronous_commit = off; end if")}`,
      },
    ],
    "the session has rows in an unlogged table": [{ ...INSERT, before: "create unlogged table own.t (n int)" }],
  },
  "cut unknown-settings": {
    "a transaction sets a name that is computed": [send("select set_config('synchronous' || '_commit', 'off', true)")],
  },
  "cut busy": { "the unnamed statement has not run yet": [START, send({ parse: "select $1::int + 1", as: "" })] },
  "cut listen": { LISTEN: [send("listen news")] },
  "cut not-supported": {
    "another session user": [{ ...send("set session authorization app"), login: { user: "boss" } }],
  },
  "cut stale-statements": {
    "a newer table hides the one that a statement uses": [
      {
        ...send({ parse: "insert into t values (3)", as: "p" }),
        login: { search_path: "tenant, own" },
        before: "create table own.t as select 1 n",
        probes: [[run("p"), "table own.t"]],
      },
      { other: "create table tenant.t as select 2 n" },
    ],
  },
};

describe.each(Object.entries(FAILOVERS))(
  'a failover either keeps a session unchanged ("same") or cuts it for a reason; expecting %s in this case:',
  (outcome, histories) => {
    test.each(Object.entries(histories))("%s", async (_, history) => {
      expect(await describeOutcome(subject, history, ONE_FAILOVER)).toBe(outcome);
    });
  },
);

test.each<[string, Step[]]>([
  ["has a role and settings", [{ ...send("set role clerk; set app.n# = 'a'; set timezone = 'Asia/Tokyo'"), names }]],
  ["has too much state", [{ ...send("select set_config('app.n#', repeat('x', 9000000), false) is null"), names }]],
  [
    "has prepared a statement on a locked table",
    [
      { ...send({ parse: "table own.t", as: "p" }), before: TABLE, other: "begin; lock own.t" },
      { other: "commit", probes: [[run("p")]] },
    ],
  ],
])("the connector's snapshot of session state does not disturb a session that %s", async (_, history) => {
  expect(await describeOutcome(subject, history, ONLY_SNAPSHOTS)).toBe("same");
});

test("the connector's snapshot of session state waits only once for a locked table, however many prepared statements use it", async () => {
  const countWaits = () => readFileSync(subject.server.logFile, "utf8").split("due to lock timeout").length;
  const statements = Array.from({ length: 100 }, (_, index) => ({ parse: "table own.t", as: `p${index}` }));
  const history = [{ ...send(...statements), before: TABLE, other: "begin; lock own.t" }, { other: "commit" }];
  const before = countWaits();
  expect(await describeOutcome(subject, history, ONLY_SNAPSHOTS)).toBe("same");
  // Each of the rig's two sweeps may attempt a snapshot.
  expect(countWaits() - before).toBeOneOf([1, 2]);
});

test("in a failover, a session in a transaction is cut", async () => {
  const { rig } = subject;
  const session = await subject.open(rig.port, []);
  onTestFinished(() => session.end().then(() => rig.untilEmpty()));
  await rig.takeSnapshots();
  expect(rig.expectsSurvival).toBe(true);
  await session.take(send("begin"));
  expect(await rig.losePrimary()).toEqual({ kind: "ended", reason: "busy" });
});

test("a session moves in a failover even while the connector's catalog query on the old primary is blocked", async () => {
  const { rig } = subject;
  const session = await subject.open(rig.port, []);
  onTestFinished(() => session.end().then(() => rig.untilEmpty()));
  await rig.takeSnapshots();
  for (const other of [TABLE, "begin; lock pg_policy"]) await session.take({ other });
  const reading = rig.takeSnapshots();
  await until("the read waits for the lock", async () =>
    JSON.stringify(await session.take({ observe: "select 'waits' from pg_locks where not granted" })).includes("waits"),
  );
  const [move] = await Promise.all([rig.losePrimary(), session.take({ other: "commit" })]);
  expect(move).toEqual({ kind: "moved" });
  await reading;
});

test("randomly generated sessions behave as on a direct connection despite failovers, and the connector moves them over 20 times", async () => {
  const { tally, differences } = await sample(subject, 60, DISTURBANCES.failover);
  expect(differences).toEqual([]);
  expect(tally.moves).toBeGreaterThan(20);
});
