/** Logins through a connector at a real PostgreSQL, with psql and node-postgres. */
import { spawn } from "node:child_process";
import { appendFileSync, chownSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { expect, onTestFinished } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { type Login, openSession, withSession } from "../../support/harness/session.ts";
import { until } from "../../support/harness/until.ts";
import { AUTHORITY, GOOD, STRANGER } from "../../unit/agent/certificates.ts";
import { Rig, startServer } from "../../tools/moved-sessions/rig.ts";
import { test as base } from "../../support/servers/fixtures.ts";
import { server as installed } from "../../support/servers/servers.ts";
import { DEADLINE_MS } from "./keeping.ts";

const WAIT = { deadlineMs: DEADLINE_MS, everyMs: 20 };
const PASSWORD = "Wasser-und-Brot";
const MOVED = { kind: "moved" };
const IS_ENCRYPTED = "select ssl from pg_stat_ssl where pid = pg_backend_pid()";
const RULES = [
  "host all postgres,trusted all trust",
  "host all legacy all md5",
  "host all plain all password",
  "hostssl all certified all cert",
  "hostssl all clear all reject",
  "host all all all scram-sha-256",
  "host replication all all scram-sha-256",
  "local all all trust",
];

const test = base.extend("server", { scope: "file" }, async ({ stage }) => {
  const server = await startServer(stage, POSTGRES, ({ dataDirectory }) => {
    const { uid, gid } = statSync(dataDirectory);
    const files = { "server.key": GOOD.key, "server.crt": GOOD.cert, "ca.crt": AUTHORITY };
    const own = { "own.key": STRANGER.key, "own.crt": STRANGER.cert, "pg_hba.conf": `${RULES.join("\n")}\n` };
    for (const [name, text] of Object.entries({ ...files, ...own })) {
      writeFileSync(join(dataDirectory, name), text, { mode: 0o600 });
      chownSync(join(dataDirectory, name), uid, gid);
    }
    appendFileSync(join(dataDirectory, "postgresql.conf"), "ssl = on\nssl_ca_file = 'ca.crt'\n");
  });
  const roles = ["app", "listed", "plain", "rotated", "trusted", "certified", "clear", "binding"];
  await administer(
    server,
    roles.map((role) => `create role ${role} login replication password '${PASSWORD}'`).join(";"),
  );
  await administer(server, `set password_encryption = md5; create role legacy login password '${PASSWORD}'`);
  return server;
});

function administer({ port }: RealMember, sql: string) {
  return withSession({ port, deadlineMs: DEADLINE_MS }, (client) => client.query(sql));
}

/** The connector's certificate is not the server's. */
async function start(server: RealMember, keys: Record<string, unknown>, passwords?: string[]): Promise<Rig> {
  const file = (name: string): string => join(server.dataDirectory, name);
  const certificate = "client_tls" in keys && { tls_cert_file: file("own.crt"), tls_key_file: file("own.key") };
  const all = { server_ca_file: file("ca.crt"), ...certificate, ...keys };
  const rig = await Rig.start({ database: POSTGRES, server, keys: all, ...(passwords && { passwords }) });
  onTestFinished(() => rig.close());
  return rig;
}

/** `ask` resolves with the next line of output, or with all errors once psql has ended. */
function psql({ port }: Rig, words: string, password = PASSWORD) {
  const target = `host=localhost hostaddr=127.0.0.1 port=${port} dbname=postgres ${words}`;
  const env = { PGPASSWORD: password, LC_ALL: "C" };
  const child = spawn(join(installed.binDirectory, "psql"), ["-AtXw", target], { env, timeout: DEADLINE_MS });
  let errors = "";
  child.stderr.on("data", (chunk: Buffer) => (errors += chunk.toString()));
  child.stdin.on("error", () => {});
  const closed = new Promise((resolve) => child.once("close", resolve));
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const ask = async (sql: string): Promise<string> => {
    child.stdin.write(`${sql};\n`);
    const next = await lines.next();
    return next.done ? closed.then(() => errors) : next.value;
  };
  return { child, ask, end: () => (child.stdin.end(), closed) };
}

/** What a session says of the way to its server before and after a move; or why it has failed. */
async function moving(rig: Rig, words: string, password = PASSWORD): Promise<string> {
  const { ask, end } = psql(rig, words, password);
  const before = await ask(IS_ENCRYPTED);
  const move = before.length === 1 ? await rig.move() : null;
  const said = move ? `${before} ${move.kind} ${await ask(IS_ENCRYPTED)}` : before;
  await end();
  await rig.untilEmpty();
  return said;
}

async function connect({ port }: Rig, login: Login) {
  const { client } = openSession(port, { database: "postgres", password: PASSWORD, ...login });
  await client.connect();
  return client;
}

function refusalsOf({ logFile }: RealMember, user: string): number {
  return readFileSync(logFile, "utf8").split(`password authentication failed for user "${user}"`).length - 1;
}

// Spec: TLS-1
test("server_tls also applies to sessions that the connector does not keep across switches", async ({ server }) => {
  const rig = await start(server, { server_tls: "verify-full" }, ["*:*:*:listed:x"]);
  for (const words of ["user=app", "user=legacy", "user=app replication=database"])
    expect(await moving(rig, `sslmode=disable ${words}`)).toBe("t ended t");
  expect(await moving(rig, "sslmode=disable user=trusted")).toBe("t moved t");
  const verified = `sslmode=verify-full sslrootcert=${join(server.dataDirectory, "ca.crt")} channel_binding=require`;
  expect(await moving(rig, `user=listed ${verified}`)).toBe("t ended t");

  const alone = psql(await start(server, { keep_sessions: false, server_tls: "require" }), "sslmode=disable user=app");
  expect(await alone.ask(IS_ENCRYPTED)).toBe("t");
  await alone.end();
  const keys = { server_tls: "verify-ca", server_ca_file: join(server.dataDirectory, "own.crt") };
  const doubting = await start(server, keys, ["*:*:*:listed:x"]);
  expect(await moving(doubting, "sslmode=disable user=app")).toContain("TLS with the server failed");
});

test("with server_tls = prefer, a client without TLS is retried without TLS if pg_hba.conf rejects the encrypted login", async ({
  server,
}) => {
  const rig = await start(server, { client_tls: "terminate" });
  expect(await moving(rig, "user=clear sslmode=disable")).toBe("f moved f");
  expect(await moving(rig, "user=clear sslmode=require")).toContain("pg_hba.conf rejects");
  const strict = await start(server, { client_tls: "terminate", server_tls: "require" });
  expect(await moving(strict, "user=clear sslmode=disable")).toContain("pg_hba.conf rejects");
});

// Spec: TLS-1
test("a client without TLS logs in although it announces support for channel binding, as Npgsql does", async ({
  server,
}) => {
  const login = { user: "binding", enableChannelBinding: true };
  const through = async (keys: Record<string, unknown>, line?: string, password = PASSWORD) => {
    const rig = await start(server, keys, [line === undefined ? "*:*:*:listed:x" : `*:*:*:binding:${line}`]);
    const client = await connect(rig, { ...login, password });
    const { kind } = line === PASSWORD ? await rig.move() : { kind: "open" };
    const { rows } = await client.query<{ ssl: boolean }>(IS_ENCRYPTED);
    await client.end();
    return `${kind} ${rows[0]?.ssl ? "encrypted" : "plain"}`;
  };
  const strict = { server_tls: "require" };
  expect([await through({}), await through({}, "outdated")]).toEqual(["open plain", "open plain"]);
  expect([await through({}, PASSWORD), await through(strict, PASSWORD)]).toEqual([
    "moved encrypted",
    "moved encrypted",
  ]);
  expect(await through({ client_tls: "terminate" })).toBe("open encrypted");
  for (const line of [undefined, PASSWORD])
    await expect(through({}, line, "wrong")).rejects.toThrow("password authentication failed");
  await expect(through(strict)).rejects.toMatchObject({
    code: "28000",
    hint: expect.stringContaining("password_file"),
  });
});

// Spec: TLS-2, TLS-3
test("sessions move without a password file, whichever authentication method the server requires", async ({
  server,
}) => {
  const rig = await start(server, { client_tls: "terminate" });
  const own = `sslmode=verify-full sslrootcert=${join(server.dataDirectory, "own.crt")}`;
  const newer = installed.major >= 18 ? ["sslmode=require sslnegotiation=direct max_protocol_version=3.2"] : [];
  for (const words of ["", "sslmode=disable", own, "user=legacy", "user=plain", "user=trusted", ...newer])
    expect([words, await moving(rig, `user=app ${words}`)]).toEqual([words, "t moved t"]);
  const client = await connect(rig, { user: "app" });
  expect(await rig.move()).toEqual(MOVED);
  expect((await client.query(IS_ENCRYPTED)).rows).toEqual([{ ssl: true }]);
  await client.end();

  expect(await moving(rig, "user=app sslmode=require", "wrong")).toContain("password authentication failed");
  expect(refusalsOf(server, "app")).toBe(1);
  expect(await moving(rig, "user=app channel_binding=require")).toContain("channel binding");
  expect(await moving(rig, "user=certified sslmode=require")).toContain("cannot pass a client certificate on");
  const strict = await start(server, { client_tls: "require" });
  expect(await moving(strict, "user=app sslmode=disable")).toContain("accepts only connections with TLS");
  expect(await moving(strict, "user=app")).toBe("t moved t");
  expect(rig.warnings.join(",") + readFileSync(server.logFile, "utf8")).not.toContain(PASSWORD);
});

// Spec: TLS-3
test("channel binding works for a user in the password file, and an outdated password there does not block the current one", async ({
  server,
}) => {
  const rig = await start(server, { client_tls: "terminate" }, [
    `*:*:*:listed:${PASSWORD}`,
    `*:*:*:rotated:${PASSWORD}`,
  ]);
  // The line is tried at this first login, without the client's settings.
  const marked = "user=listed sslmode=require options=-cmarked_by_a_stranger=1";
  expect(await moving(rig, marked, "wrong")).toContain("password authentication failed");
  expect(refusalsOf(server, "listed")).toBe(1);
  expect(readFileSync(server.logFile, "utf8")).not.toContain("marked_by_a_stranger");
  for (const words of ["channel_binding=require", "channel_binding=disable", "sslmode=disable"])
    expect(await moving(rig, `user=listed ${words}`)).toBe("t moved t");

  await administer(server, "alter role rotated password 'second'");
  expect(await moving(rig, "user=rotated sslmode=require")).toContain("password authentication failed");
  expect(rig.warnings.join(",")).toContain("the server refuses a password of password_file");
  const older = await connect(rig, { user: "rotated", password: "second" });
  await administer(server, "alter role rotated password 'third'");
  const newer = await connect(rig, { user: "rotated", password: "third", ssl: { rejectUnauthorized: false } });
  expect(await rig.move()).toEqual(MOVED);
  await Promise.all([older, newer].map((client) => client.query("select").then(() => client.end())));
});

test("non-ASCII passwords are normalized as the server normalizes them", async ({ server }) => {
  const rig = await start(server, { client_tls: "terminate" });
  await administer(server, "create role worldly login");
  for (const password of ["ta\u0308glich\u00A0\uFB01\u00AD", "\uFB01\u{1F600}", "\uFB01\u20B9", "\u05D0\uFB01"]) {
    await administer(server, `alter role worldly password '${password}'`);
    expect(await moving(rig, "user=worldly sslmode=require", password)).toBe("t moved t");
  }
});

// Spec: TLS-1, TLS-2
test("psql cancels a statement over TLS after its session has moved", async ({ server }) => {
  const rig = await start(server, { client_tls: "terminate" });
  const session = psql(rig, `user=app ${installed.major >= 18 ? "max_protocol_version=3.2" : ""}`);
  await session.ask("select 1");
  expect(await rig.move()).toEqual(MOVED);
  const slept = session.ask("select pg_sleep(100)");
  await until("the statement runs", WAIT, async () => {
    const { rowCount } = await administer(server, "select from pg_stat_activity where wait_event = 'PgSleep'");
    return Boolean(rowCount);
  });
  session.child.kill("SIGINT");
  expect(await slept).toContain("canceling statement due to user request");
});

// Spec: TLS-1
test("a session with TLS to the server is not moved to an unencrypted connection", async ({ server }) => {
  const rig = await start(server, { client_tls: "terminate" });
  const session = psql(rig, "user=app sslmode=disable");
  expect(await session.ask(IS_ENCRYPTED)).toBe("t");
  await administer(server, "alter system set ssl = off");
  await administer(server, "select pg_reload_conf()");
  await until("the server has no TLS", WAIT, async () => {
    const { rowCount } = await administer(server, "select where current_setting('ssl') = 'off'");
    return Boolean(rowCount);
  });
  expect(await rig.move()).toEqual({ kind: "ended", reason: "failed" });
  expect(rig.warnings.join(",")).toContain("the server offers no TLS, and the session is encrypted");
  await session.end();
  expect(await moving(rig, "user=app sslmode=require")).toContain("server does not support SSL");
  expect(await moving(rig, "user=app")).toBe("f moved f");
  const strict = await start(server, { client_tls: "require" });
  expect(await moving(strict, "user=app sslmode=require")).toContain("the server offers no TLS");
  const plain = await start(server, { client_tls: "require", server_tls: "disable" });
  expect(await moving(plain, "user=app sslmode=require")).toBe("f moved f");
});
