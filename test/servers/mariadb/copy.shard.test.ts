/**
 * Copies without a command of the operator's: the primary's agent sends them over the peer channel. The dataservice is not
 * bootstrapped here, and those who ask are no agents.
 * Spec: PEER-5
 */
import { mkdirSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { execFileSync } from "node:child_process";
import { dirname, join } from "node:path";
import { PassThrough } from "node:stream";
import { createConnection } from "mysql2/promise";
import { pino } from "pino";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import { type AgentConfig, readConfig } from "../../../agent/config/config.ts";
import { engineForCopy } from "../../../agent/tools/setup/engine-for-copy.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { type Engine, UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { makeCopySource } from "../../../agent/engine/registry.ts";
import { PeerChannel } from "../../../agent/member/peer/channel.ts";
import { fetchCopy } from "../../../agent/member/peer/copy.ts";
import { lockData, unlockData } from "../../../agent/os/lock.ts";
import { agentConfig } from "../../support/harness/agent-config.ts";
import { AGENT, MARIADB, REPLICATOR } from "../../support/harness/mariadb.ts";
import { type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { KILL, OK, STEP_MS } from "../binlog/pair.ts";

const KEY = "the key of alpha";
const PASSWORD = "of the replicas";
const ROWS = 20_000;
const log = pino({ level: "silent" });

interface Host {
  member: RealMember;
  config: AgentConfig;
  engine: Engine;
}

let directory: string;
let channel: PeerChannel;
let view: HostView;
let db1: Host;
let db2: Host;
let db3: Host;

async function sql({ member }: Host, ...statements: string[]): Promise<unknown> {
  const login = { user: AGENT, password: "of the agent" };
  const connection = await createConnection({ socketPath: getSocketPath(member), ...login }).catch(() =>
    createConnection({ socketPath: getSocketPath(member), user: AGENT }),
  );
  try {
    let rows: unknown;
    for (const statement of statements) [rows] = await connection.query(statement);
    return rows;
  } finally {
    connection.destroy();
  }
}

beforeAll(async () => {
  const servers = await createServers(MARIADB, { count: 3 });
  const { account, binDirectory, members } = servers;
  ({ directory } = servers);
  const passwords = join(directory, "passwords");
  writeFileSync(passwords, "", { mode: 0o600 });
  writeFileSync(join(directory, "token"), "rex_agent_alpha_000000000000_secret", { mode: 0o600 });
  const configs = members.map((member) => {
    const more = { rebuild: "refuse", password_file: passwords };
    const server = { database: MARIADB, member, binDirectory, account, more };
    const about = { dataservice: "alpha", directory, coordinatorUrl: "http://127.0.0.1:1", token: "", connector: null };
    const path = join(directory, `${member.name}.toml`);
    const text = agentConfig({ ...about, name: member.name, server });
    writeFileSync(path, text.replace(/^clone_command.*\n/m, ""), { mode: 0o600 });
    return readConfig(path);
  });
  const copySource = await makeCopySource(configs[0]!.server!, "db1", log);
  channel = await PeerChannel.open({
    self: "db1",
    host: "127.0.0.1",
    port: 0,
    onNudge() {},
    onFailure() {},
    copySource,
  });
  channel.learn({ peers: [], peerKey: KEY });
  const server = { host: members[0].host, port: members[0].port };
  const primary = { member: "db1", role: "primary", server, agent: channel.endpoint } as const;
  view = { host: "db2", isMember: true, wallMs: 0, durability: "async", peerKey: KEY, members: [primary] };
  const hosts = configs.map(async (config, index) => {
    return {
      member: members[index]!,
      config,
      engine: await engineForCopy(config, () => Promise.resolve({ ...view, host: config.host }), log),
    };
  });
  [db1, db2, db3] = (await Promise.all(hosts)) as [Host, Host, Host];
  for (const { member } of [db2, db3])
    for (const name of readdirSync(member.dataDirectory)) rmSync(join(member.dataDirectory, name), { recursive: true });
  await MARIADB.launch(db1.member, { binDirectory, account });
  await sql(
    db1,
    "SET GLOBAL read_only = 0",
    "USE app",
    `CREATE TABLE wide ENGINE=InnoDB AS SELECT seq, REPEAT('x', 500) AS filler FROM seq_1_to_${ROWS}`,
    `ALTER USER ${REPLICATOR}@'%' IDENTIFIED BY '${PASSWORD}'`,
    `ALTER USER ${AGENT}@localhost IDENTIFIED BY 'of the agent'`,
  );
  writeFileSync(passwords, `[${REPLICATOR}]\npassword = ${PASSWORD}\n[${AGENT}]\npassword = of the agent\n`);
});

afterEach(() => void vi.unstubAllEnvs());

afterAll(async () => {
  await channel.close();
  for (const { engine } of [db1, db2, db3]) {
    await engine.fence(KILL);
    await engine.close();
  }
  await removeDirectory(directory);
});

function ask(password: string, signal = AbortSignal.timeout(STEP_MS)): Promise<void> {
  const peer = { from: "app1", to: "db1", endpoint: channel.endpoint, key: KEY };
  return fetchCopy(peer, { password, into: new PassThrough().resume(), signal, onWait() {}, onBytes() {} });
}

const copiesOf = ({ member }: Host) =>
  readdirSync(dirname(member.dataDirectory)).filter((name) => /\.clone-/.test(name));

test.each(["", "a guess"])(
  "an agent refuses to send a clone to a caller that has the agents' key but a wrong replication password ('%s')",
  async (password) => {
    await expect(ask(password)).rejects.toThrow("gives no copy: the replication account's password differs");
  },
);

test("provisioning and --check both report a missing mariadb-backup, and name the host that lacks it", async () => {
  const copies = async () => (await db2.engine.check()).find(({ name }) => name === "copies");
  expect(await copies()).toMatchObject({ level: "ok" });
  const path = join(directory, "bin");
  mkdirSync(path);
  symlinkSync(execFileSync("/bin/sh", ["-c", "command -v flock"], { encoding: "utf8" }).trim(), join(path, "flock"));
  vi.stubEnv("PATH", path);
  expect(await copies()).toMatchObject({
    level: "warning",
    found: expect.stringContaining("mariadb-backup is missing"),
  });
  await expect(ask(PASSWORD)).rejects.toThrow("mariadb-backup is missing on 'db1'");
  expect(await db2.engine.provision(db1.engine.endpoint, STEP_MS)).toMatchObject({
    code: "clone-failed",
    detail: expect.stringContaining("mariadb-backup is missing on 'db2'"),
  });
});

test.runIf(process.getuid?.() === 0)(
  "an agent that logs in as root through the Unix socket can be the source of a clone",
  async () => {
    await sql(
      db1,
      "SET sql_log_bin = 0",
      "ALTER USER root@localhost IDENTIFIED VIA unix_socket",
      "CREATE USER nobody@localhost IDENTIFIED VIA unix_socket",
      "GRANT RELOAD, PROCESS, LOCK TABLES, BINLOG MONITOR ON *.* TO nobody@localhost",
    );
    const source = await makeCopySource({ ...db1.config.server!, user: "root" }, "db1", log);
    let bytes = 0;
    const into = new PassThrough().on("data", (chunk: Buffer) => (bytes += chunk.length));
    await source?.write("db2", into, AbortSignal.timeout(STEP_MS));
    expect(bytes).toBeGreaterThan(ROWS * 500);
  },
);

test("a cancelled clone leaves nothing behind", async () => {
  const copying = { ...UNWATCHED_COPY, onProgress: () => db2.engine.cancelCopy() };
  expect(await db2.engine.provision(db1.engine.endpoint, STEP_MS, copying)).toMatchObject({ code: "called-off" });
  expect([...copiesOf(db2), ...readdirSync(db2.member.dataDirectory)]).toEqual([]);
});

test("a clone starts although the peer key was rotated after setup first read it", async ({ onTestFinished }) => {
  const useKey = (peerKey: string): void => {
    channel.learn({ peers: [], peerKey });
    view = { ...view, peerKey };
  };
  useKey("the next key of alpha");
  onTestFinished(() => useKey(KEY));
  const onProgress = vi.fn(() => db2.engine.cancelCopy());
  const result = await db2.engine.provision(db1.engine.endpoint, STEP_MS, { ...UNWATCHED_COPY, onProgress });
  expect(result).toMatchObject({ code: "called-off" });
  expect(onProgress).toHaveBeenCalled();
});

test("a clone fails with the error of mariadb-backup if that fails midway", async () => {
  const stream = new PassThrough();
  const peer = { from: "db2", to: "db1", endpoint: channel.endpoint, key: KEY };
  const begun = new Promise((resolve) => stream.once("readable", resolve));
  const signal = AbortSignal.timeout(STEP_MS);
  const fetched = fetchCopy(peer, { password: PASSWORD, into: stream, signal, onWait() {}, onBytes() {} });
  fetched.catch(() => {});
  await begun;
  // Nothing is read meanwhile, so the backup cannot end.
  const others = `SELECT id FROM information_schema.processlist WHERE user = '${AGENT}' AND id <> CONNECTION_ID()`;
  for (const { id } of (await sql(db1, others)) as { id: number }[]) await sql(db1, `KILL ${id}`).catch(() => {});
  stream.resume();
  await expect(fetched).rejects.toThrow(`the copy has failed on 'db1': mariadb-backup as ${AGENT}`);
  expect(stream.writableEnded).toBe(false);
});

test("two empty hosts that clone the primary at the same time both become replicas with every row", async () => {
  const progress: CopyProgress[] = [];
  const copying = { ...UNWATCHED_COPY, onProgress: (each: CopyProgress) => progress.push(each) };
  const copies = [db2, db3].map(({ engine }) => engine.provision(db1.engine.endpoint, STEP_MS, copying));
  expect(await Promise.all(copies)).toEqual([db2, db3].map(() => ({ ok: true, detail: "mariadb-backup" })));
  expect(progress[0]?.totalBytes).toBeGreaterThan(ROWS * 500);
  await sql(db1, "INSERT INTO app.wide VALUES (0, 'after the copy')");
  for (const host of [db2, db3]) {
    expect(await host.engine.start(STEP_MS)).toEqual(OK);
    expect(await host.engine.follow(db1.engine.endpoint, STEP_MS)).toEqual(OK);
    const rows = () => sql(host, "SELECT COUNT(*) AS n FROM app.wide");
    await expect.poll(rows, { timeout: STEP_MS }).toEqual([{ n: ROWS + 1 }]);
  }
  await db2.engine.close();
  expect(lockData(db2.member.dataDirectory)).toBe(true);
  unlockData();
});
