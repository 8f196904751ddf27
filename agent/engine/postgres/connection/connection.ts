/** A connection to a PostgreSQL server. It is opened on demand, reused, and closed at once if it hangs. */
import { Socket } from "node:net";
import { homedir } from "node:os";
import { join } from "node:path";
import type { TLSSocket } from "node:tls";
import { Client, type ClientConfig } from "pg";
import { readChain } from "#shared/net/chain.ts";
import type { Chain } from "../../server-key.ts";
import { withTimeout } from "../../../os/deadline.ts";
import {
  createSocketAs,
  firstLoginMethod,
  pickClearerError,
  nextLoginMethod,
  type ServerAccount,
  type LoginMethod,
} from "./authentication.ts";
import { findPassword, checkPasswordFile, type PasswordQuery } from "../files/password-file.ts";
import { getSocketPath } from "../options.ts";
import type { PostgresTls } from "./tls.ts";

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
  tls?: PostgresTls;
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
  beforeConnect?: () => Promise<void>;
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

interface OpenConnection {
  client: Driver;
  socket: Socket;
  /** The names of the prepared statements, by SQL text. */
  prepared: Map<string, string>;
}

/**
 * Returns the code of a system error or SQL error, such as `ECONNREFUSED` or `57P03`, or an empty string if it has
 * none.
 */
export function getErrorCode(error: unknown): string {
  const { code } = (error ?? {}) as { code?: unknown };
  return typeof code === "string" ? code : "";
}

/** Whether the error is a response from the server (it has an SQLSTATE), rather than a failure to reach it. */
export function isServerError(error: unknown): boolean {
  return /^[0-9A-Z]{5}$/.test(getErrorCode(error)) && /^\d/.test(getErrorCode(error));
}

const LOG_OUT_MS = 1_000;
const NO_TLS: PostgresTls = { order: ["plain"], options: () => ({}) };

export class ServerConnection {
  readonly #target: ConnectionTarget;
  readonly #tls: PostgresTls;
  readonly #onLost: () => void;
  #opening: Promise<OpenConnection> | null = null;
  #current: OpenConnection | null = null;
  #isUp = false;
  /**
   * A token that is replaced whenever the connection ends, so that earlier connection attempts can tell that they are
   * obsolete.
   */
  #generation = {};
  /** The socket of the latest connection attempt, even if that attempt has ended. */
  #socket: Socket | null = null;

  /** `onLost` is called when an open connection ends other than by `discard`. */
  constructor(target: ConnectionTarget, onLost: () => void = () => {}) {
    this.#target = target;
    this.#tls = target.tls ?? NO_TLS;
    this.#onLost = onLost;
  }

  /** Returns a new connection to the same server, with the same login. */
  clone(database = this.#target.database): ServerConnection {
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
  get hasResponded(): boolean {
    return (this.#socket?.bytesRead ?? 0) > 0;
  }

  /** Connects if not connected yet. Rejects with the system's or the server's error. It has no timeout. */
  async connect(): Promise<void> {
    await this.#open();
  }

  /** Runs a query without a timeout. This is for the probe, which may hang for as long as the server does. */
  async query(sql: string): Promise<Row[]> {
    const { client } = await this.#open();
    return (await client.query<Row>(sql)).rows;
  }

  /** Like `query`, but for several statements. Returns the rows of the last one. */
  async queryLast(sql: string): Promise<Row[]> {
    const { client } = await this.#open();
    return [await client.query<Row>(sql)].flat().at(-1)?.rows ?? [];
  }

  /** Like `query`, but prepares the statement, so that the server plans a repeated query only once per connection. */
  async queryPrepared(sql: string): Promise<Row[]> {
    const { client, prepared } = await this.#open();
    const name = prepared.get(sql) ?? `interrex_${prepared.size + 1}`;
    if (!prepared.has(sql)) await client.query(`PREPARE ${name} AS ${sql}`);
    prepared.set(sql, name);
    return (await client.query<Row>(`EXECUTE ${name}`)).rows;
  }

  /** Runs a query, and closes the connection if there is no response within `ms`. */
  async queryWithin(sql: string, ms: number): Promise<Row[]> {
    try {
      return await withTimeout(this.query(sql), ms, "the server");
    } catch (error) {
      if (!isServerError(error)) this.discard();
      throw error;
    }
  }

  /**
   * Runs one query, then closes the connection. A connection that is kept open could later still be served by a
   * leftover backend of a server that has exited.
   */
  async queryOnce(sql: string, ms: number): Promise<Row[]> {
    try {
      return await this.queryWithin(sql, ms);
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
  async sendOnStream(sql: string, message: Buffer, ms: number): Promise<void> {
    const { client } = await withTimeout(this.#open(), ms, "the server");
    const { connection } = client;
    const sendMessage = () => {
      connection.sendCopyFromChunk(message);
      connection.endCopyFrom();
    };
    connection.once("replicationStart", sendMessage);
    try {
      await withTimeout(client.query(sql), ms, "the server");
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

  [Symbol.dispose](): void {
    this.discard();
  }

  /** Like `discard`, but the session says goodbye first. With TLS the server would otherwise log a lost connection. */
  logOut(): void {
    const current = this.#current;
    if (current === null || !this.#isUp) return this.discard();
    this.#forget();
    current.client.end().catch(() => {});
    current.socket.setTimeout(LOG_OUT_MS, () => current.socket.destroy());
  }

  #forget(): void {
    this.#current = null;
    this.#opening = null;
    this.#isUp = false;
    this.#generation = {};
  }

  #open(): Promise<OpenConnection> {
    this.#opening ??= this.#start();
    return this.#opening;
  }

  /** Tries one login method after another, as long as the error suggests that another may work. */
  async #start(): Promise<OpenConnection> {
    const generation = this.#generation;
    try {
      await this.#target.beforeConnect?.();
      let clearestError: unknown;
      const loginTarget = { ...this.#target, order: this.#tls.order };
      for (let method: LoginMethod | null = firstLoginMethod(loginTarget); method && this.#generation === generation;) {
        const [seen, hadTls]: [Seen, boolean] = [{ chain: [], isBound: false }, method.tls];
        try {
          const open = await this.#connect(method, seen);
          if (this.#generation === generation) this.#isUp = true;
          return open;
        } catch (error) {
          clearestError = pickClearerError(clearestError, error);
          method = nextLoginMethod(loginTarget, method, error);
          // Anybody can refuse TLS, so only the member's own server may lead to a login without it.
          if (hadTls && method?.tls === false) await this.#tls.guard?.verify(seen.chain);
        }
      }
      throw clearestError ?? new Error("the connection was abandoned before it was established");
    } catch (error) {
      if (this.#generation === generation) this.#forget();
      throw error;
    }
  }

  async #connect(method: LoginMethod, seen: Seen): Promise<OpenConnection> {
    const { guard } = this.#tls;
    let verified: Promise<void> | undefined;
    const verify = async (): Promise<void> => (method.tls ? (verified ??= guard?.verify(seen.chain)) : undefined);
    const generation = this.#generation;
    const socket = await this.#createSocket(method);
    if (this.#generation !== generation) {
      socket.destroy();
      throw new Error("the connection was abandoned before it was established");
    }
    const open: OpenConnection = {
      socket,
      client: new Client(this.#buildConfig(socket, method, verify)) as Driver,
      prepared: new Map(),
    };
    this.#current = open;
    this.#socket = socket;
    open.client.on("error", () => this.#handleLost(open));
    open.client.on("end", () => this.#handleLost(open));
    if (guard) watchLogin(open.client, seen);
    try {
      await open.client.connect();
      if (guard) await verify();
      guard?.recordBinding(method.replication ?? "database", seen.isBound);
      return open;
    } catch (error) {
      socket.destroy();
      throw error;
    }
  }

  async #createSocket({ account }: LoginMethod): Promise<Socket> {
    const { host: socketDirectory, port } = this.#target;
    return account ? createSocketAs(account.uid, getSocketPath({ socketDirectory, port })) : new Socket();
  }

  #handleLost(open: OpenConnection): void {
    // If the connection was never open, the caller that is opening it gets the error.
    if (this.#current !== open || !this.#isUp) return;
    this.#forget();
    open.socket.destroy();
    this.#onLost();
  }

  #buildConfig(socket: Socket, { tls, replication }: LoginMethod, verify: () => Promise<void>): ClientConfig {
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
      password: async () => {
        await verify();
        const query = { host, port, database, user };
        if (passwordFile !== null) return readPassword(passwordFile, query);
        return password || findDefaultPassword(query);
      },
      ...(replication && { replication }),
      ...(options && { options: options() }),
    };
  }
}

/** What a server has shown during one login. */
interface Seen {
  chain: Chain;
  isBound: boolean;
}

function watchLogin({ connection }: Client, seen: Seen): void {
  connection.once("sslconnect", () => {
    const stream = connection.stream as TLSSocket;
    stream.once("secureConnect", () => (seen.chain = readChain(stream)));
  });
  connection.once("authenticationSASL", ({ mechanisms }: { mechanisms: string[] }) => {
    seen.isBound = mechanisms.includes("SCRAM-SHA-256-PLUS");
  });
}

/**
 * Looks for the password where libpq does, for when no password file is configured. Throws an error that includes the
 * remedy if there is none.
 */
function findDefaultPassword(query: PasswordQuery): string {
  const { PGPASSWORD: given, PGPASSFILE: path = join(homedir(), ".pgpass") } = process.env;
  const found =
    given || (checkPasswordFile(path, process.getuid?.() ?? 0) === null ? findPassword(path, query) : undefined);
  if (found !== undefined) return found;
  throw new Error(
    `the server wants a password for ${query.user}, and there is none: name a file that has it in server.password_file`,
  );
}

/**
 * Called when the server requests a password. Throws an error that includes the remedy, because the driver's own error
 * would not name the file.
 */
function readPassword(path: string, query: PasswordQuery): string {
  let found: string | undefined;
  try {
    found = findPassword(path, query);
  } catch (error) {
    throw new Error(`the server wants a password, and ${path} cannot be read (${getErrorCode(error)})`, {
      cause: error,
    });
  }
  if (found === undefined) {
    const { host, port, database, user } = query;
    throw new Error(`the server wants a password, and ${path} has no line for ${host}:${port}:${database}:${user}`);
  }
  return found;
}
