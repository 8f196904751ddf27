/** Makes what `keep_sessions` needs from the connector's section of `agent.toml`. */
import { readFileSync } from "node:fs";
import { createSecureContext, type SecureContext } from "node:tls";
import { findPassword } from "../../engine/postgres/files/password-file.ts";
import { operatorIdentity } from "../../member/connector/certificate/identity.ts";
import type { ConnectorLog } from "../protocol/wire-protocol.ts";
import type { TlsMode } from "./channel.ts";
import type { ClientTls } from "./client-tls.ts";
import type { KeepingOptions } from "./keeper.ts";
import type { Keeping } from "./moves.ts";
import { mysqlKeeping } from "./mysql/keeper.ts";
import { passwordFileFault } from "../../member/connector/password-file.ts";
import { postgresKeeping } from "./postgres/keeper.ts";

const OUTDATED_SPACING_MS = 1_000;

export interface KeepingKeys {
  port: number;
  protocol?: "postgres" | "mysql" | undefined;
  keep_sessions: boolean;
  password_file?: string | undefined;
  keep_settings?: string | undefined;
  server_tls: TlsMode;
  server_ca_file?: string | undefined;
  client_tls?: "passthrough" | "terminate" | "require";
  tls_cert_file?: string | undefined;
  tls_key_file?: string | undefined;
}

/** Undefined if neither `keep_sessions` nor `server_tls` needs it. `identity` is for `client_tls`. */
export function keepingOf(keys: KeepingKeys, log: ConnectorLog, identity?: ClientTls["identity"]): Keeping | undefined {
  const { password_file: path, server_ca_file: caFile, client_tls: clientMode = "passthrough" } = keys;
  const demandsTls = keys.server_tls !== "disable" && keys.server_tls !== "prefer";
  if (!keys.keep_sessions && !demandsTls) return undefined;
  const options = {
    passwordFor: path === undefined || !keys.keep_sessions ? () => undefined : passwordsIn(path, keys.port, log),
    onOutdated: outdatedLines(log),
    settings: keys.keep_settings?.match(/[^\s,]+/g) ?? [],
  };
  let context: SecureContext | undefined;
  const makeContext = () => createSecureContext(caFile === undefined ? {} : { ca: readFileSync(caFile) });
  return {
    protocol: keys.protocol === "mysql" ? mysqlKeeping(options) : postgresKeeping(options),
    keepsSessions: keys.keep_sessions,
    passwordFor: options.passwordFor,
    tls: { mode: keys.server_tls, context: () => (context ??= makeContext()) },
    ...(clientMode !== "passthrough" && {
      clientTls: { isRequired: clientMode === "require", identity: identity ?? identityIn(keys) },
    }),
  };
}

function identityIn({ tls_cert_file: cert, tls_key_file: key }: KeepingKeys): ClientTls["identity"] {
  if (cert === undefined || key === undefined) throw new Error("client_tls needs a certificate");
  const identity = operatorIdentity({ cert, key });
  return () => identity;
}

/** Strangers can cause it, so it is logged at intervals. Spec: LOG-1 */
function outdatedLines(log: ConnectorLog): NonNullable<KeepingOptions["onOutdated"]> {
  let loggedMs = Number.NEGATIVE_INFINITY;
  return ({ user }) => {
    if (performance.now() - loggedMs < OUTDATED_SPACING_MS) return;
    loggedMs = performance.now();
    log.warn({ user: user.slice(0, 63) }, "the server refuses a password of password_file: correct or remove its line");
  };
}

/** A line counts if it names the server, or the connector as applications name it. */
function passwordsIn(path: string, port: number, log: ConnectorLog): KeepingOptions["passwordFor"] {
  let logged: string | null = null;
  const isUsable = (): boolean => {
    const fault = passwordFileFault(path);
    if (fault !== null && fault !== logged)
      log.warn({ path, fault }, "password_file is ignored: sessions that need it are not kept");
    logged = fault;
    return fault === null;
  };
  isUsable();
  return (account, { target }) => {
    if (!isUsable()) return undefined;
    const find = (at: { host: string; port: number }) => findPassword(path, { ...at, ...account });
    return find(target) ?? find({ host: "localhost", port }) ?? find({ host: "127.0.0.1", port });
  };
}
