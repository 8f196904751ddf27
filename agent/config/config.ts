/** The agent's configuration file. Every error message names the key, its value and the remedy. */
import { existsSync, readFileSync, statSync } from "node:fs";
import { dirname, isAbsolute, join, resolve } from "node:path";
import { closest, distance } from "fastest-levenshtein";
import { TomlError } from "smol-toml";
import type * as z from "zod";
import { canBeToken, TOKEN_REMEDY } from "#shared/domain/secret-text.ts";
import { ENGINES } from "#shared/domain/engines.ts";
import { explainTomlError } from "#shared/domain/misprints.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { parseCertificates } from "#shared/net/certificates.ts";
import { checkBackupKeys } from "./backup-keys.ts";
import { parseToml, TABLES, zConfig, type zConnector, type zServer } from "./keys.ts";
import { effectiveSecrets, type ConfiguredSecrets, type RotatedSecrets, readRotated } from "./rotated-secrets.ts";
import type { ProblemWithRemedy } from "../engine/requirements.ts";
import { readEditedFile } from "#shared/io/read-file.ts";

export type ServerConfig = z.infer<typeof zServer> & {
  user: string;
  keep_directory: string;
  /** The agent's state directory. */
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
  "backup_directory",
  "backup_config_file",
  "backup_verify_directory",
] as const;

/** The paths in `[connector]`. */
export const CONNECTOR_PATHS = ["password_file", "server_ca_file", "tls_cert_file", "tls_key_file"] as const;

/** The keys of `[server]` that only PostgreSQL has. */
const POSTGRES_ONLY = ["database", "member_slots", "foreign_slots"] as const;
export type AgentConfig = Omit<z.infer<typeof zConfig>, "token" | "token_file" | "server"> & {
  /** The token and the CA in effect. After a rotation they differ from the configured ones. */
  token: string;
  ca?: string;
  configured: ConfiguredSecrets;
  rotated: RotatedSecrets;
  server?: ServerConfig;
  /** Problems in the file that do not stop the agent. */
  warnings: ProblemWithRemedy[];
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
  return parseConfig(path, readText(path));
}

/** Like `readConfig`, for a text that has already been read from `path`. */
export function parseConfig(path: string, text: string): AgentConfig {
  const raw = readToml(path, text);
  const parsed = zConfig.safeParse(raw);
  if (!parsed.success) throw new ConfigError(parsed.error.issues.flatMap((issue) => describeIssue(path, issue, raw)));
  const { token: inline, token_file, server, ...config } = parsed.data;
  if (server && server.engine !== "postgres") refusePostgresKeys(path, raw, server);
  if (server?.engine === "postgres" && server.socket_name !== undefined)
    throw new ConfigError([`${path}: server.socket_name: PostgreSQL names its socket after its port: remove it`]);
  if (!server && !config.connector) {
    throw new ConfigError([`${path}: neither [server] nor [connector] is there: add the one this host carries`]);
  }
  const { hooks } = config;
  if (hooks && !server) throw new ConfigError([`${path}: [hooks]: a host without [server] has no role: remove it`]);
  const base = dirname(resolve(path));
  refuseUnexpanded(path, base, parsed.data);
  const connector =
    config.connector && resolveConnectorPaths(withDefaultProtocol(config.connector, server?.engine), base);
  const token = readToken(path, base, inline, token_file);
  const state_directory = resolvePath(base, config.state_directory);
  const configured = {
    token,
    ...(token_file !== undefined && { tokenFile: resolvePath(base, token_file) }),
    ...(config.ca_file !== undefined && {
      ca: readCa(path, base, config.ca_file),
      caFile: resolvePath(base, config.ca_file),
    }),
  };
  const { rotated, faults } = readRotated(state_directory);
  return {
    ...config,
    ...(connector && { connector }),
    ...(hooks && { hooks: { ...hooks, on_role_change: resolvePath(base, hooks.on_role_change) } }),
    ...effectiveSecrets(rotated, configured),
    configured,
    rotated,
    warnings: [
      ...(inline === undefined ? [] : checkTokenExposure(path)),
      ...checkThousandsSeparators(path, text),
      ...faults,
    ],
    state_directory,
    ...(server && { server: resolveServerPaths(server, { path, base, state_directory }) }),
  };
}

/** Reads only `[server]`, for commands that need no token. Returns null if the file has no such section. */
export function readServerConfig(path: string): ServerConfig | null {
  const raw = readToml(path, readText(path));
  if (Object.keys(raw as object).length === 0) return null;
  const parsed = zConfig.safeParse(raw);
  if (!parsed.success) throw new ConfigError(parsed.error.issues.flatMap((issue) => describeIssue(path, issue, raw)));
  const base = dirname(resolve(path));
  const { server, state_directory } = parsed.data;
  return server
    ? resolveServerPaths(server, { path, base, state_directory: resolvePath(base, state_directory) })
    : null;
}

type ConnectorConfig = z.infer<typeof zConnector>;

/** Defaults the connector's protocol to that of this host's server. */
function withDefaultProtocol(connector: ConnectorConfig, engine: EngineName = "postgres"): ConnectorConfig {
  return { ...connector, protocol: connector.protocol ?? ENGINES[engine].protocol };
}

/** The connector's section with absolute paths. */
function resolveConnectorPaths(connector: ConnectorConfig, base: string): ConnectorConfig {
  const named = CONNECTOR_PATHS.flatMap((key) => {
    const value = connector[key];
    return value === undefined ? [] : [[key, resolvePath(base, value)] as const];
  });
  return { ...connector, ...Object.fromEntries(named) };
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
    lines.push(`${path}: server.clone_command: MySQL uses its clone plugin: remove it`);
  if (lines.length > 0) throw new ConfigError(lines);
}

interface ConfigLocation {
  path: string;
  base: string;
  state_directory: string;
}

/** The server's section with absolute paths. */
function resolveServerPaths(
  server: z.infer<typeof zServer>,
  { path, base, state_directory }: ConfigLocation,
): ServerConfig {
  const named = SERVER_PATHS.flatMap((key) => {
    const value = server[key];
    return value === undefined ? [] : [[key, resolvePath(base, value)] as const];
  });
  const resolved = { ...server, ...(Object.fromEntries(named) as Partial<typeof server>) };
  const { data_directory, keep_directory = join(state_directory, "diverged") } = resolved;
  if (`${keep_directory}/`.startsWith(`${data_directory}/`)) {
    throw new ConfigError([
      `${path}: server.keep_directory = "${keep_directory}" is in the data directory, which a rebuild replaces: choose one outside`,
    ]);
  }
  const contradictions = checkBackupKeys(resolved);
  if (contradictions.length > 0) throw new ConfigError(contradictions.map((line) => `${path}: ${line}`));
  return {
    ...resolved,
    user: server.user ?? ENGINES[server.engine].superuser,
    keep_directory,
    state_directory,
  };
}

function resolvePath(base: string, path: string): string {
  return isAbsolute(path) ? path : resolve(base, path);
}

/**
 * Rejects paths that expect shell expansion, or begin or end with a space: `~/data` would be in a directory named `~`.
 * If such a directory exists, it may hold data, so the path is accepted.
 */
function refuseUnexpanded(path: string, base: string, config: z.infer<typeof zConfig>): void {
  const { server, connector, hooks } = config;
  const paths = {
    state_directory: config.state_directory,
    token_file: config.token_file,
    ca_file: config.ca_file,
    ...Object.fromEntries(SERVER_PATHS.map((key) => [`server.${key}`, server?.[key]])),
    ...Object.fromEntries(CONNECTOR_PATHS.map((key) => [`connector.${key}`, connector?.[key]])),
    "hooks.on_role_change": hooks?.on_role_change,
  };
  const lines = Object.entries(paths).flatMap(([key, value = ""]) => {
    const suspicious = /^[~$][^/]*|^\s.*|.*\s$/s.exec(value)?.[0];
    if (suspicious === undefined || existsSync(resolvePath(base, suspicious))) return [];
    const why = /^[~$]/.test(value)
      ? `${suspicious} is not expanded here: write the whole path`
      : "begins or ends with a space: remove that";
    return [`${path}: ${key} = ${JSON.stringify(value)}: ${why}`];
  });
  if (lines.length > 0) throw new ConfigError(lines);
}

/**
 * Warns about a thousands separator: in TOML, `15.000` is 15. It is only a warning, because an agent that runs with
 * such a file must survive its next restart.
 */
function checkThousandsSeparators(path: string, text: string): ProblemWithRemedy[] {
  return [...text.matchAll(/^[ \t]*([\w.]+)[ \t]*=[ \t]*([1-9]\d{0,2})\.000[ \t]*(?:#|\r?$)/gm)].map(
    ([, key, number]) => ({
      found: `${path}: ${key} = ${number}.000 is read as ${number}`,
      remedy: `write ${number}000 or ${number}`,
    }),
  );
}

export function readText(path: string): string {
  try {
    return readEditedFile(path);
  } catch (error) {
    throw new ConfigError([`${path}: cannot be read (${(error as NodeJS.ErrnoException).code ?? "unreadable"})`]);
  }
}

function readToml(path: string, text: string): unknown {
  try {
    return parseToml(text);
  } catch (error) {
    if (!(error instanceof TomlError)) throw error;
    throw new ConfigError([
      `${path}:${error.line}: ${explainTomlError(text, error.line) ?? error.message.split("\n")[0]}`,
    ]);
  }
}

function readCa(path: string, base: string, file: string): string {
  const remedy = "put the certificate of the coordinator's CA there, as PEM";
  let text: string;
  try {
    text = readFileSync(resolvePath(base, file), "utf8");
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw new ConfigError([`${path}: ca_file = "${file}" cannot be read (${code}): ${remedy}`]);
  }
  const certificates = parseCertificates(text);
  if (certificates.length > 0) return certificates.join("");
  throw new ConfigError([`${path}: ca_file = "${file}" holds no certificate: ${remedy}`]);
}

function readToken(path: string, base: string, inline: string | undefined, file: string | undefined): string {
  if ((inline === undefined) === (file === undefined)) {
    throw new ConfigError([
      `${path}: give one of token and token_file: the token that creating the dataservice printed`,
    ]);
  }
  if (inline !== undefined) return extractToken(inline, `${path}: the token`);
  const tokenPath = resolvePath(base, file ?? "");
  try {
    if (isExposed(tokenPath)) {
      throw new ConfigError([`${path}: token_file = "${file}" is readable by others: chmod 600 it`]);
    }
    return extractToken(readFileSync(tokenPath, "utf8"), `${path}: token_file = "${file}"`);
  } catch (error) {
    if (error instanceof ConfigError) throw error;
    const { code } = error as NodeJS.ErrnoException;
    throw new ConfigError([`${path}: token_file = "${file}" cannot be read (${code}): write the agent's token there`]);
  }
}

/**
 * Extracts the token from a text, which may be the entire output of `rex token create`. The ConfigError never quotes
 * the text.
 */
function extractToken(text: string, where: string): string {
  // Trimming removes line ends of every kind, and a byte-order mark.
  const trimmed = text.trim();
  if (canBeToken(trimmed)) return trimmed;
  const found = new Set(trimmed.split(/\s+/).filter((word) => /^rex_(?:operator|viewer|agent)_/.test(word)));
  const [token = ""] = found;
  if (found.size === 1 && canBeToken(token)) return token;
  const what = found.size > 1 ? `holds ${found.size} tokens` : "is empty, or holds more than a token";
  throw new ConfigError([`${where} ${what}: ${TOKEN_REMEDY}`]);
}

/**
 * Warns if others can read a file with an inline token. It is only a warning, because an agent that runs with such a
 * file must survive its next restart.
 */
function checkTokenExposure(path: string): ProblemWithRemedy[] {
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

function describeIssue(path: string, issue: z.core.$ZodIssue, raw: unknown): string[] {
  if (issue.code === "unrecognized_keys") {
    return issue.keys.map((key) => {
      const table = issue.path.join(".");
      const known = Object.keys((TABLES[table] ?? zConfig).shape);
      return `${path}: ${[...issue.path, key].join(".")} is no key of this file: ${suggestKey(key, known)}`;
    });
  }
  const key = issue.path.join(".");
  const value = issue.path.reduce<unknown>((at, part) => (at as Record<PropertyKey, unknown> | undefined)?.[part], raw);
  if (value === undefined) return [`${path}: ${key} is missing: add it`];
  const shown = /token|password|^proxy$/.test(key) ? "..." : JSON.stringify(value);
  return [`${path}: ${key} = ${shown}: ${issue.message}`];
}

function suggestKey(key: string, known: string[]): string {
  const nearest = closest(key, known);
  return distance(key, nearest) <= 3 ? `did you mean ${nearest}?` : `known are ${known.join(", ")}`;
}
