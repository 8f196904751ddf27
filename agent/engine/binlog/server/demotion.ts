/**
 * Turns the primary into a replica during a switch, without stopping it. Each step only removes a way to write, so the
 * server can safely be stopped after any of them. If the agent dies before it has stored the release, the guardian or
 * the next agent ends the epoch by such a stop. Spec: PROOF-8
 */
import { pollWhilePending, pause } from "../../../os/wait.ts";
import { assertNotCancelled, Refusal, waitFor } from "../../refusal.ts";
import type { ServerConnection, QueryFn } from "../connection/connection.ts";
import { runQuery, type Control, taskPollOptions } from "../control.ts";
import type { Dialect } from "../dialect.ts";
import { listAcknowledgerStreams } from "../replication/acknowledgers.ts";
import { readReplicationConnections, isConnectionRunning } from "../replication/named-connections.ts";
import { readSemiSyncVariables } from "../replication/semi-sync.ts";
import { setReplicaServerId } from "../replication/server-id.ts";
import { stopEventScheduler } from "./events.ts";
import {
  AWAITING_REPLICA_SQL,
  listClientSessions,
  killClientSessions,
  killSession,
  createSessionContext,
} from "./sessions.ts";

/** How often client sessions are terminated while they may keep the server from becoming read-only. */
const TERMINATE_EVERY_MS = 20;
const WAKE_EVERY_MS = 5;
/**
 * The global read lock of a demotion is released after this time if no command to follow or to promote arrives.
 * Spec: PROOF-8
 */
const LOCK_MS = 5_000;
/**
 * How long the read lock is held further if a privileged session is waiting for it. The other replicas get this time to
 * disconnect, so that they cannot receive an errant transaction from that session. Spec: PROOF-8
 */
const REPLICAS_LEAVE_MS = 1_000;
const QUERY_TIMEOUT_MS = 1_000;

const AWAITING_LOCK_SQL = "SELECT id AS id FROM information_schema.processlist WHERE state = 'Waiting for backup lock'";

/** Returns why the data could change even without a new client transaction, or null if it cannot. Spec: PROOF-8 */
export async function findDemotionBlocker(query: QueryFn, { engine }: Dialect): Promise<string | null> {
  // MySQL needs XA_RECOVER_ADMIN for this. If the agent's account lacks it, the server is restarted.
  if ((await query("XA RECOVER")).length > 0) return "it has prepared XA transactions";
  const { managed, named } = await readReplicationConnections(query, engine);
  return [...named, ...(managed ? [managed] : [])].some(isConnectionRunning)
    ? "it replicates from another server"
    : null;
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

  /**
   * Whether the binary log is final, and only the global read lock stops privileged clients from committing. If the
   * lock were released, such a commit would succeed and then be lost.
   */
  get holdsCommitsBack(): boolean {
    return this.#isLogFinal && this.#dialect.demotion.holdsLock;
  }

  /**
   * Makes the primary read-only and terminates its client sessions. Resolves when nothing more can be written to the
   * binary log. After a rejection the caller must call `abandon`, and stop the server.
   */
  async run(control: Control): Promise<void> {
    const query: QueryFn = (sql) => runQuery(control, sql);
    await this.#holder.connect();
    const { session } = this;
    await stopEventScheduler(control);
    await this.#dialect.demotion.revokeExemptions?.(control);
    await this.#raiseBarrier(control);
    const blocker = await findDemotionBlocker(query, this.#dialect);
    if (blocker !== null) throw new Refusal("writable", blocker);
    // This comes before the sessions are terminated: a session keeps the server id that it began with, and nothing more
    // may be logged under the reign's id.
    await setReplicaServerId(query, control.options.applicationName);
    await terminateCurrentSessions(control);
    // Fail if a commit still waits for a replica. Disabling semi-synchronous replication, which comes next, would
    // report success to its client. Spec: PROOF-8
    if ((await query(AWAITING_REPLICA_SQL)).length > 0) throw new Refusal("writable", "a commit waits for a replica");
    this.#isLogFinal = true;
    await this.#disableSemiSync(control, session);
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
      await pollWhilePending(this.#holder.query(sql, deadline.remainingMs), TERMINATE_EVERY_MS, () =>
        killClientSessions(createSessionContext(control, control.connection), deadline.remainingMs),
      );
    }
  }

  /**
   * Disables semi-synchronous replication. The statement waits for the server's ACK receiver thread, which sleeps for a
   * second unless a replica's stream ends. So streams are terminated to wake that thread. The replicas reconnect at
   * once.
   */
  async #disableSemiSync(control: Control, session: number | null): Promise<void> {
    const { deadline } = control;
    const { enabled } = await readSemiSyncVariables((sql) => runQuery(control, sql));
    if (enabled?.value !== "1") return;
    const streams = await listAcknowledgerStreams(control);
    this.#assertSession(session);
    await pollWhilePending(
      // A timeout here would close the session and release its lock, so the caller's timeout must expire first.
      this.#holder.query(`SET GLOBAL ${enabled.name} = 0`, deadline.remainingMs + LOCK_MS),
      WAKE_EVERY_MS,
      async () => {
        const stream = streams.pop();
        if (stream) await killSession(control, stream.id, deadline.remainingMs);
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
    const listWaiting = async () => (connection.isUp ? connection.query(AWAITING_LOCK_SQL, QUERY_TIMEOUT_MS) : []);
    try {
      if ((await listWaiting()).length === 0) return;
      await pause(REPLICAS_LEAVE_MS);
      for (const { id } of await listWaiting()) await killSession({ connection }, Number(id), QUERY_TIMEOUT_MS);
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
async function terminateCurrentSessions(control: Control): Promise<void> {
  const { connection, deadline } = control;
  const sessions = createSessionContext(control, connection);
  const list = () => listClientSessions(sessions, { ms: deadline.remainingMs, includesTransactions: false });
  const current = new Set((await list()).map(({ id }) => id));
  if (current.size === 0) return;
  for (const id of current) await killSession(sessions, id, deadline.remainingMs);
  const areGone = async () => !(await list()).some(({ id }) => current.has(id));
  await waitFor("the end of the clients' sessions", taskPollOptions(control), areGone);
}
