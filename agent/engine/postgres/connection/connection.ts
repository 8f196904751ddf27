/** One connection to a server. It is opened when it is needed, kept, and closed at once when it hangs. */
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
  /** A host, or the directory of a Unix socket. */
  host: string;
  port: number;
  user: string;
  database: string;
  passwordFile: string | null;
  /** A password that is known without a file. */
  password?: string | null;
  applicationName: string;
  /** `database`: speaks SQL and replication commands; `true`: replication commands only. */
  replication?: "database" | "true";
  /** How TLS is used; not at all without it. */
  tls?: Tls;
  /** The server's own account, where this process has another: a peer rule for the Unix socket may require it. */
  account?: ServerAccount | null;
  /** The settings of the session, which override those of its database and role. Read when the session begins. */
  options?: () => string;
  /** Awaited before the connection is opened. Must not reject. */
  entry?: () => Promise<void>;
}

export type Row = Record<string, unknown>;

/** What the driver also has, although its types do not say so. It knows the backend's pid from the greeting on. */
type Driver = Client & {
  processID?: number | null;
  connection: { sendCopyFromChunk: (data: Buffer) => void; endCopyFrom: () => void };
};

interface Open {
  client: Driver;
  socket: Socket;
  /** The names of the prepared questions. */
  prepared: Map<string, string>;
}

/** A system or SQL error's code: `ECONNREFUSED`, `57P03`; empty when it has none. */
export function codeOf(error: unknown): string {
  const { code } = (error ?? {}) as { code?: unknown };
  return typeof code === "string" ? code : "";
}

/** Whether the server itself refused, rather than being out of reach. */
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
  /** Replaced whenever the connection ends, so that attempts from before recognise that they are void. */
  #life = {};
  /** The socket of the newest attempt, even if that has ended. */
  #socket: Socket | null = null;

  /** `onLost` is called when an open connection ends without `discard`. */
  constructor(target: ConnectionTarget, onLost: () => void = () => {}) {
    this.#target = target;
    this.#tls = target.tls ?? NO_TLS;
    this.#onLost = onLost;
  }

  /** Another connection to the same server, under the same login. */
  another(database = this.#target.database): ServerConnection {
    return new ServerConnection({ ...this.#target, database });
  }

  get isUp(): boolean {
    return this.#isUp;
  }

  /** Whether the connection is being opened, so that its backend's pid may be unknown yet. */
  get isOpening(): boolean {
    return this.#opening !== null && !this.#isUp;
  }

  /** The pid of the server's backend; null while there is none. */
  get backendPid(): number | null {
    return this.#current?.client.processID ?? null;
  }

  /**
   * Whether the server has sent anything since the last attempt to connect. Its host's kernel alone accepts
   * connections, too.
   */
  get hasSpoken(): boolean {
    return (this.#socket?.bytesRead ?? 0) > 0;
  }

  /** Connects, if necessary. Rejects with the error of the system or the server. Has no deadline of its own. */
  async connect(): Promise<void> {
    await this.#open();
  }

  /** Asks without a deadline: for the one probe that may hang as long as the server does. */
  async ask(sql: string): Promise<Row[]> {
    const { client } = await this.#open();
    return (await client.query<Row>(sql)).rows;
  }

  /** Like `ask`, for several statements: the rows of the last. */
  async askLast(sql: string): Promise<Row[]> {
    const { client } = await this.#open();
    return [await client.query<Row>(sql)].flat().at(-1)?.rows ?? [];
  }

  /** Like `ask`, for what is asked again and again: the server plans it only once for each connection. */
  async askOften(sql: string): Promise<Row[]> {
    const { client, prepared } = await this.#open();
    const name = prepared.get(sql) ?? `interrex_${prepared.size + 1}`;
    if (!prepared.has(sql)) await client.query(`PREPARE ${name} AS ${sql}`);
    prepared.set(sql, name);
    return (await client.query<Row>(`EXECUTE ${name}`)).rows;
  }

  /** Asks, and closes the connection when no answer comes within `ms`. */
  async askWithin(sql: string, ms: number): Promise<Row[]> {
    try {
      return await within(this.ask(sql), ms, "the server");
    } catch (error) {
      if (!isServerRefusal(error)) this.discard();
      throw error;
    }
  }

  /**
   * Asks one question, then closes the connection: kept open, it might lead to a process of a server that has ended.
   */
  async askOnce(sql: string, ms: number): Promise<Row[]> {
    try {
      return await this.askWithin(sql, ms);
    } finally {
      this.discard();
    }
  }

  /** Requests a stream, then closes the connection. Rejects if the server refuses the stream within `ms`. */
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

  /** Requests a stream, gives the server one answer to it, and ends it. By then the server has read the answer. */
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

  /** Closes the connection in whatever state it is. The next question opens a new one. */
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

  /** Tries one way in after the other, as long as the answer says that another may help. */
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

/** For where no file is configured: looks in the places that libpq knows. Throws with the remedy when it finds none. */
function usualPassword(query: PasswordQuery): string {
  const { PGPASSWORD: given, PGPASSFILE: path = join(homedir(), ".pgpass") } = process.env;
  const found = given || (whyIgnored(path, process.getuid?.() ?? 0) === null ? findPassword(path, query) : undefined);
  if (found !== undefined) return found;
  throw new Error(
    `the server wants a password for ${query.user}, and there is none: name a file that has it in server.password_file`,
  );
}

/**
 * Called when the server wants a password. Throws with the remedy, because the driver's own error would name no file.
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
