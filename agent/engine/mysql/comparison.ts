/**
 * Compares a replica's GTIDs with its primary's, to find errant transactions. A GTID's UUID alone does not show where
 * it was written. `SET gtid_next`, a replayed binary log or an external source can put any UUID on the primary, and
 * loading a dump adds GTIDs there without logging anything.
 *
 * The results (`GtidFindings`) are stored in the data directory, because they matter most when the primary is dead.
 *
 * Until the primary has answered, a transaction under a third server's UUID counts as replicated. If it counted as
 * errant, every new clone would briefly look diverged. So would the winner of a failover that fetches such a
 * transaction from the dead primary.
 */
import { Deadline } from "../../os/deadline.ts";
import { isEnabled, type Row, ServerConnection, columnText } from "../binlog/connection/connection.ts";
import type { RemoteTargetFactory } from "../binlog/probe/log-reader.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import {
  intersection,
  type GtidSet,
  NO_GTIDS,
  parseGtidSet,
  filterByUuid,
  formatGtidSet,
  union,
  difference,
} from "./gtid.ts";

const QUERY_EVERY_MS = 1_000;
const QUERY_TIMEOUT_MS = 5_000;
const SQL = `SELECT @@global.read_only AS read_only, @@global.server_uuid AS uuid, @@global.gtid_purged AS purged,
  @@global.gtid_executed AS executed`;

export interface GtidFindings {
  /**
   * The replica's GTIDs that the primary was seen not to have. GTIDs under the replica's own UUID are errant even
   * without this.
   */
  lacked: GtidSet;
  /** The GTIDs under the replica's own UUID that the primary has too. */
  shared: GtidSet;
  /** The GTIDs that the primary has executed, but that are neither in its binary log nor on the replica. */
  unlogged: GtidSet;
}

export interface ReplicaGtids {
  dataDirectory: string;
  uuid: string;
  /** The replication status, or undefined if the replica has no upstream. */
  status: Row | undefined;
  /** The GTIDs that the replica has applied. `received` has those that came from its upstream. */
  executed: GtidSet;
  received: GtidSet;
  /**
   * Returns the GTIDs of `set` that were added since the current reign began, under a UUID other than its primary's.
   */
  findForeign: (set: GtidSet) => GtidSet;
}

/**
 * The result of a query to the primary. `doubtful` has the replica's possibly errant GTIDs, which were read before that
 * query.
 */
interface PrimaryGtids {
  doubtful: GtidSet;
  executed: GtidSet;
  purged: GtidSet;
}

export function readFindings(dataDirectory: string): GtidFindings {
  const { lacked, shared, unlogged } = readMetadata(dataDirectory).compared;
  return { lacked: parseGtidSet(lacked), shared: parseGtidSet(shared), unlogged: parseGtidSet(unlogged) };
}

function storeFindings(dataDirectory: string, { lacked, shared, unlogged }: GtidFindings): GtidFindings {
  const compared = { lacked: formatGtidSet(lacked), shared: formatGtidSet(shared), unlogged: formatGtidSet(unlogged) };
  updateMetadata(dataDirectory, { compared });
  return { lacked, shared, unlogged };
}

/**
 * Returns the errant GTIDs in `foreign`, which is a result of `findForeignGtids`. A GTID under the server's own UUID is
 * errant unless the primary was seen to have it. Any other is errant only once the primary was seen not to have it.
 */
export function findErrantAmong(foreign: GtidSet, uuid: string, { lacked, shared }: GtidFindings): GtidSet {
  return difference(union(filterByUuid(foreign, uuid), intersection(foreign, lacked)), shared);
}

function isStreaming(status: Row | undefined): boolean {
  return status?.["Slave_IO_Running"] === "Yes";
}

export class GtidComparison {
  readonly #remote: RemoteTargetFactory;
  #upstream: { name: string; connection: ServerConnection } | null = null;
  #nextQuery = new Deadline(0);
  #primary: PrimaryGtids | null = null;
  /**
   * Set when the primary is first seen to have one of the errant transactions: its `gtid_executed` at that time. The
   * transaction stays errant until the replica has this whole set.
   */
  #awaited: GtidSet | null = null;

  constructor(remote: RemoteTargetFactory) {
    this.#remote = remote;
  }

  /**
   * Updates the stored comparison with the primary's last response, and returns it. Call this at each probe of a
   * replica. It starts the next query to the primary without waiting for the response. Spec: CHOOSE-4
   */
  updateForReplica(replica: ReplicaGtids): GtidFindings {
    const { dataDirectory, uuid, executed, received, findForeign } = replica;
    const [foreign, held] = [findForeign(executed), union(executed, received)];
    const before = readFindings(dataDirectory);
    const primary = this.#primary;
    this.#primary = null;
    if (primary && intersection(findErrantAmong(foreign, uuid, before), primary.executed).size > 0)
      this.#awaited ??= primary.executed;
    // A transaction that the primary turns out to have stays errant until the replica has all that precede it there. A
    // position is a count of transactions, so counting it sooner would overstate the position.
    const reached = this.#awaited && difference(this.#awaited, held).size === 0 ? this.#awaited : null;
    if (reached) this.#awaited = null;
    const confirmed = union(received, reached ?? NO_GTIDS);
    const lacked = union(before.lacked, primary ? difference(primary.doubtful, primary.executed) : NO_GTIDS);
    const findings = storeFindings(dataDirectory, {
      lacked: difference(intersection(foreign, lacked), confirmed),
      shared: intersection(filterByUuid(foreign, uuid), union(before.shared, confirmed)),
      // While the replica streams, purged GTIDs that it lacks were never in the primary's log. A primary purges nothing
      // that a stream still has to send, and refuses a stream that needs purged transactions.
      unlogged: difference(
        primary && isStreaming(replica.status) ? findForeign(primary.purged) : before.unlogged,
        held,
      ),
    });
    if (this.#nextQuery.isExpired)
      void this.#queryPrimary(replica.status, difference(foreign, union(received, findings.shared)));
    return findings;
  }

  /** Clears the stored comparison, because none of a primary's GTIDs is errant. */
  resetForPrimary(dataDirectory: string): GtidFindings {
    this.close();
    return storeFindings(dataDirectory, { lacked: NO_GTIDS, shared: NO_GTIDS, unlogged: NO_GTIDS });
  }

  /** Closes the connection. The next probe of a replica starts afresh. */
  close(): void {
    this.#upstream?.connection.discard();
    [this.#upstream, this.#primary, this.#awaited] = [null, null, null];
  }

  async #queryPrimary(status: Row | undefined, doubtful: GtidSet): Promise<void> {
    if (status === undefined || (!isStreaming(status) && doubtful.size === 0)) return this.close();
    const connection = this.#connectionTo(columnText(status["Master_Host"]), Number(status["Master_Port"]));
    this.#nextQuery = new Deadline(Infinity);
    try {
      const row = await connection.queryOne(SQL, QUERY_TIMEOUT_MS);
      if (isEnabled(row["read_only"]) || this.#upstream?.connection !== connection) return;
      const [executed, purged] = [parseGtidSet(columnText(row["executed"])), parseGtidSet(columnText(row["purged"]))];
      this.#primary = { doubtful, executed, purged: difference(purged, filterByUuid(purged, columnText(row["uuid"]))) };
    } catch {
      // The previous results stay in force. The replica's I/O thread already reports an unreachable primary.
    } finally {
      this.#nextQuery = new Deadline(QUERY_EVERY_MS);
    }
  }

  #connectionTo(host: string, port: number): ServerConnection {
    const name = `${host}:${port}`;
    if (this.#upstream?.name !== name) this.close();
    this.#upstream ??= { name, connection: new ServerConnection(this.#remote({ host, port })) };
    return this.#upstream.connection;
  }
}
