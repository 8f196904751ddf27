/**
 * An independent check for split brain. It writes directly to every server, bypassing the connector and the agents, and
 * records which server acknowledged each write, and when.
 */
import { dualWrites, type ReignAck } from "./figures.ts";
import { type Database, POSTGRES, type SqlSession, withClient } from "./database.ts";

const EVERY_MS = 20;
const RECONNECT_MS = 50;
const QUERY_TIMEOUT_MS = 2_000;
/** Right after a failover a synchronous commit waits until a replica follows the new primary. */
const FIRST_COMMIT_MS = 30_000;

export class Probe {
  readonly acks: ReignAck[] = [];
  readonly #servers: readonly { member: string; port: number }[];
  readonly #database: Database;
  readonly #sessions = new Map<string, SqlSession>();
  readonly #wakes = new Set<() => void>();
  #loops: Promise<void>[] = [];
  #isStopping = false;

  constructor(servers: readonly { member: string; port: number }[], database = POSTGRES) {
    this.#database = database;
    this.#servers = servers;
  }

  /** Creates its table on the present primary, and begins to write to all servers. */
  async start(primary: string): Promise<void> {
    const server = this.#servers.find(({ member }) => member === primary);
    if (!server) throw new Error(`the probe knows no server of '${primary}'`);
    const target = { port: server.port, deadlineMs: FIRST_COMMIT_MS };
    await withClient(this.#database, target, (client) => client.query(this.#database.sql.createProbe));
    this.#loops = this.#servers.map((each) => this.#watch(each));
  }

  /** Stops the probe. This takes at most the timeout of one query. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    for (const wake of this.#wakes) wake();
    for (const session of this.#sessions.values()) session.cut("the probe ends");
    await Promise.all(this.#loops);
  }

  /** Writes that must not have been acknowledged: see `dualWrites`. */
  dualWrites(): ReignAck[] {
    return dualWrites(this.acks);
  }

  async #watch(server: { member: string; port: number }): Promise<void> {
    while (!this.#isStopping) {
      const session = this.#database.open(server.port);
      this.#sessions.set(server.member, session);
      try {
        await withQueryTimeout(session, session.client.connect());
        while (!this.#isStopping) {
          await this.#writeOnce(session, server.member);
          await this.#sleep(EVERY_MS);
        }
      } catch {
        // A server that is down or closes its sessions acknowledges nothing, so there is nothing to record.
        await this.#sleep(RECONNECT_MS);
      } finally {
        session.cut("over");
      }
    }
  }

  /**
   * If the server refuses the write because it is read-only, the connection is kept. Any other error is thrown, which
   * closes it.
   */
  async #writeOnce(session: SqlSession, member: string): Promise<void> {
    const sentAtMs = performance.now();
    try {
      const query = session.client.query(this.#database.sql.probe, [member, this.acks.length]);
      const { rows } = await withQueryTimeout(session, query);
      this.acks.push({ member, timeline: Number(rows[0]?.["timeline"] ?? 0), sentAtMs, ackedAtMs: performance.now() });
    } catch (error) {
      if (!this.#database.isNotWritable(error)) throw error;
    }
  }

  async #sleep(sleepMs: number): Promise<void> {
    if (this.#isStopping) return;
    await new Promise<void>((resolve) => {
      const wake = (): void => {
        clearTimeout(timer);
        this.#wakes.delete(wake);
        resolve();
      };
      const timer = setTimeout(wake, sleepMs);
      this.#wakes.add(wake);
    });
  }
}

async function withQueryTimeout<T>(session: SqlSession, step: Promise<T>): Promise<T> {
  const timer = setTimeout(() => session.cut("no answer"), QUERY_TIMEOUT_MS);
  try {
    return await step;
  } finally {
    clearTimeout(timer);
  }
}
