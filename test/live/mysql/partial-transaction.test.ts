/** A replica whose stream has ended in the middle of a transaction does not wait for the rest. Spec: CHOOSE-8 */
import { createConnection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { socketPathOf } from "../../../agent/engine/binlog/options.ts";
import { AGENT, CLIENT } from "../../harness/mariadb.ts";
import { MYSQL } from "../../harness/mysql.ts";
import { until } from "../../harness/until.ts";
import { KILL, LOOK, STEP_MS, watched, type Watched, type WatchedServer } from "../binlog/watched.ts";
import { stallingLinkTo } from "../contract/stalling-link.ts";

const OK = { ok: true };
/** Less than the 60 s for which the server would wait. */
const SOON_MS = 45_000;
const ROWS = 100;

let stage: Watched;
let primary: WatchedServer;
let replica: WatchedServer;

beforeAll(async () => {
  stage = await watched(MYSQL, { isSync: false, spares: 0 });
  ({ primary, replica } = stage);
  primary.orders = replica.orders = null;
  await primary.run(`CREATE TABLE ${CLIENT}.long_rows (id SERIAL, text TEXT)`);
  await untilValue(replica, "SELECT COUNT(*) FROM information_schema.tables WHERE table_name = 'long_rows'", 1);
});

afterAll(() => stage.close());

async function valueOn({ member }: WatchedServer, sql: string): Promise<number> {
  const connection = await createConnection({ socketPath: socketPathOf(member), user: AGENT });
  const [[row = {}]] = await connection.query<RowDataPacket[]>(sql);
  await connection.end();
  return Number(Object.values(row)[0]);
}

function untilValue(server: WatchedServer, sql: string, wanted: number): Promise<unknown> {
  return until(`${sql}: ${wanted}`, LOOK, async () => {
    const value = await valueOn(server, sql);
    return value === wanted ? { found: true } : { missing: String(value) };
  });
}

const COUNT = `SELECT COUNT(*) FROM ${CLIENT}.long_rows`;

async function receiveHalf(to: WatchedServer, from: WatchedServer): Promise<void> {
  const link = await stallingLinkTo(from.engine.endpoint);
  onTestFinished(link.close);
  expect(await to.engine.follow(link.endpoint, STEP_MS)).toEqual(OK);
  const insert = `INSERT INTO ${CLIENT}.long_rows (text) VALUES (REPEAT('x', 1000))`;
  await from.run("BEGIN", ...Array.from({ length: ROWS }, () => insert), "COMMIT");
  await untilValue(to, "SELECT @@global.gtid_owned <> ''", 1);
}

test("when it follows again, and then gets all of it", async () => {
  const before = await replica.engine.observe();
  await receiveHalf(replica, primary);
  // Its position does not show that it receives. Spec: STATE-3
  const { position, health } = await replica.engine.observe();
  expect(position).toEqual(before.position);
  expect(health.streamOffset).toBeGreaterThan(before.health.streamOffset!);
  expect(await replica.engine.follow(primary.engine.endpoint, SOON_MS)).toEqual(OK);
  await untilValue(replica, COUNT, ROWS);
  await replica.untilTroubles();
});

test("when it takes the end of a dead primary's log, which has all of it", async () => {
  await receiveHalf(replica, primary);
  expect(await primary.engine.fence(KILL)).toEqual(OK);
  expect(await replica.engine.freeze(STEP_MS)).toEqual(OK);
  const tail = await until("the end of its log", LOOK, async () => {
    const { tail: found } = await primary.engine.observe();
    return found ? { found } : { missing: "it" };
  });
  await replica.engine.observe();
  expect(await replica.engine.takeTail(tail, (range) => primary.engine.readTail(range), SOON_MS)).toMatchObject(OK);
  expect(await valueOn(replica, COUNT)).toBe(2 * ROWS);
  expect(await replica.engine.promote(3, STEP_MS)).toEqual(OK);
  expect(await primary.engine.start(STEP_MS)).toEqual(OK);
  expect(await primary.engine.follow(replica.engine.endpoint, STEP_MS)).toEqual(OK);
  await untilValue(primary, "SELECT timeline FROM interrex.service", 3);
});

test("when it is promoted, and then has none of it", async () => {
  await receiveHalf(primary, replica);
  expect(await primary.engine.promote(4, SOON_MS)).toEqual(OK);
  expect(await valueOn(primary, COUNT)).toBe(2 * ROWS);
  expect(await valueOn(primary, "SELECT @@global.gtid_owned <> ''")).toBe(0);
});
