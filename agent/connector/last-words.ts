/**
 * Tells whether a server has ended a session in a switch although the client closed first, as a client does that is quicker than the
 * server's exit. It only decides what is counted as cut. Spec: KEEP-3
 */

/** PostgreSQL's error for a session that it terminates. MariaDB and MySQL close without one. */
const ADMIN_SHUTDOWN = Buffer.from("\0C57P01\0", "latin1");
/** The headers of a record with an alert: of TLS 1.3, and of TLS 1.2 with AES-GCM and with ChaCha20. */
const ALERTS = ["1703030013", "150303001a", "1503030012"].map((hex) => Buffer.from(hex, "hex"));
/** After this silence, a server's bytes are no rest of an answer. A switch ends no session so soon after it began (`settling`). */
const SILENCE_MS = 25;

export class LastWords {
  /** Whether the server has said that it ends the session. */
  areServers = false;
  readonly #isEncrypted: boolean;
  readonly #now: () => number;
  #speaker: "client" | "server" | null = null;
  #spokeMs: number;

  /** `isEncrypted`: by the client, so that only the order and the records of the bytes show. */
  constructor(isEncrypted: boolean, now: () => number) {
    this.#isEncrypted = isEncrypted;
    this.#now = now;
    this.#spokeMs = now();
  }

  readonly fromClient = (): void => void (this.#speaker = "client");

  readonly fromServer = (chunk: Buffer): void => {
    this.areServers = this.#isEncrypted ? this.#endsTls(chunk) : this.areServers || chunk.includes(ADMIN_SHUTDOWN);
    this.#speaker = "server";
    this.#spokeMs = this.#now();
  };

  #endsTls(chunk: Buffer): boolean {
    const alertBytes = alertAtEndOf(chunk);
    // A client's own goodbye is answered with an alert alone.
    if (alertBytes > 0) return this.areServers || this.#speaker === "server" || chunk.length > alertBytes;
    if (this.#speaker === "client") return false;
    return this.areServers || this.#now() - this.#spokeMs >= SILENCE_MS;
  }
}

/** Its length; 0 without one. */
function alertAtEndOf(chunk: Buffer): number {
  for (const header of ALERTS) {
    const at = chunk.length - header.length - header.readUInt16BE(3);
    if (at >= 0 && header.equals(chunk.subarray(at, at + header.length))) return chunk.length - at;
  }
  return 0;
}
