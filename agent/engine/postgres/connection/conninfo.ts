/** Builds the connection string that a standby uses to stream from its upstream. */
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

/**
 * With these parameters a broken network path is detected within seconds, instead of the hours that the kernel's
 * defaults take.
 */
const PATIENCE = {
  connect_timeout: "2",
  keepalives: "1",
  keepalives_idle: "1",
  keepalives_interval: "1",
  keepalives_count: "3",
  tcp_user_timeout: "4000",
};

/**
 * This is set per connection, so that it applies only to members. Other WAL consumers may be slower, and keep the
 * operator's timeout.
 */
const SENDER_PATIENCE = "-c wal_sender_timeout=5s";

/**
 * Returns the `primary_conninfo` for `upstream`: the operator's parameters, with the agent's defaults for those that
 * the operator did not set. `slotDatabase` is the database through which the server synchronizes its upstream's logical
 * slots, or null if it does not. Spec: FOUND-10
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
 * Returns the connection string for a program that copies `upstream`. It omits the short `wal_sender_timeout`: the
 * program's disk may stall for longer than that, and the copy would have to start over.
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
  // This name is unique among the members, because synchronous replication identifies standbys by it.
  words.set("application_name", identity.applicationName);
  for (const [key, value] of [...Object.entries(PATIENCE), ...others]) words.set(key, value);
  return words;
}

/**
 * Returns the same login for a rebuild from `upstream`, for use by the agent and by programs that take no connection
 * string.
 */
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

/** Saves the operator's parameters from the server's `primary_conninfo` before it is replaced. */
export function keepConninfo(dataDirectory: string, conninfo: string): void {
  const words = parseConninfo(conninfo);
  if (isOperators(words, dataDirectory)) saveConninfoParams(dataDirectory, words);
}

/**
 * Returns the operator's parameters for connecting to other members: those in the server's current `conninfo` if the
 * operator wrote it, otherwise the saved ones.
 */
export function operatorsOptions(dataDirectory: string, conninfo: string): ConninfoParams {
  const words = parseConninfo(conninfo);
  return isOperators(words, dataDirectory) ? words : savedConninfoParams(dataDirectory);
}

/**
 * Whether an operator has written or changed the parameters. Parameters that the agent composed add nothing new, and
 * their user and password file may come from an older agent configuration.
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

/**
 * Returns the host and port of a connection string, or the first pair if it lists several. Returns null if it names no
 * host.
 */
export function endpointOfConninfo(conninfo: string): Endpoint | null {
  const words = parseConninfo(conninfo);
  const first = (key: string) => words.get(key)?.split(",")[0];
  const host = first("host") || first("hostaddr");
  const port = Number(first("port") || 5432);
  return host && Number.isInteger(port) ? { host, port } : null;
}
