/**
 * Detects that the server terminated a session during a switch even though the client closed first, which happens when
 * the client reacts faster than the server process exits. The result only affects which sessions are counted as cut.
 * Spec: KEEP-3
 */

/** PostgreSQL's error for a session that it terminates. MariaDB and MySQL close without one. */
const ADMIN_SHUTDOWN = Buffer.from("\0C57P01\0", "latin1");
/** The record headers of a TLS alert: for TLS 1.3, for TLS 1.2 with AES-GCM, and for TLS 1.2 with ChaCha20. */
const ALERTS = ["1703030013", "150303001a", "1503030012"].map((hex) => Buffer.from(hex, "hex"));
/**
 * Server bytes that follow a silence this long are not the rest of a response. A switch never terminates sessions this
 * soon after it begins (see `settling`).
 */
const SILENCE_MS = 25;

export class LastWords {
  /** Whether the server has announced that it is terminating the session. */
  areServers = false;
  readonly #isEncrypted: boolean;
  readonly #now: () => number;
  #speaker: "client" | "server" | null = null;
  #spokeMs: number;

  /**
   * `isEncrypted` means that the client's TLS runs end to end, so only the order of chunks and the TLS record headers
   * are visible.
   */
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
    // When the client ends the session itself, the server responds with an alert and nothing else.
    if (alertBytes > 0) return this.areServers || this.#speaker === "server" || chunk.length > alertBytes;
    if (this.#speaker === "client") return false;
    return this.areServers || this.#now() - this.#spokeMs >= SILENCE_MS;
  }
}

/** Returns the length of the TLS alert at the end of the chunk, or 0 if there is none. */
function alertAtEndOf(chunk: Buffer): number {
  for (const header of ALERTS) {
    const at = chunk.length - header.length - header.readUInt16BE(3);
    if (at >= 0 && header.equals(chunk.subarray(at, at + header.length))) return chunk.length - at;
  }
  return 0;
}
