/**
 * Chooses how to log in to a server. If one method is rejected, another may work: `pg_hba.conf` may require or forbid
 * TLS, or require the server's own account. And when all client connections are in use, a replication connection may
 * still be free, because those have a separate limit.
 */
import { Socket } from "node:net";
import type { PostgresTls } from "./tls.ts";
import { startProcess } from "../../../os/programs.ts";

export interface LoginMethod {
  tls: boolean;
  replication: "database" | "true" | undefined;
  /** The account that connects to the Unix socket, or null for this process's own. */
  account: ServerAccount | null;
}

/** The account that the server runs as. */
export interface ServerAccount {
  uid: number;
  /** Whether the server requires this account instead of the agent's own. */
  isRequired: boolean;
}

interface LoginTarget {
  host: string;
  replication?: LoginMethod["replication"];
  /** Whether to try with TLS, without it or both, in the order of the attempts. */
  order: PostgresTls["order"];
  account?: ServerAccount | null;
}

/** The SQLSTATE codes for a rejection by `pg_hba.conf`, and for too many connections. */
const NOT_AUTHORISED = "28000";
const TOO_MANY_CONNECTIONS = "53300";

export function firstLoginMethod({ replication, order, account = null }: LoginTarget): LoginMethod {
  return { tls: order[0] === "tls", replication, account: account?.isRequired === true ? account : null };
}

/** Returns the method to try after `error`, or null if no other method can help. Spec: LOGIN-1 */
export function nextLoginMethod(destination: LoginTarget, method: LoginMethod, error: unknown): LoginMethod | null {
  const { code = "" } = error as { code?: string };
  const account = destination.account ?? null;
  const isRefused = code === NOT_AUTHORISED;
  // No server is listening. It may restart with different rules, so forget which account it required.
  if (account && (code === "ENOENT" || code === "ECONNREFUSED")) account.isRequired = false;
  const other = destination.order[destination.order.indexOf(method.tls ? "tls" : "plain") + 1];
  if (other !== undefined && (isRefused || isTlsUnsupported(error))) return { ...method, tls: other === "tls" };
  // Try again as the server's account. This tests the failed attempt's account and not `isRequired`, because another
  // connection may have set that flag in the meantime.
  if (account && isRefused && method.account === null) {
    account.isRequired = true;
    return { ...method, account };
  }
  if (code === TOO_MANY_CONNECTIONS && method.replication === undefined) return { ...method, replication: "database" };
  return null;
}

/**
 * Returns the more informative of two errors, which is normally the later one. The earlier one wins if it says that all
 * connections are in use, or if a `pg_hba.conf` rule matched that attempt and none matched the later one. For example,
 * a rule that requires a certificate never matches an attempt without TLS.
 */
export function pickClearerError(earlier: unknown, later: unknown): unknown {
  const getCode = (error: unknown) => (error as { code?: string } | undefined)?.code ?? "";
  if (getCode(earlier) === TOO_MANY_CONNECTIONS && /^(28|42|53)/.test(getCode(later))) return earlier;
  return getCode(earlier) === NOT_AUTHORISED && !mentionsHbaFile(earlier) && mentionsHbaFile(later) ? earlier : later;
}

/** When no rule matches a client, the server's message names `pg_hba.conf`, in every language. */
function mentionsHbaFile(error: unknown): boolean {
  return error instanceof Error && error.message.includes("pg_hba.conf");
}

/** Whether the server does not support TLS, or no version of it that the agent supports. */
function isTlsUnsupported(error: unknown): boolean {
  const { code = "", message = "" } = error as { code?: string; message?: string };
  return /\bSSL\b/.test(message) || /^(EPROTO|ERR_SSL_|ERR_TLS_)/.test(code);
}

// The code below connects to a Unix socket as another account. Peer authentication checks which account connected, not
// which one sends data.
//
// This process changes its effective uid for the duration of the connect call. Some builds of Node, including Debian's,
// refuse to do that. There, a child process started under that account connects, and passes the open socket back.

const CHILD_DEADLINE_MS = 10_000;
const CHILD_SCRIPT = `
  const socket = require("node:net").connect(process.argv[1]);
  socket.on("connect", () => process.send("connected", socket, () => process.disconnect()));
  socket.on("error", () => process.disconnect());`;

/**
 * Returns a socket for `path` whose `connect` uses the account `uid`, or this process's own account if that is
 * impossible. Spec: LOGIN-1
 */
export async function createSocketAs(uid: number, path: string): Promise<Socket> {
  if (!mayChangeAccount()) return (await connectInChildProcess(uid, path)) ?? new Socket();
  const socket = new Socket();
  connectAs(socket, uid);
  return socket;
}

function mayChangeAccount(): boolean {
  try {
    process.seteuid?.(process.geteuid?.() ?? 0);
    return true;
  } catch {
    return false;
  }
}

/**
 * The whole process has the other uid during the connect call. The call is synchronous, so this thread runs nothing
 * else meanwhile.
 */
function connectAs(socket: Socket, uid: number): void {
  const connect = socket.connect.bind(socket) as (...to: unknown[]) => Socket;
  const connectAsOther = (...to: unknown[]): Socket => {
    const own = process.geteuid?.() ?? uid;
    try {
      process.seteuid?.(uid);
    } catch {
      // A process that may not change its uid connects under its own.
      return connect(...to);
    }
    try {
      return connect(...to);
    } finally {
      process.seteuid?.(own);
    }
  };
  Object.assign(socket, { connect: connectAsOther });
}

/**
 * Returns a socket that a child process has already connected, so its `connect` only emits the event. Returns null if
 * the child failed.
 */
function connectInChildProcess(uid: number, path: string): Promise<Socket | null> {
  return new Promise((resolve) => {
    const command = { file: process.execPath, args: ["-e", CHILD_SCRIPT, path], env: {} };
    const child = startProcess(command, {
      uid,
      cwd: "/",
      stdio: ["ignore", "ignore", "ignore", "ipc"],
      timeout: CHILD_DEADLINE_MS,
      killSignal: "SIGKILL",
    });
    child.once("message", (_, handle) => resolve(handle instanceof Socket ? wrapConnectedSocket(handle) : null));
    child.once("error", () => resolve(null));
    child.once("exit", () => resolve(null));
  });
}

function wrapConnectedSocket(socket: Socket): Socket {
  const connect = (): Socket => {
    process.nextTick(() => socket.emit("connect"));
    return socket;
  };
  return Object.assign(socket, { connect });
}
