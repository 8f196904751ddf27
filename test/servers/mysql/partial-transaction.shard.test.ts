/** A replica whose stream has ended in the middle of a transaction does not wait for the rest. Spec: CHOOSE-8 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import { createConnection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { AGENT, CLIENT } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { KILL, POLL_LIMITS, STEP_MS, watched, type Watched, type WatchedServer } from "../binlog/watched.ts";
import { stallingLinkTo } from "../engine-contract/stalling-link.ts";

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
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  const [[row = {}]] = await connection.query<RowDataPacket[]>(sql);
  await connection.end();
  return Number(Object.values(row)[0]);
}

function untilValue(server: WatchedServer, sql: string, wanted: number): Promise<unknown> {
  return until(`${sql}: ${wanted}`, POLL_LIMITS, async () => {
    const value = await valueOn(server, sql);
    return value === wanted || notYet(String(value));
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

test("a replica that has received half a transaction gets all of it when it follows the primary again", async () => {
  const before = await replica.engine.observe();
  await receiveHalf(replica, primary);
  // Its position does not show that it receives. Spec: STATE-3
  // An observation may join a probe that began before the transaction, and the next one cannot.
  await replica.engine.observe();
  const { position, health } = await replica.engine.observe();
  expect(position).toEqual(before.position);
  expect(health.streamOffset).toBeGreaterThan(before.health.streamOffset!);
  expect(await replica.engine.follow(primary.engine.endpoint, SOON_MS)).toEqual(OK);
  await untilValue(replica, COUNT, ROWS);
  await replica.untilTroubles();
});

test("a replica with half a transaction stops without SIGKILL", async () => {
  await receiveHalf(replica, primary);
  expect(await replica.engine.fence({ fastMs: SOON_MS, killMs: SOON_MS, deadlineMs: STEP_MS })).toEqual(OK);
  const stopped = await until("the end of its log", POLL_LIMITS, async () => {
    const seen = await replica.engine.observe();
    return seen.isWhole ? seen : notYet("its position");
  });
  // Only an orderly stop closes the log.
  expect(stopped.shutdownLsn).not.toBeNull();
  expect(await replica.engine.start(STEP_MS)).toEqual(OK);
  expect(await replica.engine.follow(primary.engine.endpoint, SOON_MS)).toEqual(OK);
  await untilValue(replica, COUNT, 2 * ROWS);
});

test("a replica with half a transaction gets all of it from the dead primary's log", async () => {
  await receiveHalf(replica, primary);
  expect(await primary.engine.fence(KILL)).toEqual(OK);
  expect(await replica.engine.freeze(STEP_MS)).toEqual(OK);
  const tail = await until("the end of its log", POLL_LIMITS, async () => {
    const { tail: found } = await primary.engine.observe();
    return found ? found : null;
  });
  await replica.engine.observe();
  expect(await replica.engine.takeTail(tail, (range) => primary.engine.readTail(range), SOON_MS)).toMatchObject(OK);
  expect(await valueOn(replica, COUNT)).toBe(3 * ROWS);
  expect(await replica.engine.promote(3, STEP_MS)).toEqual(OK);
  expect(await primary.engine.start(STEP_MS)).toEqual(OK);
  expect(await primary.engine.follow(replica.engine.endpoint, STEP_MS)).toEqual(OK);
  await untilValue(primary, "SELECT timeline FROM interrex.service", 3);
});

test("a replica that has received half a transaction can be promoted, and has none of that transaction's rows", async () => {
  await receiveHalf(primary, replica);
  expect(await primary.engine.promote(4, SOON_MS)).toEqual(OK);
  expect(await valueOn(primary, COUNT)).toBe(3 * ROWS);
  expect(await valueOn(primary, "SELECT @@global.gtid_owned <> ''")).toBe(0);
});

/** What a shutdown now and then leaves: a GTID event before the final Stop event, which the receiver's position does not count. */
function addLoneGtid(dataDirectory: string): void {
  const GTID = 33;
  const names = readdirSync(dataDirectory).filter((name) => /^relay\.\d+$/.test(name));
  const path = join(dataDirectory, names.toSorted().at(-1)!);
  const log = readFileSync(path);
  const events: Buffer[] = [];
  for (let at = 4; at < log.length; at += events.at(-1)!.length)
    events.push(log.subarray(at, at + log.readUInt32LE(at + 9)));
  const gtid = Buffer.from(events.findLast((event) => event[4] === GTID)!);
  // Its number, `last_committed` and `sequence_number`.
  for (const at of [36, 45, 53]) gtid.writeUInt32LE(gtid.readUInt32LE(at) + 1, at);
  gtid.writeUInt32LE(crc32(gtid.subarray(0, -4)), gtid.length - 4);
  writeFileSync(path, Buffer.concat([log.subarray(0, 4), ...events.toSpliced(-1, 0, gtid)]));
}

test("a replica starts with a relay log that ends in the first event of a transaction", async () => {
  const pair = await watched(MYSQL, { isSync: false, spares: 0 });
  onTestFinished(() => pair.close());
  const { primary: source, replica: target } = pair;
  source.orders = target.orders = null;
  const insert = () => source.run(`INSERT INTO ${CLIENT}.long_rows (text) VALUES ('x')`);
  await source.run(`CREATE TABLE ${CLIENT}.long_rows (id SERIAL, text TEXT)`);
  await untilValue(target, "SELECT COUNT(*) FROM information_schema.tables WHERE table_name = 'long_rows'", 1);
  await target.run("STOP REPLICA SQL_THREAD");
  await insert();
  const hasApplied = `SELECT GTID_SUBSET(received_transaction_set, @@global.gtid_executed)
    FROM performance_schema.replication_connection_status`;
  await untilValue(target, hasApplied, 0);
  expect(await target.engine.fence({ fastMs: STEP_MS, killMs: STEP_MS, deadlineMs: 2 * STEP_MS })).toMatchObject(OK);
  addLoneGtid(target.member.dataDirectory);
  expect(await target.engine.start(STEP_MS)).toEqual(OK);
  await insert();
  await untilValue(target, COUNT, 2);
});
