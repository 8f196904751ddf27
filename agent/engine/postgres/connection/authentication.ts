/**
 * The ways to log in to a server. After a refusal, another way may work: rules may require TLS or forbid it, or require
 * the server's own account. And when all client connections are taken, those for replication are counted apart.
 */
import { Socket } from "node:net";
import type { Tls } from "./tls.ts";
import { startProcess } from "../../../os/programs.ts";

export interface Way {
  tls: boolean;
  replication: "database" | "true" | undefined;
  /** The account that enters the Unix socket; null for this process's own. */
  account: ServerAccount | null;
}

/** The account that the server runs as. */
export interface ServerAccount {
  uid: number;
  /** Whether the server requires this account instead of the agent's own. */
  isWanted: boolean;
}

interface Destination {
  host: string;
  replication?: Way["replication"];
  /** With and without TLS, in the order of the attempts. */
  order: Tls["order"];
  account?: ServerAccount | null;
}

/** SQL states: refused by a rule of `pg_hba.conf`, and no connection free. */
const NOT_AUTHORISED = "28000";
const TOO_MANY_CONNECTIONS = "53300";

export function firstWay({ replication, order, account = null }: Destination): Way {
  return { tls: order[0] === "tls", replication, account: account?.isWanted === true ? account : null };
}

/** The way to try after `error`; null when no other can help. Spec: LOGIN-1 */
export function nextWay(destination: Destination, way: Way, error: unknown): Way | null {
  const { code = "" } = error as { code?: string };
  const account = destination.account ?? null;
  const isRefused = code === NOT_AUTHORISED;
  // No server listens. It may come back with other rules.
  if (account && (code === "ENOENT" || code === "ECONNREFUSED")) account.isWanted = false;
  const other = destination.order[destination.order.indexOf(way.tls ? "tls" : "plain") + 1];
  if (other !== undefined && (isRefused || isWithoutTls(error))) return { ...way, tls: other === "tls" };
  // This does not look at `isWanted`, because another connection may have set it meanwhile.
  if (account && isRefused && way.account === null) {
    account.isWanted = true;
    return { ...way, account };
  }
  if (code === TOO_MANY_CONNECTIONS && way.replication === undefined) return { ...way, replication: "database" };
  return null;
}

/**
 * Which of two errors says more. The earlier one, if it says that every connection is taken, or if a rule was there for that
 * attempt and none for the later one: a rule that wants a certificate admits nobody without TLS. Otherwise the later one.
 */
export function moreTelling(earlier: unknown, later: unknown): unknown {
  const codeOf = (error: unknown) => (error as { code?: string } | undefined)?.code ?? "";
  if (codeOf(earlier) === TOO_MANY_CONNECTIONS && /^(28|42|53)/.test(codeOf(later))) return earlier;
  return codeOf(earlier) === NOT_AUTHORISED && !namesRules(earlier) && namesRules(later) ? earlier : later;
}

/** In every language the server names that file when no rule admits a client. */
function namesRules(error: unknown): boolean {
  return error instanceof Error && error.message.includes("pg_hba.conf");
}

/** Whether the server speaks no TLS, or none that the agent understands. */
function isWithoutTls(error: unknown): boolean {
  const { code = "", message = "" } = error as { code?: string; message?: string };
  return /\bSSL\b/.test(message) || /^(EPROTO|ERR_SSL_|ERR_TLS_)/.test(code);
}

// Connects to a Unix socket as another account. The server's peer rules check which account connects, not which one
// sends.
//
// This process changes its account while the kernel connects. Some builds of Node refuse that, Debian's among them.
// There a child process, which has that account from its start, connects and hands the open socket over.

const CHILD_DEADLINE_MS = 10_000;
const CHILD = `
  const socket = require("node:net").connect(process.argv[1]);
  socket.on("connect", () => process.send("connected", socket, () => process.disconnect()));
  socket.on("error", () => process.disconnect());`;

/**
 * A socket for `path` whose `connect` uses the account `uid`, or this process's own where that is impossible.
 * Spec: LOGIN-1
 */
export async function socketAs(uid: number, path: string): Promise<Socket> {
  if (!mayChangeAccount()) return (await handedOver(uid, path)) ?? new Socket();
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

/** The whole process has the other account while the kernel connects. This thread does nothing else meanwhile. */
function connectAs(socket: Socket, uid: number): void {
  const connect = socket.connect.bind(socket) as (...to: unknown[]) => Socket;
  const connectAsOther = (...to: unknown[]): Socket => {
    const own = process.geteuid?.() ?? uid;
    try {
      process.seteuid?.(uid);
    } catch {
      // A process that may not change its account connects as it is.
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
 * A socket that a child process has connected, so that its `connect` only emits the event. Null where the child failed.
 */
function handedOver(uid: number, path: string): Promise<Socket | null> {
  return new Promise((resolve) => {
    const command = { file: process.execPath, args: ["-e", CHILD, path], env: {} };
    const child = startProcess(command, {
      uid,
      cwd: "/",
      stdio: ["ignore", "ignore", "ignore", "ipc"],
      timeout: CHILD_DEADLINE_MS,
      killSignal: "SIGKILL",
    });
    child.once("message", (_, handle) => resolve(handle instanceof Socket ? connected(handle) : null));
    child.once("error", () => resolve(null));
    child.once("exit", () => resolve(null));
  });
}

function connected(socket: Socket): Socket {
  const connect = (): Socket => {
    process.nextTick(() => socket.emit("connect"));
    return socket;
  };
  return Object.assign(socket, { connect });
}
