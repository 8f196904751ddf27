/**
 * Chooses the values of `agent.toml`: from the command line, or else from the existing file, or else from what is
 * detected on the host.
 */
import { join } from "node:path";
import { getServerUnit } from "./changes.ts";
import type { FoundAddress } from "./address.ts";
import type { ConfigValues, ConfigTable, ConfigValue } from "./config-text.ts";
import { findSessionFlag, applySessionFlags } from "./connector-tls.ts";
import { tokenFile, type Host } from "./host.ts";
import { inherit } from "./inherit.ts";
import { replaceAddress } from "./new-address.ts";
import type { FoundServer, SetupOptions } from "./server.ts";
import { getSoftware } from "./software.ts";
import { SetupError } from "../../os/file-changes.ts";

/** The port on which the agents talk to each other, unless another one is chosen. */
const PEER_PORT = 7432;
/** No database server uses this port by default. */
const SPARE_PORT = 6432;

interface Sources {
  options: SetupOptions;
  /** The values of the existing file; null without one. */
  configured: ConfigValues | null;
  found: FoundServer | null;
  addresses: FoundAddress[];
  /** Ports on which other processes listen. */
  taken: Set<number>;
}

/** Throws a SetupError that lists all the values that the operator must supply. */
export function chooseValues(host: Host, { options, configured, found, addresses, taken }: Sources): ConfigValues {
  const inherited = configured === null && options.legacy ? inherit(host, options.legacy).values : null;
  const { token: _, ca_file: caBefore, ...kept } = (configured ?? inherited)?.top ?? {};
  const caFile = options.caFile === undefined ? caBefore : options.caFile;
  const top: ConfigTable = {
    ...getRequiredValues(options, kept),
    token_file: tokenFile(host),
    ...(caFile && { ca_file: caFile }),
    state_directory: kept["state_directory"] ?? host.state,
    // An existing agent keeps its log format, because programs may be parsing its log.
    ...(configured === null && (host.hasSystemd || host.container) && { log_format: "text" }),
  };
  const named = (options.address ?? configured?.tables["server"]?.["host"]) as string | undefined;
  const address = found === null ? named : (named ?? onlyAddress(addresses));
  const before = replaceAddress((configured ?? inherited)?.tables ?? {}, address);
  const tables: Record<string, ConfigTable> = { ...before };
  if (found === null) delete tables["server"];
  else {
    const server = serverTable(host, found, String(address), options.rebuild);
    tables["server"] = {
      ...server,
      ...keepOperatorKeys(dropWatchOnlyKeys(before["server"], options), server),
      ...keysFromOptions(options),
      ...options.serverKeys,
    };
    tables["peer"] = before["peer"] ?? { port: firstFree(PEER_PORT, taken) };
  }
  if (options.peerPort !== undefined) {
    tables["peer"] = { ...tables["peer"], port: options.peerPort };
    assertPortsFree(tables["peer"], { before: before["peer"], taken, what: "--peer-port" });
  }
  const connector = connectorTable(options, before["connector"]);
  assertPortsFree(connector, { before: before["connector"], taken, what: "the connector" });
  if (connector) tables["connector"] = connector;
  const monitoring = monitoringTable(options, before["monitoring"], tables["server"]?.["host"] ?? address);
  assertPortsFree(monitoring, { before: before["monitoring"], taken, what: "monitoring" });
  if (monitoring) tables["monitoring"] = monitoring;
  // A container listens on all addresses, because its address changes at each start and it is reached through published
  // ports.
  for (const name of host.container ? ["peer", "connector", "monitoring"] : []) {
    if (tables[name] && !configured?.tables[name]) tables[name] = { ...tables[name], host: "0.0.0.0" };
  }
  return { top: { ...top, ...remainingKeys(kept, top) }, tables };
}

const REQUIRED_OPTIONS = {
  dataservice: "--dataservice: its name, as `rex create` was given it",
  host: "--host: this host's name in it",
  coordinator: "--coordinator: the coordinator's address, https://...",
} as const;

function getRequiredValues(options: SetupOptions, kept: ConfigTable): ConfigTable {
  const keys = Object.keys(REQUIRED_OPTIONS) as (keyof typeof REQUIRED_OPTIONS)[];
  const values = keys.map((key) => [key, options[key] ?? kept[key]] as const);
  const missing = values.filter(([, value]) => value === undefined).map(([key]) => `  ${REQUIRED_OPTIONS[key]}`);
  if (missing.length > 0)
    throw new SetupError(["setup cannot detect these values on this host: give --join, or", ...missing]);
  return Object.fromEntries(values) as ConfigTable;
}

function onlyAddress(addresses: FoundAddress[]): string {
  const [only, ...more] = addresses;
  if (only && more.length === 0) return only.address;
  const choices = addresses.map(({ address }) => `  --address ${address}`);
  const why = only
    ? "this host has several addresses: name the one that other hosts connect to"
    : "this host has no address that others could reach: give --address";
  throw new SetupError([why, ...choices]);
}

function serverTable(host: Host, found: FoundServer, address: string, rebuild = "refuse"): ConfigTable {
  const { server, facts } = found;
  const { binDirectory, dataDirectory } = server;
  const { title, values } = getSoftware(server);
  if (binDirectory === null) {
    throw new SetupError([
      `which version of ${title} runs ${dataDirectory} cannot be seen: start it once, then try again`,
    ]);
  }
  const { passwordFile, replicationUser } = facts;
  const unit = getServerUnit(host, server);
  // The units of MariaDB and MySQL send the server's output to the journal, so it stays there.
  const isJournal = unit !== null && server.engine !== "postgres";
  return {
    ...values(found),
    data_directory: dataDirectory,
    ...(facts.configFile !== null && { config_file: facts.configFile }),
    bin_directory: binDirectory,
    socket_directory: facts.socketDirectory,
    ...(facts.socketName !== undefined && { socket_name: facts.socketName }),
    host: address,
    port: facts.port,
    ...(replicationUser !== null && { replication_user: replicationUser.name }),
    ...(passwordFile !== null && { password_file: passwordFile }),
    run_as: facts.account.name,
    ...(unit !== null && { unit }),
    ...(!isJournal && { log_file: server.logFile ?? join(host.state, `${title.toLowerCase()}.log`) }),
    rebuild,
  };
}

/** These keys always follow what is detected on the server. Everything else in the file is the operator's choice. */
const DETECTED_KEYS = new Set(["config_file", "bin_directory", "port"]);

function keepOperatorKeys(before: ConfigTable | undefined, found: ConfigTable): ConfigTable {
  const entries = Object.entries(before ?? {});
  return Object.fromEntries(entries.filter(([key]) => !DETECTED_KEYS.has(key) || found[key] === undefined));
}

/**
 * These keys are dropped when a watch-only agent begins to manage its server, because it then uses different database
 * accounts.
 */
const WATCH_ONLY_KEYS = new Set(["watch_only", "user", "replication_user", "password_file"]);

function dropWatchOnlyKeys(before: ConfigTable | undefined, { isTakenOver }: SetupOptions): ConfigTable | undefined {
  if (isTakenOver !== true || before?.["watch_only"] !== true) return before;
  return Object.fromEntries(Object.entries(before).filter(([key]) => !WATCH_ONLY_KEYS.has(key)));
}

/** Returns the keys given on the command line, which override those in the file. */
function keysFromOptions({
  address,
  rebuild,
  replicationUser,
  passwordFile,
  streamTag,
  watchUser,
}: SetupOptions): ConfigTable {
  const values = {
    host: address,
    rebuild,
    replication_user: replicationUser,
    password_file: passwordFile,
    stream_tag: streamTag,
    user: watchUser,
  };
  return Object.fromEntries(
    Object.entries(values).filter((entry): entry is [string, string] => entry[1] !== undefined),
  );
}

function connectorTable(options: SetupOptions, before: ConfigTable | undefined): ConfigTable | null {
  const { connectorPort, readOnlyPort, engine } = options;
  const flag = findSessionFlag(options);
  if (connectorPort === undefined && readOnlyPort === undefined && flag === undefined) return before ?? null;
  const port = connectorPort ?? before?.["port"];
  if (port === undefined) {
    const what =
      readOnlyPort === undefined ? `${flag} is for a connector` : "--read-only-port is the second port of a connector";
    throw new SetupError([`${what}: give --connector-port, too`]);
  }
  const table = {
    host: "127.0.0.1",
    ...before,
    port,
    ...(readOnlyPort !== undefined && { read_only_port: readOnlyPort }),
    ...(engine !== undefined && engine !== "postgres" && { protocol: "mysql" }),
  };
  return applySessionFlags(table, options);
}

/** Monitoring listens on the address that clients use, because load balancers and Prometheus run on other hosts. */
function monitoringTable(
  { monitoringPort: port }: SetupOptions,
  before: ConfigTable | undefined,
  host: ConfigValue = "127.0.0.1",
): ConfigTable | null {
  return port === undefined ? (before ?? null) : { host, ...before, port };
}

function firstFree(port: number, taken: Set<number>): number {
  return taken.has(port) ? firstFree(port + 1, taken) : port;
}

/**
 * Throws if a newly chosen port is in use. Before the bootstrap, an agent that cannot listen does not start. Unchanged
 * ports are not checked, because the agent itself listens on them.
 */
function assertPortsFree(
  wanted: ConfigTable | null,
  { before, taken, what }: { before: ConfigTable | undefined; taken: Set<number>; what: string },
): void {
  const ports = ["port", "read_only_port"].filter((key) => wanted?.[key] !== before?.[key]).map((key) => wanted?.[key]);
  const port = ports.find((each) => taken.has(Number(each)));
  if (port === undefined) return;
  const free = firstFree(Math.max(Number(port), SPARE_PORT), taken);
  throw new SetupError([`port ${port} is taken on this host: give ${what} another one, such as ${free}`]);
}

function remainingKeys(kept: ConfigTable, top: ConfigTable): Record<string, ConfigValue> {
  return Object.fromEntries(Object.entries(kept).filter(([key]) => !(key in top)));
}
