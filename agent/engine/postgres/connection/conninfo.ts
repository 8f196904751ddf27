/** Builds the connection string that a standby uses to stream from its upstream. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { buildStreamName } from "#shared/domain/host-replacement.ts";
import { parseConninfo, renderConninfo, type ConninfoParams } from "./conninfo-params.ts";
import { isBound } from "../../known-keys.ts";
import { isVerifiedByAgent } from "./tls.ts";
import {
  getServerHome,
  saveUpstreamPassword,
  saveConninfoParams,
  readSavedConninfoParams,
  resolveUpstreamLogin,
  PER_UPSTREAM_PARAMS,
  type StreamIdentity,
} from "./upstream-login.ts";

/**
 * With these parameters a broken network path is detected within seconds, instead of the hours that the kernel's
 * defaults take.
 */
const TIMEOUT_PARAMS = {
  connect_timeout: "2",
  keepalives: "1",
  keepalives_idle: "1",
  keepalives_interval: "1",
  keepalives_count: "3",
  tcp_user_timeout: "4000",
};

/**
 * A short timeout for the WAL sender. It is set per connection, so that it applies only to members. Other WAL consumers
 * may be slower, and keep the operator's timeout.
 */
const SENDER_TIMEOUT_OPTION = "-c wal_sender_timeout=5s";

const BINDING = "channel_binding";

/**
 * Returns the `primary_conninfo` for `upstream`: the operator's parameters, with the agent's defaults for those that
 * the operator did not set. `slotDatabase` is the database through which the server synchronizes its upstream's logical
 * slots, or null if it does not. Spec: FOUND-10
 */
export function primaryConninfo(
  upstream: Endpoint,
  identity: StreamIdentity & { slotDatabase?: string | null },
): string {
  const applicationName = buildStreamName(identity.applicationName, identity.streamTag);
  const params = buildParams(upstream, { ...identity, applicationName });
  if (identity.slotDatabase && !params.has("dbname")) params.set("dbname", identity.slotDatabase);
  params.set("options", withSenderTimeout(params.get("options") ?? ""));
  return renderConninfo(params);
}

/**
 * Returns the connection string for a program that copies `upstream`. It omits the short `wal_sender_timeout`: the
 * program's disk may stall for longer than that, and the copy would have to start over.
 */
export function copyConninfo(upstream: Endpoint, identity: StreamIdentity): string {
  return renderConninfo(buildParams(upstream, identity));
}

function buildParams(upstream: Endpoint, identity: StreamIdentity): ConninfoParams {
  const { dataDirectory } = identity;
  const { user, password, others, ...login } = resolveUpstreamLogin(
    upstream,
    identity,
    readSavedConninfoParams(dataDirectory),
  );
  const passwordFile = password === null ? login.passwordFile : saveUpstreamPassword(dataDirectory, password);
  const params: ConninfoParams = new Map([
    ["host", upstream.host],
    ["port", String(upstream.port)],
    ["user", user],
  ]);
  if (passwordFile !== null) params.set("passfile", passwordFile);
  // This name is unique among the members, because synchronous replication identifies standbys by it.
  params.set("application_name", identity.applicationName);
  for (const [key, value] of [...Object.entries(TIMEOUT_PARAMS), ...others]) params.set(key, value);
  if (needsBinding(upstream, identity) !== false) params.set(BINDING, "require");
  return params;
}

/**
 * Whether the server must prove with the password that its TLS key is its own. Unlike a check of the certificate, that
 * holds through an expiry and a rotation without any agent. Returns undefined if the upstream has TLS, and no login has
 * shown yet whether it can give that proof. Spec: TLS-6
 */
export function needsBinding(upstream: Endpoint, { keys, dataDirectory, runAs }: StreamIdentity): boolean | undefined {
  if (!keys?.find(upstream)?.hash) return false;
  const params = readSavedConninfoParams(dataDirectory);
  if (params.get(BINDING) === "disable" || !isVerifiedByAgent(params, getServerHome(runAs))) return false;
  const sighting = keys.findSighting(upstream);
  return sighting?.bindings.size ? isBound(sighting) : undefined;
}

/** Whether the agent has made `conninfo` require that proof. Returns undefined if the operator has. */
export function hasOwnBinding(dataDirectory: string, conninfo: string): boolean | undefined {
  if (parseConninfo(conninfo).get(BINDING) !== "require") return false;
  return getOperatorConninfoParams(dataDirectory, conninfo).get(BINDING) === "require" ? undefined : true;
}

/**
 * Returns the user and the password file from the `primary_conninfo` for `upstream`. A rebuild from `upstream` needs
 * them for the agent's own connections, and for programs that take no connection string.
 */
export function sourceLogin(
  upstream: Endpoint,
  identity: StreamIdentity,
): Pick<StreamIdentity, "replicationUser" | "passwordFile"> {
  const params = parseConninfo(primaryConninfo(upstream, identity));
  return {
    replicationUser: params.get("user") ?? identity.replicationUser,
    passwordFile: params.get("passfile") ?? null,
  };
}

function withSenderTimeout(options: string): string {
  if (/\bwal[_-]sender[_-]timeout\s*=/.test(options)) return options;
  return options === "" ? SENDER_TIMEOUT_OPTION : `${options} ${SENDER_TIMEOUT_OPTION}`;
}

/** Saves the operator's parameters from the server's `primary_conninfo` before it is replaced. */
export function saveOperatorConninfo(dataDirectory: string, conninfo: string): void {
  const params = withoutOwnBinding(parseConninfo(conninfo), dataDirectory);
  if (isWrittenByOperator(params, dataDirectory)) saveConninfoParams(dataDirectory, params);
}

/**
 * Returns the operator's parameters for connecting to other members: those in the server's current `conninfo` if the
 * operator wrote it, otherwise the saved ones.
 */
export function getOperatorConninfoParams(dataDirectory: string, conninfo: string): ConninfoParams {
  const params = withoutOwnBinding(parseConninfo(conninfo), dataDirectory);
  return isWrittenByOperator(params, dataDirectory) ? params : readSavedConninfoParams(dataDirectory);
}

/**
 * Whether an operator has written or changed the parameters. Those that the agent composed itself must not be saved as
 * the operator's: they add nothing new, and their user and password file may come from an older agent configuration.
 */
function isWrittenByOperator(params: ConninfoParams, dataDirectory: string): boolean {
  if (params.size === 0) return false;
  return (
    !isComposed(params) || formatOperatorParams(params) !== formatOperatorParams(readSavedConninfoParams(dataDirectory))
  );
}

function isComposed(params: ConninfoParams): boolean {
  return Object.keys(TIMEOUT_PARAMS).every((key) => params.has(key)) && !params.has("password");
}

/** The agent's `channel_binding` must not become the operator's, because the next upstream may have no TLS. */
function withoutOwnBinding(params: ConninfoParams, dataDirectory: string): ConninfoParams {
  if (params.get(BINDING) !== "require" || !isComposed(params)) return params;
  const saved = readSavedConninfoParams(dataDirectory).get(BINDING);
  if (saved === undefined) params.delete(BINDING);
  else params.set(BINDING, saved);
  return params;
}

function formatOperatorParams(params: ConninfoParams): string {
  const remaining = [...params].flatMap(([key, value]): [string, string][] => {
    if (
      [...PER_UPSTREAM_PARAMS, "user", "passfile", "dbname"].includes(key) ||
      Object.entries(TIMEOUT_PARAMS).some((own) => own.join() === `${key},${value}`)
    )
      return [];
    const rest = key === "options" ? value.replace(SENDER_TIMEOUT_OPTION, "").trim() : value;
    return rest === "" ? [] : [[key, rest]];
  });
  return renderConninfo(new Map(remaining.toSorted(([a], [b]) => (a < b ? -1 : 1))));
}

/**
 * Returns the host and port of a connection string, or the first pair if it lists several. Returns null if it names no
 * host.
 */
export function parseConninfoEndpoint(conninfo: string): Endpoint | null {
  const params = parseConninfo(conninfo);
  const first = (key: string) => params.get(key)?.split(",")[0];
  const host = first("host") || first("hostaddr");
  const port = Number(first("port") || 5432);
  return host && Number.isInteger(port) ? { host, port } : null;
}
