/**
 * The session block of a switch. While it lasts, the server's client sessions are terminated, and replication
 * continues.
 *
 * The block is a loop in the agent, and leaves nothing behind in the server: a rule in a file or a catalog would
 * outlive a crashed agent, or be replicated. Queries are never cancelled, because a commit whose wait for a synchronous
 * standby is cancelled reports success. An open transaction may finish until the drain time is over.
 */
import { encodeBlockResult } from "#shared/domain/session-block.ts";
import { DrainWatch, isNoKill } from "../../drain-watch.ts";
import type { EngineOutcome, BlockTask } from "../../engine.ts";
import { getErrorCode, isServerError, type ServerConnection } from "../connection/connection.ts";
import { Deadline, withTimeout } from "../../../os/deadline.ts";
import { IS_BUSY_WORKER_SQL, IS_JOB_SQL, openTransactions } from "./transactions.ts";
import { until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 2;
/**
 * How long to wait for the switch's successor to confirm that it has all WAL. If it takes longer, the coordinator does
 * the rest of the waiting. Spec: SWITCH-3
 */
const SUCCESSOR_TIMEOUT_MS = 150;
/**
 * A session that began during the block is terminated at once. So the block waits for it to end only if it reaches this
 * age.
 */
const NEW_SESSION_MS = 100;
/**
 * A client that opens a connection per task soon closes it by itself. So a session gets a grace period if it was
 * younger than `YOUNG_S` when the block began, and was active within the last `IDLE_S`. The period equals that age, but
 * is at least `MIN_GRACE_S`. Pooled sessions are older, and get none.
 */
const YOUNG_S = 0.5;
const MIN_GRACE_S = 0.1;
const IDLE_S = 0.1;
/**
 * Hundreds of backends take a second to exit, so each scan terminates at most this many, starting with those idle the
 * longest. Busy clients keep writing meanwhile, and no session is terminated on the basis of an outdated state.
 */
const MAX_TERMINATED_PER_SCAN = 32;

export interface SessionBlockOptions {
  /** A connection used only for the session block. */
  connection: ServerConnection;
  /** The agent's other connections to the server, over its Unix socket. */
  own: () => ServerConnection[];
  /** Returns the postmaster's pid, or null if none is running. */
  postmaster: () => number | null;
}

type Failure = Extract<EngineOutcome, { ok: false }>;

/** The state of one session block. */
interface Block {
  postmaster: number;
  drain: Deadline;
  deadline: Deadline;
  isCancelled: () => boolean;
  /** When the block began, by the server's clock. A session that began later may be terminated at any time. */
  sinceSeconds: number;
  ended: Set<number>;
  watch: DrainWatch;
  /** The sessions that the next scan terminates, whatever their state. */
  due: number[];
  /** Set during a drain that may terminate no transaction. It then also waits for jobs that have started meanwhile. */
  awaitsNewJobs: boolean;
}

type SessionScan =
  | { kind: "seen"; left: number; stalledMs: number | null }
  /** The server is running but did not respond, so the next scan may succeed. */
  | { kind: "unanswered"; detail: string }
  | { kind: "over"; failure: Failure };

export class SessionBlock {
  readonly #options: SessionBlockOptions;
  /** Incremented by every request to begin or end a block. Only the latest request counts. */
  #request = 0;
  #loop: Promise<unknown> = Promise.resolve();
  #currentScan: Promise<unknown> = Promise.resolve();
  #successorPid: number | null = null;
  #watch: DrainWatch | null = null;

  constructor(options: SessionBlockOptions) {
    this.#options = options;
  }

  /** The pid of the successor's WAL sender, from the start of a block until it is ended. */
  get successorPid(): number | null {
    return this.#successorPid;
  }

  /** Speeds up the first scan by opening the connection and loading the catalogs that it needs. Rejects on failure. */
  async prepare(deadlineMs: number): Promise<void> {
    await this.#options.connection.queryWithin("SELECT FROM pg_stat_activity", deadlineMs);
  }

  /**
   * Starts the block. Succeeds once two consecutive scans have found no client session, and the successor has confirmed
   * all WAL or has run out of time to do so. New sessions that are being terminated do not count, because clients that
   * reconnect at once would delay the result forever. The outcome's `value` holds the number of terminated sessions and
   * whether the successor has all WAL (see `encodeBlockResult`).
   *
   * The block lasts until `end` is called, the server stops, the deadline passes, or a transaction stalls. Fails with `sessions-left`,
   * `stopped`, `called-off` or `refused-by-server`. Spec: SWITCH-1
   */
  async begin(task: BlockTask): Promise<EngineOutcome> {
    const { drainMs, successor, deadlineMs } = task;
    const isCancelled = this.#newRequest();
    const [drain, deadline] = [new Deadline(drainMs), new Deadline(deadlineMs)];
    await this.#waitForLastScan(deadline.remainingMs);
    const postmaster = this.#options.postmaster();
    if (postmaster === null) return STOPPED;
    const watch = (this.#watch = new DrainWatch(task, this.#watch));
    const block: Block = {
      postmaster,
      drain,
      deadline,
      isCancelled,
      sinceSeconds: 0,
      ended: new Set(),
      watch,
      due: [],
      awaitsNewJobs: isNoKill(task),
    };
    const draining = this.#drainSessions(block, successor);
    this.#loop = draining;
    const outcome = await draining;
    block.awaitsNewJobs = false;
    if (isCancelled()) return CANCELLED;
    // An error in the loop ends the block.
    const onLoopError = () => (isCancelled() ? undefined : this.abandon());
    if (outcome.ok && !watch.hasStalled) this.#loop = this.#keepEmpty(block).catch(onLoopError);
    else this.#options.connection.discard();
    return { ...outcome, ...watch.reportTerminated(block.ended) };
  }

  /** Once this settles, no more sessions are terminated. */
  async end(deadlineMs: number): Promise<void> {
    this.#newRequest();
    this.#watch = null;
    await this.#waitForLastScan(deadlineMs);
    this.#options.connection.discard();
  }

  /**
   * Resolves when every scan that began before this call has finished. Later scans know about a connection that the
   * agent opens now, and spare it.
   */
  async waitBetweenScans(): Promise<void> {
    await this.#currentScan.catch(() => {});
  }

  /** Ends the block without waiting for the running scan. */
  abandon(): void {
    this.#newRequest();
    this.#watch = null;
    this.#options.connection.discard();
  }

  #newRequest(): () => boolean {
    this.#successorPid = null;
    this.#request += 1;
    const request = this.#request;
    return () => this.#request !== request;
  }

  async #waitForLastScan(ms: number): Promise<void> {
    await withTimeout(this.#loop, ms, "the last look").catch(() => {});
  }

  #drainSessions(block: Block, successor: string): Promise<EngineOutcome> {
    let detail = "the server did not answer";
    let emptyScans = 0;
    return until<EngineOutcome>({ everyMs: POLL_EVERY_MS }, async () => {
      if (block.deadline.isExpired || block.isCancelled()) return { ok: false, code: "sessions-left", detail };
      const scan = await this.#scanOnce(block);
      if (scan.kind === "over") return scan.failure;
      if (scan.kind === "unanswered") ({ detail } = scan);
      else detail = `${scan.left} are still there`;
      const stalledMs = scan.kind === "seen" ? scan.stalledMs : null;
      if (stalledMs !== null)
        return { ok: true, value: block.watch.reportStall({ ended: block.ended.size, stalledMs }) };
      emptyScans = scan.kind === "seen" && scan.left === 0 ? emptyScans + 1 : 0;
      if (emptyScans < 2) return null;
      const hasSuccessorAll = await this.#watchSuccessor(block, successor);
      return { ok: true, value: encodeBlockResult({ ended: block.ended.size, hasSuccessorAll }) };
    });
  }

  /**
   * Whether the successor confirms in time that it has flushed all of this server's WAL. New sessions are still
   * terminated meanwhile.
   */
  async #watchSuccessor(block: Block, successor: string): Promise<boolean> {
    const timeout = new Deadline(Math.min(SUCCESSOR_TIMEOUT_MS, block.deadline.remainingMs));
    let hasAll = false;
    await until({ everyMs: POLL_EVERY_MS }, async () => {
      if (timeout.isExpired || block.isCancelled()) return true;
      const rows = await this.#options.connection
        .queryWithin(successorSql(successor), timeout.remainingMs)
        .catch(() => null);
      if (rows === null) return true;
      this.#successorPid = rows[0] ? Number(rows[0]["pid"]) : null;
      hasAll = rows[0]?.["has_all"] === true;
      if (!hasAll) await this.#scanOnce(block);
      return hasAll;
    });
    return hasAll;
  }

  async #keepEmpty(block: Block): Promise<void> {
    const isOver = async () =>
      block.deadline.isExpired || block.isCancelled() || (await this.#scanOnce(block)).kind === "over";
    await until({ everyMs: POLL_EVERY_MS }, isOver);
    if (!block.isCancelled()) this.#options.connection.discard();
  }

  #scanOnce(block: Block): Promise<SessionScan> {
    const scan = this.#scan(block);
    this.#currentScan = scan;
    return scan;
  }

  /**
   * Terminates the sessions that are due, and counts those that remain. Rejects only if the postmaster cannot be looked
   * up.
   */
  async #scan(block: Block): Promise<SessionScan> {
    const { connection, own, postmaster } = this.#options;
    const { deadline, drain, ended, watch } = block;
    try {
      block.sinceSeconds ||= Number((await connection.queryWithin(CLOCK_SQL, deadline.remainingMs))[0]?.["now"]);
      const isDrained = drain.isExpired;
      await watch.noteDue({ repeaters: block.due, isDrained }, () => openTransactions(this.#options, deadline).list());
      const sql = sessionsSql(own(), block, isDrained);
      const sessions = await connection.queryWithin(sql, deadline.remainingMs);
      // The backend of a connection that the agent has just closed may still exist, and must not be counted as a client
      // session.
      const clientSessions = sessions.filter((session) => session["is_agent"] !== true);
      for (const session of clientSessions) if (session["ended"] === true) ended.add(Number(session["pid"]));
      const { repeaters, stalledMs } = watch.record(
        clientSessions
          .filter((row) => row["transaction"] !== null && !ended.has(Number(row["pid"])))
          .map((row) => ({
            session: Number(row["pid"]),
            id: String(row["transaction"]),
            idleMs: Number(row["idle_ms"]),
          })),
      );
      block.due = repeaters;
      return { kind: "seen", left: sessions.filter((session) => session["lasts"] === true).length, stalledMs };
    } catch (error) {
      const detail = error instanceof Error ? error.message : String(error);
      if (postmaster() !== block.postmaster) return { kind: "over", failure: STOPPED };
      if (!isServerError(error) || TRANSIENT_SQLSTATE.test(getErrorCode(error))) return { kind: "unanswered", detail };
      return {
        kind: "over",
        failure: { ok: false, code: "refused-by-server", detail: `${getErrorCode(error)} ${detail}` },
      };
    }
  }
}

const STOPPED: Failure = { ok: false, code: "stopped", detail: "the server has no clients: it has ended" };
const CANCELLED: Failure = { ok: false, code: "called-off", detail: "a newer request came" };

/**
 * The SQLSTATE classes of transient errors: the agent's own connection was terminated, or no connection is free. The
 * next scan may succeed.
 */
const TRANSIENT_SQLSTATE = /^(57|53)/;

const CLOCK_SQL = "SELECT extract(epoch FROM clock_timestamp())::float8 AS now";

/**
 * Builds the query for whether the successor has all of this server's WAL. Only flushed WAL is compared, because the
 * shutdown sends the rest.
 */
function successorSql(successor: string): string {
  return `
    SELECT pid, flush_lsn >= pg_current_wal_flush_lsn() AS has_all FROM pg_stat_replication
    WHERE application_name = '${successor.replaceAll("'", "''")}' AND state = 'streaming'
    ORDER BY flush_lsn DESC NULLS LAST LIMIT 1`;
}

/**
 * Builds the query that lists all client sessions and terminates those that are due. A session without a state has only
 * just begun. While the agent is opening a connection, any new session on the Unix socket could be that connection, so
 * those are spared. Replication streams are not client backends, and are not affected.
 *
 * A job is never idle. Of any other background worker only a transaction counts that is older than the block, or is not
 * short, because a permanent worker may run one after another. From version 18 on, a session is listed before its login
 * shows whether it is a job. It is left to a later scan if new jobs are awaited.
 */
function sessionsSql(own: ServerConnection[], at: Block, isDrained: boolean): string {
  const pids = own.flatMap(({ backendPid }) => backendPid ?? []);
  const isOneOpening = own.some(({ isOpening }) => isOpening);
  const { sinceSeconds: since } = at;
  const workersBefore = at.awaitsNewJobs
    ? `greatest(${since.toFixed(6)}, now - ${NEW_SESSION_MS / 1_000})`
    : since.toFixed(6);
  return `
    SELECT pid, is_agent, transaction, idle_ms, has_grace OR NOT is_new OR age_ms > ${NEW_SESSION_MS} AS lasts,
      CASE WHEN ${isDrained} OR pid = ANY (${intArray(at.due)})
          OR NOT has_grace AND (is_new OR is_idle AND NOT is_spared AND turn <= ${MAX_TERMINATED_PER_SCAN})
        THEN pg_terminate_backend(pid) END AS ended
    FROM (SELECT pid, is_idle, client_port, (now - began) * 1000 AS age_ms,
        began > ${since.toFixed(6)} AND NOT is_worker AND NOT (is_job AND ${at.awaitsNewJobs}) AS is_new,
        client_port = -1 AND application_name LIKE 'interrex-%' AS is_agent,
        coalesce(state, 'starting') = 'starting' AND application_name = '' AS is_logging_in,
        CASE WHEN NOT (is_idle OR is_job OR is_worker) THEN coalesce(extract(epoch FROM xact_start)::text, '') END AS transaction,
        CASE WHEN state LIKE 'idle in%' THEN (now - changed) * 1000 ELSE 0 END AS idle_ms,
        ${at.watch.sparesIdle} AND bool_or(NOT is_idle) OVER () AS is_spared,
        row_number() OVER (ORDER BY pid = ANY (${intArray(at.ended)}), NOT is_idle, changed) AS turn,
        began BETWEEN ${(since - YOUNG_S).toFixed(6)} AND ${since.toFixed(6)}
          AND now < ${since.toFixed(6)} + greatest(${since.toFixed(6)} - began, ${MIN_GRACE_S})
          AND now - coalesce(changed, now) < ${IDLE_S} AS has_grace
      FROM (SELECT *, extract(epoch FROM backend_start) AS began, extract(epoch FROM state_change) AS changed,
          extract(epoch FROM clock_timestamp()) AS now,
          coalesce(state, 'idle') IN ('idle', 'starting') AND NOT (is_job OR is_worker) AS is_idle
        FROM pg_stat_activity, LATERAL (SELECT ${IS_JOB_SQL} AS is_job, ${IS_BUSY_WORKER_SQL} AS is_worker) kind) activity
      WHERE pid <> pg_backend_pid() AND pid <> ALL (${intArray(pids)}) AND (backend_type = 'client backend' OR is_job
        OR is_worker AND extract(epoch FROM xact_start) < ${workersBefore})) inside
    WHERE NOT (${isOneOpening} AND is_new AND client_port = -1 AND age_ms <= ${NEW_SESSION_MS})
      AND NOT (${at.awaitsNewJobs} AND is_new AND is_logging_in)`;
}

function intArray(numbers: Iterable<number>): string {
  return `'{${[...numbers].join(",")}}'::int[]`;
}
