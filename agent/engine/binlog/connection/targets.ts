/** How the agent logs in to its own server, and to those of the other members. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { type BinlogOptions, socketPathOf } from "../options.ts";
import type { ConnectionTarget } from "./connection.ts";
import { literalPasswordOf, optionsOf, passwordOf } from "./option-file.ts";
import { tlsIn } from "./tls.ts";

export function localTarget(
  options: Pick<BinlogOptions, "user" | "passwordFile" | "socketDirectory" | "socketName">,
  takesKey: boolean,
): ConnectionTarget {
  const { user, passwordFile } = options;
  return {
    at: { socketPath: socketPathOf(options) },
    user,
    password: () => passwordOf(passwordFile, user),
    otherPassword: () => literalPasswordOf(passwordFile, user),
    takesKey,
  };
}

/** All replication accounts use the password and the TLS options of the common replication account. */
export function remoteTarget(
  { host, port }: Endpoint,
  { replicationUser, passwordFile }: BinlogOptions,
  { user = replicationUser, takesKey }: { user?: string; takesKey: boolean },
): ConnectionTarget {
  return {
    at: { host, port },
    user,
    password: () => passwordOf(passwordFile, replicationUser),
    otherPassword: () => literalPasswordOf(passwordFile, replicationUser),
    tls: () => tlsIn(optionsOf(passwordFile, replicationUser)),
    takesKey,
  };
}
