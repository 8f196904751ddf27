/**
 * Keeps the agent away from a replica while an administrator changes its replication. Most procedures in the servers'
 * manuals begin with `STOP REPLICA`, and fail or do harm if replication is started before their last statement.
 *
 * The server counts the statements that control replication. A count that grows while the agent sends none shows that
 * an administrator is working. Spec: CHOOSE-9
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import { Deadline, withTimeout } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import { type Observation, problemReport } from "../../engine.ts";
import { assertNotCancelled, Refusal } from "../../refusal.ts";
import { type QueryFn, type ConnectionTarget, columnText, withConnection } from "../connection/connection.ts";
import { runQuery, type Control } from "../control.ts";
import { readMetadata } from "../server/metadata.ts";
import { readSemiSyncStatus } from "./semi-sync.ts";
import { replicaStatus } from "./status.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

/**
 * How long to wait for the administrator's next statement. The recovery of a member waits twice as long for that
 * member.
 */
const QUIET_MS = 15_000;
const POLL_EVERY_MS = 200;
const QUERY_TIMEOUT_MS = 1_000;

/** The counters under MariaDB's names and under MySQL's. */
const COUNTERS_SQL = `SHOW GLOBAL STATUS WHERE Variable_name IN ('Com_stop_slave', 'Com_stop_all_slaves', 'Com_start_slave',
  'Com_change_master', 'Com_reset', 'Com_replica_stop', 'Com_replica_start', 'Com_change_replication_source')`;

const DETAIL = `somebody has stopped its replication, and the agent waits ${QUIET_MS / 1_000} s for further statements`;

export class ManualChanges {
  /**
   * The last known count of replication statements. After the agent has run such statements itself, it is null until
   * the next probe.
   */
  #count: Promise<number> | null = null;
  #quiet = new Deadline(0);

  /** Adds to an observation why the agent is not starting replication. */
  annotate(observation: Observation): Observation {
    const { health, receiver } = observation;
    if (this.#quiet.isExpired || receiver.configured !== null) return observation;
    const troubles = [...health.troubles, problemReport("not-streaming", DETAIL, ["by-hand"])];
    return { ...observation, health: { ...health, troubles: troubles.slice(0, MAX_HEALTH_REPORT.count) } };
  }

  /** Call this after the agent itself has run replication statements. */
  forget(): void {
    this.#count = null;
    this.#quiet = new Deadline(0);
  }

  /** Reads the statement count if it is unknown. Call this after each probe of a replica during which no task ran. */
  async recordBaseline(query: QueryFn): Promise<void> {
    await (this.#count ??= countStatements(query).catch(() => Number.POSITIVE_INFINITY));
  }

  /**
   * Waits while an administrator is working. Returns true if the replica then streams from `upstream` without the
   * agent's help. It does not wait if `upstream` is a new upstream, or while commits need this replica. Fails with
   * `not-in-time`. Spec: CHOOSE-9
   */
  async waitForAdministrator(control: Control, upstream: Endpoint, primary: ConnectionTarget): Promise<boolean> {
    const { upstream: followed, awaited } = readMetadata(control.options.dataDirectory);
    if (followed?.host !== upstream.host || followed.port !== upstream.port) return false;
    const { deadline, signal } = control;
    const query: QueryFn = (sql) => runQuery(control, sql);
    // Polling ends before the task's deadline, because a query that timed out would hide the real reason.
    const pollOptions = {
      everyMs: POLL_EVERY_MS,
      deadline: new Deadline(deadline.remainingMs - QUERY_TIMEOUT_MS),
      signal,
    };
    const end = await until(pollOptions, async (before) => {
      if (await streamsFrom(query, upstream)) return before === 0 && this.#quiet.isExpired ? "follow" : "streaming";
      const count = await countStatements(query);
      const known = this.#count === null ? count : await withTimeout(this.#count, deadline.remainingMs, "the probe");
      if (count > known) {
        this.#count = Promise.resolve(count);
        this.#quiet = new Deadline(QUIET_MS);
      }
      return (this.#quiet.isExpired || (awaited > 0 && (await mayHaveTooFewReplicas(primary, awaited)))) && "follow";
    });
    assertNotCancelled(control);
    if (end === undefined) throw new Refusal("not-in-time", DETAIL);
    this.forget();
    return end === "streaming";
  }
}

async function countStatements(query: QueryFn): Promise<number> {
  return (await query(COUNTERS_SQL)).reduce((sum, row) => sum + Number(row["Value"]), 0);
}

async function streamsFrom(query: QueryFn, { host, port }: Endpoint): Promise<boolean> {
  const status = await replicaStatus(query);
  if (status?.["Slave_IO_Running"] !== "Yes") return false;
  return columnText(status["Master_Host"]) === host && Number(status["Master_Port"]) === port;
}

/** Whether fewer than `k` replicas acknowledge the primary's commits. Also true if the primary does not respond. */
async function mayHaveTooFewReplicas(primary: ConnectionTarget, k: number): Promise<boolean> {
  const status = await withConnection(primary, (connection) =>
    readSemiSyncStatus((sql) => connection.query(sql, QUERY_TIMEOUT_MS)),
  ).catch(() => null);
  return Number(status?.["clients"] ?? 0) < k;
}
