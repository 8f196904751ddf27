/** Interrex's own role and lines are changed or lost on PostgreSQL. */
import { appendFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { findPostgres } from "../../support/harness/binaries.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { JoinedPair } from "./joined-pair.ts";
import { PlainPostgres } from "./plain-postgres.ts";

const NETWORK = "127.0.0.0/24";

function replace({ data }: PlainPostgres, name: string, text: string): void {
  writeFileSync(join(data, name), text);
  process.kill(Number.parseInt(readFileSync(join(data, "postmaster.pid"), "utf8")), "SIGHUP");
}

const login = ({ home, port }: PlainPostgres) => ["-h", home, "-p", String(port)];

// Spec: FOUND-15
describe.skipIf(process.getuid?.() !== 0)("PostgreSQL (skipped without root)", { timeout: 240_000 }, () => {
  let old: PlainPostgres;
  let written = 0;
  const pair: JoinedPair<PlainPostgres> = new JoinedPair(
    async (homes) => {
      const ports = await fixedPorts(3);
      const servers = [join(pair.directory, "old"), ...homes].map(
        (home, index) => new PlainPostgres(home, findPostgres().binDirectory, Number(ports[index])),
      );
      old = servers[0] as PlainPostgres;
      await Promise.all(servers.map((server) => server.initialise("wal_log_hints = on").then(() => server.start())));
      return servers.slice(1).map((server) => ({ server, dataDirectory: server.data }));
    },
    { allow: [NETWORK], rebuild: "rewind" },
  );

  async function expectData(): Promise<void> {
    const [primary] = await pair.untilHealthy();
    written += 1;
    await primary.server.sql("\\c shop", `INSERT INTO orders VALUES (${written})`);
    for (const { server } of pair.sites)
      await expect
        .poll(() => server.sql("\\c shop", "SELECT count(*) FROM orders"), { timeout: 30_000 })
        .toBe(String(written));
  }

  async function load(program: string, ...options: string[]): Promise<void> {
    const [{ server }] = await pair.untilHealthy();
    const file = join(old.home, "dump.sql");
    await old.run(program, ...login(old), ...options, "-f", file);
    await server.run("psql", "-X", ...login(server), "-d", "postgres", "-f", file);
  }

  test("loading data from pg_dumpall or pg_dump needs no repair", async () => {
    await old.sql(
      "CREATE ROLE app LOGIN",
      "CREATE DATABASE shop OWNER app",
      "\\c shop",
      "CREATE TABLE orders (id int)",
    );
    await load("pg_dumpall");
    await load("pg_dump", "--create", "--clean", "shop");
    for (const site of pair.sites) expect(await pair.setup(site)).not.toContain("Done:");
    await expectData();
  });

  test("the replication role can be reset after loading another dataservice's `pg_dumpall --clean` has overwritten it", async () => {
    const [primary] = await pair.untilHealthy();
    await old.sql("CREATE ROLE interrex LOGIN REPLICATION PASSWORD 'other'");
    await load("pg_dumpall", "--clean");
    written = 0;
    await pair.resetAccount(primary);
    await pair.switchOver();
    await expectData();
  });

  test("setup repairs the replication role after it is changed, or dropped while commits wait for the replica", async () => {
    const [primary] = await pair.untilHealthy();
    const changes = ["NOLOGIN", "NOREPLICATION", "VALID UNTIL '2001-01-01'"].map(
      (each) => `ALTER ROLE interrex ${each}`,
    );
    for (const sql of [...changes, "DROP OWNED BY interrex"]) {
      await primary.server.sql(sql);
      expect(await pair.setup(primary)).toContain("change the role interrex");
    }
    await primary.server.sql(
      "DROP OWNED BY interrex",
      "DROP ROLE interrex",
      "SELECT pg_terminate_backend(pid) FROM pg_stat_replication",
    );
    expect(await pair.repair("replication-refused", primary)).toContain("create the role interrex");
    await pair.switchOver();
    await expectData();
  });

  test("setup restores its rules after pg_hba.conf is replaced on both hosts", async () => {
    const [primary, replica] = await pair.untilHealthy();
    replace(primary.server, "pg_hba.conf", "local all all peer\n");
    // This one locks out the agent and setup too, because pg_ident.conf has no such map.
    replace(replica.server, "pg_hba.conf", "local all all peer map=gone\n");
    await pair.repair("replication-refused", primary);
    await pair.repair("login-refused", replica);
    for (const { server } of pair.sites)
      expect(readFileSync(join(server.data, "pg_hba.conf"), "utf8")).toContain(`replication interrex ${NETWORK}`);
    await pair.switchOver();
    await expectData();
  });

  test("setup restores single deleted lines of pg_hba.conf, and accepts the file with CRLF", async () => {
    const [primary] = await pair.untilHealthy();
    await pair.setup(primary, { hasFirewall: true, allow: [NETWORK, "127.0.1.0/24"] });
    const read = () => readFileSync(join(primary.server.data, "pg_hba.conf"), "utf8");
    const listRules = () =>
      read()
        .match(/^(?:local|host).*/gm)
        ?.toSorted();
    const [whole, rules] = [read(), listRules()];
    const socketBlock = /^# Interrex: the lease firewall[^]*?# Interrex: end\n/m;
    const losses = [/^host postgres.*\n/m, /^host replication.*\n/m, /^host .*127\.0\.1\.0.*\n/gm, /^local.*reject\n/m];
    for (const loss of [...losses, socketBlock]) {
      replace(primary.server, "pg_hba.conf", whole.replace(loss, ""));
      expect(await pair.setup(primary)).toContain("Done:");
      expect(listRules()).toEqual(rules);
    }
    replace(primary.server, "pg_hba.conf", whole.replaceAll("\n", "\r\n"));
    expect(await pair.setup(primary)).not.toContain("Done:");
    replace(primary.server, "pg_hba.conf", read().replace(/^host postgres.*\r\n/m, ""));
    await pair.setup(primary, { allow: [NETWORK, "127.0.1.0/24"] });
    expect(listRules()).toEqual(rules);
    await pair.untilHealthy();
  });

  test("setup restores a lost password file and a lost setting", async () => {
    const [, replica] = await pair.untilHealthy();
    const settings = join(replica.server.data, "postgresql.conf");
    writeFileSync(settings, readFileSync(settings, "utf8").replaceAll(/^(?:wal_log_hints|# Interrex: ).*\n/gm, ""));
    rmSync(join(replica.server.home, "pgpass"));
    expect(await pair.repair("replication-refused", replica)).toContain("wal_log_hints = on");
    await pair.switchOver();
    await expectData();
  });

  test("the printed remedies repair the dataservice after the agent's role is renamed, or is set to NOLOGIN before the primary dies", async () => {
    const [primary, replica] = await pair.untilHealthy();
    const role = await primary.server.sql("CREATE ROLE dba SUPERUSER LOGIN", "SELECT current_user");
    for (const { server } of pair.sites)
      replace(
        server,
        "pg_hba.conf",
        `host all dba ${NETWORK} trust\n${readFileSync(join(server.data, "pg_hba.conf"), "utf8")}`,
      );
    const alter = ({ server }: typeof primary, how: string) =>
      server.run(
        "psql",
        "-X",
        `host=127.0.0.1 port=${server.port} user=dba dbname=postgres`,
        "-c",
        `SET synchronous_commit = ${server === primary.server ? "on" : "local"}`,
        "-c",
        `ALTER ROLE ${how}`,
      );
    await pair.untilHealthy();
    await alter(primary, `${role} RENAME TO other`);
    expect(await pair.untilRemedy("login-refused")).toContain("RENAME TO");
    await alter(primary, `other RENAME TO ${role}`);
    await pair.untilHealthy();
    await alter(primary, `${role} NOLOGIN`);
    process.kill(Number.parseInt(readFileSync(join(primary.server.data, "postmaster.pid"), "utf8")), "SIGKILL");
    await pair.untilRemedy("failed-over-to");
    await alter(replica, `${role} LOGIN`);
    await expect(pair.rex("datasource", primary.name, "recover")).rejects.toThrow("`rex ls` what to do");
    expect(await pair.untilRemedy("recovery-failed")).toContain(`run \`datasource ${primary.name} provision\``);
    expect(await pair.untilRemedy("failed-over-to")).toBe("");
    await pair.rex("datasource", primary.name, "provision");
    await expectData();
  });

  test("setup keeps a password that the operator has chosen, and an operator's own role", async () => {
    const [primary, replica] = await pair.untilHealthy();
    const file = join(primary.server.home, "pgpass");
    const readVerifier = () => primary.server.sql("SELECT rolpassword FROM pg_authid WHERE rolname = 'interrex'");
    await primary.server.sql("ALTER ROLE interrex PASSWORD 'chosen' NOLOGIN");
    const chosen = await readVerifier();
    expect(await pair.setup(primary)).toMatch(/change the role[^]*has another password/);
    expect(await readVerifier()).toBe(chosen);
    expect(await pair.untilRemedy("replication-refused")).toContain("into the password file of every member");
    for (const site of [replica, primary]) {
      const own = join(site.server.home, "pgpass");
      writeFileSync(own, readFileSync(own, "utf8").replace(/interrex:\w+/, "interrex:chosen"));
      expect(await pair.setup(site)).not.toMatch(/Done:|has another password/);
    }
    await pair.untilHealthy();
    writeFileSync(file, "");
    appendFileSync(file, "*:*:*:interrex:own\n");
    expect(await pair.setup(primary)).not.toContain("Done:");
  });
});
