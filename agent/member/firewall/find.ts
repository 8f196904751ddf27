/** Finds out whether this host can have a lease firewall, and in which firewall state the agent starts. */
import { readlinkSync, statSync } from "node:fs";
import { dirname, resolve } from "node:path";
import type { Logger } from "pino";
import { NO_LEASE_FIREWALL, type FirewallState, type HeldLease } from "#shared/core/member/state.ts";
import { readBootId, readClocks } from "../../os/clocks.ts";
import { ConfigError, type AgentConfig, type ServerConfig } from "../../config/config.ts";
import { socketAdmitsOnly } from "../../engine/postgres/files/socket-rules.ts";
import { tryFindServerProcess, serverProcesses } from "../../os/processes.ts";
import { LeaseFirewall, type FirewallPort } from "./lease-firewall.ts";
import { OtherPorts, unixListeners, tcpListeners } from "./listeners.ts";
import { FirewallRecord } from "./record.ts";
import { firewallTable } from "./ruleset.ts";
import { readSocketInodes } from "../../os/sockets.ts";
import {
  failing,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
  type ProblemWithRemedy,
} from "../../engine/requirements.ts";
import { getServerPaths, listSocketDirectories } from "../../engine/options.ts";

interface FoundFirewall {
  port: FirewallPort;
  /** The firewall state when the agent starts. It is unknown whether an earlier agent's rules are still installed. */
  asFound: FirewallState;
}

/**
 * Sets up the firewall of a server. `lease` is the one that the previous agent stored. Throws a ConfigError if a
 * firewall is required but impossible. Spec: KERNEL-3, KERNEL-5
 */
export async function findFirewall(
  config: AgentConfig,
  server: ServerConfig,
  { lease, log }: { lease: HeldLease | null; log: Logger },
): Promise<FoundFirewall> {
  const { firewall, obstacle, bypass, canWork } = await inspectFirewall(config, server);
  const why = obstacle ?? bypass;
  const isRequired = server.kernel_door === "require";
  if (why !== null && isRequired)
    throw new ConfigError([`server.kernel_door = "require": ${why.found}: ${why.remedy}`]);
  if (why !== null && server.kernel_door === "auto")
    log.warn(
      { why: `${why.found}: ${why.remedy}` },
      obstacle ? "no lease firewall: continuing without" : "the lease firewall covers only TCP",
    );
  const isEnabled = obstacle === null && server.kernel_door !== "off";
  if (isEnabled) firewall.keepReady();
  const found = { ...NO_LEASE_FIREWALL, isEnabled, isRequired, canBeBypassed: isEnabled && bypass !== null };
  // Without a record, as on a full disk, the stored lease is the only sign that rules were installed.
  const hadFirewall = lease !== null && lease.hasLeaseDoor && lease.bootId === readBootId();
  if (openRecord(config, server).mayBeInstalled ?? hadFirewall) {
    if (!canWork) log.error({ table: getTableName(config, server) }, LEFT_BEHIND);
    return { port: firewall, asFound: { ...found, requested: null, installed: null } };
  }
  // `requested: null` makes the agent set the rules anew. So if nft works, any leftover rules are removed, even though
  // no record mentions them.
  const requested = canWork ? null : NO_LEASE_FIREWALL.requested;
  return { port: firewall, asFound: { ...found, requested } };
}

const LEFT_BEHIND =
  "nft does not work, and the rules of an earlier agent may close the server's port: the server is not opened before they are removed";

export const FIREWALL: Requirement<AgentConfig> = {
  code: "lease-firewall",
  line: "lease firewall",
  must: "`nft` can close every way to the server when its lease ends, unless `kernel_door` is `off`",
  evaluate: (config) => (config.server ? checkFirewall(config, config.server) : []),
};

export async function checkFirewall(config: AgentConfig, server: ServerConfig): Promise<CheckFinding> {
  const table = `table inet ${getTableName(config, server)}`;
  if (server.kernel_door === "off") return passing("switched off by server.kernel_door");
  const { obstacle, bypass, ports } = await inspectFirewall(config, server);
  const why = obstacle ?? bypass;
  const closed = ports.length === 1 ? "port" : `ports ${ports.join(", ")}`;
  if (why === null) return passing(`${table} closes the server's ${closed} when the lease ends`);
  const without = "so a failover from a silent host waits for the fence (fence_ms)";
  const found = `${obstacle ? "none" : "only for TCP"}, ${without}: ${why.found}`;
  return (server.kernel_door === "auto" ? warning : failing)(found, why.remedy);
}

function openRecord(config: AgentConfig, server: ServerConfig): FirewallRecord {
  return new FirewallRecord(config.state_directory, getTableName(config, server));
}

function getTableName(config: AgentConfig, { port }: ServerConfig): string {
  return firewallTable({ ...config, port });
}

interface Inspection {
  firewall: LeaseFirewall;
  ports: number[];
  /** Whether rules can be installed at all. */
  canWork: boolean;
  /** Why rules would have no effect, or do harm. */
  obstacle: ProblemWithRemedy | null;
  /** How clients can reach the server without TCP. */
  bypass: ProblemWithRemedy | null;
}

/** Checks how far a lease firewall would protect this server. Spec: KERNEL-5 */
async function inspectFirewall(config: AgentConfig, server: ServerConfig): Promise<Inspection> {
  const target = { table: getTableName(config, server), port: server.port };
  const otherPorts = new OtherPorts(server.port, server.data_directory);
  const firewall = new LeaseFirewall(target, readClocks, openRecord(config, server), otherPorts);
  const ports = [server.port];
  const outcome = await firewall.probe();
  if (!outcome.ok) return { firewall, ports, obstacle: whyRefused(outcome), bypass: null, canWork: false };
  let obstacle = whyOtherNamespace(server);
  let bypass = whySocketOpen(server);
  try {
    ports.push(...otherPorts.current());
    bypass ??= whyOtherSocket(server);
  } catch (error) {
    const found = `what the server listens on cannot be seen (${String(error)})`;
    obstacle ??= { found, remedy: "run the agent as root" };
  }
  for (const port of ports) obstacle ??= whyShared(config, server, port);
  return { firewall, ports, obstacle, bypass, canWork: true };
}

function whyRefused({ code, detail }: { code: string; detail: string }): ProblemWithRemedy {
  switch (code) {
    case "nft-missing":
      return { found: `the program nft is not there (${detail})`, remedy: "install nftables" };
    case "nft-not-started":
      return {
        found: `the program nft cannot be started (${detail})`,
        remedy: "free the exhausted resource, or raise the agent's limit for it",
      };
    default:
      return {
        found: `the kernel takes no rules from this account (${detail})`,
        remedy: "run the agent as root or with CAP_NET_ADMIN",
      };
  }
}

/**
 * Returns a problem if other accounts can reach the server's Unix socket, which the firewall does not filter.
 * Spec: KERNEL-5
 */
function whySocketOpen(server: ServerConfig): ProblemWithRemedy | null {
  if (server.engine === "postgres" && socketAdmitsOnly(getServerPaths(server), server.user)) return null;
  return listSocketDirectories(server).reduce<ProblemWithRemedy | null>(
    (why, each) => why ?? whyOpen(each, server),
    null,
  );
}

function whyOpen(
  directory: string,
  { data_directory, socket_directory, watch_only }: ServerConfig,
): ProblemWithRemedy | null {
  const remedy =
    resolve(directory) === resolve(socket_directory)
      ? `\`rex agent setup ${watch_only ? "--take-over " : ""}--firewall --apply\` leaves the socket to administrators; or give the server's account a directory of mode 700`
      : `take it out of unix_socket_directories, or set kernel_door = "require": then the server listens in ${socket_directory} alone`;
  if (directory.startsWith("@")) return { found: `${directory} can be reached by others, who would bypass it`, remedy };
  try {
    const { uid, mode } = statSync(directory);
    if ((mode & 0o077) === 0 && uid === statSync(data_directory).uid) return null;
    return { found: `${directory} can be entered by others, who would bypass it`, remedy };
  } catch (error) {
    return {
      found: `${directory} cannot be read (${(error as NodeJS.ErrnoException).code})`,
      remedy: "create it with mode 700",
    };
  }
}

/**
 * Checks the server's other Unix sockets, such as that of MySQL's X protocol. PostgreSQL has none outside its socket
 * directories.
 */
function whyOtherSocket(server: ServerConfig): ProblemWithRemedy | null {
  if (server.engine === "postgres") return null;
  const open = unixListeners(server.data_directory).find(
    (path) => whyOpen(path.startsWith("@") ? path : dirname(resolve(server.data_directory, path)), server) !== null,
  );
  if (open === undefined) return null;
  return {
    found: `the server also listens on ${open}, where others would bypass it`,
    remedy: open.endsWith("/mysqlx.sock")
      ? "restart the server with `rex restart --rolling`: the agent starts it without the X protocol"
      : `move that socket to ${server.socket_directory}, or switch it off`,
  };
}

/**
 * Returns a problem if another program listens on the same port at another address. The rules close the port on every
 * address of the host, so that program would be cut off too. `kernel_door = "require"` accepts that. Spec: KERNEL-5
 */
function whyShared(
  { connector }: AgentConfig,
  { data_directory, kernel_door }: ServerConfig,
  port: number,
): ProblemWithRemedy | null {
  if (kernel_door === "require") return null;
  const isConnectors = connector?.port === port || connector?.read_only_port === port;
  if (!isConnectors && !isPortShared(port, data_directory)) return null;
  const who = isConnectors ? "the connector of this host listens" : "another program listens";
  return {
    found: `${who} on port ${port} at another address, and would lose its clients too`,
    remedy: "give the server a port of its own",
  };
}

/** Returns a problem if the server runs in another network namespace, where the rules have no effect. */
function whyOtherNamespace({ data_directory: directory }: ServerConfig): ProblemWithRemedy | null {
  const pid = tryFindServerProcess(directory);
  if (pid === null) return null;
  try {
    const [own, its] = ["self", pid].map((which) => readlinkSync(`/proc/${which}/ns/net`));
    return own === its
      ? null
      : { found: "the server runs in another network namespace", remedy: "run the agent in the server's namespace" };
  } catch (error) {
    return {
      found: `the server's network namespace cannot be seen (${(error as NodeJS.ErrnoException).code})`,
      remedy: "run the agent as root",
    };
  }
}

/** Whether another program listens on the same port. Returns false if that cannot be determined. */
export function isPortShared(port: number, dataDirectory: string): boolean {
  try {
    const listeners = tcpListeners().filter((listener) => listener.port === port);
    if (listeners.length === 0) return false;
    const pids = serverProcesses(dataDirectory);
    return listeners.some(({ inode }) => !pids.some((pid) => readSocketInodes(pid).has(inode)));
  } catch {
    return false;
  }
}
