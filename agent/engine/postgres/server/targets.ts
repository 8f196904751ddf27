/** How the agent logs in to its own server, and to those of the other members. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { buildApplicationName, type PostgresOptions } from "../options.ts";
import { readMajorVersion } from "./version.ts";
import type { ConnectionTarget } from "../connection/connection.ts";
import type { ConninfoParams } from "../connection/conninfo-params.ts";
import { sessionOptions } from "../connection/session-settings.ts";
import { buildTls } from "../connection/tls.ts";
import { getServerHome, resolveUpstreamLogin } from "../connection/upstream-login.ts";

export function localTarget(options: PostgresOptions, applicationName: string): ConnectionTarget {
  const { dataDirectory, socketDirectory: host, port, user, database, passwordFile, runAs } = options;
  const account = runAs && { uid: runAs.uid, isRequired: false };
  const settings = () => sessionOptions(readMajorVersion(dataDirectory));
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
  {
    words,
    purpose,
    home = getServerHome(options.runAs),
  }: { words: ConninfoParams; purpose: string; home?: string | null },
): ConnectionTarget {
  const { others, ...login } = resolveUpstreamLogin({ host, port }, options, words);
  return {
    host,
    port,
    ...login,
    database: options.database,
    tls: buildTls(others, home, options.keys?.guard({ host, port })),
    applicationName: buildApplicationName(options.applicationName, purpose),
    options: () => withSessionOptions(others, options.dataDirectory),
  };
}

/** Returns the operator's `options`, followed by the agent's session options. */
export function withSessionOptions(words: ConninfoParams, dataDirectory: string): string {
  return [words.get("options"), sessionOptions(readMajorVersion(dataDirectory))].filter(Boolean).join(" ");
}
