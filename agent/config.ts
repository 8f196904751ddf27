/** The agent's configuration file. Every error message names the key, its value and the remedy. */
import { readFileSync, statSync } from "node:fs";
import { dirname, isAbsolute, join, resolve } from "node:path";
import { closest, distance } from "fastest-levenshtein";
import { parse as parseToml, TomlError } from "smol-toml";
import * as z from "zod";
import { canBeToken, TOKEN_REMEDY } from "#shared/domain/secret-text.ts";
import { zName } from "#shared/protocol/wire.ts";
import { ENGINES } from "#shared/domain/engines.ts";
import type { EngineName } from "#shared/domain/position.ts";
import type { Fault } from "./engine/engine.ts";

const zPort = z.int().min(1, "must be a port, 1 to 65535").max(65_535, "must be a port, 1 to 65535");
/** 0 lets the system choose. */
const zOpenPort = z.int().min(0).max(65_535);
const zText = z.string().min(1, "must not be empty");

const zServer = z.strictObject({
  engine: z.enum(["postgres", "mariadb", "mysql"]).default("postgres"),
  /** Needed for MySQL, whose engine is unfinished. */
  experimental: z.boolean().optional(),
  data_directory: zText,
  bin_directory: zText,
  socket_directory: zText,
  host: zText.default("127.0.0.1"),
  port: zPort,
  /** By default `postgres`, or `root` on MariaDB and MySQL. */
  user: zText.optional(),
  /** PostgreSQL only, like the next keys that say so. */
  database: zText.default("postgres"),
  replication_user: zText.optional(),
  password_file: zText.optional(),
  /** The account that the server runs as; needed when the agent runs as root. */
  run_as: zText.optional(),
  log_file: zText,
  /** `postgresql.conf`, if it lies outside the data directory; by default the one that the server was started with. */
  config_file: zText.optional(),
  /** Whether this server keeps the log that other members still need, by a replication slot for each. */
  member_slots: z.enum(["on", "off"]).default("on"),
  /** What happens to other consumers' replication slots when this server is no longer the primary. */
  foreign_slots: z.enum(["keep", "drop"]).default("keep"),
  /** What an operator's `recover` may do with this server when its log has diverged. */
  rebuild: z.enum(["refuse", "rewind", "clone"]).default("refuse"),
  /** Copies the primary to $INTERREX_TARGET_DIRECTORY; by default `pg_basebackup` does. */
  clone_command: zText.optional(),
  /** Where the log that a rebuild removes is kept; by default `diverged` in the state directory. */
  keep_directory: zText.optional(),
  probe_timeout_ms: z.int().min(50).max(60_000).default(500),
  /** The lease firewall: used where possible, never, or required for opening a server. */
  kernel_door: z.enum(["auto", "off", "require"]).default("auto"),
});

const zConnector = z
  .strictObject({
    host: zText.default("127.0.0.1"),
    port: zOpenPort,
    /** The port for readers; without it there is no listener for them. */
    read_only_port: zOpenPort.optional(),
    /**
     * Whether readers go to the primary when no replica can serve them; otherwise they wait. New readers go to a
     * replica as soon as there is one again. A session on the primary stays there until its connection ends: let a pool
     * renew its connections. Without TLS such sessions start read-only; with TLS they can write.
     */
    read_only_fallback: z.boolean().default(false),
    hold_timeout_ms: z.int().min(0).max(600_000).default(15_000),
    /** How many threads may carry the sessions while there is much traffic; with 0 the agent's own does. */
    carrier_threads: z.int().min(0).max(16).default(2),
    /** Whether each connection begins with a PROXY header of version 2, as load balancers send it. Others are refused. */
    accept_proxy: z.boolean().default(false),
    /**
     * Whether the connector sends such a header to the server, so that it sees the client's address. A number names the port of the
     * servers' hosts that expects it, as that of a pooler.
     */
    send_proxy: z
      .union([z.boolean(), z.int().min(1).max(65_535)], {
        error: "is neither true nor a port: give the port of the servers' hosts that expects the PROXY protocol",
      })
      .default(false),
    /** What clients speak: `mysql` for MariaDB and MySQL. By default that of this host's server. */
    protocol: z.enum(["postgres", "mysql"]).optional(),
  })
  .refine(({ port, read_only_port }) => port === 0 || port !== read_only_port, {
    path: ["read_only_port"],
    error: "is the port of the writers already: choose another",
  })
  .refine(({ read_only_port, read_only_fallback }) => !read_only_fallback || read_only_port !== undefined, {
    path: ["read_only_fallback"],
    error: "is about the port for readers, and there is none: add read_only_port",
  });

const zPeer = z.strictObject({
  /** Where the other agents reach this one; by default the server's host. */
  host: zText.optional(),
  port: z.int().min(0).max(65_535).default(0),
});

/** Where this agent answers load balancers and Prometheus; without it, nowhere. */
const zMonitoring = z.strictObject({ host: zText.default("127.0.0.1"), port: zOpenPort });

const zConfig = z.strictObject({
  // Names are typed in any case.
  dataservice: z.string().toLowerCase().pipe(zName),
  host: z.string().toLowerCase().pipe(zName),
  coordinator: z.url({ protocol: /^https?$/, error: "must be an http or https address" }),
  token: zText.optional(),
  token_file: zText.optional(),
  state_directory: zText,
  fence_ms: z.int().min(100).max(60_000).default(1_500),
  poll_timeout_ms: z.int().min(50).max(10_000).default(500),
  log_level: z.enum(["debug", "info", "warn", "error"]).default("info"),
  server: zServer.optional(),
  connector: zConnector.optional(),
  peer: zPeer.optional(),
  monitoring: zMonitoring.optional(),
});

const TABLES: Record<string, z.ZodObject | undefined> = {
  server: zServer,
  connector: zConnector,
  peer: zPeer,
  monitoring: zMonitoring,
};

export type ServerConfig = z.infer<typeof zServer> & {
  user: string;
  keep_directory: string;
  /** The agent's own. */
  state_directory?: string;
};

/** The paths in `[server]`. */
export const SERVER_PATHS = [
  "data_directory",
  "keep_directory",
  "bin_directory",
  "socket_directory",
  "log_file",
  "config_file",
  "password_file",
] as const;

/** The keys of `[server]` that only PostgreSQL has. */
const POSTGRES_ONLY = ["database", "member_slots", "foreign_slots"] as const;
export type AgentConfig = Omit<z.infer<typeof zConfig>, "token" | "token_file" | "server"> & {
  token: string;
  server?: ServerConfig;
  /** Problems in the file that do not stop the agent. */
  warnings: Fault[];
};

/** The configuration cannot be used; one line per problem. */
export class ConfigError extends Error {
  readonly lines: string[];
  constructor(lines: string[]) {
    super(lines.join("\n"));
    this.lines = lines;
  }
}

/** Reads and checks a configuration file. Relative paths in it are relative to the file. */
export function readConfig(path: string): AgentConfig {
  const raw = readToml(path);
  const parsed = zConfig.safeParse(raw);
  if (!parsed.success) throw new ConfigError(parsed.error.issues.flatMap((issue) => complaints(path, issue, raw)));
  const { token: inline, token_file, server, ...config } = parsed.data;
  if (server?.engine === "mysql") refuseUnlessExperimental(path, server);
  if (server && server.engine !== "postgres") refusePostgresKeys(path, raw, server);
  if (!server && !config.connector) {
    throw new ConfigError([`${path}: neither [server] nor [connector] is there: add the one this host carries`]);
  }
  const connector = config.connector && speaking(path, config.connector, server?.engine);
  const base = dirname(resolve(path));
  const token = readToken(path, base, inline, token_file);
  const state_directory = within(base, config.state_directory);
  return {
    ...config,
    ...(connector && { connector }),
    token,
    warnings: inline === undefined ? [] : exposedToken(path),
    state_directory,
    ...(server && { server: placeServer(server, { path, base, state_directory }) }),
  };
}

type ConnectorConfig = z.infer<typeof zConnector>;

/** What a connector's clients speak is by default what this host's server speaks. */
function speaking(path: string, connector: ConnectorConfig, engine: EngineName = "postgres"): ConnectorConfig {
  const protocol = connector.protocol ?? ENGINES[engine].protocol;
  if (protocol === "mysql" && connector.read_only_fallback) {
    throw new ConfigError([
      `${path}: connector.read_only_fallback = true: on MariaDB and MySQL it would let readers write to the primary: remove it`,
    ]);
  }
  return { ...connector, protocol };
}

function refuseUnlessExperimental(path: string, server: z.infer<typeof zServer>): void {
  if (server.experimental !== true)
    throw new ConfigError([
      `${path}: server.engine = "mysql": MySQL is an experiment, and docs/MYSQL.md says what is missing: to try it, add \`experimental = true\` below it`,
    ]);
}

function refusePostgresKeys(path: string, raw: unknown, server: z.infer<typeof zServer>): void {
  const given = (raw as { server: Record<string, unknown> }).server;
  const lines = POSTGRES_ONLY.filter((key) => key in given).map(
    (key) =>
      `${path}: server.${key} = ${JSON.stringify(given[key])}: not supported for ${ENGINES[server.engine].title}: remove it`,
  );
  if (server.rebuild === "rewind")
    lines.push(`${path}: server.rebuild = "rewind": ${ENGINES[server.engine].title} has no such thing: use "clone"`);
  if (server.engine === "mysql" && server.clone_command !== undefined)
    lines.push(`${path}: server.clone_command: MySQL copies servers by itself: remove it`);
  if (server.engine === "mariadb" && server.rebuild === "clone" && server.clone_command === undefined) {
    lines.push(`${path}: server.clone_command is missing: have it run mariadb-backup on the primary's host`);
  }
  if (lines.length > 0) throw new ConfigError(lines);
}

interface Place {
  path: string;
  base: string;
  state_directory: string;
}

/** The server's section with absolute paths. */
function placeServer(server: z.infer<typeof zServer>, { path, base, state_directory }: Place): ServerConfig {
  const named = SERVER_PATHS.flatMap((key) => {
    const value = server[key];
    return value === undefined ? [] : [[key, within(base, value)] as const];
  });
  const placed = { ...server, ...(Object.fromEntries(named) as Partial<typeof server>) };
  const { data_directory, keep_directory = join(state_directory, "diverged") } = placed;
  if (`${keep_directory}/`.startsWith(`${data_directory}/`)) {
    throw new ConfigError([
      `${path}: server.keep_directory = "${keep_directory}" is in the data directory, which a rebuild replaces: choose one outside`,
    ]);
  }
  return {
    ...placed,
    user: server.user ?? ENGINES[server.engine].superuser,
    keep_directory,
    state_directory,
  };
}

function within(base: string, path: string): string {
  return isAbsolute(path) ? path : resolve(base, path);
}

function readToml(path: string): unknown {
  try {
    return parseToml(readFileSync(path, "utf8"));
  } catch (error) {
    if (error instanceof TomlError) throw new ConfigError([`${path}:${error.line}: ${error.message.split("\n")[0]}`]);
    throw new ConfigError([`${path}: cannot be read (${(error as NodeJS.ErrnoException).code ?? "unreadable"})`]);
  }
}

function readToken(path: string, base: string, inline: string | undefined, file: string | undefined): string {
  if ((inline === undefined) === (file === undefined)) {
    throw new ConfigError([
      `${path}: give one of token and token_file: the token that creating the dataservice printed`,
    ]);
  }
  if (inline !== undefined) return tokenIn(inline, `${path}: the token`);
  const tokenPath = within(base, file ?? "");
  try {
    if (isExposed(tokenPath)) {
      throw new ConfigError([`${path}: token_file = "${file}" is readable by others: chmod 600 it`]);
    }
    return tokenIn(readFileSync(tokenPath, "utf8"), `${path}: token_file = "${file}"`);
  } catch (error) {
    if (error instanceof ConfigError) throw error;
    const { code } = error as NodeJS.ErrnoException;
    throw new ConfigError([`${path}: token_file = "${file}" cannot be read (${code}): write the agent's token there`]);
  }
}

/** The token in a text, which may be all that `rex token create` printed. The ConfigError does not quote it. */
function tokenIn(text: string, where: string): string {
  // Trimming removes line ends of every kind, and a byte-order mark.
  const whole = text.trim();
  if (canBeToken(whole)) return whole;
  const found = new Set(whole.split(/\s+/).filter((word) => /^rex_(?:operator|viewer|agent)_/.test(word)));
  const [token = ""] = found;
  if (found.size === 1 && canBeToken(token)) return token;
  const what = found.size > 1 ? `holds ${found.size} tokens` : "is empty, or holds more than a token";
  throw new ConfigError([`${where} ${what}: ${TOKEN_REMEDY}`]);
}

/** Only a warning: an agent that already runs with such a file must come back from its next restart. */
function exposedToken(path: string): Fault[] {
  if (!isExposed(path)) return [];
  return [
    {
      found: `${path} holds the agent's token and is readable by others`,
      remedy: "chmod 600 it, or name a token_file in it",
    },
  ];
}

function isExposed(path: string): boolean {
  return (statSync(path).mode & 0o077) !== 0;
}

function complaints(path: string, issue: z.core.$ZodIssue, raw: unknown): string[] {
  if (issue.code === "unrecognized_keys") {
    return issue.keys.map((key) => {
      const table = issue.path.join(".");
      const known = Object.keys((TABLES[table] ?? zConfig).shape);
      return `${path}: ${[...issue.path, key].join(".")} is no key of this file: ${suggestion(key, known)}`;
    });
  }
  const key = issue.path.join(".");
  const value = issue.path.reduce<unknown>((at, part) => (at as Record<PropertyKey, unknown> | undefined)?.[part], raw);
  if (value === undefined) return [`${path}: ${key} is missing: add it`];
  const shown = /token|password/.test(key) ? "..." : JSON.stringify(value);
  return [`${path}: ${key} = ${shown}: ${issue.message}`];
}

function suggestion(key: string, known: string[]): string {
  const nearest = closest(key, known);
  return distance(key, nearest) <= 3 ? `did you mean ${nearest}?` : `known are ${known.join(", ")}`;
}
