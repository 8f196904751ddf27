/**
 * A primary that dies while it holds a lock that every login needs. Its standby has replayed the lock, and answers no
 * new session until it is promoted.
 */
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

const SET = { version: 1, k: 1, members: ["db1"] };

// Spec: OPEN-12
describe.each(newestOnly)("on PostgreSQL $major, a standby whose logins wait for its dead primary's lock", (server) => {
  let cluster: Replicated;
  let standby: Node;
  const readPid = () => findRunningPostmaster(standby.member.dataDirectory)?.pid;

  beforeEach(async () => {
    cluster = await Replicated.make(server, { count: 2 });
    await cluster.open();
    const primary = cluster.node(0);
    standby = cluster.node(1);
    mustBeOk(await standby.engine.sync(SET, STEP_MS));
    // Its agent does this all the time, and so knows its position.
    await standby.engine.observe();
    const [reader, holder] = [await cluster.connect(standby), await cluster.connect(primary)];
    const isLocked = async () =>
      (await reader.query("SELECT FROM pg_locks WHERE relation = 1260 AND mode = 'AccessExclusiveLock'")).rowCount;
    // The first run loads what the query needs from the catalogs.
    await isLocked();
    await holder.query("BEGIN; LOCK pg_authid; CHECKPOINT");
    await until("the lock on the standby", isLocked);
    await cluster.kill(primary);
  });

  afterEach(() => cluster.remove());

  async function untilReadFromFiles(): Promise<void> {
    await until("an observation from the standby's files", async () => {
      const { report, latencyMs } = await standby.engine.observe();
      return report.state === "running" && latencyMs === null;
    });
  }

  test("can be started and then promoted", async () => {
    mustBeOk(await cluster.fence(standby));
    expect(await standby.engine.start(STEP_MS)).toEqual({ ok: true });
    mustBeOk(await standby.engine.promote(3, STEP_MS));
    expect(await cluster.count(standby)).toBe(0);
  });

  test("is restarted for new synchronous replicas, but not for those that it has already", async () => {
    await untilReadFromFiles();
    const pid = readPid();
    mustBeOk(await standby.engine.sync(SET, STEP_MS));
    expect(readPid()).toBe(pid);
    mustBeOk(await standby.engine.sync({ version: 2, k: 1, members: ["db3"] }, STEP_MS));
    expect(readPid()).not.toBe(pid);
  });

  test("is not restarted for new synchronous replicas once its promotion has begun", async () => {
    await untilReadFromFiles();
    const pid = readPid();
    const promotion = standby.engine.promote(3, STEP_MS);
    const sync = standby.engine.sync({ version: 2, k: 1, members: ["db3"] }, STEP_MS);
    mustBeOk(await promotion);
    mustBeOk(await sync);
    expect(readPid()).toBe(pid);
    expect(await cluster.sql(standby, "SHOW synchronous_standby_names")).toEqual([
      { synchronous_standby_names: 'ANY 1 ("db3")' },
    ]);
  });
});
