/** The ways to one primary that are compared: straight, through Interrex's connector, HAProxy and pgbouncer. */
import { appendFileSync, chownSync, readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { OwnedChild } from "../../../support/harness/child.ts";
import { type RealCluster, ROUTER } from "../../../support/harness/cluster.ts";
import { RealHost } from "../../../support/harness/host.ts";
import { fixedPorts } from "../../../support/harness/ports.ts";
import { withSession } from "../../../support/harness/session.ts";
import type { Stage } from "../../../support/harness/stage.ts";
import { createToken } from "../../../support/harness/tokens.ts";
import { notYet, until } from "../../../support/harness/until.ts";
import { AUTHORITY, GOOD } from "../../../unit/agent/certificates.ts";

export type WayName =
  | "straight"
  | "connector"
  | "no threads"
  | "HAProxy"
  | "keep_sessions"
  | "no file"
  | "pgbouncer"
  | "other"
  | "other keep_sessions";

export interface Way {
  name: WayName;
  /** On 127.0.0.1. */
  port: number;
  /** The process between client and server; null on the straight way. */
  pid: number | null;
}

export interface Ways {
  /** The straight one is the first. */
  ways: Way[];
  /** How clients log in, in libpq's words. */
  login: string;
}

const KEEPER = "app2";
const OTHER = "app3";
const APP = { user: "app", password: "Wasser-und-Brot" };
const LISTENING = { deadlineMs: 10_000, everyMs: 20 };

/** Starts a dataservice, whose connector runs on a host of its own, and the other proxies beside it. */
export async function openWays(stage: Stage): Promise<Ways> {
  const { cluster, server, ways } = await openDataservice(stage);
  const [haproxy = 0, pgbouncer = 0] = await fixedPorts(2);
  const keeping = { keep_sessions: "true", password_file: passwordFile(cluster, "postgres:unused") };
  const trusting = { port: pgbouncer, server, user: "user=postgres", settings: ["auth_type = any"] };
  ways.push(
    { name: "no threads", ...(await startConnector(cluster, OTHER, { carrier_threads: "0" })) },
    { name: "HAProxy", port: haproxy, pid: await startHaproxy(cluster.directory, { port: haproxy, server }) },
    { name: "keep_sessions", ...(await startConnector(cluster, KEEPER, keeping)) },
    { name: "pgbouncer", port: pgbouncer, pid: await startPgbouncer(cluster.directory, trusting) },
  );
  return { ways, login: "user=postgres" };
}

/** This checkout's connectors beside those of another, whose entry is `rex`. */
export async function openWaysBeside(stage: Stage, rex: string): Promise<Ways> {
  const { cluster, ways } = await openDataservice(stage);
  const keeping = { keep_sessions: "true", password_file: passwordFile(cluster, "postgres:unused") };
  ways.push(
    { name: "other", ...(await startConnector(cluster, OTHER, {}, rex)) },
    { name: "keep_sessions", ...(await startConnector(cluster, KEEPER, keeping)) },
    { name: "other keep_sessions", ...(await startConnector(cluster, "app4", keeping, rex)) },
  );
  return { ways, login: "user=postgres" };
}

/**
 * With SCRAM, and with TLS on both sides of each proxy. All show one certificate, and the proxies verify the server's.
 * `rex` is the entry of another checkout, whose connector is added.
 */
export async function openEncryptedWays(stage: Stage, rex?: string): Promise<Ways> {
  const { members, account } = await stage.pristine();
  const write = (name: string, text: string): string => {
    const path = join(stage.tempdir, name);
    writeFileSync(path, text, { mode: 0o600 });
    if (account) chownSync(path, account.uid, account.gid);
    return path;
  };
  const [ca, cert, key] = [write("ca.pem", AUTHORITY), write("cert.pem", GOOD.cert), write("key.pem", GOOD.key)];
  for (const { dataDirectory } of members) {
    const settings = ["ssl = on", `ssl_cert_file = '${cert}'`, `ssl_key_file = '${key}'`];
    appendFileSync(join(dataDirectory, "postgresql.conf"), `${settings.join("\n")}\n`);
    const rules = join(dataDirectory, "pg_hba.conf");
    const own = `hostssl all ${APP.user} all scram-sha-256\nhost all ${APP.user} all reject`;
    writeFileSync(rules, `${own}\n${readFileSync(rules, "utf8")}`);
  }
  const { cluster, server, ways } = await openDataservice(stage);
  const users = write("users.txt", `"${APP.user}" "${await createAccount(server)}"\n`);
  const texts = { client_tls: "require", tls_cert_file: cert, tls_key_file: key, server_tls: "verify-full" };
  const quoted = Object.entries({ ...texts, server_ca_file: ca }).map(([name, text]) => [name, JSON.stringify(text)]);
  const keeping = { keep_sessions: "true", ...(Object.fromEntries(quoted) as Record<string, string>) };
  const file = { password_file: passwordFile(cluster, `${APP.user}:${APP.password}`) };
  const settings = [
    `auth_type = scram-sha-256\nauth_file = ${users}`,
    `client_tls_sslmode = require\nclient_tls_cert_file = ${cert}\nclient_tls_key_file = ${key}`,
    `server_tls_sslmode = verify-full\nserver_tls_ca_file = ${ca}`,
  ];
  const [port = 0] = await fixedPorts(1);
  ways.push(
    { name: "keep_sessions", ...(await startConnector(cluster, KEEPER, { ...keeping, ...file })) },
    { name: "no file", ...(await startConnector(cluster, OTHER, keeping)) },
    { name: "pgbouncer", port, pid: await startPgbouncer(cluster.directory, { port, server, user: "", settings }) },
  );
  if (rex)
    ways.push({
      name: "other keep_sessions",
      ...(await startConnector(cluster, "app4", { ...keeping, ...file }, rex)),
    });
  return { ways, login: `user=${APP.user} password=${APP.password} sslmode=require` };
}

/** `server` is the primary's port. */
async function openDataservice(stage: Stage): Promise<{ cluster: RealCluster; server: number; ways: Way[] }> {
  // The sessions of each way stay open while the others are measured.
  for (const { dataDirectory } of (await stage.pristine()).members) {
    appendFileSync(join(dataDirectory, "postgresql.conf"), "max_connections = 500\n");
  }
  // Nothing in the kernel is to judge the packets that are measured.
  const cluster = await stage.cluster({ leaseFirewall: "off", create: { routers: [ROUTER, KEEPER, OTHER, "app4"] } });
  const { primary } = await cluster.untilOnline();
  const server = cluster.host(primary ?? "").plan.server?.member.port;
  if (server === undefined) throw new Error(`${primary} has no server`);
  const ways: Way[] = [
    { name: "straight", port: server, pid: null },
    { name: "connector", port: cluster.connectorPort, pid: cluster.host(ROUTER).childPids("connector")[0] ?? null },
  ];
  return { cluster, server, ways };
}

/** Resolves with its SCRAM secret, with which pgbouncer need not derive a key at a login. */
function createAccount(port: number): Promise<string> {
  return withSession({ port, ...LISTENING }, async (client) => {
    await client.query("set password_encryption = 'scram-sha-256'");
    await client.query(`create role ${APP.user} superuser login password '${APP.password}'`);
    const sql = "select rolpassword from pg_authid where rolname = $1";
    return (await client.query<{ rolpassword: string }>(sql, [APP.user])).rows[0]?.rolpassword ?? "";
  });
}

/** Returns its path as agent.toml has it. */
function passwordFile({ directory }: RealCluster, account: string): string {
  const path = join(directory, "passwords");
  writeFileSync(path, `*:*:*:${account}\n`, { mode: 0o600 });
  return JSON.stringify(path);
}

/** The agent of one more host, whose connector has these keys. It ends with the stage. */
async function startConnector(
  cluster: RealCluster,
  name: string,
  more: Record<string, string>,
  rex?: string,
): Promise<Omit<Way, "name">> {
  const { plan } = cluster.host(ROUTER);
  const { url, adminToken } = cluster.coordinator;
  const { token } = await createToken(
    { url, adminToken, dataservice: plan.dataservice },
    { kind: "agent", host: name },
  );
  const [port = 0, readOnlyPort = 0] = await fixedPorts(2);
  const connector = plan.connector && { ...plan.connector, port, readOnlyPort, more };
  const host = new RealHost({
    ...plan,
    name,
    rex,
    token,
    connector,
    directory: join(cluster.directory, `${name}-agent`),
  });
  await host.startAgent();
  return until(`the connector of ${name} listens`, LISTENING, async () =>
    (await isListening(port))
      ? { port, pid: host.childPids("connector")[0] ?? host.agentPid }
      : notYet(`no connection at port ${port}`),
  );
}

interface Ports {
  port: number;
  server: number;
}

function startHaproxy(directory: string, { port, server }: Ports): Promise<number> {
  const config = `
defaults
    mode tcp
    timeout connect 1s
    timeout client 1m
    timeout server 1m
listen primary
    bind 127.0.0.1:${port}
    server primary 127.0.0.1:${server}
`;
  const file = join(directory, "haproxy.cfg");
  writeFileSync(file, config);
  return startProxy({ name: "HAProxy", command: "haproxy", args: ["-db", "-f", file], directory, port });
}

function startPgbouncer(
  directory: string,
  { port, server, user, settings }: Ports & { user: string; settings: string[] },
): Promise<number> {
  const config = `
[databases]
postgres = host=127.0.0.1 port=${server} ${user}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = ${port}
unix_socket_dir =
${settings.join("\n")}
pool_mode = session
default_pool_size = 80
max_client_conn = 200
`;
  const file = join(directory, "pgbouncer.ini");
  writeFileSync(file, config, { mode: 0o644 });
  // It refuses to run as root.
  const account = process.getuid?.() === 0 ? ["-u", "nobody"] : [];
  return startProxy({ name: "pgbouncer", command: "pgbouncer", args: [...account, file], directory, port });
}

/** Resolves with the process when that accepts connections. It ends with the stage. */
async function startProxy(proxy: {
  name: string;
  command: string;
  args: string[];
  directory: string;
  port: number;
}): Promise<number> {
  const { name, command, args, directory, port } = proxy;
  const child = await OwnedChild.start({
    name,
    command,
    args,
    cwd: directory,
    logFile: join(directory, `${name}.log`),
  });
  return until(`${name} listens`, LISTENING, async () => {
    if (!child.isRunning) throw new Error(`${name} ended (${await child.ended}):\n${child.logTail()}`);
    return (await isListening(port)) ? child.pid : notYet(`no connection at port ${port}`);
  });
}

function isListening(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(port, "127.0.0.1");
    socket.once("error", () => resolve(false));
    socket.once("connect", () => {
      socket.destroy();
      resolve(true);
    });
  });
}
