/**
 * Chooses the values of `agent.toml`: from the command line, or else from the existing file, or else from what is
 * detected on the host.
 */
import { join } from "node:path";
import { unitOf } from "./changes.ts";
import type { FoundAddress } from "./address.ts";
import type { ConfigValues, Table, Value } from "./config-text.ts";
import { keepingFlagIn, withKeeping } from "./connector-tls.ts";
import { tokenFile, type Host } from "./host.ts";
import { inherit } from "./inherit.ts";
import { movedTo } from "./new-address.ts";
import type { FoundServer, SetupOptions } from "./server.ts";
import { softwareOf } from "./software.ts";
import { SetupError } from "../../os/file-changes.ts";

/** The port on which the agents talk to each other, unless another one is chosen. */
const PEER_PORT = 7432;

interface Sources {
  words: SetupOptions;
  /** The values of the existing file; null without one. */
  configured: ConfigValues | null;
  found: FoundServer | null;
  addresses: FoundAddress[];
  /** Ports on which other processes listen. */
  taken: Set<number>;
}

/** Throws a SetupError that lists all the values that the operator must supply. */
export function chooseValues(host: Host, { words, configured, found, addresses, taken }: Sources): ConfigValues {
  const inherited = configured === null && words.legacy ? inherit(host, words.legacy).values : null;
  const { token: _, ca_file: caBefore, ...kept } = (configured ?? inherited)?.top ?? {};
  const caFile = words.caFile === undefined ? caBefore : words.caFile;
  const top: Table = {
    ...needed(words, kept),
    token_file: tokenFile(host),
    ...(caFile && { ca_file: caFile }),
    state_directory: kept["state_directory"] ?? host.state,
    // An existing agent keeps its log format, because programs may be parsing its log.
    ...(configured === null && (host.hasSystemd || host.container) && { log_format: "text" }),
  };
  const named = (words.address ?? configured?.tables["server"]?.["host"]) as string | undefined;
  const address = found === null ? named : (named ?? onlyAddress(addresses));
  const before = movedTo((configured ?? inherited)?.tables ?? {}, address);
  const tables: Record<string, Table> = { ...before };
  if (found === null) delete tables["server"];
  else {
    const server = serverTable(host, found, String(address), words.rebuild);
    tables["server"] = {
      ...server,
      ...keptOf(afterWatching(before["server"], words), server),
      ...typed(words),
      ...words.serverKeys,
    };
    tables["peer"] = before["peer"] ?? { port: firstFree(PEER_PORT, taken) };
  }
  if (words.peerPort !== undefined) {
    tables["peer"] = { ...tables["peer"], port: words.peerPort };
    mustBeFree(tables["peer"], { before: before["peer"], taken, what: "--peer-port" });
  }
  const connector = connectorTable(words, before["connector"]);
  mustBeFree(connector, { before: before["connector"], taken, what: "the connector" });
  if (connector) tables["connector"] = connector;
  const monitoring = monitoringTable(words, before["monitoring"], tables["server"]?.["host"] ?? address);
  mustBeFree(monitoring, { before: before["monitoring"], taken, what: "monitoring" });
  if (monitoring) tables["monitoring"] = monitoring;
  // A container listens on all addresses, because its address changes at each start and it is reached through published
  // ports.
  for (const name of host.container ? ["peer", "connector", "monitoring"] : []) {
    if (tables[name] && !configured?.tables[name]) tables[name] = { ...tables[name], host: "0.0.0.0" };
  }
  return { top: { ...top, ...others(kept, top) }, tables };
}

const NEEDED = {
  dataservice: "--dataservice: its name, as `rex create` was given it",
  host: "--host: this host's name in it",
  coordinator: "--coordinator: the coordinator's address, https://...",
} as const;

function needed(words: SetupOptions, kept: Table): Table {
  const keys = Object.keys(NEEDED) as (keyof typeof NEEDED)[];
  const values = keys.map((key) => [key, words[key] ?? kept[key]] as const);
  const missing = values.filter(([, value]) => value === undefined).map(([key]) => `  ${NEEDED[key]}`);
  if (missing.length > 0)
    throw new SetupError(["setup cannot detect these values on this host: give --join, or", ...missing]);
  return Object.fromEntries(values) as Table;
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

function serverTable(host: Host, found: FoundServer, address: string, rebuild = "refuse"): Table {
  const { server, facts } = found;
  const { binDirectory, dataDirectory } = server;
  const { title, values } = softwareOf(server);
  if (binDirectory === null) {
    throw new SetupError([
      `which version of ${title} runs ${dataDirectory} cannot be seen: start it once, then try again`,
    ]);
  }
  const { passwordFile, replicationUser } = facts;
  const unit = unitOf(host, server);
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
const THE_SERVERS_OWN = new Set(["config_file", "bin_directory", "port"]);

function keptOf(before: Table | undefined, found: Table): Table {
  const entries = Object.entries(before ?? {});
  return Object.fromEntries(entries.filter(([key]) => !THE_SERVERS_OWN.has(key) || found[key] === undefined));
}

/**
 * These keys are dropped in a takeover, because an agent manages its server with other accounts than it watches with.
 */
const FOR_WATCHING = new Set(["watch_only", "user", "replication_user", "password_file"]);

function afterWatching(before: Table | undefined, { isTakenOver }: SetupOptions): Table | undefined {
  if (isTakenOver !== true || before?.["watch_only"] !== true) return before;
  return Object.fromEntries(Object.entries(before).filter(([key]) => !FOR_WATCHING.has(key)));
}

/** Returns the keys given on the command line, which override those in the file. */
function typed({ address, rebuild, replicationUser, passwordFile, streamTag, watchUser }: SetupOptions): Table {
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

function connectorTable(words: SetupOptions, before: Table | undefined): Table | null {
  const { connectorPort, readOnlyPort, engine } = words;
  const flag = keepingFlagIn(words);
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
  return withKeeping(table, words);
}

/** Monitoring listens on the address that clients use, because load balancers and Prometheus run on other hosts. */
function monitoringTable(
  { monitoringPort: port }: SetupOptions,
  before: Table | undefined,
  host: Value = "127.0.0.1",
): Table | null {
  return port === undefined ? (before ?? null) : { host, ...before, port };
}

function firstFree(port: number, taken: Set<number>): number {
  return taken.has(port) ? firstFree(port + 1, taken) : port;
}

/**
 * Throws if a newly chosen port is in use, because before the bootstrap an agent that cannot listen does not start. An
 * unchanged port is in use by the agent itself.
 */
function mustBeFree(
  wanted: Table | null,
  { before, taken, what }: { before: Table | undefined; taken: Set<number>; what: string },
): void {
  const ports = ["port", "read_only_port"].filter((key) => wanted?.[key] !== before?.[key]).map((key) => wanted?.[key]);
  const port = ports.find((each) => taken.has(Number(each)));
  if (port !== undefined) throw new SetupError([`port ${port} is taken on this host: give ${what} another one`]);
}

function others(kept: Table, top: Table): Record<string, Value> {
  return Object.fromEntries(Object.entries(kept).filter(([key]) => !(key in top)));
}
