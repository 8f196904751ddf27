/** A PgBouncer that knows only the hashes of passwords, before a connector that asks for passwords. Spec: TLS-3 */
import { chmodSync, existsSync, mkdtempSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished } from "vitest";
import { OwnedChild } from "../../support/harness/child.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { GOOD } from "../../unit/agent/certificates.ts";
import { Rig, startServer } from "../../tools/moved-sessions/rig.ts";
import { test as base } from "../../support/servers/fixtures.ts";
import { DEADLINE_MS } from "./keeping.ts";

const PGBOUNCER = "/usr/sbin/pgbouncer";
const PASSWORD = "Wasser-und-Brot";
const RULES = "host all postgres all trust\nhost all all all md5\nlocal all all trust\n";
const CASES = [
  { method: "scram-sha-256", source: "auth_file", tls: "disable", hasLine: false },
  { method: "scram-sha-256", source: "auth_query", tls: "require", hasLine: false },
  { method: "scram-sha-256", source: "auth_query", tls: "require", hasLine: true },
  { method: "md5", source: "auth_file", tls: "require", hasLine: false },
  { method: "md5", source: "auth_query", tls: "disable", hasLine: false },
];

const test = base.extend("server", { scope: "file" }, ({ stage }) =>
  startServer(stage, POSTGRES, ({ dataDirectory }) => writeFileSync(join(dataDirectory, "pg_hba.conf"), RULES)),
);

/** Resolves with its port. */
async function startPgbouncer(directory: string, rig: Rig, settings: string[]): Promise<number> {
  const [port = 0] = await fixedPorts(1);
  const own = ["listen_addr = 127.0.0.1", `listen_port = ${port}`, "unix_socket_dir =", ...settings];
  const lines = ["[pgbouncer]", ...own, "[databases]", `postgres = host=127.0.0.1 port=${rig.port}`];
  writeFileSync(join(directory, "pgbouncer.ini"), `${lines.join("\n")}\n`);
  const child = await OwnedChild.start({
    name: "pgbouncer",
    command: PGBOUNCER,
    args: [...(process.getuid?.() === 0 ? ["--user=nobody"] : []), "pgbouncer.ini"],
    cwd: directory,
    logFile: join(directory, "pgbouncer.log"),
  });
  onTestFinished(() => child.end(0));
  await until(
    "pgbouncer listens",
    { deadlineMs: DEADLINE_MS, everyMs: 20 },
    () => child.logTail().includes("process up") || notYet(child.logTail()),
  );
  return port;
}

describe.skipIf(!existsSync(PGBOUNCER)).each(CASES)(
  "$method password from $source, TLS $tls, listed in the password file: $hasLine",
  (each) => {
    test("PgBouncer logs in through the connector and its session survives a switch, while a wrong password hash is refused", async ({
      stage,
      server,
    }) => {
      const user = `app${CASES.indexOf(each)}`;
      const administer = (sql: string) =>
        withSession({ port: server.port, deadlineMs: DEADLINE_MS }, (client) => client.query<{ passwd: string }>(sql));
      const encrypt = `set password_encryption = '${each.method}'`;
      await administer(`${encrypt}; create role ${user} login password '${PASSWORD}'`);
      const { rows } = await administer(`select passwd from pg_shadow where usename = '${user}'`);
      const hash = rows[0]?.passwd ?? "";

      const directory = mkdtempSync(join(stage.tempdir, "pgbouncer-"));
      chmodSync(directory, 0o755);
      const file = (name: string, text: string): string => {
        writeFileSync(join(directory, name), text);
        return join(directory, name);
      };
      const certificate = { tls_cert_file: file("own.crt", GOOD.cert), tls_key_file: file("own.key", GOOD.key) };
      const keys = { client_tls: "terminate", server_tls: "disable", ...certificate };
      const passwords = each.hasLine ? [`*:*:*:${user}:${PASSWORD}`] : [];
      const rig = await Rig.start({ database: POSTGRES, server, keys, passwords });
      onTestFinished(() => rig.close());
      const port = await startPgbouncer(directory, rig, [
        `auth_type = ${each.method}`,
        `auth_file = ${file("users", each.source === "auth_file" ? `"${user}" "${hash}"\n` : '"postgres" ""\n')}`,
        "auth_user = postgres",
        `server_tls_sslmode = ${each.tls}`,
      ]);

      const login = { user, password: PASSWORD, database: "postgres" };
      await withSession({ port, login, deadlineMs: DEADLINE_MS }, async (client) => {
        await client.query("set work_mem = '7MB'");
        expect(await rig.move()).toEqual({ kind: "moved" });
        expect((await client.query("show work_mem")).rows).toEqual([{ work_mem: "7MB" }]);
        // Unlike an MD5 hash, a SCRAM secret alone logs nobody in.
        const wrong = { ...login, password: each.method === "md5" ? `md5${"0".repeat(32)}` : hash };
        const direct = withSession({ port: rig.port, login: wrong, deadlineMs: DEADLINE_MS }, (other) =>
          other.query("select"),
        );
        await expect(direct).rejects.toThrow("password authentication failed");
      });
      expect(rig.warnings.join(",")).not.toContain(hash);
    });
  },
);
