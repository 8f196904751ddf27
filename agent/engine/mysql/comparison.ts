/**
 * Compares a replica's GTIDs with its primary's. A GTID's UUID does not show where it was written: `SET gtid_next`, a
 * replayed binary log or an external source can put any UUID on the primary, and loading a dump adds GTIDs there
 * without logging anything.
 *
 * The findings are stored with the data, because they matter most when the primary is dead.
 */
import { Deadline } from "../../os/deadline.ts";
import { isEnabled, type Row, ServerConnection, textOf } from "../binlog/connection/connection.ts";
import type { Remote } from "../binlog/probe/log-reader.ts";
import { readMetadata, updateMetadata } from "../binlog/server/metadata.ts";
import { common, type GtidSet, NONE, parseGtidSet, partOf, textOfSet, union, without } from "./gtid.ts";

const ASK_EVERY_MS = 1_000;
const ANSWER_MS = 5_000;
const SQL = `SELECT @@global.read_only AS read_only, @@global.server_uuid AS uuid, @@global.gtid_purged AS purged,
  @@global.gtid_executed AS executed`;

export interface Findings {
  /** The replica's GTIDs under other UUIDs than its own that the primary was seen not to have. */
  lacked: GtidSet;
  /** The GTIDs under the replica's own UUID that the primary has too. */
  shared: GtidSet;
  /** The GTIDs that the primary has executed, but that are neither in its binary log nor on the replica. */
  unlogged: GtidSet;
}

export interface Replica {
  dataDirectory: string;
  uuid: string;
  /** The replication status, or undefined if the replica has no upstream. */
  status: Row | undefined;
  /** The GTIDs that the replica has applied. `received` has those that came from its upstream. */
  executed: GtidSet;
  received: GtidSet;
  /** Returns the part of a set that the current reign does not account for. */
  foreignIn: (set: GtidSet) => GtidSet;
}

/** The result of a query to the primary. `doubtful` was read on the replica before that query. */
interface Answer {
  doubtful: GtidSet;
  executed: GtidSet;
  purged: GtidSet;
}

export function findingsOf(dataDirectory: string): Findings {
  const { lacked, shared, unlogged } = readMetadata(dataDirectory).compared;
  return { lacked: parseGtidSet(lacked), shared: parseGtidSet(shared), unlogged: parseGtidSet(unlogged) };
}

function keep(dataDirectory: string, { lacked, shared, unlogged }: Findings): Findings {
  const compared = { lacked: textOfSet(lacked), shared: textOfSet(shared), unlogged: textOfSet(unlogged) };
  updateMetadata(dataDirectory, { compared });
  return { lacked, shared, unlogged };
}

/**
 * Returns the errant GTIDs in `foreign`. Those that the server wrote itself are errant at once, and the others once the
 * primary is seen not to have them.
 */
export function errantAmong(foreign: GtidSet, uuid: string, { lacked, shared }: Findings): GtidSet {
  return without(union(partOf(foreign, uuid), common(foreign, lacked)), shared);
}

function isStreaming(status: Row | undefined): boolean {
  return status?.["Slave_IO_Running"] === "Yes";
}

export class Comparison {
  readonly #remote: Remote;
  #upstream: { name: string; connection: ServerConnection } | null = null;
  #pause = new Deadline(0);
  #answer: Answer | null = null;
  /** The primary's `gtid_executed` at the time when it was first seen to have one of the errant transactions. */
  #awaited: GtidSet | null = null;

  constructor(remote: Remote) {
    this.#remote = remote;
  }

  /** Call this at each probe of a replica. It does not wait for the primary's response. Spec: CHOOSE-4 */
  ofReplica(replica: Replica): Findings {
    const { dataDirectory, uuid, executed, received, foreignIn } = replica;
    const [foreign, held] = [foreignIn(executed), union(executed, received)];
    const before = findingsOf(dataDirectory);
    const answer = this.#answer;
    this.#answer = null;
    if (answer && common(errantAmong(foreign, uuid, before), answer.executed).size > 0)
      this.#awaited ??= answer.executed;
    // A position is a count of transactions. So a transaction only counts once the replica has all that precede it on
    // the primary.
    const reached = this.#awaited && without(this.#awaited, held).size === 0 ? this.#awaited : null;
    if (reached) this.#awaited = null;
    const inLine = union(received, reached ?? NONE);
    const lacked = union(before.lacked, answer ? without(answer.doubtful, answer.executed) : NONE);
    const findings = keep(dataDirectory, {
      lacked: without(common(foreign, lacked), inLine),
      shared: common(partOf(foreign, uuid), union(before.shared, inLine)),
      // A primary purges nothing that a stream still has to send, and refuses a stream that needs purged transactions.
      unlogged: without(answer && isStreaming(replica.status) ? foreignIn(answer.purged) : before.unlogged, held),
    });
    if (this.#pause.isOver) void this.#ask(replica.status, without(foreign, union(received, findings.shared)));
    return findings;
  }

  /** Clears the findings, because a primary's GTIDs are the reference. */
  ofPrimary(dataDirectory: string): Findings {
    this.close();
    return keep(dataDirectory, { lacked: NONE, shared: NONE, unlogged: NONE });
  }

  /** Closes the connection. The next probe of a replica starts afresh. */
  close(): void {
    this.#upstream?.connection.discard();
    [this.#upstream, this.#answer, this.#awaited] = [null, null, null];
  }

  async #ask(status: Row | undefined, doubtful: GtidSet): Promise<void> {
    if (status === undefined || (!isStreaming(status) && doubtful.size === 0)) return this.close();
    const connection = this.#connectionTo(textOf(status["Master_Host"]), Number(status["Master_Port"]));
    this.#pause = new Deadline(Infinity);
    try {
      const row = await connection.askOne(SQL, ANSWER_MS);
      if (isEnabled(row["read_only"]) || this.#upstream?.connection !== connection) return;
      const [executed, purged] = [parseGtidSet(textOf(row["executed"])), parseGtidSet(textOf(row["purged"]))];
      this.#answer = { doubtful, executed, purged: without(purged, partOf(purged, textOf(row["uuid"]))) };
    } catch {
      // The previous findings remain. The replica's receiver already reports an unreachable primary.
    } finally {
      this.#pause = new Deadline(ASK_EVERY_MS);
    }
  }

  #connectionTo(host: string, port: number): ServerConnection {
    const name = `${host}:${port}`;
    if (this.#upstream?.name !== name) this.close();
    this.#upstream ??= { name, connection: new ServerConnection(this.#remote({ host, port })) };
    return this.#upstream.connection;
  }
}
