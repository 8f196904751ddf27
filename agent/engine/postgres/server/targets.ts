/** How the agent logs in to its own server, and to those of the other members. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { nameFor, type PostgresOptions } from "../options.ts";
import { majorOfCluster } from "./version.ts";
import type { ConnectionTarget } from "../connection/connection.ts";
import type { ConninfoParams } from "../connection/conninfo-params.ts";
import { sessionOptions } from "../connection/session-settings.ts";
import { tlsOf } from "../connection/tls.ts";
import { homeOf, loginTo } from "../connection/upstream-login.ts";

export function localTarget(options: PostgresOptions, applicationName: string): ConnectionTarget {
  const { dataDirectory, socketDirectory: host, port, user, database, passwordFile, runAs } = options;
  const account = runAs && { uid: runAs.uid, isWanted: false };
  const settings = () => sessionOptions(majorOfCluster(dataDirectory));
  return { host, port, user, database, passwordFile, applicationName, account, options: settings };
}

/**
 * Logs in to another member's server the way this server's WAL receiver would, with the operator's connection
 * parameters. The session options use the local major version, because servers that stream from each other have the
 * same one.
 */
export function remoteTarget(
  { host, port }: Endpoint,
  options: PostgresOptions,
  { words, purpose, home = homeOf(options.runAs) }: { words: ConninfoParams; purpose: string; home?: string | null },
): ConnectionTarget {
  const { others, ...login } = loginTo({ host, port }, options, words);
  return {
    host,
    port,
    ...login,
    database: options.database,
    tls: tlsOf(others, home),
    applicationName: nameFor(options.applicationName, purpose),
    options: () => withSessionOptions(others, options.dataDirectory),
  };
}

/** Returns the operator's `options`, followed by the agent's session options. */
export function withSessionOptions(words: ConninfoParams, dataDirectory: string): string {
  return [words.get("options"), sessionOptions(majorOfCluster(dataDirectory))].filter(Boolean).join(" ");
}
