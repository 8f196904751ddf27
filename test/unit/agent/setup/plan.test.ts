/** The whole way on a host of Red Hat's: what is done, in which order, and what is said. */
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readFileSync,
  statSync,
  writeFileSync,
  renameSync,
  symlinkSync,
} from "node:fs";
import { once } from "node:events";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { parse } from "smol-toml";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { freshDurable } from "#shared/core/member/state.ts";
import { OTHER_MANAGER } from "../../../../agent/engine/postgres/check/managers.ts";
import { failing, toEngineCheck } from "../../../../agent/engine/requirements.ts";
import { lockState } from "../../../../agent/os/lock.ts";
import { lockHost } from "../../../../agent/tools/setup/host-lock.ts";
import { removeMain, setupMain } from "../../../../agent/tools/setup/main.ts";
import { setupCoordinatorMain } from "../../../../selfhost/main.ts";
import { StateFile } from "../../../../agent/member/state/state-file.ts";
import { fixedPorts } from "../../../support/harness/ports.ts";
import { fileHost, layOutRedHat, type FileHost } from "./fixtures.ts";

const APPLY = { apply: true, json: false };

let host: FileHost;

beforeEach(() => {
  host = fileHost(
    {
      "systemctl is-enabled": "disabled\n",
      "systemctl is-active": "inactive\n",
      systemctl: "",
      id: "postgres\n",
      getent: "postgres:x:26:26::/var/lib/pgsql:/bin/bash\n",
    },
    {
      hasSystemd: true,
      check: async () => [
        toEngineCheck({ code: "wal-level", line: "wal_level" }, failing("minimal", "set it to replica")),
      ],
    },
  );
  layOutRedHat(host);
  host.put("token", "rex_agent_alpha_1_2\n");
});

afterEach(() => host.remove());

function words(more: object = {}) {
  return {
    dataservice: "alpha",
    host: "db1",
    coordinator: "https://interrex.example.com",
    tokenFile: join(host.root, "token"),
    address: "10.0.0.11",
    ...more,
  };
}

/** Elsewhere MariaDB gets a certificate, which only root can install. */
const ON_LOOPBACK = { address: "127.0.0.1" };

const said = () => host.said.splice(0).join("");
const commands = () => host.ran.splice(0).filter((line) => /^systemctl (?!is-)/.test(line));
const fileOf = (name: string) => join(host.configuration, name);

/** What an agent of a founded dataservice remembers. */
function found(identity = { dataservice: "alpha", host: "db1" }): void {
  mkdirSync(host.state, { recursive: true });
  new StateFile(host.state).write({ ...freshDurable(identity, "incarnation"), founded: true }, true);
}

describe("a first setup", () => {
  test("prints the remaining tasks, and changes nothing without --apply", async () => {
    expect(await setupMain(words(), { ...APPLY, apply: false }, host)).toBe(0);
    const text = said();
    expect(text).toContain("PostgreSQL /var/lib/pgsql/15/data is down.");
    expect(text).toContain("wal_level: minimal:\n      set it to replica");
    expect(text).toContain("Nothing was changed.");
    expect(existsSync(host.configuration)).toBe(false);
    expect(commands()).toEqual([]);
  });

  // Spec: PROVISION-1
  test("accepts an empty data directory, and does not demand a running server", async () => {
    const data = "/var/lib/pgsql/new";
    mkdirSync(join(host.root, data), { recursive: true });
    expect(await setupMain(words({ dataDirectory: data, host: "db4" }), APPLY, host)).toBe(0);
    expect(said()).not.toContain("must run");
    expect(readFileSync(fileOf("agent.toml"), "utf8")).toMatch(
      /data_directory = "\/var\/lib\/pgsql\/new"[^]*bin_directory = "\/usr\/pgsql-15\/bin"/,
    );
  });

  test("starts the agent, but lets the server's own systemd unit start the server until the dataservice is bootstrapped", async () => {
    expect(await setupMain(words({ rebuild: "clone" }), APPLY, host)).toBe(0);
    const asked = commands();
    expect(asked).toContain("systemctl start interrex-agent.service");
    expect(asked).toContain("systemctl enable --now interrex-takeover.path");
    expect(existsSync(join(host.units, "postgresql-15.service.d"))).toBe(false);
    const text = readFileSync(fileOf("agent.toml"), "utf8");
    expect(text).toContain('rebuild = "clone"');
    // The agent's own copies tablespaces, too.
    expect(text).not.toContain("clone_command");
    expect(text).toContain('replication_user = "streamer"');
    expect(["agent.toml", "token", "before.json"].map((name) => statSync(fileOf(name)).mode & 0o777)).toEqual([
      0o600, 0o600, 0o600,
    ]);
  });

  test("makes the agent take over starting the server from systemd, if the dataservice is bootstrapped while setup runs", async () => {
    const again = "systemctl restart --no-block interrex-takeover.service";
    const working = host.run;
    host.run = async (program, args) => {
      if (args.join(" ") === "start interrex-agent.service") found();
      return working(program, args);
    };
    expect(await setupMain(words(), APPLY, host)).toBe(0);
    const asked = commands();
    expect(asked.indexOf(again)).toBeGreaterThan(asked.indexOf("systemctl enable --now interrex-takeover.path"));
    expect(await setupMain({}, APPLY, host)).toBe(0);
    expect(commands()).not.toContain(again);
  });

  test("is refused while another failover manager, such as Patroni, controls the server", async () => {
    host.check = async () => [toEngineCheck(OTHER_MANAGER, failing("Patroni manages this server, and runs", "end it"))];
    // What will be needed can be seen while the other one still guards the server.
    expect(await setupMain(words(), { ...APPLY, apply: false }, host)).toBe(0);
    expect(said()).toMatch(/To be done:[^]*Left to you:[^]*Patroni/);
    commands();
    expect(await setupMain(words(), APPLY, host)).toBe(1);
    expect(said()).toMatch(/cannot be taken over as it is. Nothing was changed.\n.*Patroni.*\n +end it/);
    expect(existsSync(host.configuration)).toBe(false);
    expect(commands()).toEqual([]);
  });

  test("lists all missing options at once", async () => {
    expect(await setupMain({ tokenFile: join(host.root, "token") }, APPLY, host)).toBe(1);
    expect(said()).toMatch(/--dataservice.*\n.*--host.*\n.*--coordinator/);
    expect(existsSync(host.configuration)).toBe(false);
  });

  test.each([
    ["two tokens", "rex_agent_alpha_1_2\nrex_agent_alpha_3_4\n", "holds no token, or more than one"],
    ["nothing", "", "holds no token"],
  ])("refuses a token file with %s, without showing its content", async (_, content, why) => {
    writeFileSync(join(host.root, "token"), content);
    expect(await setupMain(words(), APPLY, host)).toBe(1);
    const text = said();
    expect(text).toContain(why);
    expect(text).not.toContain("rex_agent_alpha");
  });

  test("does not start an agent beside one that was started by hand", async () => {
    mkdirSync(host.state, { recursive: true });
    expect(lockState(host.state, "agent")).toBe(true);
    expect(await setupMain(words(), APPLY, host)).toBe(1);
    expect(said()).toContain(`kill ${process.pid}`);
    expect(existsSync(host.configuration)).toBe(false);
  });

  test("extracts the token from a token file that also contains the message printed when the token was created", async () => {
    host.put("token", "Token a1 created. It is shown this once:\nrex_agent_alpha_1_2\n");
    expect(await setupMain(words(), APPLY, host)).toBe(0);
    expect(readFileSync(fileOf("token"), "utf8")).toBe("rex_agent_alpha_1_2\n");
  });

  test("warns if accounts other than root can change the rex program that root would run", async () => {
    host.put("shared/rex.mjs", "");
    chmodSync(join(host.root, "shared"), 0o777);
    host.rex = join(host.root, "shared", "rex.mjs");
    expect(await setupMain(words(), { ...APPLY, apply: false }, host)).toBe(0);
    // The outermost such directory is named. An ordinary user owns the host's root, too.
    const named = statSync(host.root).uid === 0 ? join(host.root, "shared") : host.root;
    expect(said()).toContain(`${named} can be changed by accounts other than root`);
  });

  test("refuses a state directory that belongs to another host", async () => {
    found({ dataservice: "alpha", host: "db2" });
    expect(await setupMain(words(), APPLY, host)).toBe(1);
    expect(said()).toContain("holds the agent state of 'db2' in 'alpha'");
  });
});

describe("setup and removal on a host of a bootstrapped dataservice", () => {
  beforeEach(async () => {
    await setupMain(words(), APPLY, host);
    found();
    said();
    commands();
  });

  test("setup without options enables the agent's unit first, and makes the server's systemd unit start and stop the server through the agent", async () => {
    expect(await setupMain({}, APPLY, host)).toBe(0);
    const asked = commands();
    const dropIn = readFileSync(join(host.units, "postgresql-15.service.d/zz-interrex.conf"), "utf8");
    expect(dropIn).toContain("ExecStop=\nExecStop=+/bin/sh /bin/sh agent service stop\n");
    expect(asked.indexOf("systemctl enable interrex-agent.service")).toBeLessThan(
      asked.indexOf("systemctl start --no-block postgresql-15.service"),
    );
    expect(existsSync(join(host.units, "interrex-takeover.path"))).toBe(false);
  });

  test("setup unmasks a server unit that an earlier version masked, but only after systemd has loaded the unit's drop-in", async () => {
    host.run = withAnswer(host.run, "systemctl is-enabled postgresql-15.service", "masked\n");
    expect(await setupMain({}, APPLY, host)).toBe(0);
    expect(said()).toMatch(/zz-interrex.conf[^]*daemon-reload[^]*unmask and enable postgresql-15.service/);
  });

  test("a removal enables the server's systemd unit again if an earlier version's setup disabled it", async () => {
    writeFileSync(fileOf("before.json"), JSON.stringify({ unit: "postgresql-15.service", wasEnabled: true }));
    expect(await removeMain(APPLY, host)).toBe(0);
    expect(commands()).toContain("systemctl enable postgresql-15.service");
  });

  test("new options change agent.toml, and the plan lists the changed keys", async () => {
    expect(await setupMain({ address: "db1.example.com", connectorPort: 6432 }, { ...APPLY, apply: false }, host)).toBe(
      0,
    );
    const text = said();
    expect(text).toContain('server.host: "10.0.0.11" becomes "db1.example.com"');
    expect(text).toContain("connector.port: (unset) becomes 6432");
  });

  test("setup refuses an address that the host does not have, and changes nothing", async () => {
    expect(await setupMain({ address: "192.0.2.1" }, APPLY, host)).toBe(1);
    expect(said()).toContain("this host does not have that address. Nothing was changed.");
  });

  test("the plan warns that a restart of the agent cuts the sessions through its connector", async () => {
    const run = host.run;
    host.run = async (program, args) =>
      args[0] === "is-active" ? { status: 0, stdout: "active\n", stderr: "" } : run(program, args);
    await setupMain({ address: "db1.example.com" }, { ...APPLY, apply: false }, host);
    expect(said()).toContain("restart interrex-agent.service: the server and its sessions continue");
    await setupMain({ connectorPort: 6432 }, { ...APPLY, apply: false }, host);
    expect(said()).toContain("the server continues, but sessions through this host's connector are cut");
  });

  test("--keep-sessions needs a connector, and sets its password file", async () => {
    const [keepSessions, shown] = ["/etc/interrex/applications", { ...APPLY, apply: false }];
    expect(await setupMain({ keepSessions }, shown, host)).toBe(1);
    expect(said()).toContain("--keep-sessions is for a connector: give --connector-port, too");
    expect(await setupMain({ keepSessions, connectorPort: 6432 }, shown, host)).toBe(0);
    const text = said();
    expect(text).toContain("connector.keep_sessions: (unset) becomes true");
    expect(text).toContain(`connector.password_file: (unset) becomes "${keepSessions}"`);
    expect(text).not.toContain("connector.client_tls");
    expect(text).toContain("rex agent setup --client-tls terminate");
  });

  test("--keep-sessions without a password file makes the connector terminate TLS, and setup warns that clients must trust the new CA", async () => {
    expect(await setupMain({ keepSessions: true, connectorPort: 6432 }, { ...APPLY, apply: false }, host)).toBe(0);
    const text = said();
    expect(text).toContain("connector.keep_sessions: (unset) becomes true");
    expect(text).toContain('connector.client_tls: (unset) becomes "terminate"');
    expect(text).not.toContain("connector.password_file");
    expect(text).toContain("fail until they trust the dataservice's CA: `rex router ca` prints it");
  });

  test("the monitoring port listens on the server's address", async () => {
    expect(await setupMain({ monitoringPort: 8008 }, { ...APPLY, apply: false }, host)).toBe(0);
    const text = said();
    expect(text).toContain('monitoring.host: (unset) becomes "10.0.0.11"');
    expect(text).toContain("monitoring.port: (unset) becomes 8008");
  });

  test("setup can change the port on which the agent listens for other agents", async () => {
    expect(await setupMain({ peerPort: 17_433 }, { ...APPLY, apply: false }, host)).toBe(0);
    expect(said()).toMatch(/peer.port: \d+ becomes 17433/);
  });

  test("setup refuses to change to another server of the host", async () => {
    host.put("/data/15/PG_VERSION", "15\n");
    host.put("/data/15/postmaster.opts", "/usr/pgsql-15/bin/postgres -D /data/15\n");
    expect(await setupMain({ dataDirectory: "/data/15" }, APPLY, host)).toBe(1);
    expect(said()).toContain("`rex agent remove` first");
  });

  test("a trailing slash in data_directory does not count as a different server", async () => {
    const path = fileOf("agent.toml");
    writeFileSync(path, readFileSync(path, "utf8").replace('/15/data"', '/15/data/"'));
    expect(await setupMain({}, { ...APPLY, apply: false }, host)).toBe(0);
    expect(said()).not.toContain("data_directory");
  });

  test("relative paths in agent.toml are checked as the agent resolves them", async () => {
    const path = fileOf("agent.toml");
    const server = { log_file: "pg.log", password_file: "pgpass", keep_directory: "kept", socket_directory: "run" };
    const text = readFileSync(path, "utf8").replaceAll(/^(?:log_file|password_file|socket_directory) = .*\n/gm, "");
    const lines = Object.entries(server).map(([key, value]) => `${key} = "${value}"\n`);
    writeFileSync(path, text.replace("[server]\n", `[server]\n${lines.join("")}`));
    let tried = {};
    host.check = async (file) => {
      tried = parse(readFileSync(file, "utf8"));
      return [];
    };
    expect(await setupMain({}, { ...APPLY, apply: false }, host)).toBe(0);
    const placed = Object.entries(server).map(([key, value]) => [key, fileOf(value)]);
    expect(tried).toMatchObject({ server: Object.fromEntries(placed) });
  });

  test("setup installs a disabled backup timer if a backup tool is configured, and a removal deletes it", async () => {
    const path = fileOf("agent.toml");
    const keys = 'backup_tool = "pgbackrest"\nbackup_stanza = "alpha"\n';
    writeFileSync(path, readFileSync(path, "utf8").replace("[server]\n", `[server]\n${keys}`));
    expect(await setupMain({}, APPLY, host)).toBe(0);
    expect(readFileSync(join(host.units, "interrex-backup.service"), "utf8")).toContain(`${host.state}/backup-due`);
    expect(commands()).not.toContain("systemctl enable interrex-backup.timer");
    expect(await removeMain(APPLY, host)).toBe(0);
    expect(commands()).toContain("systemctl disable --now interrex-backup.timer");
    expect(existsSync(join(host.units, "interrex-backup.timer"))).toBe(false);
  });

  test("a removal restores the server's unit and deletes the agent's configuration", async () => {
    host.run = withAnswer(host.run, "systemctl is-enabled postgresql-15.service", "masked\n");
    expect(await removeMain(APPLY, host)).toBe(0);
    expect(commands()).toContain("systemctl unmask postgresql-15.service");
    expect(existsSync(fileOf("agent.toml"))).toBe(false);
    expect(said()).toContain(`rm -r ${host.state}`);
    expect(await removeMain(APPLY, host)).toBe(0);
    expect(said()).toContain("No agent is set up on this host");
  });
});

describe("setup on a host with Debian's MariaDB package", () => {
  const DATA = "/var/lib/mysql";

  beforeEach(() => {
    host.remove();
    host = fileHost({ id: "mysql\n", getent: "mysql:x:100:101::/nonexistent:/bin/false\n", systemctl: "" });
    host.put("token", "rex_agent_alpha_1_2\n");
    host.put("/usr/sbin/mariadbd", "");
    host.put("/usr/lib/systemd/system/mariadb.service", "[Service]\nExecStart=/usr/sbin/mariadbd\n");
  });

  test("fails if the server is stopped, and tells the operator to start it", async () => {
    host.put(`${DATA}/mysql/db.frm`, "");
    expect(await setupMain(words(), APPLY, host)).toBe(1);
    expect(said()).toContain("systemctl start mariadb.service");
    expect(existsSync(host.configuration)).toBe(false);
  });

  // Spec: PROVISION-1
  test("accepts an empty data directory, and configures the engine as mariadb", async () => {
    mkdirSync(join(host.root, DATA), { recursive: true });
    expect(await setupMain(words({ dataDirectory: DATA, ...ON_LOOPBACK }), APPLY, host)).toBe(0);
    expect(readFileSync(fileOf("agent.toml"), "utf8")).toMatch(/engine = "mariadb"/);
  });

  test("asks for --engine if the data directory is empty and PostgreSQL is also installed", async () => {
    host.put("/usr/lib/postgresql/15/bin/postgres", "");
    mkdirSync(join(host.root, "/srv/data"), { recursive: true });
    expect(await setupMain(words({ dataDirectory: "/srv/data" }), APPLY, host)).toBe(1);
    expect(said()).toContain("--engine mariadb");
  });

  test("configures the connector with the MySQL protocol", async () => {
    expect(await setupMain(words({ connectorPort: 3307, engine: "mariadb" }), APPLY, host)).toBe(0);
    expect(readFileSync(fileOf("agent.toml"), "utf8")).toMatch(/\[connector\][^]*protocol = "mysql"/);
  });
});

describe("setup on a host with MySQL's packages", () => {
  const DATA = "/var/lib/mysql";
  const units = () => join(host.root, "usr/lib/systemd/system");

  function layOut(unit: string, defaults = ""): void {
    host.remove();
    const account = { id: "mysql\n", getent: "mysql:x:100:101::/nonexistent:/bin/false\n" };
    host = fileHost({ ...account, systemctl: "", "/usr/sbin/mysqld --print-defaults": defaults });
    host.put("token", "rex_agent_alpha_1_2\n");
    host.put("/usr/sbin/mysqld", "");
    host.put(`/usr/lib/systemd/system/${unit}`, "[Service]\nExecStart=/usr/sbin/mysqld\n");
    mkdirSync(join(host.root, DATA), { recursive: true });
  }

  test("fails if the server is stopped, and tells the operator to start mysqld.service, not its alias", async () => {
    layOut("mysqld.service");
    symlinkSync("mysqld.service", join(units(), "mysql.service"));
    for (const name of ["mysql.ibd", "mysql/general_log.CSV"]) host.put(`${DATA}/${name}`, "");
    expect(await setupMain(words(), APPLY, host)).toBe(1);
    expect(said()).toMatch(/MySQL .* cannot be taken over[^]*systemctl start mysqld\.service/);
  });

  test("writes the socket name of the rpm packages into agent.toml", async () => {
    layOut("mysqld.service", `--datadir=${DATA} --socket=${DATA}/mysql.sock`);
    expect(await setupMain(words(), APPLY, host)).toBe(0);
    expect(readFileSync(fileOf("agent.toml"), "utf8")).toMatch(/engine = "mysql"[^]*socket_name = "mysql.sock"/);
  });

  test("detects MariaDB if mysqld and mysql.service are links to MariaDB's program and unit", async () => {
    layOut("mariadb.service");
    renameSync(join(host.root, "usr/sbin/mysqld"), join(host.root, "usr/sbin/mariadbd"));
    symlinkSync("mariadbd", join(host.root, "usr/sbin/mysqld"));
    symlinkSync("mariadb.service", join(units(), "mysql.service"));
    expect(await setupMain(words({ dataDirectory: DATA, ...ON_LOOPBACK }), APPLY, host)).toBe(0);
    expect(readFileSync(fileOf("agent.toml"), "utf8")).toMatch(/engine = "mariadb"/);
  });
});

test("an interrupted setup continues on the next run", async () => {
  const working = host.run;
  host.run = async (program, args) =>
    args[0] === "enable" ? { status: 1, stdout: "", stderr: "no bus" } : working(program, args);
  expect(await setupMain(words(), APPLY, host)).toBe(1);
  expect(said()).toContain("systemctl enable interrex-agent.service: no bus");
  host.run = working;
  expect(await setupMain(words(), APPLY, host)).toBe(0);
  expect(commands()).toContain("systemctl start interrex-agent.service");
});

describe("a coordinator's setup", () => {
  const WORDS = { port: 8790, host: "::1" };
  const USUAL = { port: 1, host: "127.0.0.1" };
  let coordinator: Server;

  /** Answers from its unit's start on. */
  beforeEach(async () => {
    coordinator = createServer((_, response) => response.end("{}"));
    [WORDS.port = 0] = await fixedPorts(1);
    const working = host.run;
    host.run = async (program, args) => {
      if (args[0] === "restart") await once(coordinator.listen(WORDS.port, WORDS.host), "listening");
      return working(program, args);
    };
  });

  afterEach(() => coordinator.close());

  test("fails if the coordinator does not answer, and says where to look", async () => {
    coordinator.removeAllListeners("request").on("request", (_, response) => response.destroy());
    const why = `no coordinator answers at http://[::1]:${WORDS.port}: journalctl --unit interrex-coordinator.service`;
    expect(await setupCoordinatorMain({ typed: WORDS, usual: USUAL }, APPLY, host)).toBe(1);
    expect(said()).toContain(why);
    coordinator.close();
    host.run = withAnswer(host.run, "systemctl is-enabled interrex-coordinator.service", "enabled\n");
    host.run = withAnswer(host.run, "systemctl is-active interrex-coordinator.service", "active\n");
    expect(await setupCoordinatorMain({ typed: WORDS, usual: USUAL }, APPLY, host)).toBe(1);
    expect(said()).toContain(why);
  });

  test("fails if another program has the port", async () => {
    await once(coordinator.listen(WORDS.port, WORDS.host), "listening");
    expect(await setupCoordinatorMain({ typed: WORDS, usual: USUAL }, APPLY, host)).toBe(1);
    expect(said()).toContain("EADDRINUSE");
    expect(commands()).toEqual([]);
  });

  test("enables the coordinator's systemd unit, and changes nothing when it is run again", async () => {
    expect(await setupCoordinatorMain({ typed: WORDS, usual: USUAL }, APPLY, host)).toBe(0);
    expect(commands()).toContain("systemctl enable interrex-coordinator.service");
    host.run = withAnswer(host.run, "systemctl is-enabled interrex-coordinator.service", "enabled\n");
    host.run = withAnswer(host.run, "systemctl is-active interrex-coordinator.service", "active\n");
    said();
    // Its agents know where it is: that stays as it is until somebody names another address.
    expect(await setupCoordinatorMain({ typed: {}, usual: USUAL }, APPLY, host)).toBe(0);
    expect(said()).toContain("Everything is as it should be");
    const unit = join(host.units, "interrex-coordinator.service");
    const before = readFileSync(unit, "utf8");
    const other = createServer();
    await once(other.listen(0, WORDS.host), "listening");
    const taken = (other.address() as AddressInfo).port;
    expect(await setupCoordinatorMain({ typed: { port: taken }, usual: USUAL }, APPLY, host)).toBe(1);
    expect(said()).toContain("EADDRINUSE");
    expect(readFileSync(unit, "utf8")).toBe(before);
    other.close();
    // Its own port is no obstacle, also under another name of the address.
    const elsewhere = { typed: { host: "0:0:0:0:0:0:0:1" }, usual: USUAL };
    expect(await setupCoordinatorMain(elsewhere, { ...APPLY, apply: false }, host)).toBe(0);
  });

  test("fails if the coordinator's account could not read the rex program", async () => {
    mkdirSync(join(host.root, "private"), { mode: 0o700 });
    Object.assign(host, { rex: join(host.root, "private", "rex.mjs") });
    writeFileSync(host.rex, "", { mode: 0o644 });
    expect(await setupCoordinatorMain({ typed: WORDS, usual: USUAL }, APPLY, host)).toBe(1);
    expect(said()).toContain(`other accounts cannot read ${join(host.root, "private")}`);
  });
});

describe("while another setup or removal is running on the host", () => {
  test("setup waits for the other command to end before it plans its own changes", async () => {
    host.startTimeoutMs = 30_000;
    host.hasSystemd = false;
    const statuses = await Promise.all([setupMain(words(), APPLY, host), setupMain(words(), APPLY, host)]);
    expect(statuses).toEqual([0, 0]);
    const text = said();
    expect(text).toContain(`another setup or removal runs on this host (process ${process.pid}): waiting`);
    expect(text.split(`write ${fileOf("agent.toml")}`)).toHaveLength(2);
  });

  test("setup and removal with --apply time out and change nothing, but setup without --apply still works", async () => {
    const unlock = await lockHost(host);
    expect([await setupMain(words(), APPLY, host), await removeMain(APPLY, host)]).toEqual([1, 1]);
    expect(said()).toContain("Nothing was changed. Run this command again when that has ended.");
    expect(existsSync(host.configuration)).toBe(false);
    expect(await setupMain(words(), { ...APPLY, apply: false }, host)).toBe(0);
    unlock();
    expect(await setupMain(words(), APPLY, host)).toBe(0);
  });
});

test("an unreadable data directory is not mistaken for an empty one", async () => {
  // Root reads whatever the mode says, so the error comes from a link to itself.
  symlinkSync("loop", join(host.root, "loop"));
  expect(await setupMain(words({ dataDirectory: "/loop" }), APPLY, host)).toBe(1);
  expect(said()).toContain("/loop cannot be read (ELOOP), so it may hold data");
});

test("setup refuses to run without root", async () => {
  host.isRoot = false;
  expect(await setupMain(words(), APPLY, host)).toBe(1);
  expect(said()).toContain("run it as root");
});

function withAnswer(run: FileHost["run"], line: string, stdout: string): FileHost["run"] {
  return async (program, args) =>
    [program, ...args].join(" ") === line ? { status: 0, stdout, stderr: "" } : run(program, args);
}
