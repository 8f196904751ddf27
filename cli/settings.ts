/**
 * Resolves the coordinator's address and the caller's token. Flags take precedence over the environment, and that over
 * the configuration file.
 */
import { existsSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { join } from "node:path";
import { parse } from "smol-toml";
import { explainTomlError } from "#shared/domain/misprints.ts";
import { isValidName, NAME_RULE } from "#shared/domain/names.ts";
import { canBeToken, TOKEN_REMEDY } from "#shared/domain/secret-text.ts";
import { parseCertificates } from "#shared/net/certificates.ts";
import { formatBaseUrl } from "#shared/net/http-target.ts";
import { parseEnvFile } from "./env-file.ts";
import { failure } from "./failure.ts";
import { parseDuration } from "#shared/domain/values.ts";
import { readEditedFile } from "#shared/io/read-file.ts";

/** The flags that every command takes. */
export interface CommonFlags {
  url?: string;
  token?: string;
  tokenFile?: string;
  caFile?: string;
  service?: string;
  config?: string;
  /** In seconds. */
  timeout?: string;
  /** In seconds. */
  wait?: string;
  json?: boolean;
  yes?: boolean;
}

export interface ConsoleSettings {
  url: URL | null;
  /** The addresses after the first one. They are used while the first does not respond. */
  otherUrls?: URL[];
  /** If set, requests go only to the coordinator at `url`, even if it is a standby. */
  isPinned?: true;
  token: string | null;
  /** The certificates of the CAs that are trusted in place of the public ones, as PEM. */
  ca?: string | undefined;
  service: string | null;
  /** How long one request may take. */
  requestTimeoutMs: number;
  /** How long an operation is followed. */
  followMs: number;
  /** Problems that the operator should correct, but that stop no command. */
  warnings: string[];
}

type Environment = Record<string, string | undefined>;

/** The host-wide configuration file, which `rex coordinator setup --tls` writes. */
export const SYSTEM_CONFIG = "/etc/interrex/rex.toml";
const DEFAULT_TIMEOUT_S = 10;
const DEFAULT_WAIT_S = 120;

/** Resolves the settings; throws a Failure that names the field, its value and the remedy. */
export function resolveSettings(
  flags: CommonFlags,
  environment: Environment,
  systemFile = SYSTEM_CONFIG,
): ConsoleSettings {
  const warnings: string[] = [];
  const typed = parseUrls(flags.url ?? nonEmpty(environment["REX_URL"]));
  const userFile = join(homedir(), ".config", "rex.toml");
  const file =
    flags.config !== undefined || existsSync(userFile)
      ? readConfig(flags.config ?? userFile, warnings)
      : readSystemConfig(systemFile, typed, warnings);
  const given = (
    flags.token ??
    readTokenFile(flags.tokenFile, warnings) ??
    nonEmpty(environment["REX_TOKEN"]) ??
    file.token ??
    readTokenFile(file.token_file, warnings)
  )?.trim();
  // A token file may also be a coordinator's secrets.json, or the file of secrets that `npm run deploy` has written.
  const token = given?.startsWith("{") ? extractAdminToken(given) : (findDeployedToken(given) ?? given);
  if (token !== undefined && !canBeToken(token)) {
    throw failure(
      "invalid-configuration",
      "the token holds a space, a line break or another character that no token has",
      TOKEN_REMEDY,
    );
  }
  const [url = null, ...otherUrls] = typed.length > 0 ? typed : parseUrls(file.url);
  return {
    url,
    ...(otherUrls.length > 0 && { otherUrls }),
    ca: readCa(flags.caFile ?? nonEmpty(environment["REX_CA_FILE"]) ?? file.ca_file),
    token: token ?? null,
    service: parseService(
      flags.service ?? nonEmpty(environment["REX_SERVICE"]) ?? file.service ?? parseTokenService(token),
    ),
    requestTimeoutMs: parseSeconds("--timeout", flags.timeout, DEFAULT_TIMEOUT_S),
    followMs: parseSeconds("--wait", flags.wait, DEFAULT_WAIT_S),
    warnings,
  };
}

function findDeployedToken(text = ""): string | undefined {
  const { ADMIN_TOKEN: token, SECRET: secret } = parseEnvFile(text);
  if (token || (token ?? secret) === undefined) return token;
  throw failure(
    "invalid-configuration",
    "the given file of secrets has no ADMIN_TOKEN",
    "add the line ADMIN_TOKEN=TOKEN",
  );
}

/** Takes the administrator's token from a coordinator's `secrets.json`. The other secrets in it are never used. */
function extractAdminToken(secrets: string): string {
  try {
    const { adminToken } = JSON.parse(secrets) as { adminToken?: unknown };
    if (typeof adminToken === "string") return adminToken;
  } catch {
    // The parser's error may quote a secret, so it is dropped.
  }
  throw failure(
    "invalid-configuration",
    "the given token is JSON, but not a secrets.json with an administrator's token",
    "give the token that the coordinator was started with in REX_ADMIN_TOKEN",
  );
}

/** Parses a flag's value, in seconds unless it has a unit, and returns milliseconds. */
export function parseSeconds(flag: string, text: string | undefined, fallbackS: number): number {
  if (text === undefined) return fallbackS * 1_000;
  const ms = parseDuration(text, 1_000) ?? 0;
  if (ms > 0 && ms <= 86_400_000) return ms;
  throw failure("usage", `${flag} is '${text}'`, "give seconds, more than 0 and at most 86400, or a time such as 2min");
}

/** Returns the dataservice whose name is part of the token, so that the user need not give it. */
export function parseTokenService(token: string | undefined): string | undefined {
  const match = /^rex_[a-z]+_([^_]+)_[^_]+_[^_]+$/.exec(token ?? "");
  return match?.[1] !== undefined && isValidName(match[1]) ? match[1] : undefined;
}

interface ConfigFile {
  url?: string;
  token?: string;
  token_file?: string;
  ca_file?: string;
  service?: string;
}

const CONFIG_KEYS = ["url", "token", "token_file", "service", "ca_file"] as const satisfies (keyof ConfigFile)[];

/**
 * The host-wide file describes one coordinator and its standby. It is ignored for any other URL, so that its token is
 * never sent elsewhere.
 */
function readSystemConfig(path: string, typed: URL[], warnings: string[]): ConfigFile {
  const file = existsSync(path) ? readConfig(path, warnings) : {};
  const configured = parseUrls(file.url).map(formatBaseUrl);
  return configured.length === 0 || typed.every((url) => configured.includes(formatBaseUrl(url))) ? file : {};
}

function readCa(path: string | undefined): string | undefined {
  if (path === undefined) return undefined;
  const certificates = parseCertificates(readText(path));
  if (certificates.length > 0) return certificates.join("");
  throw failure(
    "invalid-configuration",
    `${path} holds no certificate`,
    "give --ca-file the certificate of the coordinator's CA, as PEM",
  );
}

function readConfig(path: string, warnings: string[]): ConfigFile {
  const table = parseToml(path, readText(path));
  for (const [key, value] of Object.entries(table)) {
    if (!(CONFIG_KEYS as readonly string[]).includes(key)) {
      throw failure("invalid-configuration", `${path} has an unknown key '${key}'`, `use ${CONFIG_KEYS.join(", ")}`);
    }
    if (typeof value !== "string") {
      throw failure("invalid-configuration", `${key} in ${path} is not a string`, `write ${key} = "..."`);
    }
  }
  if (table["token"] !== undefined) warnings.push(...permissionWarnings(path));
  return table;
}

function parseToml(path: string, text: string): Record<string, unknown> {
  try {
    return parse(text);
  } catch (error) {
    // The parser quotes the faulty line, which may hold the token. So only the line's number is shown.
    const { line } = error as { line?: number };
    throw failure(
      "invalid-configuration",
      `${path} is not valid TOML${line === undefined ? "" : ` (line ${line})`}`,
      explainTomlError(text, line ?? 0) ?? "correct the line",
    );
  }
}

function readTokenFile(path: string | undefined, warnings: string[]): string | undefined {
  if (path === undefined) return undefined;
  const token = nonEmpty(readText(path).trim());
  if (token !== undefined) warnings.push(...permissionWarnings(path));
  return token;
}

/** Returns a warning if other users can read a file that holds a token. A pipe gets none. */
function permissionWarnings(path: string): string[] {
  const stat = statSync(path, { throwIfNoEntry: false });
  if (!stat?.isFile() || (stat.mode & 0o077) === 0) return [];
  return [`${path} holds a token and is readable by others: chmod 600 it`];
}

function readText(path: string): string {
  try {
    return readEditedFile(path);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw failure(
      "invalid-configuration",
      `${path} cannot be read (${code ?? "unknown"})`,
      "name a file that exists and that you may read",
    );
  }
}

function parseUrls(text: string | undefined): URL[] {
  return (
    text
      ?.trim()
      .split(/[\s,]+(?=https?:\/\/)/i)
      .map(parseUrl) ?? []
  );
}

function parseUrl(text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : null;
  if (!url || !["http:", "https:"].includes(url.protocol)) {
    throw failure(
      "invalid-configuration",
      `the coordinator's url is '${text}'`,
      "give one such as https://rex.example.com",
    );
  }
  return url;
}

function parseService(text: string | undefined): string | null {
  if (text === undefined) return null;
  const name = text.toLowerCase();
  if (!isValidName(name)) throw failure("usage", `the dataservice is '${text}'`, `give ${NAME_RULE}`);
  return name;
}

function nonEmpty(text: string | undefined): string | undefined {
  return text === "" ? undefined : text;
}
