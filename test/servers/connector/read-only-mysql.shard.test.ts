/** Readers that fall back to a primary of MariaDB or MySQL, through a real connector, with real drivers. Spec: READ-3 */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { type Connection, type ConnectionOptions, createConnection } from "mysql2/promise";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { MYSQL_PROTOCOL } from "../../../agent/connector/protocol/mysql.ts";
import { HEADER_BYTES, buildPacket } from "../../../agent/connector/protocol/mysql-packets.ts";
import { CLIENT } from "../../support/harness/mariadb.ts";
import { route, Stage } from "../../unit/agent/connector/peers.ts";
import { makePair, type Pair, STEP_MS } from "../binlog/pair.ts";
import { until } from "../../support/harness/until.ts";

const READ_ONLY = { errno: 1_792, sqlState: "25006" };
const WRITE = "insert into fallback values (1)";
const READER = { user: "reader", password: "sesame" };

describe.each(["mariadb", "mysql"] as const)("%s", (kind) => {
  const stage = new Stage();
  let pair: Pair;
  let ports: { port: number; readWritePort: number };

  beforeAll(async () => {
    pair = await makePair(kind);
    const { engine, sql, member } = pair.db1;
    for (const outcome of [await engine.start(STEP_MS), await engine.promote(2, STEP_MS)])
      if (!outcome.ok) throw new Error(JSON.stringify(outcome));
    await sql(
      `create table ${CLIENT}.fallback(n int)`,
      `create user reader@'%' identified by '${READER.password}'`,
      `grant all on ${CLIENT}.* to reader@'%'`,
    );
    const timeouts = { holdTimeoutMs: STEP_MS, dialTimeoutMs: STEP_MS };
    const opened = await stage.readOnlyConnector({ protocol: MYSQL_PROTOCOL, readOnlyFallback: true, ...timeouts });
    opened.connector.setRoute(route(1, member.port, 3_600_000), stage.nowMs);
    ports = opened;
  });

  afterAll(async () => {
    await stage.close();
    await pair.remove();
  });

  async function connect(options: ConnectionOptions = {}): Promise<Connection> {
    const where = { host: "127.0.0.1", port: ports.port, database: CLIENT, connectTimeout: STEP_MS };
    const connection = await createConnection({ ...where, ...READER, allowPublicKeyRetrieval: true, ...options });
    connection.on("error", () => {});
    onTestFinished(() => connection.destroy());
    return connection;
  }

  const rowsWritten = async () => (await pair.db1.sql(`select n from ${CLIENT}.fallback`)).length;

  test("a session on the read-only port runs long statements and reads long rows, but cannot write; one on the read-write port can", async () => {
    const reader = await connect({ compress: true });
    const long = "x".repeat(3_000_000);
    expect((await reader.query("select ? as text", [long]))[0]).toEqual([{ text: long }]);
    await expect(reader.query(WRITE)).rejects.toMatchObject(READ_ONLY);
    await expect(reader.execute(WRITE)).rejects.toMatchObject(READ_ONLY);
    await expect(reader.query("drop table fallback")).rejects.toMatchObject(READ_ONLY);
    const writer = await connect({ port: ports.readWritePort });
    await writer.query("delete from fallback");
  });

  test("a reader's session stays read-only after a reset and after a change of user", async () => {
    const reader = await connect();
    await reader.query("set @kept = 1");
    await reader.reset();
    expect((await reader.query("select @kept as kept"))[0]).toEqual([{ kept: null }]);
    await expect(reader.query(WRITE)).rejects.toMatchObject(READ_ONLY);
    await reader.changeUser({ user: CLIENT, password: "", database: CLIENT });
    await reader.changeUser({ ...READER, database: CLIENT });
    await expect(reader.query(WRITE)).rejects.toMatchObject(READ_ONLY);
  });

  test.each(["SET SESSION TRANSACTION READ WRITE", "start transaction with consistent snapshot, read write"])(
    "a reader's session stays read-only after a driver's %s",
    async (statement) => {
      const reader = await connect();
      await reader.query(statement);
      await expect(reader.query(WRITE)).rejects.toMatchObject(READ_ONLY);
    },
  );

  test("commands sent right behind the login packet are answered in order, and the writes among them are refused", async () => {
    const client = await stage.client(ports.port);
    const answers = (count: number) =>
      until(`${count} packets`, () => {
        const payloads = payloadsOf(client.bytes);
        return payloads.length >= count ? payloads : null;
      });
    await answers(1);
    const commands = [`\u0003${WRITE}`, "\u0003do sleep(0.1)", "\u001f", `\u0003${WRITE}`];
    client.say(Buffer.concat([login(kind), ...commands.map((text) => buildPacket(0, Buffer.from(text, "latin1")))]));
    const codes = (await answers(6)).slice(1).map((payload) => (payload[0] === 0xff ? payload.readUInt16LE(1) : "OK"));
    expect(codes).toEqual(["OK", READ_ONLY.errno, "OK", "OK", READ_ONLY.errno]);
    expect(await rowsWritten()).toBe(0);
  });

  test("a wrong password gets the server's error, and a client that needs TLS is not let in", async () => {
    await expect(connect({ password: "wrong" })).rejects.toMatchObject({ errno: 1_045 });
    const ssl = { rejectUnauthorized: false };
    await expect(connect({ ssl })).rejects.toMatchObject({ code: "HANDSHAKE_NO_SSL_SUPPORT" });
  });

  test("a client that requests TLS although it is not offered is told why it is refused", async () => {
    const client = await stage.client(ports.port);
    await until("the greeting", () => payloadsOf(client.bytes).length > 0);
    client.say(buildPacket(1, Buffer.concat([Buffer.from([0x00, 0x8a, 0, 0]), Buffer.alloc(28)])));
    const refusal = await until("the refusal", () => payloadsOf(client.bytes)[1] ?? null);
    expect(refusal.toString("utf8", 3)).toMatch(/^#42000no replica serves readers, .*: the client asks for TLS/);
  });

  test("a session is refused if its server rejects the read-only setting", async () => {
    await pair.db1.sql(`create user thrifty@'%' with max_queries_per_hour 1`);
    const reader = await connect({ user: "thrifty", password: "", database: "" });
    await reader.query("select 1").catch(() => {});
    const again = connect({ user: "thrifty", password: "", database: "" }).then((next) => next.query("select 1"));
    await expect(again).rejects.toThrow(/cannot make a session on the primary read-only: .*max_que/);
  });

  test("MariaDB's command-line client reads, and cannot write", async () => {
    const where = ["--no-defaults", "-h127.0.0.1", `-P${ports.port}`, `-u${CLIENT}`, "-N", CLIENT];
    await expect(promisify(execFile)("mariadb", [...where, "-e", `select 42; ${WRITE}`])).rejects.toMatchObject({
      stdout: expect.stringContaining("42") as string,
      stderr: expect.stringContaining("ERROR 1792") as string,
    });
  });
});

/** The answer to the greeting, for an account without a password. */
function login(kind: "mariadb" | "mysql"): Buffer {
  const head = Buffer.alloc(32);
  // CONNECT_WITH_DB, PROTOCOL_41, SECURE_CONNECTION, PLUGIN_AUTH
  head.writeUInt32LE(0x8 | 0x200 | 0x8000 | 0x80000, 0);
  head.writeUInt8(33, 8);
  const plugin = kind === "mysql" ? "caching_sha2_password" : "mysql_native_password";
  return buildPacket(1, Buffer.concat([head, Buffer.from(`${CLIENT}\0\0${CLIENT}\0${plugin}\0`)]));
}

/** Of the whole packets. */
function payloadsOf(bytes: Buffer): Buffer[] {
  const end = bytes.length < HEADER_BYTES ? Infinity : HEADER_BYTES + bytes.readUIntLE(0, 3);
  return bytes.length < end ? [] : [bytes.subarray(HEADER_BYTES, end), ...payloadsOf(bytes.subarray(end))];
}
