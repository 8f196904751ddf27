/** Reads the agent's configuration and token on this host, and plans how they must change. */
import { existsSync } from "node:fs";
import type * as z from "zod";
import { resolve } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import { TomlError } from "smol-toml";
import { explainTomlError } from "#shared/domain/misprints.ts";
import { canBeToken, TOKEN_REMEDY } from "#shared/domain/secret-text.ts";
import { chooseProxy } from "#shared/net/proxy.ts";
import { CONNECTOR_PATHS, SERVER_PATHS } from "../../config/config.ts";
import { beforeFile } from "./before.ts";
import { queryUnitState } from "./changes.ts";
import { diffConfig, renderConfig, toConfigValues, type ConfigValues, type ConfigTable } from "./config-text.ts";
import { agentFile, proxyFile, tokenFile, type Host } from "./host.ts";
import type { FoundServer, SetupOptions } from "./server.ts";
import { getSoftware } from "./software.ts";
import { parseToml, TABLES, zConfig } from "../../config/keys.ts";
import { effectiveSecrets, readRotated } from "../../config/rotated-secrets.ts";
import { SetupError, readIfExistsForSetup, writeFile, type Change } from "../../os/file-changes.ts";

export function readConfigured(host: Host): ConfigValues | null {
  const path = agentFile(host);
  const text = readIfExistsForSetup(path);
  if (text === null) return null;
  try {
    const { top, tables } = toConfigValues(normalized(parseToml(text), zConfig));
    const { server, connector } = tables;
    return {
      top: { ...top, ...resolvePaths(host, top, ["state_directory"]) },
      tables: {
        ...tables,
        ...(server && { server: { ...server, ...resolvePaths(host, server, SERVER_PATHS) } }),
        ...(connector && { connector: { ...connector, ...resolvePaths(host, connector, CONNECTOR_PATHS) } }),
      },
    };
  } catch (error) {
    const misprint = error instanceof TomlError ? explainTomlError(text, error.line) : undefined;
    throw new SetupError([
      `${path} exists but cannot be parsed (${misprint ?? String(error).split("\n")[0]}): fix it, or move it away`,
    ]);
  }
}

/** Rewrites valid values in the spelling that setup uses. Durations keep their units. */
function normalized(table: Record<string, unknown>, schema: z.ZodObject): Record<string, unknown> {
  const entries = Object.entries(table).map(([key, value]) => {
    if (typeof value === "object") return [key, TABLES[key] ? normalized(value as ConfigTable, TABLES[key]) : value];
    const read = key.endsWith("_ms") ? undefined : (schema.shape[key] as z.ZodType | undefined)?.safeParse(value).data;
    return [key, read ?? value];
  });
  return Object.fromEntries(entries) as ConfigTable;
}

/**
 * Returns the values of those `keys` that are set, as absolute paths. The agent resolves a relative path against the
 * directory of its configuration file. That would go wrong when setup writes a trial configuration to another
 * directory.
 */
function resolvePaths(host: Host, table: ConfigTable, keys: readonly string[]): ConfigTable {
  const named = keys.filter((key) => typeof table[key] === "string");
  return Object.fromEntries(named.map((key) => [key, resolve(host.configuration, String(table[key]))]));
}

/** Returns the engine of the configured server, or undefined if there is no server. */
export function getConfiguredEngine(configured: ConfigValues | null): EngineName | undefined {
  const server = configured?.tables["server"];
  return server && ((server["engine"] ?? "postgres") as EngineName);
}

export function readToken(host: Host, { tokenFile: givenPath }: SetupOptions): string {
  const path = givenPath ?? tokenFile(host);
  const text = readIfExistsForSetup(path);
  if (text === null) {
    const why =
      givenPath === undefined ? "--token-file is missing" : `--token-file ${givenPath}: there is no such file`;
    throw new SetupError([
      `${why}: write this host's token into a file, as \`rex create\` or \`rex token create agent\` printed it`,
    ]);
  }
  // The file may hold the whole output of `rex create`, provided that it contains exactly one token.
  const tokens = new Set(text.split(/\s+/).filter((word) => word.startsWith("rex_agent_")));
  const [token = ""] = tokens.size === 1 ? tokens : [text.trim()];
  if (!canBeToken(token)) throw new SetupError([`${path} holds no token, or more than one: ${TOKEN_REMEDY}`]);
  return token;
}

export function writeToken(host: Host, token: string): Change[] {
  const path = tokenFile(host);
  const [present, { rotated }] = [readIfExistsForSetup(path)?.trim(), readRotated(host.state)];
  // The operator may paste an old join line again, whose token the agent has since exchanged for a newer one. The newer
  // token must not be overwritten.
  const isExchanged =
    present !== undefined &&
    present !== token &&
    effectiveSecrets(rotated, { token }).token === effectiveSecrets(rotated, { token: present }).token;
  return isExchanged ? [] : writeFile({ path, content: `${token}\n`, mode: 0o600 }, `copy the token to ${path}`);
}

/** Records the server's original state, provided that Interrex has not changed its settings yet. */
export async function recordOriginalState(host: Host, found: FoundServer | null): Promise<Change[]> {
  if (found === null || existsSync(beforeFile(host))) return [];
  const { dataDirectory, starter } = found.server;
  const settings = getSoftware(found.server).settingsBefore(host, dataDirectory);
  if (settings === null) return [];
  const canAskSystemd = starter.kind === "unit" && host.hasSystemd;
  const wasEnabled = !canAskSystemd || (await queryUnitState(host, "is-enabled", starter.unit)) === "enabled";
  const unit = starter.kind === "unit" ? starter.unit : null;
  const content = `${JSON.stringify({ unit, wasEnabled, settings }, null, 2)}\n`;
  const what = `note in ${beforeFile(host)} what \`rex agent remove\` gives back`;
  // Only root may read the file, because a connection string may hold a password.
  return writeFile({ path: beforeFile(host), content, mode: 0o600 }, what);
}

export function configFiles(
  host: Host,
  { values, configured, token }: { values: ConfigValues; configured: ConfigValues | null; token: string },
): Change[] {
  const path = agentFile(host);
  const differs = configured === null ? [] : diffConfig(configured, values);
  const isSame = configured !== null && differs.length === 0;
  const otherChanges = [...writeToken(host, token), ...keepProxy(host, values)];
  if (isSame) return otherChanges;
  const what = configured === null ? `write ${path}` : `change ${path}`;
  return [...otherChanges, ...writeFile({ path, content: renderConfig(values), mode: 0o600 }, what, differs)];
}

function keepProxy(host: Host, { top }: ConfigValues): Change[] {
  const coordinator = String(top["coordinator"]);
  const mayNeedProxy = host.hasSystemd && top["proxy"] === undefined && URL.canParse(coordinator);
  const proxy = mayNeedProxy ? chooseProxy(new URL(coordinator), undefined, process.env) : undefined;
  if (proxy === undefined) return [];
  const path = proxyFile(host);
  return writeFile(
    { path, content: `HTTPS_PROXY=${proxy.href}\n`, mode: 0o600 },
    `keep this shell's HTTPS_PROXY in ${path}`,
  );
}
