/** Writes the text of `agent.toml`: every key has a comment that explains it. */

export type ConfigValue = string | number | boolean;
export type ConfigTable = Record<string, ConfigValue>;

/** The content of the file: top-level keys, and tables with plain values. */
export interface ConfigValues {
  top: ConfigTable;
  tables: Record<string, ConfigTable>;
}

const COMMENTS: Record<string, string> = {
  dataservice: "the dataservice that this host belongs to",
  host: "this host's name in it",
  coordinator: "where the coordinator answers",
  token_file: "the file with this host's token; only root may read it",
  ca_file: "the certificate of the authority that has signed the coordinator's",
  proxy: "the egress proxy on the way there, or none",
  log_format: "text: sentences, for the journal; or json",
  state_directory: "the directory of the agent's state: never copy it to another host",
  server: "The database server of this host.",
  "server.data_directory": "its data",
  "server.engine": "what it is: postgres, mariadb or mysql",
  "server.config_file": "its own configuration file",
  "server.bin_directory": "where its program is located",
  "server.socket_directory": "its Unix socket, through which the agent connects",
  "server.socket_name": "the name of that socket",
  "server.host": "where clients, replicas and the other hosts reach it",
  "server.port": "the port that it listens on",
  "server.user": "as whom the agent logs in: an administrator",
  "server.replication_user": "as whom replicas log in",
  "server.password_file": "the password for that; nobody else may read the file",
  "server.run_as": "the account that the server runs as",
  "server.unit": "its service, in whose control group it runs",
  "server.log_file": "the server's error log, once the agent has started the server",
  "server.rebuild": "what `recover` may do when it has diverged: refuse or clone; on PostgreSQL also rewind",
  "server.clone_command": "copies the primary into an empty directory",
  connector: "Where applications of this host find the primary.",
  "connector.host": "the address that it listens on",
  "connector.port": "writers: always the primary",
  "connector.read_only_port": "readers: replicas only",
  "connector.protocol": "what applications speak: postgres, or mysql for MariaDB and MySQL",
  "connector.keep_sessions": "idle sessions move to the new primary in a switch",
  "connector.password_file": "the applications' passwords, in libpq's format, with mode 600",
  "connector.client_tls": "where clients' TLS ends: here (terminate, require), or in the server (passthrough)",
  "connector.tls_cert_file": "the certificate that clients see, and its chain; it is read again when it changes",
  "connector.tls_key_file": "its private key",
  "connector.tls_names": "more names for its certificate from the dataservice's CA",
  peer: "Where the other agents reach this one. If they cannot, failovers take longer, and a primary stops writing\n# when the coordinator is away for longer than a lease.",
  "peer.host": "the address that it listens on",
  "peer.port": "open this port (TCP) between the hosts of the dataservice",
  monitoring: "Where load balancers ask for the primary, and Prometheus for metrics.",
  "monitoring.host": "the address that it listens on",
  "monitoring.port": "open this port (TCP) for them alone",
};

const HEADER = [
  "# The agent of this host. `rex agent setup` wrote this file, and keeps what you change in it.",
  "# After a change: rex agent setup --apply. It restarts the agent, and the server continues meanwhile.",
];

export function renderConfig({ top, tables }: ConfigValues): string {
  const lines = [...HEADER, "", ...renderTable(top, "")];
  for (const [name, table] of Object.entries(tables)) {
    const comment = COMMENTS[name];
    lines.push("", ...(comment === undefined ? [] : [`# ${comment}`]), `[${name}]`, ...renderTable(table, `${name}.`));
  }
  return `${lines.join("\n")}\n`;
}

function renderTable(table: ConfigTable, prefix: string): string[] {
  return Object.entries(table).flatMap(([key, value]) => {
    const comment = COMMENTS[`${prefix}${key}`];
    const line = `${key} = ${renderValue(value)}`;
    return comment === undefined ? [line] : [`# ${comment}`, line];
  });
}

function renderValue(value: ConfigValue): string {
  if (typeof value !== "string") return String(value);
  // A value with double quotes, such as a shell command, is put in single quotes if possible, so that it needs no
  // escapes.
  return value.includes('"') && !/['\p{Cc}]/u.test(value) ? `'${value}'` : JSON.stringify(value);
}

/** Converts a parsed file. Anything but tables and scalar values is left out. */
export function toConfigValues(parsed: Record<string, unknown>): ConfigValues {
  const values: ConfigValues = { top: {}, tables: {} };
  for (const [key, value] of Object.entries(parsed)) {
    if (isValue(value)) values.top[key] = value;
    else if (typeof value === "object" && value !== null) values.tables[key] = plainValues(value);
  }
  return values;
}

function plainValues(table: object): ConfigTable {
  return Object.fromEntries(Object.entries(table).filter((entry): entry is [string, ConfigValue] => isValue(entry[1])));
}

function isValue(value: unknown): value is ConfigValue {
  return ["string", "number", "boolean"].includes(typeof value);
}

/** The keys that differ, each with both values: `server.port: 5432 becomes 5433`. */
export function diffConfig(before: ConfigValues, after: ConfigValues): string[] {
  const [old, now] = [flatten(before), flatten(after)];
  return [...new Set([...Object.keys(old), ...Object.keys(now)])].flatMap((key) => {
    if (old[key] === now[key]) return [];
    const formatValue = (value: ConfigValue | undefined): string =>
      value === undefined ? "(unset)" : renderValue(value).replace(/\/\/[^/]*@/, "//***@");
    return [`${key}: ${formatValue(old[key])} becomes ${formatValue(now[key])}`];
  });
}

function flatten({ top, tables }: ConfigValues): ConfigTable {
  const inner = Object.entries(tables).flatMap(([name, table]) =>
    Object.entries(table).map(([key, value]) => [`${name}.${key}`, value] as const),
  );
  return { ...top, ...Object.fromEntries(inner) };
}
