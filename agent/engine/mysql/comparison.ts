/**
 * Compares a replica's GTIDs with its primary's. The UUID of a GTID does not say where it was written: `SET gtid_next`, a replayed
 * binary log and an outside source put any UUID on the primary, and a dump adds GTIDs there without logging anything.
 *
 * What was found is kept beside the data, because it counts most when the primary is dead.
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
  /** Under other UUIDs than the replica's own: what the primary was seen to lack. */
  lacked: GtidSet;
  /** Under the replica's own UUID: what the primary was given too. */
  shared: GtidSet;
  /** What the primary has, and neither its binary log nor the replica. */
  unlogged: GtidSet;
}

export interface Replica {
  dataDirectory: string;
  uuid: string;
  /** The state of its replication; undefined if it has no upstream. */
  status: Row | undefined;
  /** What it has applied, and what it has received from its upstream. */
  executed: GtidSet;
  received: GtidSet;
  /** The part of a set that the reign does not explain. */
  foreignIn: (set: GtidSet) => GtidSet;
}

/** `doubtful` was read on the replica before the primary was asked. */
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

/** Of `foreign`, what the server wrote itself is errant at once, and the rest when the primary is seen to lack it. */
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
  /** All that the primary had when it was first seen to have an errant transaction. */
  #awaited: GtidSet | null = null;

  constructor(remote: Remote) {
    this.#remote = remote;
  }

  /** To be called at each probe of a replica. Waits for no answer of the primary. Spec: CHOOSE-4 */
  ofReplica(replica: Replica): Findings {
    const { dataDirectory, uuid, executed, received, foreignIn } = replica;
    const [foreign, held] = [foreignIn(executed), union(executed, received)];
    const before = findingsOf(dataDirectory);
    const answer = this.#answer;
    this.#answer = null;
    if (answer && common(errantAmong(foreign, uuid, before), answer.executed).size > 0)
      this.#awaited ??= answer.executed;
    // A position is a count. So a transaction counts only once the replica has all that precede it on the primary.
    const reached = this.#awaited && without(this.#awaited, held).size === 0 ? this.#awaited : null;
    if (reached) this.#awaited = null;
    const inLine = union(received, reached ?? NONE);
    const lacked = union(before.lacked, answer ? without(answer.doubtful, answer.executed) : NONE);
    const findings = keep(dataDirectory, {
      lacked: without(common(foreign, lacked), inLine),
      shared: common(partOf(foreign, uuid), union(before.shared, inLine)),
      // A primary purges nothing that a stream has yet to send, and refuses one that needs what is purged.
      unlogged: without(answer && isStreaming(replica.status) ? foreignIn(answer.purged) : before.unlogged, held),
    });
    if (this.#pause.isOver) void this.#ask(replica.status, without(foreign, union(received, findings.shared)));
    return findings;
  }

  /** What a primary has is the line. */
  ofPrimary(dataDirectory: string): Findings {
    this.close();
    return keep(dataDirectory, { lacked: NONE, shared: NONE, unlogged: NONE });
  }

  /** The next probe of a replica begins again. */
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
      // What was found before stands. The replica's receiver reports a primary that cannot be reached.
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
