/** Reads and tracks the state of semi-synchronous replication on a primary. */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { AckSample } from "../../ack-timer.ts";
import { problemReport } from "../../engine.ts";
import { replicaServerId } from "../replication/server-id.ts";
import { type Row, columnText, type QueryFn } from "../connection/connection.ts";
import { isAcknowledgerSql } from "../replication/acknowledgers.ts";
import { readSemiSyncStatus, readSemiSyncVariables, type SemiSyncDialect } from "../replication/semi-sync.ts";
import type { ProbeSample } from "./table.ts";
import { until } from "../../../os/wait.ts";
import { awakeMs } from "../../../os/awake-clock.ts";

/**
 * How often `findForeignReplicas` counts the replicas before it reports a foreign one. One count is not enough, because
 * a member that reconnects is counted twice for a moment.
 */
const CONFIRM = { times: 3, everyMs: 700 };

/**
 * Reads the variables only if the agent has set up semi-synchronous replication (`isSet`), and the status only on a
 * primary whose commits wait.
 */
export async function readSemiSyncState(
  query: QueryFn,
  { isSet, isReadOnly }: { isSet: boolean; isReadOnly: boolean },
): Promise<Pick<ProbeSample, "syncVariables" | "semiSync">> {
  const syncVariables = isSet ? await readSemiSyncVariables(query) : {};
  const isWaiting = !isReadOnly && syncVariables.enabled?.value === "1";
  return { syncVariables, semiSync: isWaiting ? await readSemiSyncStatus(query) : null };
}

/**
 * Reports a server on which semi-synchronous replication is enabled although the agent did not enable it.
 * Spec: FOUND-10
 */
export async function findUnmanagedSemiSync(query: QueryFn): Promise<ProblemReport | null> {
  const { enabled, wait_for_slave_count: count } = await readSemiSyncVariables(query);
  if (enabled?.value !== "1") return null;
  return problemReport("own-semi-sync", `${enabled.name} is 1`, [enabled.name, count?.value ?? "1"]);
}

const UNMANAGED_CHECK_EVERY_MS = 5_000;

/**
 * Runs `findUnmanagedSemiSync` during probes. The first probe always checks, because a bootstrap may rely on that
 * probe. While nothing is found, later checks are seconds apart, because `SHOW STATUS` is expensive on MySQL.
 */
export class UnmanagedSemiSyncWatch {
  #pause = new Deadline(0);

  async findProblems(query: QueryFn): Promise<ProblemReport[]> {
    if (!this.#pause.isExpired) return [];
    const problem = await findUnmanagedSemiSync(query);
    if (problem === null) this.#pause = new Deadline(UNMANAGED_CHECK_EVERY_MS);
    return problem === null ? [] : [problem];
  }
}

/** Measures for how many milliseconds fewer semi-synchronous replicas have been connected than a commit needs. */
export class ReplicaShortageTimer {
  #sinceMs: number | null = null;

  update(state: Pick<ProbeSample, "syncVariables" | "semiSync">): number {
    this.#sinceMs = hasTooFewReplicas(state) ? (this.#sinceMs ?? awakeMs()) : null;
    return this.#sinceMs === null ? 0 : awakeMs() - this.#sinceMs;
  }
}

export function hasTooFewReplicas({
  syncVariables,
  semiSync,
}: Pick<ProbeSample, "syncVariables" | "semiSync">): boolean {
  return Number(semiSync?.["clients"]) < Number(syncVariables.wait_for_slave_count?.value ?? 1);
}

/** Returns what the status says about acknowledgements, or null if commits wait for no replica. */
export function toAckSample(state: Pick<ProbeSample, "syncVariables" | "semiSync">): AckSample | null {
  if (state.semiSync === null) return null;
  const acknowledged = BigInt(state.semiSync["yes_tx"] ?? 0);
  return {
    isBlocked: Number(state.semiSync["wait_sessions"]) > 0 || hasTooFewReplicas(state),
    mark: acknowledged,
    // FLUSH STATUS resets the counter, so any change counts.
    hasPassed: (mark) => acknowledged !== mark,
  };
}

/** Counts the commits that have ended without an acknowledgement, until a later one is acknowledged. */
export class UnacknowledgedCommits {
  #last: { yes: number; no: number } | null = null;
  #count = 0;

  /** Counts commits that the agent has made the server give up. MySQL takes those for acknowledged. */
  add(commits: number): void {
    this.#count += commits;
    if (commits > 0) this.#last = null;
  }

  update(state: Pick<ProbeSample, "syncVariables" | "semiSync">): number {
    if (state.semiSync === null) {
      this.reset();
      return 0;
    }
    const now = { yes: Number(state.semiSync["yes_tx"]), no: Number(state.semiSync["no_tx"]) };
    const last = this.#last ?? now;
    // If both counters have grown, it is unknown which commit came last, so the unacknowledged ones count. FLUSH STATUS
    // resets both counters.
    if (now.no > last.no) this.#count += now.no - last.no;
    else if (now.yes > last.yes && !hasTooFewReplicas(state)) this.reset();
    this.#last = now;
    return this.#count;
  }

  reset(): void {
    this.#last = null;
    this.#count = 0;
  }
}

/**
 * Detects that a replica which is not a member acknowledges commits. If so, it lists all replicas that are not members.
 * Otherwise it returns null.
 *
 * The server reports only how many replicas acknowledge, so that number is compared with the number of connected
 * members. A member is recognised by its own replication account, and by a server id that its agent sets at run time. A
 * server restored from a member's backup may have the account, but not the server id. Spec: SYNC-1
 */
export async function findForeignReplicas(
  query: QueryFn,
  replicationUser: string,
  { replicasSql }: SemiSyncDialect,
): Promise<string[] | null> {
  let others: Row[] = [];
  const areKnown = await until(CONFIRM, async () => {
    const hosts = await query(replicasSql);
    const [row] = await query(
      `SELECT COUNT(DISTINCT user) AS accounts FROM information_schema.processlist
       WHERE command LIKE 'Binlog Dump%' AND ${isAcknowledgerSql("user", replicationUser)}`,
    );
    const clients = Number((await readSemiSyncStatus(query))["clients"] ?? 0);
    others = hosts.filter((host) => !isMemberServerId(readServerId(host)));
    return clients <= Math.min(Number(row?.["accounts"]), hosts.length - others.length);
  });
  if (areKnown) return null;
  return others.map(
    (host) => `${columnText(host["Host"])}:${String(host["Port"])} with server_id ${readServerId(host)}`,
  );
}

function readServerId(host: Row): number {
  return Number(host["Server_id"] ?? host["Server_Id"]);
}

function isMemberServerId(serverId: number): boolean {
  return replicaServerId(serverId, "") === serverId;
}
