/** The tests' writing client: it inserts numbered rows in a loop, and records which of them were acknowledged. */
import { setMaxListeners } from "node:events";
import { setTimeout as pause } from "node:timers/promises";
import type { SqlClient, SqlSession } from "./database.ts";
import type { ClientError } from "./figures.ts";
import { runInSession } from "./session.ts";
import { notYet, until } from "./until.ts";

/** Somewhat longer than the connector of a test cluster may hold a client. */
const QUERY_TIMEOUT_MS = 35_000;

export interface WriterOptions {
  /** Returns a session that is not connected yet, such as `database.open(port)`. */
  open: () => SqlSession;
  /** Runs on each new connection, before its first write. */
  prepare?: (client: SqlClient) => Promise<unknown>;
  /** Writes the row `n`. By default it goes into the table `kept`. */
  insert?: (client: SqlClient, n: number) => Promise<unknown>;
  /** For writers that share a table. By default the numbers count from 1. */
  nextNumber?: () => number;
  /** How many sessions write at the same time. The default is one. */
  sessions?: number;
  /** The pause after an acknowledged write. A function gets the duration of that write. */
  pauseMs?: number | ((writeMs: number) => number);
  /** The pause after an error. A function gets the number of errors in a row. */
  retryPauseMs?: number | ((errorsInRow: number) => number);
  /** A write that takes longer ends its session. By default there is no limit. */
  timeoutMs?: number;
  /** A separate limit for connecting. Without it, connecting counts towards `timeoutMs`. */
  connectTimeoutMs?: number;
  /** The default is `reconnect`. With `same-session`, writing ends when the connection does. */
  afterError?: "reconnect" | "same-session" | "stop";
  /** Each write has a connection of its own. */
  connectsPerWrite?: boolean;
  /** `stop` logs out, instead of only closing the socket. */
  logsOut?: boolean;
}

/** Times are monotonic, except `wallMs`, which is the time of the acknowledgement. */
export interface AcknowledgedWrite {
  n: number;
  sentAtMs: number;
  ackedAtMs: number;
  wallMs: number;
}

interface Connection {
  session: SqlSession;
  openedAtMs: number;
  isConnected: boolean;
}

export class Writer {
  readonly acks: AcknowledgedWrite[] = [];
  /** Errors that `abandon` causes are not recorded. */
  readonly errors: ClientError[] = [];
  /** These were sent and got no acknowledgement, so they may or may not be committed. */
  readonly inDoubt = new Set<number>();
  /** When the last acknowledged write was sent. */
  lastWriteMs = 0;
  readonly #options: WriterOptions;
  /** By the index of the session. */
  readonly #connections = new Map<number, Connection>();
  #loops: Promise<void>[] = [];
  #stopping = new AbortController();
  #isAbandoned = false;
  #lastNumber = 0;
  #longestWaitMs = 0;

  constructor(options: WriterOptions) {
    this.#options = options;
  }

  /** The numbers of the acknowledged rows. */
  get acknowledged(): number[] {
    return this.acks.map(({ n }) => n);
  }

  /** Creates the table `kept`, on a connection of its own. */
  async createTable(): Promise<void> {
    await this.#query("create table kept(n bigint primary key)");
  }

  /** Connects the first session ahead of `start`, which then sends its first write at once. */
  async connect(): Promise<void> {
    await this.#connect(this.#open(0));
  }

  /** Begins to write, also after `stop`. Does nothing while it writes, or after `abandon`. */
  start(): void {
    if (this.#loops.length > 0 || this.#isAbandoned) return;
    const { sessions = 1 } = this.#options;
    this.#stopping = new AbortController();
    setMaxListeners(sessions, this.#stopping.signal);
    this.#loops = Array.from({ length: sessions }, (_, index) => this.#run(index, this.#stopping.signal));
  }

  /** Waits for the writes that are under way. With `isUrgent`, it abandons them. */
  async stop({ isUrgent = false } = {}): Promise<void> {
    if (isUrgent) this.abandon();
    this.#stopping.abort();
    await Promise.all(this.#loops);
    this.#loops = [];
    for (const index of this.#connections.keys()) this.#disconnect(index);
  }

  /** Stops for good, and cuts the connections without waiting for their writes. */
  abandon(): void {
    this.#isAbandoned = true;
    this.#stopping.abort();
    for (const { session } of this.#connections.values()) session.cut("the writer was abandoned");
  }

  /** Forgets the writes so far. The numbers continue. */
  forget(): void {
    this.acks.length = 0;
    this.inDoubt.clear();
  }

  /** Waits until `count` more writes are acknowledged than now. */
  async more(count: number, deadlineMs = 60_000): Promise<void> {
    const goal = this.acks.length + count;
    await until(
      `${goal} writes`,
      { deadlineMs, everyMs: 10 },
      () =>
        this.acks.length >= goal ||
        notYet(`${this.acks.length} so far, and the last error is: ${this.errors.at(-1)?.message ?? "none"}`),
    );
  }

  /** Waits for one more write. Returns the longest time from a first attempt to its success since the last call. */
  async longestWaitMs(): Promise<number> {
    await this.more(1, 300_000);
    const longestMs = this.#longestWaitMs;
    this.#longestWaitMs = 0;
    return longestMs;
  }

  /** Returns the acknowledged numbers that are missing from the table `kept`. */
  async lost(): Promise<number[]> {
    // A write that is acknowledged during the query may be missing from its result.
    const { acknowledged } = this;
    const present = new Set((await this.#query("select n from kept")).map(({ n }) => Number(n)));
    return acknowledged.filter((n) => !present.has(n));
  }

  async #run(index: number, signal: AbortSignal): Promise<void> {
    const { pauseMs = 0, retryPauseMs = 0, afterError = "reconnect", connectsPerWrite, logsOut } = this.#options;
    let waitingSinceMs: number | null = null;
    let errorsInRow = 0;
    while (!signal.aborted) {
      waitingSinceMs ??= performance.now();
      const connection = this.#connections.get(index) ?? this.#open(index);
      let restMs: number;
      try {
        const ack = await this.#write(connection, signal);
        if (ack === null) break;
        this.#longestWaitMs = Math.max(this.#longestWaitMs, ack.ackedAtMs - waitingSinceMs);
        [waitingSinceMs, errorsInRow] = [null, 0];
        if (connectsPerWrite) await this.#logOut(index);
        restMs = typeof pauseMs === "number" ? pauseMs : pauseMs(ack.ackedAtMs - ack.sentAtMs);
      } catch (error) {
        this.#recordError(connection, error);
        errorsInRow += 1;
        if (afterError === "reconnect") this.#disconnect(index);
        else if (afterError === "stop" || !connection.session.isUsable) break;
        restMs = typeof retryPauseMs === "number" ? retryPauseMs : retryPauseMs(errorsInRow);
      }
      if (restMs > 0) await pause(restMs, undefined, { signal }).catch(() => {});
    }
    if (logsOut && !this.#isAbandoned) await this.#logOut(index);
    this.#disconnect(index);
  }

  /** Returns null if the writer was stopped while it connected. */
  #write(connection: Connection, signal: AbortSignal): Promise<AcknowledgedWrite | null> {
    const { timeoutMs, connectTimeoutMs } = this.#options;
    const { session } = connection;
    const insert = () => within(session, timeoutMs, this.#insert(session.client));
    if (connection.isConnected) return insert();
    const connected = within(session, connectTimeoutMs, this.#connect(connection));
    const written = connected.then(() => (signal.aborted ? null : insert()));
    return connectTimeoutMs === undefined ? within(session, timeoutMs, written) : written;
  }

  async #insert(client: SqlClient): Promise<AcknowledgedWrite> {
    const { insert = insertKept, nextNumber } = this.#options;
    const n = nextNumber?.() ?? this.#lastNumber + 1;
    this.#lastNumber = n;
    this.inDoubt.add(n);
    const sentAtMs = performance.now();
    await insert(client, n);
    const ack = { n, sentAtMs, ackedAtMs: performance.now(), wallMs: Date.now() };
    this.inDoubt.delete(n);
    this.acks.push(ack);
    this.lastWriteMs = sentAtMs;
    return ack;
  }

  #open(index: number): Connection {
    const connection = { openedAtMs: performance.now(), session: this.#options.open(), isConnected: false };
    this.#connections.set(index, connection);
    return connection;
  }

  async #connect(connection: Connection): Promise<void> {
    const { client } = connection.session;
    await client.connect();
    await this.#options.prepare?.(client);
    connection.isConnected = true;
  }

  async #logOut(index: number): Promise<void> {
    const connection = this.#connections.get(index);
    if (!connection) return;
    const { session } = connection;
    await within(session, this.#options.timeoutMs, session.client.end()).catch((error: unknown) =>
      this.#recordError(connection, error),
    );
    this.#disconnect(index);
  }

  #disconnect(index: number): void {
    this.#connections.get(index)?.session.cut("over");
    this.#connections.delete(index);
  }

  #recordError({ session, openedAtMs }: Connection, error: unknown): void {
    if (this.#isAbandoned) return;
    const { message } = session.causeOr(error);
    this.errors.push({ n: this.#lastNumber, openedAtMs, atMs: performance.now(), message });
  }

  async #query(sql: string): Promise<Record<string, unknown>[]> {
    return (await runInSession(this.#options.open(), { deadlineMs: QUERY_TIMEOUT_MS }, (client) => client.query(sql)))
      .rows;
  }
}

function insertKept(client: SqlClient, n: number): Promise<unknown> {
  return client.query(`insert into kept values (${n})`);
}

/** Cuts the session if `work` takes too long, which makes `work` reject. */
async function within<T>(session: SqlSession, timeoutMs: number | undefined, work: Promise<T>): Promise<T> {
  if (timeoutMs === undefined || timeoutMs === Infinity) return work;
  const timer = setTimeout(() => session.cut(`no answer for ${timeoutMs / 1_000} s`), timeoutMs);
  try {
    return await work;
  } finally {
    clearTimeout(timer);
  }
}
