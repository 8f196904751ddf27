/**
 * The keeper is a small HTTP server that changes the administrator's token and the CA in the data folder on behalf of
 * the Worker, which cannot write there. It listens on loopback, and accepts only the key that workerd receives at its
 * start. Spec: TOKEN-9
 */
import { randomBytes, timingSafeEqual } from "node:crypto";
import { once } from "node:events";
import { createServer, type IncomingMessage } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { CA_FILE } from "#shared/net/server-tls.ts";
import { type OwnSecrets, type OwnSecretsChange, zOwnSecretsChange } from "#shared/protocol/rotation.ts";
import { replaceAuthority } from "./authority.ts";
import type { ServedCertificate } from "./certificate.ts";
import type { Log } from "./log.ts";
import { replaceAdminTokens, retireSecrets, type Secrets } from "./secrets.ts";
import { forgetPair, updatePairCa } from "./seeding.ts";

export interface Keeper {
  port: number;
  key: string;
}

interface KeeperOptions {
  folder: string;
  /** The keeper modifies this object in place. */
  secrets: Secrets;
  certificate: ServedCertificate | null;
  /**
   * Called when the administrator's token, the CA or standby.json may have changed, so that the link to the other
   * coordinator can be restarted.
   */
  onChange: () => void;
  log: Log;
}

/** Starts the keeper. It does not keep the process alive. */
export async function startKeeper(options: KeeperOptions): Promise<Keeper> {
  const key = randomBytes(32).toString("hex");
  const isWorker = ({ headers }: IncomingMessage): boolean => {
    const given = Buffer.from(headers.authorization ?? "");
    return given.length === key.length && timingSafeEqual(given, Buffer.from(key));
  };
  const server = createServer((request, response) => {
    response.setHeader("connection", "close");
    if (!isWorker(request)) return void response.writeHead(403).end();
    json(request)
      .then((body) => response.end(JSON.stringify(applyChange(options, zOwnSecretsChange.parse(body)))))
      .catch((error: Error) => response.writeHead(409).end(error.message));
  });
  server.on("connection", (socket) => socket.unref());
  await once(server.listen({ host: "127.0.0.1", port: 0 }).unref(), "listening");
  server.on("error", () => {});
  return { port: (server.address() as AddressInfo).port, key };
}

function applyChange(
  options: KeeperOptions,
  { adminTokens, trusted, authority, isAlone }: OwnSecretsChange,
): OwnSecrets {
  const { folder, secrets, certificate, onChange, log } = options;
  const isOwn = certificate?.isOwn === true;
  const isInFile = secrets.adminTokenIn !== "REX_ADMIN_TOKEN";
  const isAboutCa = trusted !== undefined || authority !== undefined;
  if (adminTokens && !isInFile)
    throw new Error(
      "REX_ADMIN_TOKEN gives the administrator's token: `systemctl edit interrex-coordinator` removes it",
    );
  if (isAboutCa && !isOwn) throw new Error("this coordinator has no CA of its own: `rex rotate` leaves it out");
  if (isAlone) forgetPair(folder);
  if (adminTokens) {
    replaceAdminTokens(folder, secrets, adminTokens);
    if (adminTokens.length === 1) log("notice", "The administrator's token was replaced.");
  }
  if (isAboutCa) {
    const before = readOrEmpty(join(folder, CA_FILE)).trim();
    const previous = replaceAuthority(folder, { trusted, authority });
    if (previous !== null) retireSecrets(folder, [previous]);
    if (trusted !== undefined) updatePairCa(folder, { before, trusted });
    if (authority !== undefined) certificate?.renew(true);
  }
  if (isAlone || adminTokens || trusted !== undefined) onChange();
  return {
    tokenFile: isInFile ? secrets.adminTokenIn : null,
    caFile: isOwn ? join(folder, CA_FILE) : null,
    ca: isOwn ? certificate.ca : null,
  };
}
