/** Members with a known defect on real servers, judged by what clients see. Spec: DEFECT-2, DEFECT-3, DEFECT-4, DEFECT-5 */
import { chownSync, mkdirSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { AUTHORITY, EXPIRED, GOOD } from "../../unit/agent/certificates.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { type Database, POSTGRES } from "../../support/harness/database.ts";
import { CLIENT, MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { type Login, withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { slowTransaction } from "../mariadb/slow-transaction.ts";
import { openClient } from "../../tools/settings-sweep/client.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const LONG = { timeout: 400_000 };
const POLL_LIMITS = { deadlineMs: 90_000, everyMs: 200 };

async function clusterOf(database: Database, count: number) {
  const stage = await stageForTest(database);
  // A replica that has stopped applying stays ONLINE, however long a busy machine takes.
  const cluster = await stage.cluster({ count, create: { settings: { silentMs: 300_000 } } });
  await cluster.untilOnline();
  const run = async (name: string, ...statements: string[]): Promise<void> => {
    const { ask, close } = openClient(database.engine, { member: cluster.member(name) }, []);
    for (const sql of statements) await ask(sql);
    close();
  };
  return { cluster, run };
}

function untilProblem(cluster: RealCluster, member: string | null, text: RegExp) {
  return until(`a problem like ${text}`, POLL_LIMITS, async () => {
    const { problems } = await cluster.status();
    const found = problems.find((each) => (member === null || each.member === member) && text.test(each.detail));
    return found ? found : notYet(JSON.stringify(problems));
  });
}

/** The exit status of a command, and what it prints, in one line. */
async function typed(cluster: RealCluster, ...words: string[]): Promise<{ status: number | null; screen: string }> {
  const { status, stdout, stderr } = await cluster.rex(words);
  return { status, screen: (stdout + stderr).replaceAll(/\s+/g, " ") };
}

/** The member that serves a new PostgreSQL client at this port, or the client's error. */
function servedBy(cluster: RealCluster, port: number, login: Login = {}): Promise<string> {
  const where = { port, login: { user: "postgres", database: "postgres", ...login }, deadlineMs: 5_000 };
  return withSession(where, (client) => client.query<{ port: number }>("select inet_server_port() as port")).then(
    ({ rows }) => cluster.servers.find((server) => server.port === rows[0]?.port)?.member ?? "",
    String,
  );
}

function untilReadersReach(cluster: RealCluster, expected: string, login?: Login): Promise<string> {
  return until(`readers on ${expected}`, POLL_LIMITS, async () => {
    const reached = new Set<string>();
    for (let turn = 0; turn < 4 && reached.size < 3; turn += 1)
      reached.add(await servedBy(cluster, cluster.readOnlyPort, login));
    const members = [...reached].toSorted().join();
    return members === expected ? members : notYet(members);
  });
}

test(
  "PostgreSQL: clients that verify certificates are never sent to a server whose certificate has expired",
  LONG,
  async () => {
    const { cluster, run } = await clusterOf(POSTGRES, 3);
    for (const [name, { key, cert }] of Object.entries({ db1: GOOD, db2: EXPIRED, db3: GOOD })) {
      const { dataDirectory } = cluster.member(name);
      const { uid, gid } = statSync(dataDirectory);
      for (const [file, text] of Object.entries({ "server.key": key, "server.crt": cert })) {
        writeFileSync(join(dataDirectory, file), text, { mode: 0o600 });
        chownSync(join(dataDirectory, file), uid, gid);
      }
      await run(name, "ALTER SYSTEM SET ssl = on", "SELECT pg_reload_conf()");
    }
    const verifying = { ssl: { ca: AUTHORITY, servername: "localhost" } };
    await untilProblem(cluster, "db2", /has expired/);
    expect(await servedBy(cluster, cluster.member("db2").port, verifying)).toContain("expired");
    await untilReadersReach(cluster, "db3", verifying);
    expect(await typed(cluster, "switch", "to", "db2")).toEqual({
      status: 1,
      screen: expect.stringMatching(/has expired.*Renew it.*--force/),
    });
    expect((await typed(cluster, "why", "db2")).screen).toContain("db3 comes first: db2 has an expired certificate");

    const { epoch } = await cluster.status();
    await cluster.host("db1").stopServer("immediate");
    await cluster.untilPrimary({ afterEpoch: epoch });
    expect(await servedBy(cluster, cluster.connectorPort, verifying)).toBe("db3");
    // It is the last replica now, and serves those that do not verify.
    await untilReadersReach(cluster, "db2");
  },
);

test(
  "PostgreSQL: a collation version mismatch that the primary also has is reported, but blocks nothing",
  LONG,
  async () => {
    const { cluster, run } = await clusterOf(POSTGRES, 2);
    const inShop = (...statements: string[]) =>
      withSession(
        { port: cluster.connectorPort, login: { user: "postgres", database: "Shop" }, deadlineMs: 60_000 },
        async (client) => {
          for (const sql of statements) await client.query(sql);
        },
      );
    const mismatches = async (): Promise<number> =>
      (await typed(cluster, "validate")).screen.split("can miss rows").length - 1;
    // One machine has one library, so the catalog is given another version. It is the same for both members.
    await run(
      "db1",
      `CREATE DATABASE "Shop" TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de' ENCODING 'UTF8' COLLATION_VERSION '1.0'`,
    );
    await inShop(
      "CREATE COLLATION old (provider = icu, locale = 'sv', version = '1.0')",
      "CREATE TABLE words (id int PRIMARY KEY, word text)",
      "CREATE INDEX ON words USING hash (word)",
      "CREATE INDEX ON words (word text_pattern_ops)",
    );
    expect(await mismatches()).toBe(0);

    for (const index of ["word", "word COLLATE old"]) {
      await untilReadersReach(cluster, "db2");
      await inShop(`CREATE INDEX ON words (${index})`);
      await cluster.rex(["config", "diff"]);
      await untilProblem(cluster, "db2", /can miss rows.*version 1\.0/);
      expect(await servedBy(cluster, cluster.readOnlyPort)).toBe("db2");
      for (const target of ["db2", "db1"]) {
        expect(await typed(cluster, "switch", "to", target)).toMatchObject({ status: 0 });
        await cluster.untilOnline();
      }
      const { remedy } = await untilProblem(cluster, "db2", /can miss rows.*version 1\.0/);
      await inShop(...(remedy.match(/(?<=`)(?:REINDEX|ALTER) [^`]+/g) ?? []));
      expect(await mismatches()).toBe(0);
    }
  },
);

test.for([MARIADB, MYSQL])(
  "$title: a switch to a replica whose applier is stopped terminates no session",
  LONG,
  async (database) => {
    const { cluster, run } = await clusterOf(database, 2);
    const application = openClient(database.engine, { port: cluster.connectorPort }, []);
    onTestFinished(application.close);
    await application.ask(`CREATE TABLE ${CLIENT}.keyed (id INT PRIMARY KEY)`);
    await application.ask(`CREATE TABLE ${CLIENT}.unique_key (id INT NOT NULL UNIQUE)`);
    await application.ask(`CREATE TABLE ${CLIENT}.keyless (id INT UNIQUE)`);
    const { screen } = await typed(cluster, "validate");
    expect(screen.match(/\b\w+\.(?:keyed|unique_key|keyless)\b/g)).toContain(`${CLIENT}.keyless`);
    expect(screen).not.toMatch(/\.(?:keyed|unique_key)\b/);

    // No replica lets anybody write a duplicate, so the primary forgets a row instead.
    await application.ask(`INSERT INTO ${CLIENT}.keyed VALUES (1)`);
    await run("db1", "SET sql_log_bin = 0", `DELETE FROM ${CLIENT}.keyed`);
    await application.ask(`INSERT INTO ${CLIENT}.keyed VALUES (1)`);
    await untilProblem(cluster, "db2", /has stopped applying/);
    await application.ask("BEGIN");
    await application.ask(`INSERT INTO ${CLIENT}.keyed VALUES (2)`);
    const session = await application.ask("SELECT CONNECTION_ID() AS id");
    for (const words of [["switch"], ["switch", "to", "db2", "--force", "--yes"]]) {
      expect(await typed(cluster, ...words)).toEqual({
        status: 1,
        screen: expect.stringMatching(/at an error: 1062.*datasource db2 provision.*WHILE PREPARING/),
      });
    }
    expect(await application.ask("SELECT CONNECTION_ID() AS id")).toEqual(session);
    await application.ask("COMMIT");
    expect(await typed(cluster, "datasource", "db2", "provision", "--yes")).toMatchObject({ status: 0 });
    expect(await typed(cluster, "switch")).toMatchObject({ status: 0 });
  },
);

test(
  "MariaDB: during a failover, `ls` shows how many transactions the elected replica still has to apply",
  LONG,
  async () => {
    const { cluster, run } = await clusterOf(MARIADB, 2);
    // The lag of a new replica would be mistaken for that of the slow transaction.
    await until("a replica without lag", POLL_LIMITS, async () =>
      (await cluster.status()).datasources.some(({ member, latencyMs }) => member === "db2" && latencyMs === 0),
    );
    // The statement sleeps on read-only servers, like a large change to a table without a key.
    await run("db1", ...slowTransaction(25_000));
    await until("a replica at work", POLL_LIMITS, async () => {
      const { datasources } = await cluster.status();
      const isBusy = datasources.some(({ member, latencyMs }) => member === "db2" && (latencyMs ?? 0) >= 2_000);
      return isBusy || notYet(JSON.stringify(datasources));
    });
    const { epoch } = await cluster.status();
    await cluster.host("db1").stopServer("immediate");
    await untilProblem(cluster, null, /db2 still has to apply 1 transaction, and is \d+ s behind/);
    expect(await cluster.untilPrimary({ afterEpoch: epoch })).toMatchObject({ primary: "db2" });
  },
);

test(
  "PostgreSQL: a replica with an older package of an installed extension is refused in a switch, and passed over in a failover",
  LONG,
  async () => {
    const { cluster, run } = await clusterOf(POSTGRES, 3);
    // Each member gets the extension's package in a directory of its own.
    for (const [name, version] of Object.entries({ db1: "2", db2: "1", db3: "2" })) {
      const share = join(cluster.member(name).dataDirectory, "share");
      mkdirSync(join(share, "extension"), { recursive: true, mode: 0o755 });
      writeFileSync(join(share, "extension/shop.control"), `default_version = '${version}'`, { mode: 0o644 });
      writeFileSync(join(share, `extension/shop--${version}.sql`), "SELECT 1;", { mode: 0o644 });
      await run(name, `ALTER SYSTEM SET extension_control_path = '$system:${share}'`, "SELECT pg_reload_conf()");
    }
    await run("db1", "CREATE EXTENSION shop");
    await untilProblem(cluster, "db2", /extension:shop: '1, which lacks the installed 2' on db2/);
    expect(await typed(cluster, "switch", "to", "db2")).toEqual({
      status: 1,
      screen: expect.stringMatching(/lacks the files of an installed extension.*--force/),
    });
    const { epoch } = await cluster.status();
    await cluster.host("db1").stopServer("immediate");
    await cluster.untilPrimary({ afterEpoch: epoch });
    expect(await servedBy(cluster, cluster.connectorPort)).toBe("db3");
  },
);
