/** The trial of docs/install/migrating.md beside Debian's repmgr: Interrex watches a failover by repmgrd, and then takes over. */
import { spawnSync } from "node:child_process";
import { appendFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client } from "pg";
import { expect, onTestFinished, test } from "vitest";
import { isAlive, serverProcesses, signal } from "../../../agent/os/processes.ts";
import { pause } from "../../../agent/os/wait.ts";
import { setupMain } from "../../../agent/tools/setup/main.ts";
import { OwnedChild } from "../../support/harness/child.ts";
import { RealCoordinator } from "../../support/harness/coordinator.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { ACCOUNT } from "../mariadb/packaged.ts";
import { PlainPostgres } from "../setup/plain-postgres.ts";
import { until } from "../../support/harness/until.ts";
import { NAMES } from "./cases.ts";
import { Operator, untilRows, WAIT } from "./operator.ts";
import { postgresServer, put, type Server } from "./servers.ts";

const BIN = "/usr/lib/postgresql/15/bin";
const REPMGR = join(BIN, "repmgr");
const CAN_RUN = process.getuid?.() === 0 && existsSync(REPMGR);

/** A server as repmgr's manual sets it up. Its name there is not its member's. */
class RepmgrNode extends PlainPostgres {
  readonly configuration = join(this.home, "repmgr.conf");
  readonly conninfo = `host=127.0.0.1 port=${this.port} user=repmgr dbname=repmgr passfile=${this.home}/pgpass`;

  configure(id: number): void {
    const lines = [
      `node_id=${id}`,
      `node_name='node${id}'`,
      `conninfo='${this.conninfo} connect_timeout=10'`,
      `data_directory='${this.data}'`,
      `pg_bindir='${BIN}'`,
      `passfile='${this.home}/pgpass'`,
      `pg_ctl_options='-l ${this.home}/log'`,
      "use_replication_slots=yes",
      "failover=automatic",
      `priority=${110 - 10 * id}`,
      `promote_command='${REPMGR} standby promote -f ${this.configuration}'`,
      `follow_command='${REPMGR} standby follow -f ${this.configuration} --upstream-node-id=%n'`,
      "reconnect_attempts=3",
      "reconnect_interval=2",
    ];
    put(this.configuration, `${lines.join("\n")}\n`);
    put(join(this.home, "pgpass"), "*:*:*:repmgr:secret\n");
  }

  repmgr(...args: string[]): Promise<string> {
    return this.run("repmgr", "-f", this.configuration, ...args);
  }

  startDaemon(): Promise<OwnedChild> {
    const account = [`--reuid=${ACCOUNT.uid}`, `--regid=${ACCOUNT.gid}`, "--clear-groups"];
    const daemon = [join(BIN, "repmgrd"), "--config-file", this.configuration, "--daemonize=false", "--no-pid-file"];
    const place = { cwd: this.home, env: { PATH: "/usr/bin:/bin" }, logFile: join(this.home, "repmgrd.log") };
    return OwnedChild.start({ name: "repmgrd", command: "setpriv", args: [...account, ...daemon], ...place });
  }
}

async function makeNodes(directory: string): Promise<RepmgrNode[]> {
  const ports = await fixedPorts(NAMES.length);
  const nodes = NAMES.map((name, index) => new RepmgrNode(join(directory, name), BIN, ports[index] ?? 0));
  for (const [index, node] of nodes.entries()) node.configure(index + 1);
  const [first, ...others] = nodes as [RepmgrNode, ...RepmgrNode[]];
  await first.initialise("shared_preload_libraries = 'repmgr'", "wal_log_hints = on", "wal_keep_size = 256MB");
  await first.start();
  await first.sql("CREATE ROLE repmgr LOGIN SUPERUSER PASSWORD 'secret'", "CREATE DATABASE repmgr OWNER repmgr");
  await first.sql("CREATE ROLE app LOGIN PASSWORD 'app'", "CREATE TABLE orders (id int)", "GRANT ALL ON orders TO app");
  await first.repmgr("primary", "register");
  for (const node of others) {
    await node.repmgr("standby", "clone", "--fast-checkpoint", "-d", first.conninfo);
    appendFileSync(
      join(node.data, "postgresql.conf"),
      `port = ${node.port}\nunix_socket_directories = '${node.home}'\n`,
    );
    await node.start();
    await node.repmgr("standby", "register", "--wait-sync=60");
  }
  return nodes;
}

/** Writes on one session for as long as that works, and then looks for the server that accepts writes. */
class Application {
  readonly acknowledged: number[] = [];
  /** How many sessions have failed after they had written. */
  interruptions = 0;
  readonly #ended: Promise<void>;
  #isStopped = false;
  #lastId = 0;

  constructor(ports: number[]) {
    this.#ended = (async () => {
      while (!this.#isStopped) for (const port of ports) await this.#writeAt(port);
    })();
  }

  async untilWriting(): Promise<void> {
    const before = this.acknowledged.length;
    await until("more commits", { deadlineMs: WAIT.deadlineMs }, () => this.acknowledged.length > before + 3);
  }

  stop(): Promise<void> {
    this.#isStopped = true;
    return this.#ended;
  }

  async #writeAt(port: number): Promise<void> {
    const client = new Client({ host: "127.0.0.1", port, user: "app", password: "app", database: "postgres" });
    const before = this.acknowledged.length;
    try {
      await client.on("error", () => {}).connect();
      while (!this.#isStopped) {
        await client.query("INSERT INTO orders VALUES ($1)", [++this.#lastId]);
        this.acknowledged.push(this.#lastId);
        await pause(50);
      }
    } catch {
      if (this.acknowledged.length > before) this.interruptions += 1;
      await pause(100);
    } finally {
      await client.end();
    }
  }
}

async function trial(): Promise<void> {
  const directory = makeTempdir();
  const coordinator = await RealCoordinator.start(join(directory, "coordinator"));
  onTestFinished(async () => {
    await coordinator.end();
    expect(await clearDirectory(directory, { files: [], segments: [] })).toEqual([]);
  });
  const nodes = await makeNodes(directory);
  const [node1, node2, node3] = nodes as [RepmgrNode, RepmgrNode, RepmgrNode];
  const servers = NAMES.map((name, index) => postgresServer(nodes[index] ?? node1, name));
  const [db1, db2, db3] = servers as [Server, Server, Server];
  const operator = new Operator({ keepsDurability: false, waiting: [] }, servers, coordinator);
  const application = new Application(nodes.map(({ port }) => port));
  onTestFinished(async () => {
    for (const agent of operator.agents.values()) await agent.end();
    await application.stop();
  });
  const daemons = await Promise.all(nodes.map((node) => node.startDaemon()));
  const crash = ({ dataDirectory }: Server) =>
    signal(Number.parseInt(readFileSync(join(dataDirectory, "postmaster.pid"), "utf8"), 10), "SIGQUIT");

  const lines = join(directory, "lines");
  writeFileSync(lines, await operator.type("create shop --watch --members db1,db2,db3 --join"));
  for (const server of servers) {
    const { name: host, dataDirectory } = server;
    await operator.setUp(server, { join: lines, host, dataDirectory, address: "127.0.0.1" });
  }
  await operator.untilPrimary("db1");
  await application.untilWriting();
  expect(application.interruptions).toBe(0);

  // repmgrd fails over, and Interrex only records that.
  crash(db1);
  const { primary } = await operator.until("repmgr's failover", (now) => ![null, "db1"].includes(now.primary));
  const [successor, other, promoted] = primary === "db2" ? [db2, db3, node2] : [db3, db2, node3];
  await application.untilWriting();
  const sinceFailover = application.acknowledged.length;
  const events = await operator.type("events --kind watch --format text");
  expect(events).toMatch(
    /db1 was found stopped.* was seen as the new primary after .*Interrex would have chosen db[23]/,
  );
  await until("the exit of db1", () => serverProcesses(db1.dataDirectory).length === 0);
  // repmgr rewinds only a server that was stopped in good order.
  const recovery = spawnSync(join(BIN, "postgres"), ["--single", "-D", node1.data, "postgres"], {
    ...ACCOUNT,
    cwd: node1.home,
    timeout: WAIT.deadlineMs,
  });
  expect(recovery.status).toBe(0);
  await node1.repmgr("node", "rejoin", "-d", promoted.conninfo, "--force-rewind", "--config-files=postgresql.conf");
  await operator.untilPrimary(successor.name);

  const refusal = { status: 1, stderr: expect.stringContaining("repmgr") as string };
  expect(await operator.rex("adopt --yes")).toMatchObject(refusal);
  for (const server of servers) {
    let text = "";
    const print = (more: string) => void (text += more);
    const host = { ...server.host, write: print, writeError: print };
    expect(await setupMain({ isTakenOver: true }, { apply: true, json: false }, host)).not.toBe(0);
    const { pid } = daemons[servers.indexOf(server)] as OwnedChild;
    expect(text).toContain(`\`kill ${pid}\``);
    signal(pid, "SIGTERM");
    await until("the exit of repmgrd", () => !isAlive(pid));
  }
  for (const server of [successor, other, db1]) await operator.setUp(server, { isTakenOver: true });
  await operator.until("hosts that are ready", ({ watch }) => watch?.lacks.length === 0);
  await operator.type("adopt --yes");
  await operator.untilPrimary(successor.name);
  await application.untilWriting();
  expect(application.interruptions).toBe(1);
  expect(await operator.type("validate")).toContain("ready for a failover");

  await operator.type("switch to db1");
  await operator.untilPrimary("db1");
  for (const server of servers)
    await untilRows(server, "SELECT slot_name FROM pg_replication_slots WHERE slot_name NOT LIKE 'interrex%'", []);
  await application.untilWriting();
  crash(db1);
  const last = await operator.until("Interrex's failover", (now) => ![null, "db1"].includes(now.primary));
  await application.untilWriting();
  await application.stop();
  const rows = await (last.primary === "db2" ? db2 : db3).sql("SELECT id FROM orders");
  expect(application.acknowledged.slice(sinceFailover).filter((id) => !rows.includes(String(id)))).toEqual([]);
}

// Spec: TRIAL-3, FOUND-13, FOUND-14
test.skipIf(!CAN_RUN)(
  "Interrex only observes a failover by repmgrd, and then takes over the servers (skipped without root and repmgr)",
  trial,
  400_000,
);
