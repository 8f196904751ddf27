/** A switch among clients that need a second session inside each of their transactions. Spec: SWITCH-12 */
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES, type SqlClient, withClient } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { untilSwitched } from "../../support/harness/scenarios/switch.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { startWorkloadCluster } from "../../support/harness/workload/servers.ts";
import { startSharedPool, WORKERS } from "../../support/harness/workload/shared-pool.ts";
import { Writer } from "../../support/harness/writer.ts";

const TIMEOUT = { timeout: 300_000 };
const QUERY_TIMEOUT_MS = 35_000;
const WORK_MS = 200;
const CLIENTS = 3;
const SWITCHES = 5;

interface Habit {
  title: string;
  /** The session with the transaction stays open between transactions. */
  keepsFirst?: true;
  /** The second session is an idle one, as from a pool. */
  keepsSecond?: true;
  /** What the client runs on its second session. */
  second: string[];
}

const HABITS: Habit[] = [
  { title: "new connections", second: ["select 1"] },
  { title: "a transaction on the second connection too", second: ["begin", "select 1", "commit"] },
  { title: "a second session from a pool", keepsSecond: true, second: ["select 1"] },
  { title: "one transaction after another on the first session", keepsFirst: true, second: ["select 1"] },
];

/** MediaWiki does this for its cache. There are more transactions than a switch has rounds. */
const MANY_TRANSACTIONS: Habit = {
  title: "many transactions on the second connection",
  second: Array.from({ length: 20 }, () => ["begin", "select 1", "commit"]).flat(),
};

let lastNumber = 0;

/** `failedMidway` has the errors that ended a transaction after it had written. */
function startClient({ database, connectorPort: port }: RealCluster, habit: Habit, failedMidway: string[]) {
  let pooled: ReturnType<typeof database.open> | null = null;
  const runSecond = async (client: SqlClient) => {
    for (const sql of habit.second) await client.query(sql);
  };
  const useSecond = async () => {
    if (!habit.keepsSecond) return withClient(database, { port, deadlineMs: QUERY_TIMEOUT_MS }, runSecond);
    if (!pooled?.isUsable) await (pooled = database.open(port)).client.connect();
    return runSecond(pooled.client);
  };
  const writer = new Writer({
    open: () => database.open(port),
    insert: async (client, n) => {
      await client.query("begin");
      await client.query(database.sql.direct, [n]);
      try {
        await pause(WORK_MS);
        await useSecond();
        await client.query("commit");
      } catch (error) {
        failedMidway.push(String(error));
        throw error;
      }
    },
    nextNumber: () => (lastNumber += 1),
    connectsPerWrite: !habit.keepsFirst,
    pauseMs: 0,
  });
  writer.start();
  return { writer, stop: () => writer.stop().finally(() => pooled?.cut("the test is over")) };
}

describe.each([POSTGRES, MARIADB, MYSQL])("$title", (database) => {
  describe.each([true, false])("with keep_sessions = %s", (keepsSessions) => {
    let stage: Stage;
    let cluster: RealCluster;
    const query = (sql: string) =>
      withClient(database, { port: cluster.connectorPort, deadlineMs: QUERY_TIMEOUT_MS }, (client) =>
        client.query(sql),
      );

    beforeAll(async () => {
      stage = await Stage.open(() => {}, database);
      cluster = await (keepsSessions
        ? startWorkloadCluster(stage, { hasData: false, count: 2 })
        : stage.cluster({ count: 2 }));
      await cluster.untilOnline();
      await query(database.sql.createDirect);
    }, TIMEOUT.timeout);

    afterAll(() => stage.end());

    const habits = keepsSessions ? [...HABITS, MANY_TRANSACTIONS] : HABITS;

    test.each(habits)(
      "a switch terminates no transaction of clients that need a second session to finish it: $title",
      TIMEOUT,
      async (habit) => {
        const failedMidway: string[] = [];
        const clients = [];
        for (let index = 0; index < CLIENTS; index += 1) {
          clients.push(startClient(cluster, habit, failedMidway));
          await pause(WORK_MS / CLIENTS);
        }
        const writers = clients.map(({ writer }) => writer);
        const untilAllWrite = () => {
          const before = writers.map(({ acks }) => acks.length);
          return until("writes", () => writers.every(({ acks }, index) => acks.length > before[index]! + 1));
        };
        try {
          await untilAllWrite();
          const { op } = await cluster.client.command(DATASERVICE, { command: "switch" });
          const { transcript } = await untilSwitched(cluster, op);
          await untilAllWrite();
          expect(transcript.join("\n")).not.toMatch(/TERMINATED|SESSIONS CUT/);
        } finally {
          await Promise.all(clients.map(({ stop }) => stop()));
        }
        expect(failedMidway).toEqual([]);
        // Without `keep_sessions`, a session that stays open is closed once.
        const mayFail = !keepsSessions && habit.keepsFirst ? 1 : 0;
        for (const { errors } of writers) expect(errors.slice(mayFail)).toEqual([]);
        const present = new Set((await query("select n from direct")).rows.map(({ n }) => Number(n)));
        expect(writers.flatMap(({ acknowledged }) => acknowledged).filter((n) => !present.has(n))).toEqual([]);
      },
    );

    if (!keepsSessions) return;

    test.each(["write", "begin, write, commit"])(
      "switches cause no error for workers that share a pool and, within a transaction, use a second session for: %s",
      TIMEOUT,
      async (second) => {
        const { seen, stop } = startSharedPool(cluster, second.split(", "));
        onTestFinished(stop);
        for (let count = 0; count < SWITCHES; count += 1) {
          const before = seen.commits;
          await until("commits", () => seen.commits > before + 4 * WORKERS);
          await cluster.untilSettled();
          const { op } = await cluster.client.command(DATASERVICE, { command: "switch" });
          await untilSwitched(cluster, op);
        }
        expect(seen.errors).toEqual([]);
      },
    );

    test("a switch waits for a briefly held advisory lock, and cuts no session", TIMEOUT, async () => {
      const [take, release] =
        database === POSTGRES
          ? [(n: number) => `select pg_advisory_lock(${n})`, (n: number) => `select pg_advisory_unlock(${n})`]
          : [(n: number) => `select get_lock('${n}', 1)`, (n: number) => `select release_lock('${n}')`];
      const writer = new Writer({
        open: () => database.open(cluster.connectorPort),
        insert: async (client, n) => {
          for (const sql of [take(n), "begin", `insert into direct(n) values (${n})`, "commit"])
            await client.query(sql);
          await pause(WORK_MS);
          await client.query(release(n));
        },
        nextNumber: () => (lastNumber += 1),
        sessions: CLIENTS,
      });
      writer.start();
      onTestFinished(() => writer.stop());
      await writer.more(2 * CLIENTS);
      const { op } = await cluster.client.command(DATASERVICE, { command: "switch" });
      expect((await untilSwitched(cluster, op)).transcript.join("\n")).not.toContain("SESSIONS CUT");
      await writer.more(2 * CLIENTS);
      expect(writer.errors).toEqual([]);
    });
  });
});
