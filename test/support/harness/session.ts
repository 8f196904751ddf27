/** One client connection to a server or to the connector, which is always closed when its timeout expires. */
import { Socket } from "node:net";
import { Client, type ClientConfig } from "pg";

/** How a client logs in. The superuser of a test server needs no password. */
export type Login = Pick<ClientConfig, "user" | "password" | "database" | "ssl" | "enableChannelBinding">;

const SUPERUSER: Login = { user: "postgres", database: "postgres" };

interface SessionRunOptions<C> {
  deadlineMs: number;
  /** The session is in this set while it is open, so that the caller can close it early. */
  open?: Set<Session<C>>;
}

/** Runs `work` on a new connection, which is in the set `open` meanwhile. Rejects with the client's error. */
export function withSession<T>(
  options: { port: number; login?: Login } & SessionRunOptions<Client>,
  work: (client: Client) => Promise<T>,
): Promise<T> {
  return runInSession(openSession(options.port, options.login), options, work);
}

/** Like `withSession`, for a given session that is not connected yet. */
export async function runInSession<C extends { connect: () => Promise<unknown>; end: () => Promise<unknown> }, T>(
  session: Session<C>,
  { deadlineMs, open }: SessionRunOptions<C>,
  work: (client: C) => Promise<T>,
): Promise<T> {
  open?.add(session);
  const timer = setTimeout(() => session.cut(`no answer for ${deadlineMs / 1_000} s`), deadlineMs);
  try {
    await session.client.connect();
    const result = await work(session.client);
    // The work is done, even if the connection does not close cleanly.
    await session.client.end().catch(() => {});
    return result;
  } catch (error) {
    throw session.causeOr(error);
  } finally {
    clearTimeout(timer);
    session.cut("over");
    open?.delete(session);
  }
}

export interface Session<C = Client> {
  client: C;
  /** Whether the socket is open in both directions. It is false before the session connects. */
  readonly isUsable: boolean;
  /** Destroys the socket, so that every pending call of the client fails at once. */
  cut(why: string): void;
  /** Returns the reason that was given to `cut`, or `error` if the session was not cut. */
  causeOr(error: unknown): Error;
}

/**
 * Returns a client that is not connected yet. Connection errors make its queries fail, and do not crash the process.
 */
export function openSession(port: number, login = SUPERUSER): Session {
  const socket = new Socket();
  let cause: Error | null = null;
  const client = new Client({
    host: "127.0.0.1",
    port,
    ...login,
    stream: () => socket,
  });
  client.on("error", () => {});
  return {
    client,
    get isUsable() {
      return socket.readable && socket.writable;
    },
    cut: (why) => {
      if (socket.destroyed) return;
      cause = new Error(why);
      socket.destroy(cause);
    },
    causeOr: (error) => cause ?? (error instanceof Error ? error : new Error(String(error))),
  };
}
