/** Logins through a connector that keeps sessions, at real servers of MariaDB and MySQL that have TLS, with real drivers. Spec: TLS-1, TLS-3 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { type Connection, type ConnectionOptions, createConnection, type RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { MYSQL_PROTOCOL } from "../../../agent/connector/protocol/mysql.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { isOnPath } from "../../support/harness/binaries.ts";
import { AGENT, CLIENT, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import { AUTHORITY, GOOD, STRANGER } from "../../unit/agent/certificates.ts";
import { route, Stage as Peers } from "../../unit/agent/connector/peers.ts";
import { Rig, startServer, keepingWith } from "../../tools/moved-sessions/rig.ts";

const PASSWORD = "Wasser-und-Brot";
const MOVED = { kind: "moved" };
const TLS = { ssl: { rejectUnauthorized: false } };
const DENIED = { errno: 1_045 };
const ORACLES_CLIENT = "/opt/interrex-mysql-client/bin/mysql";

async function value(client: Connection, sql: string): Promise<unknown> {
  const [rows] = await client.query<RowDataPacket[][]>({ sql, rowsAsArray: true });
  return rows[0]?.at(-1);
}

/** Of the way to the server. */
const isEncrypted = async (client: Connection) => (await value(client, "show session status like 'Ssl_cipher'")) !== "";

describe.each([MARIADB, MYSQL])("$title", (database) => {
  const isMysql = database === MYSQL;
  let stage: Stage;
  let server: RealMember;
  let admin: Connection;
  let terminate: { client_tls: "terminate"; tls_cert_file: string; tls_key_file: string };
  let accounts = 0;

  const file = (name: string, text: string, mode = 0o644): string => {
    writeFileSync(join(stage.tempdir, name), text, { mode });
    return join(stage.tempdir, name);
  };

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    const [cert, key] = [file("connector.pem", STRANGER.cert), file("connector.key", STRANGER.key, 0o600)];
    terminate = { client_tls: "terminate", tls_cert_file: cert, tls_key_file: key };
    const settings = [
      `ssl-ca = ${file("ca.pem", AUTHORITY)}`,
      `ssl-cert = ${file("server.pem", GOOD.cert)}`,
      `ssl-key = ${file("server.key", GOOD.key)}`,
      ...(isMysql ? ["performance-schema = 1", "loose-mysql-native-password = ON"] : []),
    ];
    server = await startServer(stage, database, (it) => appendFileSync(optionFilePath(it), `${settings.join("\n")}\n`));
    admin = await createConnection({ socketPath: getSocketPath(server), user: AGENT });
  }, 180_000);

  afterAll(async () => {
    admin.destroy();
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  /** One that is not in the server's cache. */
  async function account(how = `identified by '${PASSWORD}'`): Promise<string> {
    const user = `user${(accounts += 1)}`;
    await admin.query(`create user ${user} ${how}`);
    await admin.query(`grant all on ${CLIENT}.* to ${user}`);
    if (isMysql) await admin.query(`grant select on performance_schema.user_variables_by_thread to ${user}`);
    return user;
  }

  async function start(keys: Record<string, unknown>, passwords?: string[]): Promise<Rig> {
    const rig = await Rig.start({ database, server, keys, ...(passwords && { passwords }) });
    onTestFinished(async () => {
      await rig.close();
      expect(rig.warnings.join()).not.toContain(PASSWORD);
    });
    return rig;
  }

  async function connect({ port }: { port: number }, user: string, more: ConnectionOptions = {}): Promise<Connection> {
    const given = { host: "127.0.0.1", port, user, password: PASSWORD, database: CLIENT, connectTimeout: 60_000 };
    const client = await createConnection({ ...given, ...more });
    onTestFinished(() => client.destroy());
    return client.on("error", () => {});
  }

  /** Moves the only session, and ends it. */
  async function expectKept(rig: Rig, client: Connection): Promise<void> {
    await client.query("set @kept = 7");
    expect(await rig.move()).toEqual(MOVED);
    expect(await value(client, "select @kept")).toBe(7);
    await client.end();
    await rig.untilEmpty();
  }

  test("server_tls also encrypts sessions that the connector does not keep across switches", async () => {
    const rig = await start({ server_tls: "verify-full", server_ca_file: join(stage.tempdir, "ca.pem") }, []);
    const user = await account();
    for (const more of [{ allowPublicKeyRetrieval: true }, { compress: true }])
      expect(await isEncrypted(await connect(rig, user, more))).toBe(true);
    // This one verifies the server itself.
    await connect(rig, user, { ssl: { ca: AUTHORITY } });
    const wary = await start({ server_tls: "verify-full", server_ca_file: terminate.tls_cert_file }, []);
    await expect(connect(wary, user)).rejects.toThrow("TLS with the server failed");
  });

  test.each(["passthrough", "terminate"] as const)(
    "TLS mode %s: a read-only session that falls back to the primary is encrypted, and cannot write",
    async (mode) => {
      const peers = new Peers();
      onTestFinished(() => peers.close());
      const keys = { port: 0, protocol: "mysql", keep_sessions: true, server_tls: "require" } as const;
      const more = mode === "terminate" ? terminate : { password_file: file("none", "", 0o600) };
      const keeping = keepingWith({ ...keys, ...more }, { info: () => {}, warn: () => {} });
      const timeouts = { holdTimeoutMs: 60_000, dialTimeoutMs: 60_000 };
      const options = { protocol: MYSQL_PROTOCOL, readOnlyFallback: true, ...timeouts, ...(keeping && { keeping }) };
      const opened = await peers.readOnlyConnector(options);
      opened.connector.setRoute(route(1, server.port, 3_600_000), peers.nowMs);
      const given = mode === "terminate" ? TLS : { allowPublicKeyRetrieval: true };
      const reader = await connect(opened, await account(), { compress: true, ...given });
      expect(await isEncrypted(reader)).toBe(true);
      await reader.reset();
      await expect(reader.query("create table written (n int)")).rejects.toMatchObject({ errno: 1_792 });
    },
  );

  test.each(["prefer", "disable"])(
    "with server_tls %s, a TLS client's session survives a switch without a password file",
    async (mode) => {
      const rig = await start({ ...terminate, server_tls: mode });
      const methods = isMysql ? ["caching_sha2_password", "mysql_native_password", "sha256_password"] : [""];
      for (const method of methods) {
        const user = await account(`identified ${method && `with ${method}`} by '${PASSWORD}'`);
        // The second time the account is in the caches.
        for (let turn = 0; turn < 2; turn += 1) {
          await expect(connect(rig, user, { ...TLS, password: "wrong" })).rejects.toMatchObject(DENIED);
          const client = await connect(rig, user, TLS);
          expect(await isEncrypted(client)).toBe(mode === "prefer");
          if (turn === 0) await admin.query("flush privileges");
          await expectKept(rig, client);
        }
      }
    },
  );

  test("a client without TLS can always log in, and its session survives a switch if the connector knows its password or needs none", async () => {
    const [user, listed] = [await account(), await account()];
    const rig = await start(terminate, [`*:*:*:${listed}:${PASSWORD}`, `*:*:*:${await account()}:outdated`]);
    await expectKept(rig, await connect(rig, listed));
    await expect(connect(rig, listed, { password: "" })).rejects.toMatchObject(DENIED);
    await expectKept(rig, await connect(rig, `user${accounts}`, TLS));
    await expectKept(rig, await connect(rig, await account(""), { password: "" }));
    await expectKept(rig, await connect(rig, user, { allowPublicKeyRetrieval: true }));
    // As its versions that ask for the key by themselves.
    const older = { allowPublicKeyRetrieval: true, connectAttributes: { _client_version: "3.14.0" } };
    await expectKept(rig, await connect(rig, user, older));
    const client = await connect(rig, user);
    expect(await value(client, "select 1")).toBe(1);
    expect((await rig.move()).kind).toBe(isMysql ? "ended" : "moved");
  });

  test.each([
    ["the server", false, { allowPublicKeyRetrieval: true }],
    ["the client", true, TLS],
  ])(
    "COM_CHANGE_USER works through the connector when only the connection to %s uses TLS",
    async (_side, endsTls, given) => {
      const [user, other] = [await account(), await account()];
      const rig = await start(endsTls ? { ...terminate, server_tls: "disable" } : {}, []);
      const client = await connect(rig, user, given);
      await client.changeUser({ user: other, password: PASSWORD });
      expect([await value(client, "select current_user()"), await isEncrypted(client)]).toEqual([
        `${other}@%`,
        !endsTls,
      ]);
      await expect(client.changeUser({ user, password: "wrong" })).rejects.toMatchObject(DENIED);
    },
  );

  test("after a password change, an account's older sessions survive a switch if a client has logged in with the new password", async () => {
    const [rig, user] = [await start(terminate), await account()];
    const older = await connect(rig, user, TLS);
    await admin.query(`alter user ${user} identified by 'new'`);
    await (await connect(rig, user, { ...TLS, password: "new" })).end();
    await until(
      "the new session has ended",
      { deadlineMs: 60_000, everyMs: 5 },
      () => rig.connector.report().active === 1,
    );
    await expectKept(rig, older);
  });

  test("an expired password can be changed", async () => {
    const [rig, user] = [await start(terminate), await account(`identified by '${PASSWORD}' password expire`)];
    const client = await connect(rig, user, { ...TLS, flags: ["CAN_HANDLE_EXPIRED_PASSWORDS"] });
    await expect(client.query("select 1")).rejects.toMatchObject({ errno: 1_820 });
    await client.query(isMysql ? "set password = 'new'" : "set password = password('new')");
    expect(await value(client, "select 1")).toBe(1);
  });

  test("a client without required TLS is refused, and so is an account that needs a client certificate", async () => {
    const rig = await start({ ...terminate, client_tls: "require" });
    await expect(connect(rig, await account())).rejects.toMatchObject({ errno: 3_159 });
    const certified = await account(`identified by '${PASSWORD}' require x509`);
    const ssl = { ...TLS.ssl, ...GOOD };
    await (await connect(server, certified, { ssl })).end();
    await expect(connect(rig, certified, { ssl })).rejects.toThrow("client certificate");
  });

  // From 11.4 on MariaDB's verifies the certificate, unless the host is 127.0.0.1.
  const program = isMysql ? ORACLES_CLIENT : "mariadb";
  test.skipIf(!isOnPath(program) && !existsSync(program))(
    "a session of the database's own command-line client survives a switch, without extra client options",
    async () => {
      const rig = await start({ ...terminate, client_tls: "require" });
      const options = file("client.cnf", `[client]\nuser = ${await account()}\npassword = ${PASSWORD}\n`, 0o600);
      const where = ["--protocol=tcp", "--host=localhost", `--port=${rig.port}`];
      const child = spawn(program, [`--defaults-file=${options}`, "-nNB", ...where], {
        stdio: ["pipe", "pipe", "inherit"],
      });
      onTestFinished(() => void child.kill());
      const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
      child.stdin.write("set @kept = 7; select 'ready';\n");
      expect((await lines.next()).value).toBe("ready");
      expect(await rig.move()).toEqual(MOVED);
      child.stdin.end("select @kept;\n");
      expect([(await lines.next()).value, await once(child, "close")]).toEqual(["7", [0, null]]);
    },
  );
});
