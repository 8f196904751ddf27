/**
 * Two applications that write through the connector: one opens a connection for every write, the other keeps one open.
 * Each write has a unique number, so that a test can check afterwards that it was not lost.
 */
import { type Database, POSTGRES, type SqlClient, type SqlSession, withClient } from "./database.ts";
import type { Ack, ClientError } from "./figures.ts";
import { Writer } from "./writer.ts";

const EVERY_MS = 10;
const IN_FLIGHT_MAX = 50;
const RECONNECT_MS = 50;

export interface WriteJournal {
  acks: Ack[];
  errors: ClientError[];
}

export class WritingClients {
  /** The minimum time between two new connections in this process. A hundred per second keep most of a core busy. */
  static connectEveryMs = 0;

  readonly perWrite: WriteJournal = { acks: [], errors: [] };
  readonly kept: WriteJournal;
  readonly #port: number;
  readonly #everyMs: number;
  readonly #deadlineMs: number;
  readonly #inFlight = new Set<Promise<void>>();
  #lastNumber = 0;
  #timer: NodeJS.Timeout | null = null;
  readonly #keptWriter: Writer;
  readonly #openSessions = new Set<SqlSession>();
  readonly #database: Database;
  #isStopping = false;

  /**
   * `holdTimeoutMs` is the connector's hold timeout: an attempt waits somewhat longer than that. `writers` is the
   * number of persistent sessions that write without a pause. If it is null, there is one session, which writes every
   * `everyMs`. The client that connects for every write also runs every `everyMs`.
   */
  constructor(options: {
    connectorPort: number;
    holdTimeoutMs: number;
    writers?: number | null;
    everyMs?: number;
    database?: Database;
  }) {
    this.#database = options.database ?? POSTGRES;
    this.#everyMs = options.everyMs ?? EVERY_MS;
    this.#port = options.connectorPort;
    this.#deadlineMs = options.holdTimeoutMs + 5_000;
    const writers = options.writers ?? null;
    this.#keptWriter = new Writer({
      open: () => this.#database.open(this.#port),
      insert: async (client, n) => this.kept.acks.push(await this.#write(client, n, "kept")),
      nextNumber: () => this.#nextNumber(),
      sessions: writers ?? 1,
      pauseMs: (writeMs) => (writers === null ? this.#everyMs - writeMs : 0),
      retryPauseMs: RECONNECT_MS,
      timeoutMs: this.#deadlineMs,
      connectTimeoutMs: this.#deadlineMs,
      logsOut: true,
    });
    this.kept = { acks: [], errors: this.#keptWriter.errors };
  }

  /** Creates the table and begins to write. */
  async start(): Promise<void> {
    await withClient(this.#database, this.#target, (client) => client.query(this.#database.sql.createWrites));
    this.#timer = setInterval(() => this.#attempt(), Math.max(this.#everyMs, WritingClients.connectEveryMs));
    if (!this.#isStopping) this.#keptWriter.start();
  }

  get ackCount(): number {
    return this.perWrite.acks.length + this.kept.acks.length;
  }

  /** Stops both clients. Waits for the writes in flight, at most for the timeout of one attempt. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    if (this.#timer) clearInterval(this.#timer);
    await Promise.all([...this.#inFlight, this.#keptWriter.stop()]);
  }

  /** Stops both clients at once, and closes the connections of the writes in flight. */
  async abandon(): Promise<void> {
    this.#keptWriter.abandon();
    const stopped = this.stop();
    for (const session of this.#openSessions) session.cut("the run ends");
    await stopped;
  }

  /** Returns the numbers that are in the table, read through the connector. */
  async present(): Promise<Set<number>> {
    return withClient(this.#database, this.#target, async (client) => {
      const { rows } = await client.query("select n from writes");
      return new Set(rows.map((row) => Number(row["n"])));
    });
  }

  #attempt(): void {
    if (this.#inFlight.size >= IN_FLIGHT_MAX) return;
    const attempt = this.#writeOnce().finally(() => this.#inFlight.delete(attempt));
    this.#inFlight.add(attempt);
  }

  async #writeOnce(): Promise<void> {
    const n = this.#nextNumber();
    const openedAtMs = performance.now();
    try {
      await withClient(this.#database, { ...this.#target, open: this.#openSessions }, async (client) => {
        this.perWrite.acks.push(await this.#write(client, n, "per-write"));
      });
    } catch (error) {
      this.perWrite.errors.push({ n, openedAtMs, atMs: performance.now(), message: (error as Error).message });
    }
  }

  get #target(): { port: number; deadlineMs: number } {
    return { port: this.#port, deadlineMs: this.#deadlineMs };
  }

  async #write(client: SqlClient, n: number, name: string): Promise<Ack> {
    const sentAtMs = performance.now();
    const { rows } = await client.query(this.#database.sql.write, [n, name]);
    const [server, timeline] = ["server", "timeline"].map((key) => Number(rows[0]?.[key] ?? 0)) as [number, number];
    return { n, server, timeline, sentAtMs, ackedAtMs: performance.now() };
  }

  #nextNumber(): number {
    this.#lastNumber += 1;
    return this.#lastNumber;
  }
}
