/** Interrex's own accounts, table and files are changed or lost on MariaDB or MySQL. Spec: FOUND-15 */
import { execFileSync } from "node:child_process";
import {
  appendFileSync,
  chmodSync,
  chownSync,
  existsSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { notYet, until } from "../../support/harness/until.ts";
import type { PackagedMariadb } from "../mariadb/packaged.ts";
import { PackagedMysql } from "../mysql/packaged.ts";
import { type JoinedPair, PATIENCE, type Site } from "./joined-pair.ts";

type Server = PackagedMariadb | PackagedMysql;

interface Programs {
  isMysql: boolean;
  /** The server whose data is moved in. */
  old: () => Server;
  client: () => string;
  /** The program and the options that the manual gives. */
  dump: () => string[];
}

const ID_SQL = "SELECT CAST(id AS CHAR) AS id FROM interrex.service";
const HOST = "'127.0.0.0/255.0.0.0'";
const ACCOUNT = `'interrex'@${HOST}`;

async function endStreams({ server }: Site<Server>): Promise<void> {
  const streams = await server.sql(
    "SELECT id AS id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'",
  );
  for (const { id } of streams) await server.sql(`KILL ${Number(id)}`).catch(() => {});
}

/** Setup would restrict a directory of the server's own, and write that into this machine's /etc/tmpfiles.d. */
export function shareSocketDirectory({ socket }: Server): void {
  chownSync(dirname(socket), 0, 0);
  chmodSync(dirname(socket), 0o1777);
}

export function testRepairs(pair: JoinedPair<Server>, { isMysql, old, client, dump }: Programs): void {
  let written = 0;

  function load({ server }: Site<Server>, from: Server, ...what: string[]): void {
    const [program = "", ...options] = dump();
    const login = (socket: string) => ["--no-defaults", "-uroot", `--socket=${socket}`];
    const how = { timeout: 120_000, maxBuffer: 2 ** 26 };
    const input = execFileSync(program, [...login(from.socket), ...options, ...what], how);
    execFileSync(client(), login(server.socket), { ...how, input });
  }

  async function write({ server }: Site<Server>): Promise<void> {
    written += 1;
    await server.sql(`INSERT INTO shop.orders VALUES (${written})`);
  }

  async function expectData(): Promise<void> {
    await write((await pair.untilHealthy())[0]);
    for (const { server } of pair.sites)
      await expect
        .poll(() => server.sql("SELECT COUNT(*) AS n FROM shop.orders"), { timeout: 30_000 })
        .toEqual([{ n: written }]);
  }

  async function recoverLastAcknowledger(): Promise<void> {
    const lines = ["set durability async", "datasource db2 recover", "set durability sync 1"];
    const commands = new RegExp(lines.join("`.*`"));
    await expect.poll(() => pair.untilRemedy("replay-failed"), { timeout: 30_000 }).toMatch(commands);
    const refused = { stdout: expect.stringMatching(commands) as string };
    await expect(pair.rex("datasource", "db2", "recover")).rejects.toMatchObject(refused);
    for (const line of lines) await pair.rex(...line.split(" "));
  }

  test("loading a dump of the application's databases needs no repair", async () => {
    const [primary] = await pair.untilHealthy();
    await old().sql("CREATE DATABASE shop", "CREATE TABLE shop.orders (id INT PRIMARY KEY)");
    load(primary, old(), "--databases", "shop");
    for (const site of pair.sites) expect(await pair.setup(site)).not.toContain("Done:");
    await expectData();
  });

  test("setup on the primary restores Interrex's accounts after loading a dump of all databases has removed them", async () => {
    const [primary] = await pair.untilHealthy();
    load(primary, old(), "--all-databases");
    written = 0;
    await primary.server.sql("FLUSH PRIVILEGES");
    // Now commits wait for a replica that cannot log in.
    await endStreams(primary);
    const waiting = write(primary);
    const said = await pair.repair("replication-refused", primary);
    expect(said).toContain(`create the account ${ACCOUNT}`);
    expect(said).not.toMatch(/[0-9a-f]{28}/i);
    await waiting;
    // MySQL's dump also drops a table that the replica's applier is using, so it needs a clone.
    if (isMysql) await recoverLastAcknowledger();
    await pair.switchOver();
    await expectData();
  });

  // A skipped test would fail the shard, so on MariaDB this has no case.
  test.for(isMysql ? ["MySQL"] : [])(
    "on %s, after a full dump has removed Interrex's account, `recover` of the replica fails until setup has run on the primary",
    async () => {
      const [primary, { name }] = await pair.untilHealthy();
      await pair.rex("set", "durability", "async");
      load(primary, old(), "--all-databases");
      written = 0;
      await primary.server.sql("FLUSH PRIVILEGES");
      await pair.untilRemedy("replay-failed");
      await expect(pair.rex("datasource", name, "recover")).rejects.toThrow("provision-failed");
      expect(await pair.untilRemedy("recovery-failed")).toMatch(
        /setup --apply` on the primary.*`datasource \w+ recover`/,
      );
      await pair.setup(primary);
      await pair.rex("datasource", name, "recover");
      await pair.rex("set", "durability", "sync", "1");
      await expectData();
    },
  );

  test("setup repairs the replication account if it is locked, expired or lacks its privilege", async () => {
    const [primary, replica] = await pair.untilHealthy();
    const namesake = "interrex@'10.9.%'";
    await primary.server.sql(`CREATE USER ${namesake} IDENTIFIED BY 'Mine-12345' ACCOUNT LOCK`);
    const describeNamesake = async () => [
      await primary.server.sql(`SHOW CREATE USER ${namesake}`),
      await primary.server.sql(`SHOW GRANTS FOR ${namesake}`),
    ];
    const untouched = await describeNamesake();
    await primary.server.sql(`REVOKE REPLICATION SLAVE ON *.* FROM ${ACCOUNT}`);
    await expect.poll(() => pair.setup(replica), { timeout: 30_000 }).toContain(`so on ${primary.name} run`);
    await pair.repair("replication-refused", primary);
    for (const change of ["ACCOUNT LOCK", "PASSWORD EXPIRE"]) {
      await primary.server.sql(`ALTER USER ${ACCOUNT} ${change}`);
      expect(await pair.setup(primary)).toContain(`change the account ${ACCOUNT}`);
    }
    expect(await pair.setup(primary)).not.toContain("Done:");
    expect(await describeNamesake()).toEqual(untouched);
    await pair.switchOver();
    await expectData();
  });

  test("setup leaves in place a password or a REQUIRE clause that the operator has given the replication account", async () => {
    const [primary, replica] = await pair.untilHealthy();
    await primary.server.sql(`ALTER USER ${ACCOUNT} IDENTIFIED BY 'Chosen-123' PASSWORD EXPIRE`);
    expect(await pair.setup(primary)).toMatch(/change the account[^]*has another password/);
    expect(await pair.untilRemedy("replication-refused")).toContain("into the password file of every member");
    for (const site of [replica, primary]) {
      const file = join(site.host.configuration, "passwords");
      writeFileSync(file, readFileSync(file, "utf8").replace(/password = .*/, "password = Chosen-123"));
      expect(await pair.setup(site)).not.toMatch(/Done:|has another password/);
    }
    await pair.untilHealthy();
    await endStreams(primary);
    await pair.switchOver();
    await expectData();
    await replica.server.sql(`ALTER USER ${ACCOUNT} REQUIRE X509`);
    expect(await pair.setup(replica)).not.toContain("Done:");
    await pair.resetAccount(replica);
    await pair.switchOver();
    await expectData();
  });

  test("the agent restores the revoked privilege of a member's replication account without setup", async () => {
    const [primary, { name }] = await pair.untilHealthy();
    await primary.server.sql("SET sql_log_bin = 0", `REVOKE REPLICATION SLAVE ON *.* FROM 'interrex.${name}'@${HOST}`);
    await endStreams(primary);
    await write(primary);
    await expectData();
  });

  test("setup restores a lost password file and lost option files", async () => {
    const [, replica] = await pair.untilHealthy();
    const { optionDirectory } = replica.server;
    const files = readdirSync(optionDirectory).filter((name) => /interrex(?:-replication)?\.cnf/.test(name));
    expect(files).toHaveLength(2);
    for (const name of files) rmSync(join(optionDirectory, name));
    rmSync(join(replica.host.configuration, "passwords"));
    await pair.repair("replication-refused", replica);
    expect(files.filter((name) => !existsSync(join(optionDirectory, name)))).toEqual([]);
    await pair.rex("datasource", replica.name, "restart");
    await pair.switchOver();
    await expectData();
  });

  test("the table interrex.service is repaired after a dump has overwritten it with another dataservice's, and the agents restarted", async () => {
    const [primary] = await pair.untilHealthy();
    const id = await primary.server.sql(ID_SQL);
    load({ ...primary, server: old() }, primary.server, "--databases", "interrex");
    await old().sql("UPDATE interrex.service SET id = 7, timeline = 1");
    load(primary, old(), "--databases", "interrex");
    for (const { agent } of pair.sites) await agent.start();
    await pair.repair("no-service-table", primary);
    const [next] = await pair.switchOver();
    expect(await next.server.sql(ID_SQL)).toEqual(id);
    await expectData();
  });

  test("a switch works after the table interrex.service was set back to an earlier timeline, as by loading an old dump", async () => {
    const [primary] = await pair.untilHealthy();
    await primary.server.sql("UPDATE interrex.service SET timeline = 1");
    for (const { agent } of pair.sites) await agent.start();
    // Only MySQL reads the timeline back from the table.
    if (primary.server instanceof PackagedMysql) await pair.repair("no-service-table", primary);
    await pair.switchOver();
    await expectData();
  });

  test("the table interrex.service is repaired after it is emptied, and after it is dropped just before the primary dies", async () => {
    const [primary, replica] = await pair.untilHealthy();
    const id = await primary.server.sql(ID_SQL);
    await primary.server.sql("TRUNCATE interrex.service");
    await expect.poll(() => pair.setup(replica), { timeout: 30_000 }).toMatch(/service .* so on the primary run/);
    await pair.repair("no-service-table", primary);
    await primary.server.sql("DROP DATABASE interrex");
    process.kill(Number(primary.server.pid), "SIGKILL");
    await until("a failover", PATIENCE, async () => {
      const status = await pair.client.status("shop");
      return status.primary === replica.name || notYet(JSON.stringify(status.problems));
    });
    await pair.rex("recover").catch(() => {});
    await expectData();
    for (const { server } of pair.sites) expect(await server.sql(ID_SQL)).toEqual(id);
  });

  test("setup does not change root's new password or an operator's own account", async () => {
    const [primary] = await pair.untilHealthy();
    await primary.server.sql("CREATE USER own@'%' IDENTIFIED BY 'Own-12345' ACCOUNT LOCK");
    const file = join(primary.host.configuration, "passwords");
    appendFileSync(file, "[own]\npassword = Own-12345\n");
    const before = readFileSync(file, "utf8");
    expect(await pair.setup(primary, { replicationUser: "own" })).not.toMatch(/(?:create|change) the account/);
    await primary.server.sql("ALTER USER root@localhost IDENTIFIED BY 'Root-12345'");
    expect(await pair.setup(primary, { replicationUser: "interrex" })).toContain("[root] and password = PASSWORD");
    expect(await pair.untilRemedy("login-refused")).toContain("`[root]` and `password = PASSWORD`");
    expect(readFileSync(file, "utf8")).toBe(before);
    for (const { host } of pair.sites)
      appendFileSync(join(host.configuration, "passwords"), "[root]\npassword = Root-12345\n");
    await pair.untilHealthy();
  });
}
