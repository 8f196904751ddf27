/** Three MariaDB servers of Debian's that replicate and serve get their agents and lose them again, and no session notices. */
import { execFile } from "node:child_process";
import { appendFileSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { MARIADB } from "../../../agent/tools/setup/binlog/mariadb.ts";
import { thisHost, type Host } from "../../../agent/tools/setup/host.ts";
import { removeMain, serviceMain, setupMain } from "../../../agent/tools/setup/main.ts";
import type { Client } from "../../../cli/client.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { REX } from "../../support/harness/rex.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { hasMariadb, PackagedMariadb } from "../mariadb/packaged.ts";
import { AgentByHand } from "./agent-by-hand.ts";

const run = promisify(execFile);
const PATIENCE = { deadlineMs: 60_000, everyMs: 50 };
const APPLY = { apply: true, json: false };

interface Site {
  name: string;
  server: PackagedMariadb;
  host: Host;
  agent: AgentByHand;
  /** What was said since the last question. */
  said: string;
}

// Spec: FOUND-9
describe.skipIf(!hasMariadb)("servers of Debian's MariaDB (skipped without it, and without root)", () => {
  const directory = makeTempdir();
  const sites: Site[] = [];
  let coordinator: RealCoordinator;
  let client: Client;
  /** A client of the first primary, from before the agents came. */
  let session: Connection;
  let written = 0;

  beforeAll(async () => {
    const ports = await fixedPorts(3);
    for (const [index, port] of ports.entries()) sites.push(makeSite(`db${index + 1}`, port, index + 1));
    const [first, ...others] = sites as [Site, ...Site[]];
    await first.server.initialise();
    for (const { server } of others) server.copyOf(first.server);
    await Promise.all(sites.map(({ server }) => server.start()));
    await first.server.sql(
      "CREATE USER replicator@'%' IDENTIFIED BY 'secret'",
      "GRANT REPLICATION SLAVE ON *.* TO replicator@'%'",
      "CREATE DATABASE shop",
      "CREATE TABLE shop.orders (id INT PRIMARY KEY)",
      "CREATE USER app@'%' IDENTIFIED BY 'secret'",
      "GRANT ALL ON shop.* TO app@'%'",
    );
    const upstream = `master_host='127.0.0.1', master_port=${first.server.port}, master_user='replicator', master_password='secret'`;
    for (const { server } of others)
      await server.sql(`CHANGE MASTER TO ${upstream}, master_use_gtid=slave_pos`, "START SLAVE");
    coordinator = await RealCoordinator.start(join(directory, "coordinator"));
    client = clientFor(coordinator.url, coordinator.adminToken, AbortSignal.timeout(600_000));
    const { port } = first.server;
    session = await createConnection({ host: "127.0.0.1", port, user: "app", password: "secret", database: "shop" });
    session.on("error", () => {});
  }, 240_000);

  afterAll(async () => {
    session?.destroy();
    for (const { agent } of sites) await agent.end();
    await coordinator?.end();
    const left = await clearDirectory(directory, { files: [], segments: [] });
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  function makeSite(name: string, port: number, serverId: number): Site {
    const home = join(directory, name);
    const settings = [`server_id = ${serverId}`, "log_bin = binlog", "log_slave_updates = 1"];
    const server = new PackagedMariadb(home, port, settings);
    const agent = new AgentByHand(home);
    const say = (text: string) => void (site.said += text);
    const host: Host = {
      ...thisHost(REX),
      lockFile: join(home, "setup.lock"),
      configuration: join(home, "etc"),
      state: join(home, "state"),
      units: join(home, "units"),
      packagedUnits: [server.unitDirectory],
      hasSystemd: false,
      write: say,
      writeError: say,
    };
    const site: Site = { name, server, host, agent, said: "" };
    return site;
  }

  const siteOf = (name: string) => sites.find((site) => site.name === name) as Site;
  const wordsOf = ({ name, server }: Site) => ({
    dataservice: "shop",
    host: name,
    coordinator: coordinator.url,
    tokenFile: join(directory, `${name}.token`),
    dataDirectory: server.dataDirectory,
    address: "127.0.0.1",
  });

  /** What is said, and the exit status. */
  async function saying(site: Site, act: () => Promise<number>): Promise<{ status: number; text: string }> {
    site.said = "";
    const status = await act();
    return { status, text: site.said };
  }

  /** The session of before writes on. */
  async function write(): Promise<void> {
    written += 1;
    await session.query("INSERT INTO orders VALUES (?)", [written]);
  }

  function untilStatus(what: string, missing: (status: Status) => string | null): Promise<Status> {
    return until(what, PATIENCE, async () => {
      const status = await client.status("shop");
      const lacking = missing(status);
      return lacking === null ? status : notYet(lacking);
    });
  }

  const untilOnline = () =>
    untilStatus("all ONLINE", ({ primary, datasources, problems }) => {
      const others = datasources.filter(({ state, replicator }) => state !== "online" || replicator.state !== "online");
      if (primary === null)
        return `there is no primary: ${JSON.stringify(problems)}\n${sites.map(({ agent }) => agent.log).join("\n")}`;
      return others.length === 0 ? null : others.map(({ member, state }) => `${member} is ${state}`).join(", ");
    });

  test("that hang are reported as timing out, not as needing a password", async () => {
    const site = siteOf("db2");
    const tokenFile = join(directory, "any.token");
    writeFileSync(tokenFile, "rex_agent_shop_1_2\n");
    const pid = site.server.pid ?? Number.NaN;
    process.kill(pid, "SIGSTOP");
    onTestFinished(() => void process.kill(pid, "SIGCONT"));
    for (const serverKeys of [{}, { watch_only: true }]) {
      const words = { ...wordsOf(site), tokenFile, serverKeys };
      const { status, text } = await saying(site, () => setupMain(words, APPLY, site.host));
      expect({ status, text }).toEqual({ status: 1, text: expect.stringContaining("did not answer in time") });
      expect(text).not.toMatch(/password/i);
    }
  });

  test("that lack required settings are refused by setup, which prints all the lines to add and writes nothing", async () => {
    const { tokens } = await client.create({
      name: "shop",
      members: sites.map(({ name }) => ({ name })),
      primary: "db1",
      routers: [],
    });
    for (const { host, token } of tokens) writeFileSync(join(directory, `${host}.token`), token, { mode: 0o600 });
    await siteOf("db1").server.sql("CREATE TABLE shop.old (id INT) ENGINE=MyISAM");
    for (const site of sites) {
      const { status, text } = await saying(site, () => setupMain(wordsOf(site), APPLY, site.host));
      expect({ status, text }).toMatchObject({ status: 1 });
      expect(text).toContain("cannot be taken over as it is. Nothing was changed.");
      expect(text).toContain("binlog_format is MIXED");
      expect(text).toContain("shop.old");
      expect(text).toContain("[replicator]\n      password = PASSWORD");
      expect([site.host.configuration, site.host.state, site.host.units].filter((path) => existsSync(path))).toEqual(
        [],
      );
      await typeLines(site, text);
      mkdirSync(site.host.configuration);
      writeFileSync(join(site.host.configuration, "passwords"), "[replicator]\npassword = secret\n", { mode: 0o600 });
    }
    await siteOf("db1").server.sql("DROP TABLE shop.old");
    await write();
  });

  /** Types the commands that were shown, at the server of this host. */
  async function typeLines({ server }: Site, text: string): Promise<void> {
    const lines = text.split("\n").filter((line) => line.trim().startsWith("mariadb "));
    expect(lines.length).toBeGreaterThan(0);
    const here = `mariadb() { command mariadb --no-defaults --socket=${server.socket} "$@"; }`;
    await run("/bin/bash", ["-ec", [here, ...lines].join("\n")]);
  }

  test("are accepted by setup even if a delayed replica has not yet applied the creation of the replication account", async () => {
    const [primary, site] = [siteOf("db1"), siteOf("db3")];
    const delay = (seconds: number) =>
      site.server.sql("STOP SLAVE", `CHANGE MASTER TO master_delay = ${seconds}`, "START SLAVE");
    await delay(3_600);
    onTestFinished(async () => {
      await primary.server.sql("DROP USER late@'%'");
      await delay(0);
      const [{ position } = {}] = await primary.server.sql("SELECT @@gtid_binlog_pos AS position");
      for (const { server } of sites.slice(1)) await server.sql(`DO MASTER_GTID_WAIT('${String(position)}', 60)`);
    });
    await primary.server.sql("GRANT REPLICATION SLAVE ON *.* TO late@'%' IDENTIFIED BY 'secret'");
    const passwords = "[late]\npassword = secret\n[absent]\npassword = secret\n";
    appendFileSync(join(site.host.configuration, "passwords"), passwords);
    const plan = (replicationUser: string) =>
      saying(site, () => setupMain({ ...wordsOf(site), replicationUser }, { ...APPLY, apply: false }, site.host));
    expect(await plan("late")).toEqual({ status: 0, text: expect.stringContaining("a delay of 3600 s") });
    expect(await plan("absent")).toEqual({ status: 1, text: expect.stringContaining("cannot be taken over") });
  });

  test("are taken over while they serve", async () => {
    for (const site of sites) {
      const { status, text } = await saying(site, () => setupMain(wordsOf(site), APPLY, site.host));
      expect({ status, text }).toMatchObject({ status: 0 });
      await site.agent.start(text);
      // All these hosts are one machine: the next one must not choose the same port for its peer channel.
      await until(
        `the agent of ${site.name} listens`,
        PATIENCE,
        () => site.agent.log.includes("agent started") || notYet(site.agent.log),
      );
      await write();
    }
    expect((await untilOnline()).primary).toBe("db1");
    await write();
    const { units } = siteOf("db1").host;
    const paths = readdirSync(units).map((name) => join(units, name));
    expect(await run("systemd-analyze", ["verify", "--man=no", ...paths])).toEqual({ stdout: "", stderr: "" });
  });

  test("once taken over, start read-only, and only through their agent", async () => {
    for (const site of sites) {
      const { host, server } = site;
      expect(await saying(site, () => setupMain({}, APPLY, host))).toMatchObject({ status: 0 });
      const options = readFileSync(join(server.optionDirectory, "zz-interrex.cnf"), "utf8");
      for (const line of ["read-only = 1", "init-rpl-role = MASTER"]) expect(options).toContain(line);
    }
    const site = siteOf("db1");
    const again = await saying(site, () => setupMain({}, APPLY, site.host));
    expect(again.text).toContain("Everything is as it should be");
    const check = await run(process.execPath, [
      REX,
      "agent",
      "--config",
      join(site.host.configuration, "agent.toml"),
      "--check",
    ]);
    expect(check.stdout).not.toContain("FAIL");
    await write();
  });

  test("keep running, with the same guardian, while their agent is restarted", async () => {
    const { host, agent, server } = siteOf("db1");
    const guardian = () => readFileSync(join(host.state, "guardian.pid"), "utf8");
    const lives = [server.pid, guardian()];
    await agent.start();
    await untilOnline();
    expect([server.pid, guardian()]).toEqual(lives);
    await write();
  });

  test("fail over, and the old primary is restarted with its package's options", async () => {
    const { server } = siteOf("db1");
    process.kill(Number(server.pid), "SIGKILL");
    const { primary } = await untilStatus("a new primary", (status) =>
      status.primary === "db1" ? "it is db1" : status.primary === null ? "none" : null,
    );
    const [row] = await siteOf(String(primary)).server.sql("SELECT COUNT(*) AS count FROM shop.orders");
    expect(row?.["count"]).toBe(written);
    await untilStatus("db1 failed", ({ datasources }) => {
      const state = datasources.find(({ member }) => member === "db1")?.state;
      return state === "failed" || state === "shunned" ? null : `it is ${state}`;
    });
    await client.command("shop", { command: "datasource-recover", member: "db1" });
    await untilOnline();
    const [settings] = await server.sql("SELECT @@expire_logs_days AS days, @@read_only AS ro");
    expect(settings).toEqual({ days: 10, ro: 1 });
  });

  // Spec: TLS-8
  test("get a certificate, report the restart that it needs, and then replicate with verified TLS", async () => {
    // Setup itself skips this step for servers on loopback.
    for (const { host, server: packaged } of sites) {
      const server = MARIADB.at(host, packaged.dataDirectory)!;
      const found = { server, facts: await MARIADB.facts(host, server) };
      for (const change of await MARIADB.certify(host, found)) await change.apply();
      expect(await MARIADB.certify(host, found)).toEqual([]);
    }
    const listPending = ({ problems }: Status) => problems.filter(({ code }) => code === "restart-pending");
    await untilStatus("a restart is pending on all", (status) => {
      const text = JSON.stringify(listPending(status));
      return sites.every(({ name }) => text.includes(name)) && text.includes("ssl_cert") ? null : text;
    });
    await client.command("shop", { command: "restart", onlyPending: true });
    await untilStatus("all have restarted", (status) =>
      status.operation === null && listPending(status).length === 0 ? null : JSON.stringify(status.problems),
    );
    const { primary } = await untilOnline();
    for (const { server } of sites.filter(({ name }) => name !== primary))
      await expect
        .poll(() => server.sql("SHOW SLAVE STATUS"), { timeout: PATIENCE.deadlineMs })
        .toMatchObject([
          {
            Slave_IO_Running: "Yes",
            Master_SSL_Allowed: "Yes",
            Master_SSL_CA_File: expect.stringMatching(/upstream-ca/),
          },
        ]);
  });

  // Spec: SERVICE-1, SERVICE-3
  test("are stopped and started by Interrex's service commands, and stopping the primary first switches to a replica", async () => {
    const site = siteOf(String((await untilOnline()).primary));
    expect(await saying(site, () => serviceMain("stop", site.host))).toMatchObject({ status: 0 });
    expect(site.server.pid).toBeNull();
    const [last] = await client.operations("shop");
    expect(last).toMatchObject({ kind: "switch", state: "succeeded" });
    expect(await saying(site, () => serviceMain("start", site.host))).toMatchObject({ status: 0 });
    expect((await untilOnline()).primary).not.toBe(site.name);
  });

  // Spec: FOUND-12
  test("refuse `agent remove --purge` without --force while the coordinator is down", async () => {
    const { primary } = await untilOnline();
    const site = siteOf(primary === "db1" ? "db2" : "db1");
    await coordinator.kill();
    onTestFinished(() => coordinator.start());
    const purge = (isForced: boolean) =>
      saying(site, () => removeMain({ apply: false, json: false, isPurged: true, isForced }, site.host));
    expect(await purge(false)).toEqual({ status: 1, text: expect.stringContaining("add --force") });
    expect(await purge(true)).toEqual({ status: 0, text: expect.stringContaining("delete the agent's state") });
  });

  // Spec: FOUND-12
  test("return to their package's control after the agent's removal, keep running, and keep their roles at the next start", async () => {
    const primary = siteOf((await untilOnline()).primary ?? "");
    const replicas = sites.filter((site) => site !== primary);
    await client.command("shop", { command: "set-durability", durability: "async" });
    await until("asynchronous commits", PATIENCE, async () => {
      const { durability, operation } = await client.status("shop");
      return durability.mode === "async" && operation === null;
    });
    await client.command("shop", { command: "set-policy", policy: "maintenance" });
    for (const site of [...replicas, primary]) {
      const { host, server } = site;
      await until("the agent to hear of it", PATIENCE, () => {
        const { policy } = JSON.parse(readFileSync(join(host.state, "state.json"), "utf8")) as { policy: string };
        return policy === "maintenance" || notYet(policy);
      });
      const { pid } = server;
      const { status, text } = await saying(site, () => removeMain({ ...APPLY, isPurged: true }, host));
      expect({ status, text }).toMatchObject({ status: 0 });
      expect(server.pid).toBe(pid);
      expect(readdirSync(server.optionDirectory)).not.toContain("zz-interrex.cnf");
      expect(readdirSync(server.dataDirectory).filter((name) => name.startsWith("interrex."))).toEqual([]);
      expect(JSON.stringify(await server.sql("SHOW SLAVE STATUS"))).not.toContain("upstream-ca");
      // Spec: OPEN-13
      const grants = JSON.stringify(await server.sql("SHOW GRANTS FOR root@localhost"));
      expect(grants).toContain("ALL PRIVILEGES");
      expect(grants).not.toContain("interrex_exempt");
      expect(existsSync(join(host.configuration, "agent.toml"))).toBe(false);
    }
    await Promise.all(sites.map(({ server }) => server.stop()));
    await Promise.all(sites.map(({ server }) => server.start()));
    await primary.server.sql("INSERT INTO shop.orders VALUES (-1)");
    const state = `SELECT @@read_only + 0 AS ro, COUNT(*) AS n,
      (SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name = 'interrex') AS own FROM shop.orders WHERE id = -1`;
    for (const site of sites) {
      const wanted = [{ ro: Number(site !== primary), n: 1, own: 0 }];
      await expect.poll(() => site.server.sql(state), { timeout: PATIENCE.deadlineMs }).toEqual(wanted);
    }
  });

  test("are queried over their actual socket, and all missing settings are reported at once", async () => {
    const site = siteOf("db3");
    const { server } = site;
    await server.stop();
    rmSync(site.host.state, { recursive: true, force: true });
    // As Red Hat's package has both.
    server.socketName = "mysql.sock";
    server.writeOptions("70-other.cnf", [`socket = ${server.socket}`, "skip_log_bin"]);
    await server.start();
    const { status, text } = await saying(site, () => setupMain(wordsOf(site), APPLY, site.host));
    await server.stop();
    expect(status).toBe(1);
    expect(text).toContain("log_bin must be on");
    expect(text).not.toMatch(/ENOENT|let root in/);
  });
});
