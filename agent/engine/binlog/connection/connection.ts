/** A connection to a MariaDB or MySQL server. It opens on first use, and reopens on the next use after it was lost. */
import { once } from "node:events";
import type { Duplex } from "node:stream";
import type { PeerCertificate, TLSSocket } from "node:tls";
import { callbackify } from "node:util";
import { createConnection, type Connection } from "mysql2";
import { readChain } from "#shared/net/chain.ts";
import type { KeyGuard } from "../../known-keys.ts";
import { withTimeout } from "../../../os/deadline.ts";
import { clientTls, checkIpCertificate, type TlsOptions, verifiesByPassword } from "./tls.ts";

export type Row = Record<string, unknown>;

export interface ConnectionTarget {
  /** A Unix socket, or the host and port of another server. */
  at: { socketPath: string } | { host: string; port: number; localAddress?: string };
  user: string;
  /** Called at each login, so that a changed password takes effect without a restart. */
  password: () => string;
  /** Tried if the server rejects `password`. */
  otherPassword?: () => string;
  /** Called at each login. Returns the operator's TLS options, or null for a connection without TLS. */
  tls?: () => TlsOptions | null;
  /** Turns TLS on if the server has it, and verifies the server before the login. */
  guard?: KeyGuard | undefined;
  /**
   * Whether the client may fetch the server's RSA public key to encrypt the password when there is no TLS. MySQL needs
   * that, and its replicas log in the same way. An impostor server could read the password.
   */
  takesKey?: boolean;
}

/** ER_CON_COUNT_ERROR */
export const TOO_MANY_CONNECTIONS = 1_040;
export const UNKNOWN_VARIABLE = 1_193;
const ACCESS_DENIED = 1_045;
/** "Could not initialize master info structure" */
export const UPSTREAM_UNREADABLE = 1_201;

const COM_BINLOG_DUMP = 0x12;
const ERR_PACKET = 0xff;
const DUMP_NON_BLOCK = 1;

/** The default timeout of a statement. */
const TIMEOUT_MS = 30_000;

export class ServerConnection {
  readonly #target: ConnectionTarget;
  readonly #onLost: () => void;
  #opening: Promise<Connection> | null = null;
  #connection: Connection | null = null;
  #id: number | null = null;
  #password = "";
  #logins = 0;
  /**
   * The reject functions of the statements in flight. The client library may never settle a statement whose connection
   * was destroyed.
   */
  readonly #inFlight = new Set<(error: Error) => void>();

  /** `onLost` is called when the server closes an open connection. */
  constructor(target: ConnectionTarget, onLost: () => void = () => {}) {
    this.#target = target;
    this.#onLost = onLost;
  }

  get isUp(): boolean {
    return this.#connection !== null;
  }

  /** The session's `CONNECTION_ID()`; null while there is no session. */
  get id(): number | null {
    return this.#id;
  }

  /** How many times this connection has logged in. */
  get logins(): number {
    return this.#logins;
  }

  /** The password that the server accepted most recently. */
  get password(): string {
    return this.#password;
  }

  /** Rejects with the server's or the system's error. */
  async connect(): Promise<void> {
    await this.#open();
  }

  /**
   * Rejects with the server's error, or on a timeout. After any error that is not the server's, the connection is
   * closed.
   */
  async query(sql: string, ms = TIMEOUT_MS): Promise<Row[]> {
    const opening = this.#open();
    let abandon!: (error: Error) => void;
    const result = new Promise<Row[]>((resolve, reject) => {
      abandon = reject;
      // A statement that was abandoned while the connection was still opening must not be sent.
      const send = (connection: Connection) =>
        this.#opening === opening ? sendQuery(connection, sql) : Promise.reject(abandonedError());
      opening.then(send).then(resolve, reject);
    });
    this.#inFlight.add(abandon);
    try {
      return await withTimeout(result, ms, "the server");
    } catch (error) {
      // A newer connection may have been opened meanwhile, and must stay open.
      if (!isServerError(error) && this.#opening === opening) this.discard();
      throw error;
    } finally {
      this.#inFlight.delete(abandon);
    }
  }

  async queryOne(sql: string, ms?: number): Promise<Row> {
    const [row] = await this.query(sql, ms);
    if (!row) throw new Error(`no row came back for ${sql}`);
    return row;
  }

  /**
   * Requests the binary log with COM_BINLOG_DUMP, as a replica does, and waits for the first event. The connection is
   * unusable afterwards. The server ends the stream at the end of the log, unless `staysOpen` is set.
   */
  async requestBinlog(
    from: { file: string; position: number; serverId: number; staysOpen?: boolean },
    ms: number,
  ): Promise<void> {
    // The packet is written directly to the socket, because the client library cannot send this command with a file
    // name.
    const { stream } = (await this.#open()) as unknown as { stream: Duplex };
    const packet = Buffer.concat([Buffer.alloc(15), Buffer.from(from.file)]);
    packet.writeUIntLE(packet.length - 4, 0, 3);
    packet.writeUInt8(COM_BINLOG_DUMP, 4);
    packet.writeUInt32LE(from.position, 5);
    packet.writeUInt16LE(from.staysOpen === true ? 0 : DUMP_NON_BLOCK, 9);
    packet.writeUInt32LE(from.serverId, 11);
    stream.removeAllListeners("data").write(packet);
    const ended = Promise.race([once(stream, "data"), once(stream.resume(), "end")]);
    const [response] = (await withTimeout(ended, ms, "the binary log")) as [Buffer?];
    if (response?.[4] === ERR_PACKET) throw new Error(response.subarray(13).toString());
  }

  /** Closes the connection, whatever its state. Statements in flight are rejected. */
  discard(): void {
    // An idle session says goodbye, because the server would otherwise log an aborted connection.
    if (this.#inFlight.size === 0) this.#connection?.end(() => {});
    for (const abandon of this.#inFlight) abandon(abandonedError());
    const connection = this.#connection;
    const opening = this.#opening;
    this.#reset();
    connection?.destroy();
    // A connection that is still opening is destroyed as soon as it is open.
    if (connection === null) opening?.then((late) => late.destroy()).catch(() => {});
  }

  [Symbol.dispose](): void {
    this.discard();
  }

  #reset(): void {
    this.#connection = null;
    this.#opening = null;
    this.#id = null;
  }

  #open(): Promise<Connection> {
    this.#opening ??= this.#connect();
    return this.#opening;
  }

  #connect(): Promise<Connection> {
    const { at, user, password, otherPassword, tls: getTls, guard, takesKey = false } = this.#target;
    const logIn = (getPassword: () => string) =>
      new Promise<Connection>((resolve, reject) => {
        const tried = getPassword();
        const tls = getTls?.() ?? (guard?.hasTls() ? new Map() : null);
        const ssl = tls !== null && { ssl: clientTls(tls, "host" in at ? at.host : "") };
        const connection = createConnection({
          ...at,
          ...ssl,
          user,
          password: tried,
          allowPublicKeyRetrieval: takesKey,
          ...CLIENT_OPTIONS,
        });
        if (guard && !tls?.has("ssl-ca")) verifyBeforeLogin(connection, guard);
        const lost = () => {
          if (this.#connection !== connection) return;
          this.#reset();
          this.#onLost();
        };
        connection.on("error", lost);
        connection.on("end", lost);
        const ready = (error: Error | null | undefined) => {
          if (error) {
            connection.destroy();
            return reject(error);
          }
          if (this.#opening === opening) this.#connection = connection;
          guard?.recordBinding("login", tried !== "" && provesCertificate(connection));
          this.#password = tried;
          this.#logins += 1;
          resolve(connection);
        };
        connection.connect((loginError) => {
          const error =
            loginError ??
            (tls !== null && "host" in at ? checkIpCertificate(tls, at.host, getPeerCertificate(connection)) : null);
          if (error) return ready(error);
          if (this.#opening === opening) this.#id = connection.threadId;
          connection.query(SESSION_SQL, ready);
        });
      });
    const opening: Promise<Connection> = logIn(password).catch(async (error: unknown) => {
      // The operator may have turned TLS off. Only the server's agent is believed in that.
      if (guard?.hasTls() && (error as NodeJS.ErrnoException).code === "HANDSHAKE_NO_SSL_SUPPORT")
        return guard.verify([]).then(() => logIn(password));
      const other = getErrorCode(error) === ACCESS_DENIED ? (otherPassword?.() ?? "") : "";
      if (other === "" || other === password()) throw error;
      return logIn(() => other);
    });
    opening.catch(() => {
      if (this.#opening === opening) this.#reset();
    });
    return opening;
  }
}

/** Runs `use` on a new connection, and closes it afterwards. */
export async function withConnection<T>(
  target: ConnectionTarget,
  use: (connection: ServerConnection) => Promise<T>,
): Promise<T> {
  using connection = new ServerConnection(target);
  return await use(connection);
}

function abandonedError(): Error {
  return new Error("the connection was given up");
}

/** The members of the client library's connection that its type declarations omit. */
interface Internals {
  stream: TLSSocket;
  startTLS: (done: (error?: unknown) => void) => void;
  _handshakePacket: { serverVersion: string };
}

/** The library has no option that checks a certificate without a CA, so this runs between its handshake and its login. */
function verifyBeforeLogin(connection: Connection, guard: KeyGuard): void {
  const internals = connection as unknown as Internals;
  const startTls = internals.startTLS.bind(connection);
  internals.startTLS = (done) =>
    startTls((error) => (error ? done(error) : callbackify(guard.verify)(readChain(internals.stream), done)));
}

function provesCertificate(connection: Connection): boolean {
  return verifiesByPassword((connection as unknown as Internals)._handshakePacket.serverVersion);
}

/** Returns the server's certificate. The connection must use TLS. */
function getPeerCertificate(connection: Connection): PeerCertificate {
  return (connection as unknown as Internals).stream.getPeerCertificate();
}

/** Client options for every connection. Big numbers and dates are returned as strings, so that no precision is lost. */
const CLIENT_OPTIONS = {
  // With TCP keepalive, an idle connection to an unreachable host ends after 11 s.
  keepAliveInitialDelay: 1_000,
  supportBigNumbers: true,
  bigNumberStrings: true,
  dateStrings: true,
  connectTimeout: 2_000,
  // Results have few rows, so compiling a parser for each kind of result would cost a failover more time than it saves.
  disableEval: true,
};

function sendQuery(connection: Connection, sql: string): Promise<Row[]> {
  return new Promise((resolve, reject) => {
    connection.query(sql, (error, rows) => {
      if (error) reject(error);
      else resolve(Array.isArray(rows) ? (rows as Row[]) : []);
    });
  });
}

/** Returns the server's error number, or else the system's error code, or else 0. */
export function getErrorCode(error: unknown): number | string {
  const { errno, code } = error as { errno?: number; code?: string };
  return errno !== undefined && errno > 0 ? errno : (code ?? 0);
}

/** Whether the server itself returned this error. Any other error comes from the connection. */
export function isServerError(error: unknown): boolean {
  const { errno, sqlState } = error as { errno?: number; sqlState?: string };
  return errno !== undefined && errno > 0 && sqlState !== undefined;
}

/** Quotes a string literal. This is only correct in sessions with the agent's `sql_mode`. */
export function quoteString(text: string): string {
  return `'${text.replaceAll("\\", "\\\\").replaceAll("'", "''")}'`;
}

export function quoteIdentifier(name: string): string {
  return `\`${name.replaceAll("`", "``")}\``;
}

/** Whether a server variable has the value `wanted`. "0" and "1" also match `OFF` and `ON`. */
export function hasValue(value: unknown, wanted: string): boolean {
  const isBoolean = /^[01]$/.test(wanted) && /^(?:on|off)$/i.test(columnText(value));
  return isBoolean ? isEnabled(value) === (wanted === "1") : String(value) === wanted;
}

/** Returns a column's value if it is a string, and otherwise, as for NULL, the empty string. */
export function columnText(value: unknown): string {
  return typeof value === "string" ? value : "";
}

/**
 * Whether a boolean variable is on. SELECT returns 0 or 1, and SHOW returns `OFF` or `ON`. On MariaDB 12 `read_only` is
 * an enumeration in both, and every value except `OFF` refuses writes.
 */
export function isEnabled(value: unknown): boolean {
  return typeof value === "number" ? value !== 0 : !/^(?:0|off|)$/i.test(columnText(value));
}

// The agent sets the variables below in each of its sessions, so that server defaults, account limits and
// `init_connect` do not affect it. They are also set in sessions of the replication account, so none of them may need a
// privilege.

const UNLIMITED = "18446744073709551615";

const COMMON_SESSION_VARIABLES = {
  // Other modes change what quotes and backslashes mean, or how the server quotes names.
  sql_mode: "'TRADITIONAL'",
  sql_quote_show_create: 1,
  // An open transaction holds back InnoDB's purge, and the server refuses to change replication inside one.
  autocommit: 1,
  completion_type: "'NO_CHAIN'",
  // Other values would change what queries return.
  sql_select_limit: UNLIMITED,
  sql_auto_is_null: 0,
  div_precision_increment: 4,
  group_concat_max_len: 1_048_576,
  time_zone: "'+00:00'",
  lc_messages: "'en_US'",
  // With other values, the server could refuse the agent's statements.
  max_join_size: UNLIMITED,
  sql_big_selects: 1,
  sql_safe_updates: 0,
  // Keep temporary tables in memory, because a query that writes one to disk fails when the disk is full.
  sql_buffer_result: 0,
  tmp_table_size: 16_777_216,
  max_heap_table_size: 16_777_216,
  // The agent enforces its own timeouts.
  wait_timeout: 28_800,
  net_read_timeout: 30,
  net_write_timeout: 60,
  lock_wait_timeout: 86_400,
};

const MARIADB_SESSION_VARIABLES = {
  // With old password hashes, a replica could not log in to an account that the agent has created.
  old_passwords: 0,
  tx_isolation: "'REPEATABLE-READ'",
  tx_read_only: 0,
  max_statement_time: 0,
  idle_transaction_timeout: 0,
  idle_readonly_transaction_timeout: 0,
  idle_write_transaction_timeout: 0,
  max_session_mem_used: "9223372036854775807",
  tmp_disk_table_size: UNLIMITED,
};

const MYSQL_SESSION_VARIABLES = {
  transaction_isolation: "'REPEATABLE-READ'",
  transaction_read_only: 0,
  max_execution_time: 0,
  // The agent copies password hashes as text, so they must be printable.
  print_identified_with_as_hex: 1,
};

function formatAssignments(settings: Readonly<Record<string, string | number>>): string {
  return Object.entries(settings)
    .map(([name, value]) => `, SESSION ${name} = ${value}`)
    .join("");
}

/**
 * The first statement of every session. One statement serves both engines, so it costs a single round trip: only
 * MariaDB 10.3 and later executes the first versioned comment, and only MySQL 8.0 and later the second. Spec: LOGIN-1
 */
export const SESSION_SQL = `SET NAMES utf8mb4 COLLATE utf8mb4_unicode_ci${formatAssignments(COMMON_SESSION_VARIABLES)} /*M!100300 ${formatAssignments(MARIADB_SESSION_VARIABLES)} */ /*!80000 ${formatAssignments(MYSQL_SESSION_VARIABLES)} */`;

export type QueryFn = (sql: string) => Promise<Row[]>;
