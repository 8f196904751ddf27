/** A pool of idle sessions with `keep_sessions`, while its primary's server or host is killed. Spec: KEEP-4, KEEP-8 */
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES, type SqlSession } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { queryAsAdmin, startWorkloadCluster } from "../../support/harness/workload/servers.ts";

const TIMEOUT = { timeout: 300_000 };
const POOL = 5;

let lastNumber = 0;

describe.each([POSTGRES, MARIADB, MYSQL])("$title", (database) => {
  const isPostgres = database === POSTGRES;
  let stage: Stage;
  let cluster: RealCluster;

  const readValue = async ({ client }: SqlSession, sql: string) => Object.values((await client.query(sql)).rows[0]!)[0];
  const setTenant = ({ client }: SqlSession, name: string) =>
    client.query(isPostgres ? `set app.tenant = '${name}'` : `set @tenant = '${name}'`);
  const readTenant = (session: SqlSession) =>
    readValue(session, isPostgres ? "select current_setting('app.tenant')" : "select @tenant");
  const write = ({ client }: SqlSession) => client.query(database.sql.direct, [(lastNumber += 1)]);

  /** Resolves when `ls` expects all of the sessions to survive. */
  async function openPool(size: number): Promise<SqlSession[]> {
    const pool = Array.from({ length: size }, () => database.open(cluster.connectorPort));
    onTestFinished(() => pool.forEach((session) => session.cut("the test is over")));
    await until("the forecast forgets earlier sessions", async () =>
      (await cluster.status()).routers.every(({ failover }) => !failover?.kept),
    );
    for (const [index, session] of pool.entries()) {
      await session.client.connect();
      await setTenant(session, `tenant ${index}`);
    }
    await until("the forecast counts the pool", async () => {
      const { stderr } = await cluster.rex(["ls"]);
      return stderr.replaceAll(/\s+/g, " ").includes(`would keep ${size} of ${size} session`) || notYet(stderr);
    });
    return pool;
  }

  async function failOver(how: "kill" | "crash"): Promise<void> {
    const { primary, epoch } = await cluster.untilSettled();
    const host = cluster.host(primary ?? "");
    await host[how]();
    await cluster.untilPrimary({ afterEpoch: epoch });
    onTestFinished(async () => {
      if (how === "crash") await host.start();
      await cluster.untilOnline();
    }, TIMEOUT.timeout);
  }

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    cluster = await startWorkloadCluster(stage, { hasData: false, count: 3, create: { durability: "sync" } });
    await cluster.client.changeSettings(DATASERVICE, { autoRejoin: true, autoRebuild: true });
  }, TIMEOUT.timeout);

  afterAll(() => stage.end());

  test(
    "idle sessions survive a failover after the primary's server is killed; a session in a transaction is cut, and the report counts both",
    TIMEOUT,
    async () => {
      const [inTransaction, ...idle] = await openPool(POOL + 1);
      for (const session of idle) await write(session);
      const written = lastNumber;
      await inTransaction!.client.query("begin");
      await write(inTransaction!);

      await failOver("kill");
      expect(await Promise.all(idle.map(readTenant))).toEqual(idle.map((_, index) => `tenant ${index + 1}`));
      expect(Number(await readValue(idle[0]!, "select max(n) from direct"))).toBe(written);
      for (const session of idle) await write(session);
      await expect(inTransaction!.client.query("commit")).rejects.toThrow(/./);
      await until("the incident counts the sessions", async () => {
        const { stdout } = await cluster.rex(["incidents", "last"]);
        const text = stdout.replaceAll(/\s+/g, " ");
        return text.includes(`Moved by connectors: ${POOL}. Cut by them: 1, namely 1 (busy`) || notYet(stdout);
      });
    },
  );

  test(
    "a session that an administrator terminates is closed for its client, and not restored by the connector",
    TIMEOUT,
    async () => {
      const [session] = await openPool(1);
      const id = Number(await readValue(session!, isPostgres ? "select pg_backend_pid()" : "select connection_id()"));
      const primary = cluster.member((await cluster.untilSettled()).primary);
      await queryAsAdmin(database, primary, isPostgres ? `select pg_terminate_backend(${id})` : `kill ${id}`);
      // This is less than the time for which a session would wait for a failover.
      await until("the client sees the end", { deadlineMs: 20_000, isExact: true }, () => !session!.isUsable);
      await expect(readTenant(session!)).rejects.toThrow(/./);
    },
  );

  test("idle sessions survive a lost host", TIMEOUT, async () => {
    const pool = await openPool(POOL);
    await failOver("crash");
    expect(await Promise.all(pool.map(readTenant))).toEqual(pool.map((_, index) => `tenant ${index}`));
  });

  // oxlint-disable-next-line vitest/no-conditional-tests -- Only PostgreSQL lets a session choose not to wait, and no test may be skipped.
  if (isPostgres)
    test(
      "a session is cut if its dynamic SQL turned synchronous_commit off for a commit that was lost",
      TIMEOUT,
      async () => {
        const [hasty, careful] = await openPool(2);
        const runComputed = ({ client }: SqlSession, value: string) =>
          client.query(`do $$ begin execute 'se' || 't local synchronous' || '_commit = ${value}';
        insert into direct (n) values (${(lastNumber += 1)}); end $$`);
        const untilKept = async (count: number) =>
          until(
            `${count} sessions have a snapshot`,
            async () => (await cluster.status()).routers[0]?.failover?.kept === count,
          );
        await runComputed(careful!, "on");
        await pause(3_000);
        await untilKept(2);
        const primary = cluster.member((await cluster.untilSettled()).primary);
        const senders = await queryAsAdmin(
          database,
          primary,
          "select pid from pg_stat_replication where state = 'streaming'",
        );
        expect(senders).toHaveLength(2);
        for (const { pid } of senders) process.kill(Number(pid), "SIGSTOP");
        await runComputed(hasty!, "off");
        // The next snapshot follows at once, and the host is lost before the replicas give their streams up.
        await pause(1_500);
        await failOver("crash");
        expect(await readValue(careful!, `select count(*)::int from direct where n = ${lastNumber}`)).toBe(0);
        await expect(readTenant(hasty!)).rejects.toThrow(/synchronous_commit|not queryable|terminated/);
      },
    );

  test(
    "with asynchronous durability a lost host cuts idle sessions, because commits may be missing",
    TIMEOUT,
    async () => {
      expect(await cluster.rex(["set", "durability", "async", "--yes"])).toMatchObject({ status: 0 });
      const pool = await openPool(POOL);
      await failOver("crash");
      await until("all sessions have ended", () => pool.every(({ isUsable }) => !isUsable));
    },
  );
});
