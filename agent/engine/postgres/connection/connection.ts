/** A connection to a PostgreSQL server. It is opened on demand, reused, and closed at once if it hangs. */
import { Socket } from "node:net";
import { homedir } from "node:os";
import { join } from "node:path";
import { Client, type ClientConfig } from "pg";
import { within } from "../../../os/deadline.ts";
import { socketAs, firstWay, moreTelling, nextWay, type ServerAccount, type Way } from "./authentication.ts";
import { findPassword, whyIgnored, type PasswordQuery } from "../files/password-file.ts";
import { socketPathOf } from "../options.ts";
import type { Tls } from "./tls.ts";

export interface ConnectionTarget {
  /** A host name or address, or the directory of a Unix socket. */
  host: string;
  port: number;
  user: string;
  database: string;
  passwordFile: string | null;
  /** A password that does not come from a file. */
  password?: string | null;
  applicationName: string;
  /** With `database` the session accepts both SQL and replication commands; with `true`, only replication commands. */
  replication?: "database" | "true";
  /** How TLS is used. If omitted, the connection is unencrypted. */
  tls?: Tls;
  /**
   * The server's account, if this process runs under another one. Peer authentication on the Unix socket may require
   * it.
   */
  account?: ServerAccount | null;
  /**
   * Returns the session's settings, which override the defaults of its database and role. It is called when the session
   * starts.
   */
  options?: () => string;
  /** Awaited before the connection is opened. Must not reject. */
  entry?: () => Promise<void>;
}

export type Row = Record<string, unknown>;

/**
 * Members of the driver that its type declarations omit. `processID` is the backend's pid, known once the login has
 * succeeded.
 */
type Driver = Client & {
  processID?: number | null;
  connection: { sendCopyFromChunk: (data: Buffer) => void; endCopyFrom: () => void };
};

interface Open {
  client: Driver;
  socket: Socket;
  /** The names of the prepared statements, by SQL text. */
  prepared: Map<string, string>;
}

/**
 * Returns the code of a system error or SQL error, such as `ECONNREFUSED` or `57P03`, or an empty string if it has
 * none.
 */
export function codeOf(error: unknown): string {
  const { code } = (error ?? {}) as { code?: unknown };
  return typeof code === "string" ? code : "";
}

/** Whether the error is a response from the server (it has an SQLSTATE), rather than a failure to reach it. */
export function isServerRefusal(error: unknown): boolean {
  return /^[0-9A-Z]{5}$/.test(codeOf(error)) && /^\d/.test(codeOf(error));
}

const NO_TLS: Tls = { order: ["plain"], options: () => ({}) };

export class ServerConnection {
  readonly #target: ConnectionTarget;
  readonly #tls: Tls;
  readonly #onLost: () => void;
  #opening: Promise<Open> | null = null;
  #current: Open | null = null;
  #isUp = false;
  /**
   * A token that is replaced whenever the connection ends, so that earlier connection attempts can tell that they are
   * obsolete.
   */
  #life = {};
  /** The socket of the latest connection attempt, even if that attempt has ended. */
  #socket: Socket | null = null;

  /** `onLost` is called when an open connection ends other than by `discard`. */
  constructor(target: ConnectionTarget, onLost: () => void = () => {}) {
    this.#target = target;
    this.#tls = target.tls ?? NO_TLS;
    this.#onLost = onLost;
  }

  /** Returns a new connection to the same server, with the same login. */
  another(database = this.#target.database): ServerConnection {
    return new ServerConnection({ ...this.#target, database });
  }

  get isUp(): boolean {
    return this.#isUp;
  }

  /** Whether the connection is still being opened, in which case its backend's pid may not be known yet. */
  get isOpening(): boolean {
    return this.#opening !== null && !this.#isUp;
  }

  /** The pid of the server's backend process, or null if there is none. */
  get backendPid(): number | null {
    return this.#current?.client.processID ?? null;
  }

  /**
   * Whether the server has sent any data since the last connection attempt. An accepted connection proves nothing,
   * because the kernel accepts connections even if the server hangs.
   */
  get hasSpoken(): boolean {
    return (this.#socket?.bytesRead ?? 0) > 0;
  }

  /** Connects if not connected yet. Rejects with the system's or the server's error. It has no timeout. */
  async connect(): Promise<void> {
    await this.#open();
  }

  /** Runs a query without a timeout. This is for the probe, which may hang for as long as the server does. */
  async ask(sql: string): Promise<Row[]> {
    const { client } = await this.#open();
    return (await client.query<Row>(sql)).rows;
  }

  /** Like `query`, but for several statements. Returns the rows of the last one. */
  async askLast(sql: string): Promise<Row[]> {
    const { client } = await this.#open();
    return [await client.query<Row>(sql)].flat().at(-1)?.rows ?? [];
  }

  /** Like `query`, but prepares the statement, so that the server plans a repeated query only once per connection. */
  async askOften(sql: string): Promise<Row[]> {
    const { client, prepared } = await this.#open();
    const name = prepared.get(sql) ?? `interrex_${prepared.size + 1}`;
    if (!prepared.has(sql)) await client.query(`PREPARE ${name} AS ${sql}`);
    prepared.set(sql, name);
    return (await client.query<Row>(`EXECUTE ${name}`)).rows;
  }

  /** Runs a query, and closes the connection if there is no response within `ms`. */
  async askWithin(sql: string, ms: number): Promise<Row[]> {
    try {
      return await within(this.ask(sql), ms, "the server");
    } catch (error) {
      if (!isServerRefusal(error)) this.discard();
      throw error;
    }
  }

  /**
   * Runs one query, then closes the connection. If it stayed open, it could lead to a leftover backend of a server that
   * has exited.
   */
  async askOnce(sql: string, ms: number): Promise<Row[]> {
    try {
      return await this.askWithin(sql, ms);
    } finally {
      this.discard();
    }
  }

  /**
   * Requests a replication stream, then closes the connection. Rejects if the server refuses the stream within `ms`.
   */
  async tryStream(sql: string, ms: number): Promise<void> {
    const { client, socket } = await this.#open();
    const refused = client.query(sql);
    const until = new Promise<void>((resolve) => {
      setTimeout(resolve, ms).unref();
      client.connection.once("copyData", () => resolve());
    });
    try {
      await Promise.race([refused, until]);
    } finally {
      refused.catch(() => {});
      socket.destroy();
    }
  }

  /**
   * Starts a replication stream, sends the server one message on it, and ends the stream. When this resolves, the
   * server has read the message.
   */
  async answerStream(sql: string, answer: Buffer, ms: number): Promise<void> {
    const { client } = await within(this.#open(), ms, "the server");
    const { connection } = client;
    const give = () => {
      connection.sendCopyFromChunk(answer);
      connection.endCopyFrom();
    };
    connection.once("replicationStart", give);
    try {
      await within(client.query(sql), ms, "the server");
    } catch (error) {
      this.discard();
      throw error;
    }
  }

  /** Closes the connection, whatever its state. The next query opens a new one. */
  discard(): void {
    const current = this.#current;
    this.#forget();
    current?.socket.destroy();
  }

  #forget(): void {
    this.#current = null;
    this.#opening = null;
    this.#isUp = false;
    this.#life = {};
  }

  #open(): Promise<Open> {
    this.#opening ??= this.#start();
    return this.#opening;
  }

  /** Tries one login method after another, as long as the error suggests that another may work. */
  async #start(): Promise<Open> {
    const life = this.#life;
    try {
      await this.#target.entry?.();
      let clearest: unknown;
      const entrance = { ...this.#target, order: this.#tls.order };
      for (let way: Way | null = firstWay(entrance); way && this.#life === life;) {
        try {
          const open = await this.#connect(way);
          if (this.#life === life) this.#isUp = true;
          return open;
        } catch (error) {
          clearest = moreTelling(clearest, error);
          way = nextWay(entrance, way, error);
        }
      }
      throw clearest ?? new Error("the connection was abandoned before it was established");
    } catch (error) {
      if (this.#life === life) this.#forget();
      throw error;
    }
  }

  async #connect(way: Way): Promise<Open> {
    const life = this.#life;
    const socket = await this.#socketFor(way);
    if (this.#life !== life) {
      socket.destroy();
      throw new Error("the connection was abandoned before it was established");
    }
    const open: Open = { socket, client: new Client(this.#config(socket, way)) as Driver, prepared: new Map() };
    this.#current = open;
    this.#socket = socket;
    open.client.on("error", () => this.#lost(open));
    open.client.on("end", () => this.#lost(open));
    try {
      await open.client.connect();
      return open;
    } catch (error) {
      socket.destroy();
      throw error;
    }
  }

  async #socketFor({ account }: Way): Promise<Socket> {
    const { host: socketDirectory, port } = this.#target;
    return account ? socketAs(account.uid, socketPathOf({ socketDirectory, port })) : new Socket();
  }

  #lost(open: Open): void {
    // If the connection was never open, the caller that is opening it gets the error.
    if (this.#current !== open || !this.#isUp) return;
    this.#forget();
    open.socket.destroy();
    this.#onLost();
  }

  #config(socket: Socket, { tls, replication }: Way): ClientConfig {
    const { host, port, user, database, password, passwordFile, applicationName, options } = this.#target;
    return {
      host,
      port,
      user,
      database,
      application_name: applicationName,
      ssl: tls && this.#tls.options(),
      keepAlive: true,
      keepAliveInitialDelayMillis: 1_000,
      stream: () => socket,
      password: () => {
        const query = { host, port, database, user };
        if (passwordFile !== null) return passwordFrom(passwordFile, query);
        return password || usualPassword(query);
      },
      ...(replication && { replication }),
      ...(options && { options: options() }),
    };
  }
}

/**
 * Looks for the password where libpq does, for when no password file is configured. Throws an error that includes the
 * remedy if there is none.
 */
function usualPassword(query: PasswordQuery): string {
  const { PGPASSWORD: given, PGPASSFILE: path = join(homedir(), ".pgpass") } = process.env;
  const found = given || (whyIgnored(path, process.getuid?.() ?? 0) === null ? findPassword(path, query) : undefined);
  if (found !== undefined) return found;
  throw new Error(
    `the server wants a password for ${query.user}, and there is none: name a file that has it in server.password_file`,
  );
}

/**
 * Called when the server requests a password. Throws an error that includes the remedy, because the driver's own error
 * would not name the file.
 */
function passwordFrom(path: string, query: PasswordQuery): string {
  let found: string | undefined;
  try {
    found = findPassword(path, query);
  } catch (error) {
    throw new Error(`the server wants a password, and ${path} cannot be read (${codeOf(error)})`, { cause: error });
  }
  if (found === undefined) {
    const { host, port, database, user } = query;
    throw new Error(`the server wants a password, and ${path} has no line for ${host}:${port}:${database}:${user}`);
  }
  return found;
}
