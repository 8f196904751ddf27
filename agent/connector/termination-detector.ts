/**
 * Detects that the server terminated a session during a switch even though the client closed first, which happens when
 * the client reacts faster than the server process exits. The result only affects which sessions are counted as cut.
 * Spec: KEEP-3
 */

/** PostgreSQL's error for a session that it terminates. MariaDB and MySQL close without one. */
const ADMIN_SHUTDOWN = Buffer.from("\0C57P01\0", "latin1");
/** The record headers of a TLS alert: for TLS 1.3, for TLS 1.2 with AES-GCM, and for TLS 1.2 with ChaCha20. */
const ALERT_HEADERS = ["1703030013", "150303001a", "1503030012"].map((hex) => Buffer.from(hex, "hex"));
/**
 * Server bytes that follow a silence this long are not the rest of a response, so they count as the announcement of a
 * termination. A switch never terminates sessions this soon after it begins (see `settling`).
 */
const SILENCE_MS = 25;

export class TerminationDetector {
  /** Whether the server has announced that it is terminating the session. */
  isTerminatedByServer = false;
  readonly #isEncrypted: boolean;
  readonly #now: () => number;
  #lastSender: "client" | "server" | null = null;
  #lastServerDataMs: number;

  /**
   * `isEncrypted` means that the client's TLS runs end to end, so only the order of chunks and the TLS record headers
   * are visible.
   */
  constructor(isEncrypted: boolean, now: () => number) {
    this.#isEncrypted = isEncrypted;
    this.#now = now;
    this.#lastServerDataMs = now();
  }

  readonly fromClient = (): void => void (this.#lastSender = "client");

  readonly fromServer = (chunk: Buffer): void => {
    this.isTerminatedByServer = this.#isEncrypted
      ? this.#endsTls(chunk)
      : this.isTerminatedByServer || chunk.includes(ADMIN_SHUTDOWN);
    this.#lastSender = "server";
    this.#lastServerDataMs = this.#now();
  };

  #endsTls(chunk: Buffer): boolean {
    const alertBytes = measureTrailingAlert(chunk);
    // When the client ends the session itself, the server responds with an alert and nothing else.
    if (alertBytes > 0) return this.isTerminatedByServer || this.#lastSender === "server" || chunk.length > alertBytes;
    if (this.#lastSender === "client") return false;
    return this.isTerminatedByServer || this.#now() - this.#lastServerDataMs >= SILENCE_MS;
  }
}

/** Returns the length of the TLS alert at the end of the chunk, or 0 if there is none. */
function measureTrailingAlert(chunk: Buffer): number {
  for (const header of ALERT_HEADERS) {
    const at = chunk.length - header.length - header.readUInt16BE(3);
    if (at >= 0 && header.equals(chunk.subarray(at, at + header.length))) return chunk.length - at;
  }
  return 0;
}
