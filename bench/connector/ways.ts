/** The ways to one primary that are compared: straight, through Interrex's connector, HAProxy and pgbouncer. */
import { appendFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { OwnedChild } from "../../harness/child.ts";
import { type RealCluster, ROUTER } from "../../harness/cluster.ts";
import { RealHost } from "../../harness/host.ts";
import { fixedPorts } from "../../harness/ports.ts";
import type { Stage } from "../../harness/stage.ts";
import { createToken } from "../../harness/tokens.ts";
import { until } from "../../harness/until.ts";

export const WAYS = ["straight", "connector", "no threads", "HAProxy", "keep_sessions", "pgbouncer"] as const;
export type WayName = (typeof WAYS)[number];

export interface Way {
  name: WayName;
  /** On 127.0.0.1. */
  port: number;
  /** The process between client and server; null on the straight way. */
  pid: number | null;
}

const KEEPER = "app2";
const UNTHREADED = "app3";
const LISTENING = { deadlineMs: 10_000, everyMs: 20 };

/** Starts a dataservice, whose connector runs in the agent of a host of its own, and the other proxies beside it. */
export async function openWays(stage: Stage): Promise<Way[]> {
  // The sessions of each way stay open while the others are measured.
  for (const { dataDirectory } of (await stage.pristine()).members) {
    appendFileSync(join(dataDirectory, "postgresql.conf"), "max_connections = 500\n");
  }
  // Nothing in the kernel is to judge the packets that are measured.
  const cluster = await stage.cluster({ leaseFirewall: "off", create: { routers: [ROUTER, KEEPER, UNTHREADED] } });
  const { primary } = await cluster.untilOnline();
  const server = cluster.host(primary ?? "").plan.server?.member.port;
  if (server === undefined) throw new Error(`${primary} has no server`);
  const [haproxy = 0, pgbouncer = 0] = await fixedPorts(2);
  const passwords = join(cluster.directory, "passwords");
  writeFileSync(passwords, "*:*:*:postgres:unused\n", { mode: 0o600 });
  const keeping = { keep_sessions: "true", password_file: JSON.stringify(passwords) };
  return [
    { name: "straight", port: server, pid: null },
    { name: "connector", port: cluster.connectorPort, pid: cluster.host(ROUTER).agentPid },
    { name: "no threads", ...(await startConnector(cluster, UNTHREADED, { carrier_threads: "0" })) },
    { name: "HAProxy", port: haproxy, pid: await startHaproxy(cluster.directory, { port: haproxy, server }) },
    { name: "keep_sessions", ...(await startConnector(cluster, KEEPER, keeping)) },
    { name: "pgbouncer", port: pgbouncer, pid: await startPgbouncer(cluster.directory, { port: pgbouncer, server }) },
  ];
}

/** The agent of one more host, whose connector has these keys. It ends with the stage. */
async function startConnector(
  cluster: RealCluster,
  name: string,
  more: Record<string, string>,
): Promise<Omit<Way, "name">> {
  const { plan } = cluster.host(ROUTER);
  const { url, adminToken } = cluster.coordinator;
  const { token } = await createToken(
    { url, adminToken, dataservice: plan.dataservice },
    { kind: "agent", host: name },
  );
  const [port = 0, readOnlyPort = 0] = await fixedPorts(2);
  const connector = plan.connector && { ...plan.connector, port, readOnlyPort, more };
  const host = new RealHost({ ...plan, name, token, connector, directory: join(cluster.directory, `${name}-agent`) });
  await host.startAgent();
  return until(`the connector of ${name} listens`, LISTENING, async () =>
    (await isListening(port)) ? { found: { port, pid: host.agentPid } } : { missing: `no connection at port ${port}` },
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

function startPgbouncer(directory: string, { port, server }: Ports): Promise<number> {
  const config = `
[databases]
postgres = host=127.0.0.1 port=${server} user=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = ${port}
unix_socket_dir =
auth_type = any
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
    return (await isListening(port)) ? { found: child.pid } : { missing: `no connection at port ${port}` };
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
