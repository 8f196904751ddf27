/** The lease firewall of a server that listens on more than its configured port. */
import { once } from "node:events";
import { appendFileSync, chmodSync, chownSync, mkdirSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { type Connection, createConnection } from "mysql2/promise";
import { pino } from "pino";
import { describe, expect, onTestFinished, test } from "vitest";
import { readBootId, readClocks } from "../../../agent/os/clocks.ts";
import { readConfig, type ServerConfig } from "../../../agent/config/config.ts";
import { checkFirewall, findFirewall } from "../../../agent/member/firewall/find.ts";
import { LeaseFirewall, removeFirewall } from "../../../agent/member/firewall/lease-firewall.ts";
import { firewallTable } from "../../../agent/member/firewall/ruleset.ts";
import type { Database } from "../../support/harness/database.ts";
import { CLIENT, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { removeDirectory } from "../../support/harness/postgres.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";

const LEASE_MS = 3_000;
/** A server that can answer does so sooner. */
const SILENCE_MS = 1_000;

const trial = await new LeaseFirewall({ table: "interrex_trial", port: 1 }, readClocks).probe();
const whyNot = trial.ok ? "" : ` (not here: ${trial.detail})`;

/** A stopped server, and the configuration of its agent. `others` are two free ports. */
async function prepare(database: Database) {
  const software = await createServers(database);
  const {
    directory,
    members: [member],
  } = software;
  const [{ port }, others] = [member, await fixedPorts(2)];
  const lines = [
    'dataservice = "ports"\nhost = "db1"\ncoordinator = "http://127.0.0.1:8790"\ntoken = "secret"',
    `state_directory = "${directory}"\n[server]\nengine = "${database.engine}"\nport = ${port}`,
    `data_directory = "${member.dataDirectory}"\nsocket_directory = "${member.socketDirectory}"`,
    `bin_directory = "${software.binDirectory}"\nlog_file = "server.log"`,
  ];
  writeFileSync(join(directory, "agent.toml"), lines.join("\n"), { mode: 0o600 });
  const config = readConfig(join(directory, "agent.toml"));
  onTestFinished(async () => {
    await removeFirewall(firewallTable({ ...config, port }));
    await database.stop(member, "immediate");
    await removeDirectory(directory);
  });
  const launch = async (options: string[]) => {
    appendFileSync(optionFilePath(member), `${options.join("\n")}\n`);
    await database.launch(member, software);
    await runAsAgent(member, "SET GLOBAL read_only = 0", `CREATE TABLE IF NOT EXISTS ${CLIENT}.kept (id INT)`);
  };
  const server = config.server as ServerConfig;
  const find = () => findFirewall(config, server, { lease: null, log: pino({ level: "silent" }) });
  return {
    member,
    account: software.account,
    directory,
    others,
    launch,
    find,
    check: () => checkFirewall(config, server),
  };
}

async function sessionAt(port = 0): Promise<Connection> {
  const session = await createConnection({ host: "127.0.0.1", port, user: CLIENT, database: CLIENT });
  session.on("error", () => {});
  onTestFinished(() => session.destroy());
  return session;
}

function write(session: Connection): Promise<string> {
  return session.query("INSERT INTO kept VALUES (1)").then(
    () => "acknowledged",
    () => "not acknowledged",
  );
}

function lease() {
  const held = { epoch: 1, ttlMs: LEASE_MS, base: readClocks(), bootId: readBootId(), hasLeaseDoor: true };
  return { kind: "lease", lease: held } as const;
}

// Spec: KERNEL-1, KERNEL-5
describe.skipIf(!trial.ok)(`every port of a server${whyNot}`, () => {
  test("once the lease expires, MariaDB acknowledges no write at an extra_port that was configured after its agent's start", async () => {
    const { member, others, launch, find, check } = await prepare(MARIADB);
    await launch([]);
    const { port: firewall, asFound } = await find();
    expect(asFound.isEnabled).toBe(true);
    expect(await firewall.set(lease())).toMatchObject({ ok: true });
    await MARIADB.stop(member, "immediate");
    await launch([`extra-port = ${others[0]}`, "extra-max-connections = 5"]);
    expect((await check()).found).toContain(`closes the server's ports ${member.port}, ${others[0]} when`);
    expect(await firewall.set({ kind: "endless" })).toMatchObject({ ok: true });
    const session = await sessionAt(others[0]);
    expect(await write(session)).toBe("acknowledged");
    // The second one extends the first.
    for (const each of [lease(), lease()]) expect(await firewall.set(each)).toMatchObject({ ok: true });
    await pause(LEASE_MS);
    expect(await Promise.race([write(session), pause(SILENCE_MS, "not acknowledged")])).toBe("not acknowledged");
    expect(await firewall.set({ kind: "none" })).toMatchObject({ ok: true });
    expect(await write(await sessionAt(others[0]))).toBe("acknowledged");
  });

  test("MySQL's admin_port and X protocol port are closed, and an X socket that others can reach is reported", async () => {
    const { member, account, directory, others, launch, find, check } = await prepare(MYSQL);
    const [admin, x = 0] = others;
    const sockets = join(directory, "x");
    mkdirSync(sockets, { mode: 0o755 });
    if (account) chownSync(sockets, account.uid, account.gid);
    const options = [
      "mysqlx = 1",
      `mysqlx-port = ${x}`,
      `mysqlx-socket = ${sockets}/x`,
      "mysqlx-bind-address = 127.0.0.1",
    ];
    await launch([...options, "admin-address = 127.0.0.1", `admin-port = ${admin}`]);
    await runAsAgent(member, `GRANT SERVICE_CONNECTION_ADMIN ON *.* TO ${CLIENT}`);
    expect((await find()).asFound.isEnabled).toBe(false);
    expect((await check()).found).toMatch(new RegExp(`^none, .* also listens on ${sockets}/x,`));

    chmodSync(sockets, 0o700);
    const { port: firewall, asFound } = await find();
    expect(asFound.isEnabled).toBe(true);
    const session = await sessionAt(admin);
    expect(await write(session)).toBe("acknowledged");
    expect(await firewall.set(lease())).toMatchObject({ ok: true });
    await pause(LEASE_MS);
    const client = connect(x, "127.0.0.1").on("error", () => {});
    onTestFinished(() => void client.destroy());
    const answers = [write(session), once(client, "connect").then(() => "connected")];
    expect(await Promise.race([...answers, pause(SILENCE_MS, "not acknowledged")])).toBe("not acknowledged");
  });
});
