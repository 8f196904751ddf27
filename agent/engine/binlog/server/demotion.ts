/**
 * Turns the primary into a replica during a switch, without stopping it. Each step only removes a way to write, so the
 * server can safely be stopped after any of them. Spec: PROOF-8
 */
import { meanwhile, pause } from "../../../os/wait.ts";
import { assertNotCancelled, Refusal, waitFor } from "../../refusal.ts";
import type { ServerConnection, Ask } from "../connection/connection.ts";
import { ask, type Control, patienceOf } from "../control.ts";
import type { Dialect } from "../dialect.ts";
import { streamsOf } from "../replication/acknowledgers.ts";
import { connectionsOf, isRunning } from "../replication/named-connections.ts";
import { readVariables } from "../replication/semi-sync.ts";
import { setFollowerId } from "../replication/server-id.ts";
import { stopEvents } from "./events.ts";
import { AWAITING_REPLICA_SQL, clientSessions, endClients, endSession, sessionsOf } from "./sessions.ts";

/** How often client sessions are terminated while they may keep the server from becoming read-only. */
const TERMINATE_EVERY_MS = 20;
const WAKE_EVERY_MS = 5;
/** The lock is released after this time if no command to follow or to promote arrives. */
const LOCK_MS = 5_000;
/** How long the other replicas get to disconnect, before a privileged writer could send them an errant transaction. */
const REPLICAS_LEAVE_MS = 1_000;
const STEP_MS = 1_000;

const AWAITING_LOCK_SQL = "SELECT id AS id FROM information_schema.processlist WHERE state = 'Waiting for backup lock'";

/**
 * Returns why the server must be stopped instead of demoted, as far as that is known while clients still write, or null
 * if no reason is known.
 */
export async function foreseenObstacle(say: Ask, dialect: Dialect): Promise<string | null> {
  const [account] = (await dialect.demotion.privilegedClients?.(say)) ?? [];
  return account === undefined
    ? obstacle(say, dialect)
    : `the account ${account} is in use, and can write on a replica: keep its direct clients away from this server`;
}

/** Finds anything that could change the data without a new client transaction. */
async function obstacle(say: Ask, { engine }: Dialect): Promise<string | null> {
  if ((await say("XA RECOVER")).length > 0) return "it has prepared XA transactions";
  const { steered, named } = await connectionsOf(say, engine);
  return [...named, ...(steered ? [steered] : [])].some(isRunning) ? "it replicates from another server" : null;
}

export class Demotion {
  readonly #dialect: Dialect;
  readonly #holder: ServerConnection;
  /** Settles when no lock is held. */
  #unlocked: Promise<void> = Promise.resolve();
  #unlock = (): void => {};
  #isLogFinal = false;

  /** `holder` must not be used for anything else. */
  constructor(dialect: Dialect, holder: ServerConnection) {
    this.#dialect = dialect;
    this.#holder = holder;
  }

  get session(): number | null {
    return this.#holder.id;
  }

  get unlocked(): Promise<void> {
    return this.#unlocked;
  }

  /** Whether only the demotion's lock keeps a privileged client's commit from succeeding, and then being lost. */
  get holdsCommitsBack(): boolean {
    return this.#isLogFinal && this.#dialect.demotion.holdsLock;
  }

  /** Resolves when the binary log is final. After a rejection the caller must `abandon`, and stop the server. */
  async carryOut(control: Control): Promise<void> {
    const say: Ask = (sql) => ask(control, sql);
    await this.#holder.connect();
    const { session } = this;
    await stopEvents(control);
    await this.#raiseBarrier(control);
    const found = await obstacle(say, this.#dialect);
    if (found !== null) throw new Refusal("writable", found);
    // This comes before the sessions are terminated: a session keeps the server id that it began with, and nothing more
    // may be logged under the reign's id.
    await setFollowerId(say, control.options.applicationName);
    await endPresentSessions(control);
    // Disabling semi-synchronous replication, which comes next, would report success to the clients of waiting commits.
    if ((await say(AWAITING_REPLICA_SQL)).length > 0) throw new Refusal("writable", "a commit waits for a replica");
    this.#isLogFinal = true;
    await this.#endSemiSync(control, session);
    this.#assertSession(session);
    if (this.#dialect.demotion.holdsLock) this.#unlocked = this.#holdLock();
    else this.#holder.discard();
  }

  /** Releases the lock, for a server that is about to follow or to be promoted. Never rejects. */
  unlock(): Promise<void> {
    this.#unlock();
    return this.#unlocked;
  }

  abandon(): void {
    this.#isLogFinal = false;
    this.#holder.discard();
    this.#unlock();
  }

  /** A reopened connection would not hold the lock. */
  #assertSession(session: number | null): void {
    if (this.session !== session) throw new Refusal("writable", "the agent's session was terminated");
  }

  async #raiseBarrier(control: Control): Promise<void> {
    const { deadline } = control;
    for (const sql of this.#dialect.demotion.barrier) {
      assertNotCancelled(control);
      await meanwhile(this.#holder.ask(sql, deadline.remainingMs), TERMINATE_EVERY_MS, () =>
        endClients(sessionsOf(control, control.connection), deadline.remainingMs),
      );
    }
  }

  /**
   * Disables semi-synchronous replication. That waits for the ACK receiver thread, which sleeps for a second unless one
   * of its streams ends, so streams are terminated to wake it. Replicas reconnect at once.
   */
  async #endSemiSync(control: Control, session: number | null): Promise<void> {
    const { deadline } = control;
    const { enabled } = await readVariables((sql) => ask(control, sql));
    if (enabled?.value !== "1") return;
    const streams = await streamsOf(control);
    this.#assertSession(session);
    await meanwhile(
      // A timeout here would close the session and release its lock, so the caller's timeout must expire first.
      this.#holder.ask(`SET GLOBAL ${enabled.name} = 0`, deadline.remainingMs + LOCK_MS),
      WAKE_EVERY_MS,
      async () => {
        const stream = streams.pop();
        if (stream) await endSession(control, stream.id, deadline.remainingMs);
      },
    );
  }

  /**
   * Holds the lock until `unlock` or the timeout. A session that is waiting for the lock has got past `read_only`, so
   * it is terminated before the lock is released.
   */
  async #holdLock(): Promise<void> {
    const connection = this.#holder;
    await new Promise<void>((resolve) => {
      this.#unlock = resolve;
      setTimeout(resolve, LOCK_MS).unref();
    });
    const waiting = async () => (connection.isUp ? connection.ask(AWAITING_LOCK_SQL, STEP_MS) : []);
    try {
      if ((await waiting()).length === 0) return;
      await pause(REPLICAS_LEAVE_MS);
      for (const { id } of await waiting()) await endSession({ connection }, Number(id), STEP_MS);
    } catch {
      // The lock was released together with its session.
    } finally {
      this.abandon();
    }
  }
}

/**
 * Terminates the current client sessions, and waits until they are gone. Clients that connect meanwhile already find a
 * replica, and may stay.
 */
async function endPresentSessions(control: Control): Promise<void> {
  const { connection, deadline } = control;
  const sessions = sessionsOf(control, connection);
  const list = () => clientSessions(sessions, { ms: deadline.remainingMs, asksTransactions: false });
  const present = new Set((await list()).map(({ id }) => id));
  if (present.size === 0) return;
  for (const id of present) await endSession(sessions, id, deadline.remainingMs);
  const areGone = async () => !(await list()).some(({ id }) => present.has(id));
  await waitFor("the end of the clients' sessions", patienceOf(control), areGone);
}
