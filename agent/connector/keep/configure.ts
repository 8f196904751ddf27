/** Makes what `keep_sessions` needs from the connector's section of `agent.toml`. */
import { readFileSync, statSync } from "node:fs";
import { createSecureContext, type SecureContext } from "node:tls";
import { findPassword } from "../../engine/postgres/files/password-file.ts";
import type { ConnectorLog } from "../protocol/wire-protocol.ts";
import type { TlsMode } from "./channel.ts";
import type { KeepingOptions } from "./keeper.ts";
import type { Keeping } from "./moves.ts";
import { mysqlKeeping } from "./mysql/keeper.ts";
import { postgresKeeping } from "./postgres/keeper.ts";

/** It is read for each login. */
const MAX_FILE_BYTES = 262_144;

export interface KeepingKeys {
  port: number;
  protocol?: "postgres" | "mysql" | undefined;
  keep_sessions: boolean;
  password_file?: string | undefined;
  keep_settings?: string | undefined;
  server_tls: TlsMode;
  server_ca_file?: string | undefined;
}

/** Undefined without `keep_sessions`. */
export function keepingOf(keys: KeepingKeys, log: ConnectorLog): Keeping | undefined {
  const { password_file: path, server_ca_file: caFile } = keys;
  if (!keys.keep_sessions || path === undefined) return undefined;
  const options = {
    passwordFor: passwordsIn(path, keys.port, log),
    settings: keys.keep_settings?.match(/[^\s,]+/g) ?? [],
  };
  let context: SecureContext | undefined;
  const makeContext = () => createSecureContext(caFile === undefined ? {} : { ca: readFileSync(caFile) });
  return {
    protocol: keys.protocol === "mysql" ? mysqlKeeping(options) : postgresKeeping(options),
    tls: { mode: keys.server_tls, context: () => (context ??= makeContext()) },
  };
}

/** A line counts if it names the server, or the connector as applications name it. */
function passwordsIn(path: string, port: number, log: ConnectorLog): KeepingOptions["passwordFor"] {
  let logged: string | null = null;
  const isUsable = (): boolean => {
    const fault = passwordFileFault(path);
    if (fault !== null && fault !== logged) log.warn({ path, fault }, "password_file is ignored: no session is kept");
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

/** Why the file is not used, with the remedy; null if it is. */
function passwordFileFault(path: string): string | null {
  try {
    const { mode, size } = statSync(path);
    if ((mode & 0o077) !== 0) return `others can read or write it: chmod 600 ${path}`;
    if (size > MAX_FILE_BYTES)
      return `it is larger than ${MAX_FILE_BYTES / 1_024} KiB: keep only the applications' lines`;
    readFileSync(path);
    return null;
  } catch (error) {
    const { code = "unreadable" } = error as NodeJS.ErrnoException;
    return `it cannot be read (${code}): make it, with mode 600, for the agent's account`;
  }
}
