/** The connection string by which a replica streams. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { streamNameOf } from "#shared/domain/successor.ts";
import { parseConninfo, renderConninfo, type ConninfoParams } from "./conninfo-params.ts";
import {
  keepPassword,
  saveConninfoParams,
  savedConninfoParams,
  loginTo,
  PLACE,
  type StreamIdentity,
} from "./upstream-login.ts";

/** With these a dead path is noticed within seconds, not after the kernel's hours. */
const PATIENCE = {
  connect_timeout: "2",
  keepalives: "1",
  keepalives_idle: "1",
  keepalives_interval: "1",
  keepalives_count: "3",
  tcp_user_timeout: "4000",
};

/** Only for the members' streams. Other consumers may be slower, and keep the operator's own timeout. */
const SENDER_PATIENCE = "-c wal_sender_timeout=5s";

/**
 * The value of `primary_conninfo` for `upstream`: the operator's words, and the agent's where the operator gave none.
 * `slotDatabase`: the database through which the server copies its upstream's logical slots; null where it does not.
 * Spec: FOUND-10
 */
export function primaryConninfo(
  upstream: Endpoint,
  identity: StreamIdentity & { slotDatabase?: string | null },
): string {
  const applicationName = streamNameOf(identity.applicationName, identity.streamTag);
  const words = paramsFor(upstream, { ...identity, applicationName });
  if (identity.slotDatabase && !words.has("dbname")) words.set("dbname", identity.slotDatabase);
  words.set("options", withSenderPatience(words.get("options") ?? ""));
  return renderConninfo(words);
}

/**
 * The same for a program that copies `upstream`. Its disk may hang for longer than a replica may be silent, and
 * the copy would have to begin again.
 */
export function copyConninfo(upstream: Endpoint, identity: StreamIdentity): string {
  return renderConninfo(paramsFor(upstream, identity));
}

function paramsFor(upstream: Endpoint, identity: StreamIdentity): ConninfoParams {
  const { dataDirectory } = identity;
  const { user, password, others, ...login } = loginTo(upstream, identity, savedConninfoParams(dataDirectory));
  const passwordFile = password === null ? login.passwordFile : keepPassword(dataDirectory, password);
  const words: ConninfoParams = new Map([
    ["host", upstream.host],
    ["port", String(upstream.port)],
    ["user", user],
  ]);
  if (passwordFile !== null) words.set("passfile", passwordFile);
  // Unique among the members, because synchronous replication counts its standbys by this name.
  words.set("application_name", identity.applicationName);
  for (const [key, value] of [...Object.entries(PATIENCE), ...others]) words.set(key, value);
  return words;
}

/** The same login for a rebuild from `upstream`, for the agent and for programs that take no connection string. */
export function sourceLogin(
  upstream: Endpoint,
  identity: StreamIdentity,
): Pick<StreamIdentity, "replicationUser" | "passwordFile"> {
  const words = parseConninfo(primaryConninfo(upstream, identity));
  return {
    replicationUser: words.get("user") ?? identity.replicationUser,
    passwordFile: words.get("passfile") ?? null,
  };
}

function withSenderPatience(options: string): string {
  if (/\bwal[_-]sender[_-]timeout\s*=/.test(options)) return options;
  return options === "" ? SENDER_PATIENCE : `${options} ${SENDER_PATIENCE}`;
}

/** Saves the words of the server's `primary_conninfo` before another replaces it. */
export function keepConninfo(dataDirectory: string, conninfo: string): void {
  const words = parseConninfo(conninfo);
  if (isOperators(words, dataDirectory)) saveConninfoParams(dataDirectory, words);
}

/**
 * The operator's words for other members' servers: those in `conninfo`, which the server has now, or else the saved
 * ones.
 */
export function operatorsOptions(dataDirectory: string, conninfo: string): ConninfoParams {
  const words = parseConninfo(conninfo);
  return isOperators(words, dataDirectory) ? words : savedConninfoParams(dataDirectory);
}

/**
 * Whether an operator has written or changed the words. If the agent composed them, they say nothing new: their user
 * and password file may come from an older configuration of the agent.
 */
function isOperators(words: ConninfoParams, dataDirectory: string): boolean {
  if (words.size === 0) return false;
  const isComposed = Object.keys(PATIENCE).every((key) => words.has(key)) && !words.has("password");
  return !isComposed || operatorsPart(words) !== operatorsPart(savedConninfoParams(dataDirectory));
}

function operatorsPart(words: ConninfoParams): string {
  const left = [...words].flatMap(([key, value]): [string, string][] => {
    if (
      [...PLACE, "user", "passfile", "dbname"].includes(key) ||
      Object.entries(PATIENCE).some((own) => own.join() === `${key},${value}`)
    )
      return [];
    const rest = key === "options" ? value.replace(SENDER_PATIENCE, "").trim() : value;
    return rest === "" ? [] : [[key, rest]];
  });
  return renderConninfo(new Map(left.toSorted(([a], [b]) => (a < b ? -1 : 1))));
}

/** Where a connection string leads, and to the first place of several; null when it names no host. */
export function endpointOfConninfo(conninfo: string): Endpoint | null {
  const words = parseConninfo(conninfo);
  const first = (key: string) => words.get(key)?.split(",")[0];
  const host = first("host") || first("hostaddr");
  const port = Number(first("port") || 5432);
  return host && Number.isInteger(port) ? { host, port } : null;
}
