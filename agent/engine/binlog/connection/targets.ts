/** How the agent logs in to its own server, and to those of the other members. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { type BinlogOptions, getSocketPath } from "../options.ts";
import type { ConnectionTarget } from "./connection.ts";
import { readLiteralPassword, readAccountOptions, readPassword } from "./option-file.ts";
import { selectTlsOptions } from "./tls.ts";

export function localTarget(
  options: Pick<BinlogOptions, "user" | "passwordFile" | "socketDirectory" | "socketName">,
  takesKey: boolean,
): ConnectionTarget {
  const { user, passwordFile } = options;
  return {
    at: { socketPath: getSocketPath(options) },
    user,
    password: () => readPassword(passwordFile, user),
    otherPassword: () => readLiteralPassword(passwordFile, user),
    takesKey,
  };
}

/**
 * Returns the login for another member's server. `user` may be a member's own replication account, which has the same
 * password and TLS options as the common replication account.
 */
export function remoteTarget(
  { host, port }: Endpoint,
  { replicationUser, passwordFile, keys }: BinlogOptions,
  { user = replicationUser, takesKey }: { user?: string; takesKey: boolean },
): ConnectionTarget {
  return {
    at: { host, port },
    user,
    password: () => readPassword(passwordFile, replicationUser),
    otherPassword: () => readLiteralPassword(passwordFile, replicationUser),
    tls: () => selectTlsOptions(readAccountOptions(passwordFile, replicationUser)),
    guard: keys?.guard({ host, port }),
    takesKey,
  };
}
