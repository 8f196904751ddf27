/**
 * Chooses the TLS options of a replica's stream. A server verifies another only by a CA, so the agent writes the root of
 * the certificate that it has verified itself into a file. The server rereads that at each connection. Spec: TLS-6
 */
import { join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../../os/files.ts";
import { isBound } from "../../known-keys.ts";
import { findRoot } from "../../server-key.ts";
import { columnText, type Row } from "../connection/connection.ts";
import { readAccountOptions } from "../connection/option-file.ts";
import {
  isVerifiedByAgent,
  selectTlsOptions,
  type TlsOptions,
  VERIFY_SERVER_CERT,
  verifiesByPassword,
} from "../connection/tls.ts";
import { type Control, runQuery } from "../control.ts";
import type { BinlogOptions } from "../options.ts";
import { isChosenByAgent, parseReplicaTls, tlsClause, UPSTREAM_CA_FILE } from "./tls-clause.ts";

/** A replica's row of `SHOW REPLICA STATUS`, and its server's version. */
interface Replica {
  status: Row | undefined;
  version: string;
}

const OFF = ", master_ssl=0, master_ssl_verify_server_cert=0, master_ssl_ca=''";

/** Returns the TLS options to append to `CHANGE MASTER`. With none, the server keeps those that it has. */
export async function buildTlsClause(control: Control, upstream: Endpoint, status: Row | undefined): Promise<string> {
  const [row] = await runQuery(control, "SELECT @@version AS version");
  const tls = chooseTls(control.options, upstream, { status, version: columnText(row?.["version"]) });
  return tls === "off" ? OFF : tlsClause(tls);
}

/** Whether the stream needs other options. This also brings the file with the root up to date. */
export function isTlsOutdated(options: BinlogOptions, upstream: Endpoint, replica: Replica): boolean {
  const { keys } = options;
  if (keys?.find(upstream)?.hash !== null && !keys?.findSighting(upstream)?.bindings.size) return false;
  const [wanted, current] = [chooseTls(options, upstream, replica), parseReplicaTls(replica.status)];
  if (wanted === null || wanted === "off") return wanted === "off";
  return tlsClause(wanted) !== tlsClause(current);
}

function chooseTls(
  options: BinlogOptions,
  upstream: Endpoint,
  { status, version }: Replica,
): TlsOptions | "off" | null {
  const { keys, passwordFile, replicationUser, dataDirectory } = options;
  const [own, current] = [selectTlsOptions(readAccountOptions(passwordFile, replicationUser)), parseReplicaTls(status)];
  if (!isVerifiedByAgent(own) || (own === null && !isChosenByAgent(current))) return own;
  const encrypted = new Map([...(own ?? []), ["ssl", "1"]]);
  const [known, sighting] = [keys?.find(upstream), keys?.findSighting(upstream)];
  // The root of a former upstream would refuse this one.
  if (!known) return current?.has("ssl-ca") ? encrypted : own;
  if (known.hash === null) return own ?? (current && "off");
  const path = join(dataDirectory, UPSTREAM_CA_FILE);
  // Whatever answers at that address is not let in until the agent has verified it.
  if (!sighting) return encrypted.set("ssl-ca", path);
  const root = findRoot(sighting.chain)?.toString();
  if (root === undefined) return encrypted;
  if (readIfExists(path) !== root) writeDurably(path, root);
  // Such a server makes a new key at each start, and this way needs no agent for that.
  const isByPassword =
    sighting.chain.length === 1 && sighting.bindings.size > 0 && isBound(sighting) && verifiesByPassword(version);
  return isByPassword ? encrypted.set(VERIFY_SERVER_CERT, "1") : encrypted.set("ssl-ca", path);
}
