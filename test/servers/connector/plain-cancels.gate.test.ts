/** Cancels through connectors that keep no sessions, while PostgreSQL's commits wait for a replica. Spec: COMMIT-2 */
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, beforeEach, expect, test } from "vitest";
import { Stage } from "../../support/harness/stage.ts";
import { CancellingPair, Request, SUCCESS_MS, TLS } from "./cancelling.ts";

let stage: Stage;
let pair: CancellingPair;

beforeAll(async () => {
  stage = await Stage.open(() => {});
  pair = await CancellingPair.start(stage);
}, 180_000);
afterAll(() => stage.end());
beforeEach(async () => void (await pair.query("truncate t")));

const listOutcomes = (requests: Request[]) => requests.map(({ outcome }) => outcome);
const untilEnded = (requests: Request[]) => Promise.all(requests.map(({ ended }) => ended));

test("20 cancelled commits keep waiting, unseen, and succeed when the replica has them, whichever connector got the cancel", async () => {
  const ways = Array.from({ length: 20 }, (_, n) => ({
    session: `db${1 + (n % 2)}`,
    cancel: `db${1 + ((n >> 1) % 2)}`,
  }));
  const clients = await Promise.all(ways.map(({ session }, n) => pair.connect(session, n < 12 && TLS)));
  const resume = await pair.stallReplica();
  const commits = clients.map((client, n) => new Request(client.query("insert into t values ($1)", [n])));
  await pair.untilSessions("SyncRep", 20);
  await Promise.all(clients.map((client, n) => pair.cancel(client, ways[n]?.cancel ?? "")));
  await pause(SUCCESS_MS);
  expect(listOutcomes(commits)).toEqual(ways.map(() => "open"));
  expect(await pair.query("select from t")).toEqual([]);
  resume();
  expect(await untilEnded(commits)).toEqual(ways.map(() => "success"));
});

test.each(["db1", "db2"])(
  "a statement that reaches its commit while the cancel is on its way succeeds only when the replica has it (%s)",
  async (host) => {
    const client = await pair.connect(host);
    // The carrier thread takes a session that is this busy.
    for (let count = 0; count < 3_000; count += 1) await client.query("select");
    expect(await pair.cancelInWindow(client, host)).toEqual(["open", "success"]);
  },
);

test("in clear, a commit whose wait the server ends with a warning succeeds only when the replica has it", async () => {
  await pair.query(
    `create or replace procedure stepwise() language plpgsql as $$ begin insert into t values (3); commit; end $$`,
  );
  const [idle, busy, timed] = [
    await pair.connect("db1", false),
    await pair.connect("db2", false),
    await pair.connect("db2", false),
  ];
  for (let count = 0; count < 3_000; count += 1) await busy.query("select");
  await timed.query("set statement_timeout = 500");
  const resume = await pair.stallReplica();
  const commits = [idle, busy].map((client, n) => new Request(client.query("insert into t values ($1)", [n])));
  await pair.untilSessions("SyncRep", 2);
  await pair.query("select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'");
  commits.push(new Request(timed.query("call stepwise()")));
  await pause(500 + SUCCESS_MS);
  await pair.untilSessions("SyncRep", 0);
  expect(listOutcomes(commits)).toEqual(["open", "open", "open"]);
  resume();
  expect(await untilEnded(commits)).toEqual(["success", "success", "success"]);
});

test.each([false, true])(
  "a long statement is cancelled at once, and its session and others stay usable (commits wait: %s)",
  async (isStalled) => {
    const [writer, bystander] = [await pair.connect("db2"), await pair.connect("db2")];
    const resume = isStalled ? await pair.stallReplica() : () => {};
    const commit = new Request(writer.query("insert into t values (0)"));
    for (const [session, cancel, ssl] of [
      ["db1", "db1", TLS],
      ["db2", "db2", TLS],
      ["db2", "db2", false],
      ["db1", "db2", !isStalled && TLS],
    ] as const) {
      const client = await pair.connect(session, ssl);
      const sleeping = new Request(client.query("insert into t values (1); select pg_sleep(600)"));
      await pair.untilSessions("PgSleep");
      await pair.cancel(client, cancel, 1);
      expect((await bystander.query("select")).rowCount).toBe(1);
      expect(sleeping.outcome).toBe("open");
      await pair.cancel(client, cancel);
      expect(await sleeping.ended).toBe("57014");
      // This one finds the session idle.
      await pair.cancel(client, cancel);
      expect((await client.query("select")).rowCount).toBe(1);
    }
    expect(commit.outcome).toBe(isStalled ? "open" : "success");
    resume();
    expect(await commit.ended).toBe("success");
  },
);

test("a value that looks like the server's warning is delivered", async () => {
  const client = await pair.connect("db2", false);
  const value = Buffer.from("\0Fsyncrep.c\0L1\0RSyncRepWaitForLSN\0\0");
  const query = { text: "select $1::bytea as value", values: [value], binary: true };
  expect((await client.query(query)).rowCount).toBe(1);
});
