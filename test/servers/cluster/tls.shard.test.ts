/** Replicas and connectors verify a server by its key, whatever happens to its certificate. Spec: TLS-5, TLS-6, TLS-7 */
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { createConnection } from "mysql2/promise";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { createIssuer, exportPrivateKeyPem, issueSelfSigned, issueServer, newKey } from "#shared/x509/issue.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { SETUP_CERTIFICATE_NAME } from "../../../agent/engine/server-key.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { withClient } from "../../support/harness/database.ts";
import { ALL_DATABASES } from "../../support/harness/databases.ts";
import { AGENT, CLIENT, REPLICATOR } from "../../support/harness/mariadb.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { withSession } from "../../support/harness/session.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { giveCertificate, pemOf, putFile } from "../../support/harness/server-certificate.ts";

const LIMITS = { deadlineMs: 60_000, everyMs: 200 };

describe.for(ALL_DATABASES)("$title", { timeout: 300_000 }, (database) => {
  const { engine } = database;
  const isPostgres = engine === "postgres";
  let stage: Stage;
  let cluster: RealCluster;
  let [primary, replica] = ["db1", "db2"];
  let lastId = 0;

  const through = (port: number, sql: string) =>
    withClient(database, { port, deadlineMs: 30_000 }, async (client) => (await client.query(sql)).rows);

  async function asAdministrator(name: string, sql: string): Promise<Record<string, unknown>[]> {
    const member = cluster.member(name);
    if (isPostgres) return through(member.port, sql);
    const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
    return (await connection.query(sql).finally(() => connection.end()))[0] as Record<string, unknown>[];
  }

  async function readProtection(): Promise<string> {
    if (isPostgres) {
      const [stream] = await asAdministrator(
        replica,
        "SELECT conninfo FROM pg_stat_wal_receiver WHERE status = 'streaming'",
      );
      return stream
        ? String(stream["conninfo"]).includes("channel_binding=require")
          ? "verified"
          : "unverified"
        : "none";
    }
    const status = JSON.stringify(await asAdministrator(replica, "SHOW REPLICA STATUS"));
    if (!/_IO_Running":"Yes"/.test(status)) return "none";
    if (!/_SSL_Allowed":"Yes"/.test(status)) return "plain";
    return /upstream-ca\.pem|Verify_Server_Cert":"Yes"/.test(status) ? "verified" : "unverified";
  }

  const expectProtection = (wanted: string) =>
    until(`a stream that is ${wanted}`, LIMITS, async () => {
      const found = await readProtection();
      return found === wanted || notYet(found);
    });

  /** A commit waits for the replica. */
  async function expectReplication(): Promise<void> {
    await through(cluster.connectorPort, `INSERT INTO sealed VALUES (${(lastId += 1)})`);
    const sql = `SELECT id FROM sealed WHERE id = ${lastId}`;
    await until("the row", LIMITS, async () => (await through(cluster.member(replica).port, sql)).length > 0);
  }

  /** Gives the running primary another certificate, and makes its replica connect anew. */
  async function replaceCertificate(pem: string): Promise<void> {
    putFile(cluster.member(primary), pemOf(cluster.member(primary)), pem);
    const reload = {
      postgres: "SELECT pg_reload_conf(), pg_sleep(0.5)",
      mariadb: "FLUSH LOCAL SSL",
      mysql: "ALTER INSTANCE RELOAD TLS",
    };
    await asAdministrator(primary, reload[engine]);
    await cutStream();
  }

  async function cutStream(): Promise<void> {
    if (isPostgres)
      return void (await asAdministrator(primary, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication"));
    const dumps = "SELECT id AS id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'";
    for (const { id } of await asAdministrator(primary, dumps)) await asAdministrator(primary, `KILL ${Number(id)}`);
  }

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    cluster = await stage.cluster({
      count: 2,
      create: { durability: "sync", sync: { k: 1, onLoss: "block" } },
      startServers: (members, pristine) => {
        for (const member of members) {
          giveCertificate(database, member);
          putFile(member, join(member.dataDirectory, "../../passwords"), isPostgres ? "*:*:*:postgres:secret\n" : "");
        }
        return startReadOnly(members, pristine);
      },
      server: { password_file: "../passwords" },
    });
    await cluster.untilOnline();
    await through(cluster.connectorPort, "CREATE TABLE sealed (id int PRIMARY KEY)");
  }, 300_000);

  afterAll(async () => {
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test.for(isPostgres ? [engine] : [])(
    "a stream that needs no password works, and is verified once it needs one",
    async () => {
      await expectProtection("unverified");
      await asAdministrator(primary, "ALTER ROLE postgres PASSWORD 'secret'");
      for (const member of [primary, replica].map((name) => cluster.member(name))) {
        const rules = join(member.dataDirectory, "pg_hba.conf");
        writeFileSync(rules, `host replication all 127.0.0.1/32 scram-sha-256\n${readFileSync(rules, "utf8")}`);
        await asAdministrator(member.name, "SELECT pg_reload_conf()");
      }
      await cluster.rex(["--yes", "datasource", replica, "restart"]);
      await expectProtection("verified");
    },
  );

  test("the stream is verified, also after a switch", async () => {
    await expectProtection("verified");
    await cluster.untilOnline();
    expect(await cluster.rex(["switch"])).toMatchObject({ status: 0 });
    [primary, replica] = [replica, primary];
    await expectProtection("verified");
    await expectReplication();
    expect((await cluster.untilOnline()).problems).toEqual([]);
  });

  test("the connector encrypts a client's session itself, and lets no TLS pass that would hide it", async () => {
    const { connectorPort: port } = cluster;
    const sql = isPostgres
      ? "SELECT cipher FROM pg_stat_ssl WHERE pid = pg_backend_pid()"
      : "SHOW STATUS LIKE 'Ssl_cipher'";
    expect(JSON.stringify(await through(port, sql))).toMatch(/AES|CHACHA/);
    const ssl = { rejectUnauthorized: false };
    const encrypted = isPostgres
      ? withSession({ port, deadlineMs: 30_000, login: { user: "postgres", ssl } }, async () => {})
      : createConnection({ host: "127.0.0.1", port, user: CLIENT, ssl });
    await expect(encrypted).rejects.toThrow(/does not support (?:SSL|secure)/);
  });

  test("a new key stops neither the replica nor the connector, although the coordinator is down", async () => {
    await cluster.coordinator.kill();
    await replaceCertificate(issueSelfSigned(SETUP_CERTIFICATE_NAME));
    await expectReplication();
    await expectProtection("verified");
    await cluster.coordinator.start();
    await cluster.untilOnline();
  });

  test("a key that no agent reports is refused, until the agent does", async () => {
    expect(await cluster.rex(["set", "policy", "maintenance"])).toMatchObject({ status: 0 });
    const { agentPid } = cluster.host(primary);
    process.kill(agentPid ?? Number.NaN, "SIGSTOP");
    try {
      await replaceCertificate(issueSelfSigned(SETUP_CERTIFICATE_NAME));
      await expect(through(cluster.connectorPort, "SELECT 1")).rejects.toThrow("another certificate");
      // PostgreSQL's own server proves the new key with the password, which nobody else could.
      if (isPostgres) await expectProtection("verified");
      else
        await until("the refusal", LIMITS, async () =>
          /SSL|TLS/.test(
            JSON.stringify(Object.values((await asAdministrator(replica, "SHOW REPLICA STATUS"))[0] ?? {})),
          ),
        );
    } finally {
      process.kill(agentPid ?? Number.NaN, "SIGCONT");
    }
    await expectReplication();
    expect(await cluster.rex(["set", "policy", "automatic"])).toMatchObject({ status: 0 });
  });

  test.for(isPostgres ? [] : [engine])(
    "the manual's step before a rollback makes the replica do without the agent's file",
    async () => {
      const passwords = join(cluster.directory, "passwords");
      await cluster.untilOnline();
      appendFileSync(passwords, `[${REPLICATOR}]\nssl-verify-server-cert = 0\n`);
      await expectProtection("unverified");
      writeFileSync(passwords, "");
      await expectProtection("verified");
    },
  );

  test("a certificate that expires stops neither the replica nor the connector", async () => {
    // MySQL loads no certificate that has expired already.
    const [key, validity] = [newKey(), { fromMs: 0, untilMs: Date.now() + 10_000 }];
    const self = createIssuer(key, "short-lived");
    await replaceCertificate(exportPrivateKeyPem(key) + issueServer(self, self, ["db"], validity));
    await pause(validity.untilMs + 1_000 - Date.now());
    await cutStream();
    await expectProtection(isPostgres ? "verified" : "unverified");
    await expectReplication();
  });
});
