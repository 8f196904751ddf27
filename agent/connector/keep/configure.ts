/** Builds the settings for `keep_sessions` from the connector's section of `agent.toml`. */
import { X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { findPasswordInText } from "../../engine/postgres/files/password-file.ts";
import type { ConnectorLog } from "../protocol/wire-protocol.ts";
import type { TlsMode } from "./channel.ts";
import type { ClientTls } from "./client-tls.ts";
import type { KeepingOptions } from "./keeper.ts";
import type { Keeping } from "./moves.ts";
import { mysqlKeeping } from "./mysql/keeper.ts";
import { postgresKeeping } from "./postgres/keeper.ts";
import type { ConnectorFiles } from "../process/messages.ts";

const OUTDATED_LOG_INTERVAL_MS = 1_000;

export interface KeepingConfig {
  port: number;
  protocol?: "postgres" | "mysql" | undefined;
  keep_sessions: boolean;
  keep_in_failover?: boolean;
  keep_settings?: string | undefined;
  server_tls: TlsMode;
  server_ca_file?: string | undefined;
  client_tls?: "passthrough" | "terminate" | "require";
  send_proxy?: boolean | number;
}

/** Returns undefined if the connector never takes part in logins. `refreshKey` asks a member's agent, and updates `files`. */
export function configureKeeping(
  config: KeepingConfig,
  log: ConnectorLog,
  files: () => ConnectorFiles,
  refreshKey: (member: string) => Promise<unknown> = async () => {},
): Keeping | undefined {
  const { server_ca_file: caFile, client_tls: clientMode = "passthrough" } = config;
  const demandsTls = config.server_tls !== "disable" && config.server_tls !== "prefer";
  if (!config.keep_sessions && config.server_tls === "disable") return undefined;
  // With a port of its own, a pooler answers in the server's place.
  const list = () => (typeof config.send_proxy === "number" ? [] : (files().serverKeys ?? []));
  const options = {
    passwordFor: createPasswordLookup(files, config.port),
    onOutdated: createOutdatedPasswordLogger(log),
    settings: config.keep_settings?.match(/[^\s,]+/g) ?? [],
  };
  const context = cacheUntilFilesChange(files, ({ serverCa: ca }) => {
    if (caFile !== undefined && !ca) throw new Error(`${caFile} is empty, or cannot be read`);
    return createSecureContext(caFile === undefined ? {} : { ca });
  });
  return {
    protocol: config.protocol === "mysql" ? mysqlKeeping(options) : postgresKeeping(options),
    keepsSessions: config.keep_sessions,
    keepsInFailover: config.keep_in_failover !== false,
    passwordFor: options.passwordFor,
    isOnlyForSetupKeys: !config.keep_sessions && !demandsTls,
    tls: { mode: config.server_tls, context, keys: { list, refresh: refreshKey } },
    ...(clientMode !== "passthrough" && {
      clientTls: { isRequired: clientMode === "require", identity: cacheUntilFilesChange(files, loadTlsIdentity) },
    }),
  };
}

function loadTlsIdentity({ identity }: ConnectorFiles): ReturnType<ClientTls["identity"]> {
  if (!identity) throw new Error("client_tls needs a certificate");
  return { context: createSecureContext(identity), certificate: new X509Certificate(identity.cert) };
}

/** Returns a getter that caches the result of `make` until the files change. */
function cacheUntilFilesChange<T>(files: () => ConnectorFiles, make: (files: ConnectorFiles) => T): () => T {
  let last: { from: ConnectorFiles; value: T } | undefined;
  return () => {
    const from = files();
    if (last?.from !== from) last = { from, value: make(from) };
    return last.value;
  };
}

/** Unauthenticated clients can trigger this warning, so it is rate-limited. Spec: LOG-1 */
function createOutdatedPasswordLogger(log: ConnectorLog): NonNullable<KeepingOptions["onOutdated"]> {
  let loggedMs = Number.NEGATIVE_INFINITY;
  return ({ user }) => {
    if (performance.now() - loggedMs < OUTDATED_LOG_INTERVAL_MS) return;
    loggedMs = performance.now();
    log.warn({ user: user.slice(0, 63) }, "the server refuses a password of password_file: correct or remove its line");
  };
}

/**
 * A line of `password_file` matches if it names the server, or the connector's local address as applications use it.
 */
function createPasswordLookup(files: () => ConnectorFiles, port: number): KeepingOptions["passwordFor"] {
  return (account, { target }) => {
    const { passwords = "" } = files();
    const find = (address: { host: string; port: number }) => findPasswordInText(passwords, { ...address, ...account });
    return find(target) ?? find({ host: "localhost", port }) ?? find({ host: "127.0.0.1", port });
  };
}
