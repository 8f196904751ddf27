/** Watches the key and the expiry of the TLS certificate that the server presents to clients and replicas. */
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { resolve } from "node:path";
import { connect as connectTls } from "node:tls";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { pluralize } from "#shared/domain/plural.ts";
import { readChain } from "#shared/net/chain.ts";
import type { KnownKeys } from "../../known-keys.ts";
import type { Chain } from "../../server-key.ts";
import type { Row } from "../connection/connection.ts";
import { problemReport } from "../../engine.ts";
import { SSL_REQUEST } from "./commit-watch.ts";

const DAY_MS = 86_400_000;
const WARNING_DAYS = 14;
/** The certificate may have been renewed, so it is read again after this time and after each reload of the server. */
const READ_EVERY_MS = 600_000;
const HANDSHAKE_TIMEOUT_MS = 5_000;
const WILDCARDS: Record<string, string> = { "*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1" };

export class ServerCertificate {
  readonly #dataDirectory: string;
  readonly #keys: KnownKeys | undefined;
  #lastRead: { path: string; loaded: unknown; atMs: number; validTo: string | null } | null = null;
  /**
   * The expiry of the certificate in the last TLS handshake. A server that cannot load a renewed file keeps serving the
   * old certificate, so the file is used only if no handshake has succeeded.
   */
  #servedValidTo: string | null = null;

  constructor(dataDirectory: string, keys?: KnownKeys) {
    this.#dataDirectory = dataDirectory;
    this.#keys = keys;
  }

  /** Reports a certificate that expires soon or has expired. `row` is the result of PROBE_SQL. */
  checkExpiry(row: Row): ProblemReport | null {
    const { ssl, ssl_cert_file: file, loaded } = row;
    if (this.#keys) this.#keys.readOwn = () => readServedChain(row);
    if (ssl !== "on" || typeof file !== "string" || file === "") {
      this.#lastRead = null;
      this.#keys?.recordOwn([]);
      return null;
    }
    const path = resolve(this.#dataDirectory, file);
    const nowMs = Date.now();
    if (
      this.#lastRead?.path !== path ||
      this.#lastRead.loaded !== loaded ||
      Math.abs(nowMs - this.#lastRead.atMs) >= READ_EVERY_MS
    ) {
      this.#lastRead = { path, loaded, atMs: nowMs, validTo: readExpiry(path) };
      void this.#readServed(row);
    }
    const validTo = this.#servedValidTo ?? this.#lastRead.validTo;
    const days = validTo === null ? Infinity : Math.floor((Date.parse(validTo) - nowMs) / DAY_MS);
    if (days >= WARNING_DAYS) return null;
    const isLoaded = validTo === this.#lastRead.validTo;
    const end = `${days < 0 ? "has ended" : `ends in ${pluralize(days, "day")}`} (${validTo})`;
    const detail = isLoaded ? `${path} ${end}` : `it has not loaded ${path}, and the one that it still serves ${end}`;
    return problemReport("certificate-ends", detail, [
      ...(days < 0 ? ["expired"] : []),
      ...(isLoaded ? [] : ["not-loaded"]),
    ]);
  }

  /** Never rejects. After a failure the last result is kept, and the handshake is repeated soon. */
  async #readServed(row: Row): Promise<void> {
    const read = this.#lastRead;
    const chain = await readServedChain(row).catch(() => null);
    if (read === null || this.#lastRead !== read) return;
    if (chain === null) return void (read.atMs -= READ_EVERY_MS - 2 * HANDSHAKE_TIMEOUT_MS);
    this.#servedValidTo = chain[0]?.validTo ?? this.#servedValidTo;
    this.#keys?.recordOwn(chain);
  }
}

/** Makes a TLS handshake with this host's server, which has no TLS on its Unix socket. */
export async function readServedChain({ listen_addresses: addresses, port }: Row): Promise<Chain> {
  const address = typeof addresses === "string" ? addresses.split(",")[0]?.trim() : "";
  if (!address) return [];
  const signal = AbortSignal.timeout(HANDSHAKE_TIMEOUT_MS);
  const socket = connect({ host: WILDCARDS[address] ?? address, port: Number(port), signal });
  try {
    socket.on("error", () => {}).write(SSL_REQUEST);
    const response = String(await once(socket, "data", { signal }));
    if (response === "N") return [];
    // Verification is off because an expired certificate must be readable too. No data is sent over this connection.
    const secure = connectTls({ socket, rejectUnauthorized: false }).on("error", () => {});
    await once(secure, "secureConnect", { signal });
    const chain = readChain(secure);
    await once(secure.end().resume(), "close", { signal }).catch(() => {});
    return chain;
  } finally {
    socket.destroy();
  }
}

/** Returns null if the file cannot be read, which `rex agent --check` reports. */
function readExpiry(path: string): string | null {
  try {
    return new X509Certificate(readFileSync(path)).validTo;
  } catch {
    return null;
  }
}
