/** One client connection to a server or to the connector, which is cut for certain after its deadline. */
import { Socket } from "node:net";
import { Client, type ClientConfig } from "pg";

/** How a client logs in. The superuser of such a server needs no password. */
export type Login = Pick<ClientConfig, "user" | "password" | "database" | "ssl" | "enableChannelBinding">;

const SUPERUSER: Login = { user: "postgres", database: "postgres" };

interface Where<C> {
  deadlineMs: number;
  /** Holds the session meanwhile. */
  open?: Set<Session<C>>;
}

/** Runs `work` on a connection of its own, which is in `open` meanwhile. Rejects with the client's error. */
export function withSession<T>(
  where: { port: number; login?: Login } & Where<Client>,
  work: (client: Client) => Promise<T>,
): Promise<T> {
  return runOn(openSession(where.port, where.login), where, work);
}

/** The same with a session that is not connected yet. */
export async function runOn<C extends { connect: () => Promise<unknown>; end: () => Promise<unknown> }, T>(
  session: Session<C>,
  { deadlineMs, open }: Where<C>,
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
  /** Whether its socket is open in both directions; false also before it connects. */
  readonly isUsable: boolean;
  /** Destroys the socket: whatever the client waits for fails at once. */
  cut(why: string): void;
  /** The reason for the cut, if the session was cut; else `error`. */
  causeOr(error: unknown): Error;
}

/** A client that is not connected yet. Its later errors make its queries fail, not the process. */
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
