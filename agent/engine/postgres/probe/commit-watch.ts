/**
 * Detects a primary that can no longer flush commits. A primary whose disk hangs still answers queries, but completes
 * no write.
 *
 * The agent tries a commit of its own only if WAL is waiting and the flush position does not advance, or if the server
 * is silent. So it causes no WAL on an idle primary. The test commit writes a logical decoding message, which logical
 * replication sends only to consumers that asked for messages. Spec: FENCE-2
 */
import { connect } from "node:net";
import { parseLsn, type Lsn } from "#shared/domain/position.ts";
import { isServerError, ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import { AcceptWatch } from "../../watches.ts";
import { processState } from "../../../os/processes.ts";
import { readLockFile } from "../host/postmaster.ts";
import { awakeMs } from "../../../os/awake-clock.ts";

const COMMIT_SQL = "SELECT pg_logical_emit_message(false, 'interrex', ''), pg_current_xact_id()";
/** How long the flush position may stand still, while WAL is waiting, before the agent tries a commit. */
const FLUSH_STALL_MS = 1_000;
/**
 * When a WAL page is exactly full, the insert position already points past the next page's header, although no WAL is
 * waiting.
 */
const LONGEST_HEADER_BYTES = 40;

/** The outcome of one probe, as far as it matters for commits. */
export type CommitSample =
  /** A primary answered with its WAL insert and flush positions. */
  | { inserted: Lsn; flushed: Lsn }
  /** The server is running, but rejected the agent. */
  | "refused"
  | "silent"
  /** No primary is running, so there are no commits to watch. */
  | "none";

/**
 * Measures how long the agent's test commit has gone unanswered, so that a primary that hangs can be replaced.
 * Spec: FENCE-2
 */
export class CommitWatch {
  readonly connection: ServerConnection;
  /** Whether the server was a primary when it last answered. */
  #isPrimary = false;
  /** The flush position that has not advanced although WAL is waiting, and since when. */
  #stuck: { flushed: Lsn; sinceMs: number } | null = null;
  /** When a test commit first became due. Null again once the server has responded. */
  #commitDueSinceMs: number | null = null;
  #isCommitInFlight = false;

  readonly #mayCommit: boolean;

  /**
   * If `mayCommit` is false, only a silent server counts as stuck. Unflushed WAL alone proves nothing, because it may
   * belong to a transaction that is still open.
   */
  constructor(target: ConnectionTarget, mayCommit = true) {
    this.#mayCommit = mayCommit;
    this.connection = new ServerConnection(target);
  }

  /** Records the outcome of a probe. Returns how many milliseconds a commit has been waiting, or null if none is. */
  update(sample: CommitSample): number | null {
    if (sample === "none") this.#reset();
    else if (sample === "silent") {
      if (this.#isPrimary) this.#requestCommit();
    } else if (sample === "refused") {
      // A rejection shows that the server responds, but says nothing about a test commit that is still in flight.
      if (!this.#isCommitInFlight) this.#commitDueSinceMs = null;
    } else {
      this.#isPrimary = true;
      if (this.#mayCommit && this.#isStuck(sample)) this.#requestCommit();
      else this.#commitDueSinceMs = null;
    }
    return this.#commitDueSinceMs === null ? null : Math.round(awakeMs() - this.#commitDueSinceMs);
  }

  close(): void {
    this.#reset();
  }

  #isStuck({ inserted, flushed }: { inserted: Lsn; flushed: Lsn }): boolean {
    const isWaiting = parseLsn(inserted) - parseLsn(flushed) > LONGEST_HEADER_BYTES;
    const nowMs = awakeMs();
    if (!isWaiting) this.#stuck = null;
    else if (this.#stuck?.flushed !== flushed) this.#stuck = { flushed, sinceMs: nowMs };
    return this.#stuck !== null && nowMs - this.#stuck.sinceMs >= FLUSH_STALL_MS;
  }

  #reset(): void {
    this.#isPrimary = false;
    this.#stuck = null;
    this.#commitDueSinceMs = null;
    this.connection.discard();
  }

  #requestCommit(): void {
    this.#commitDueSinceMs ??= awakeMs();
    if (this.#mayCommit && !this.#isCommitInFlight) void this.#tryCommit();
  }

  async #tryCommit(): Promise<void> {
    this.#isCommitInFlight = true;
    try {
      await this.connection.query(COMMIT_SQL);
      this.#commitDueSinceMs = null;
    } catch (error) {
      // An error from the server counts as a response. If the server was not reached, the next probe tries again.
      if (isServerError(error)) this.#commitDueSinceMs = null;
    } finally {
      this.#isCommitInFlight = false;
      this.connection.discard();
    }
  }
}

/**
 * The SSLRequest packet. The server answers it with one byte before authentication, and logs no error if the client
 * then disconnects.
 */
export const SSL_REQUEST = Buffer.from([0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f]);

/**
 * Detects a postmaster that no longer accepts connections, even though existing sessions still work.
 *
 * With the defaults the reign ends at most 12 s after a SIGSTOP, and 23 s after any other cause. A login that hangs
 * after the server's first byte is not noticed. A smart shutdown refuses new sessions, which is an answer, so it ends
 * no reign. Spec: FENCE-8
 */
export function watchPostmaster(dataDirectory: string, socketPath: string): AcceptWatch {
  return new AcceptWatch({
    everyMs: 10_000,
    dial: (onEnd) => {
      const socket = connect(socketPath).unref();
      socket.on("error", onEnd).once("close", onEnd);
      socket.once("data", () => socket.destroy());
      socket.write(SSL_REQUEST);
      return () => socket.destroy();
    },
    isStopped: () => {
      try {
        const lock = readLockFile(dataDirectory);
        return lock !== null && processState(lock.pid) === "T";
      } catch {
        return false;
      }
    },
  });
}
