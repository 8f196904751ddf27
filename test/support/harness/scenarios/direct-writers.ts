/**
 * Two clients that connect directly to one server, bypassing the connector: one stays connected, the other opens a
 * connection for every write. They show which writes a server accepts when nothing guards it any more.
 */
import { type Database, withClient } from "../database.ts";
import { Writer, type WriterOptions } from "../writer.ts";

const QUERY_TIMEOUT_MS = 5_000;
const RETRY_MS = 5;

export class DirectWriters {
  readonly #port: number;
  readonly #database: Database;
  readonly #kept: Writer;
  readonly #perWrite: Writer;

  constructor(port: number, database: Database) {
    this.#port = port;
    this.#database = database;
    let lastNumber = 0;
    const common: WriterOptions = {
      open: () => database.open(port),
      insert: (client, n) => client.query(database.sql.direct, [n]),
      nextNumber: () => (lastNumber += 1),
      retryPauseMs: RETRY_MS,
    };
    this.#kept = new Writer({ ...common, afterError: "same-session" });
    this.#perWrite = new Writer({ ...common, connectsPerWrite: true, timeoutMs: QUERY_TIMEOUT_MS });
  }

  /** When each write was acknowledged, in monotonic milliseconds. */
  get acksAtMs(): number[] {
    return [...this.#kept.acks, ...this.#perWrite.acks].map(({ ackedAtMs }) => ackedAtMs);
  }

  /** Creates their table while the server accepts writes, and opens the session that is kept. */
  async connect(): Promise<void> {
    const target = { port: this.#port, deadlineMs: QUERY_TIMEOUT_MS };
    await withClient(this.#database, target, (client) => client.query(this.#database.sql.createDirect));
    await this.#kept.connect();
  }

  /** Starts writing. Writes to a frozen server wait in its socket buffers. */
  start(): void {
    this.#kept.start();
    this.#perWrite.start();
  }

  /** Stops both clients without waiting for the writes in flight. */
  async stop(): Promise<void> {
    await Promise.all([this.#kept, this.#perWrite].map((writer) => writer.stop({ isUrgent: true })));
  }
}
