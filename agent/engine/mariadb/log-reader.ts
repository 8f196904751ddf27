/** Determines a MariaDB server's position from its binary log and relay log. */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { positionNumber } from "#shared/domain/position.ts";
import { problemReport } from "../engine.ts";
import { readReceivedAfter, walkLog } from "./binlog.ts";
import { readLogFingerprint } from "../binlog/log/files.ts";
import {
  type AppliedGtids,
  type Gtid,
  formatGtid,
  findLastGtid,
  parseGtids,
  computeMariadbPosition,
  getGtidTimeline,
} from "./gtid.ts";
import { decodePrimaryTimeline, isReplicaServerId } from "../binlog/replication/server-id.ts";
import { GTID_COLUMNS, detectOwnWrite, findWriteSince, recordFollowing } from "./own-write.ts";
import { lastReceived, findUnlogged } from "./relay-log.ts";
import { lacksUnloggedWrites } from "./unlogged.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { NewestFile } from "../binlog/log/newest-file.ts";
import { type Row, columnText } from "../binlog/connection/connection.ts";
import type { LogView, ProbeFacts, LogReader, DeadServer } from "../binlog/probe/log-reader.ts";

const NO_LOG = { held: [], isClosed: false };

export class MariadbLogReader implements LogReader {
  readonly columns = GTID_COLUMNS;
  readonly newest = new NewestFile<Gtid[]>(async (file, since, onTransaction) => {
    const last = new Map<number, Gtid>();
    const end = await walkLog(
      file,
      ({ gtid, from, to }) => {
        last.set(gtid.server, gtid);
        onTransaction({ sequence: gtid.sequence, from, to });
      },
      { from: since?.completeTo },
    );
    const before = (since?.held ?? end.before).filter(({ server }) => !last.has(server));
    return { ...end, held: [...before, ...last.values()] };
  });
  readonly #member: string;
  /** Caches the GTIDs found in the relay log, with the state of its files at that time. */
  #relay: { state: string; after: number; received: Gtid[] } | null = null;
  /** The local write that the last probe found on this replica. */
  #own: Gtid | null = null;
  /** The value of `Probe.life`, which identifies one run of the server, when the server was last seen receiving. */
  #lastReceivingLife: number | null = null;

  constructor(member: string) {
    this.#member = member;
  }

  async readRunning(results: ProbeFacts): Promise<LogView> {
    const { facts, isReadOnly, replica, systemId, dataDirectory, relayIndex, life } = results;
    const written = parseGtids(columnText(facts["written"]));
    const applied = { written, replicated: parseGtids(columnText(facts["replicated"])) };
    const received =
      isReadOnly && replica ? await this.#readReceived(replica, { ...applied, dataDirectory, relayIndex, life }) : [];
    const unlogged = isReadOnly ? findUnlogged(dataDirectory, applied) : null;
    const beyond = unlogged === null ? received : [unlogged, ...received];
    const isReigning = !isReadOnly && decodePrimaryTimeline(Number(facts["server_id"])) !== null;
    const own = isReigning ? null : await this.#findOwnWrite(results);
    this.#own = own;
    if (own === null) recordEarlierFollowing(results);
    // Sequence numbers of different domains cannot be compared. Such a server gets no position, so it is neither
    // bootstrapped nor elected.
    const domains = [...new Set(written.map(({ domain }) => domain))];
    const troubles =
      domains.length > 1 ? [problemReport("several-domains", `it has GTID domains ${domains.join(" and ")}`)] : [];
    if (!isReadOnly) troubles.push(...findServerIdProblems(Number(facts["server_id"]), written));
    return {
      position: domains.length <= 1 ? computeMariadbPosition({ systemId, written, received: beyond, own }) : null,
      applied: positionNumber(computeMariadbPosition({ systemId, written, own })),
      ...(unlogged && { passed: unlogged.sequence }),
      unlogged: Number(isReadOnly && lacksUnloggedWrites(dataDirectory, [...written, ...received])),
      troubles,
    };
  }

  /**
   * Returns the GTID of the replica's last local write. A suspected local write is confirmed with fresh
   * values. If `follow` ran between the probe's queries, an old primary would otherwise look like a replica that wrote
   * everything locally.
   */
  async #findOwnWrite({
    facts,
    isReadOnly,
    replica,
    metadata,
    query,
    dataDirectory,
  }: ProbeFacts): Promise<Gtid | null> {
    const server = { member: this.#member, facts, replica: isReadOnly ? replica : undefined, metadata };
    if (detectOwnWrite(server) === null) return null;
    const [newer] = await query("SELECT @@global.gtid_slave_pos AS replicated");
    return detectOwnWrite({ ...server, facts: { ...facts, ...newer }, metadata: readMetadata(dataDirectory) });
  }

  async readDead({ logIndex, dataDirectory, systemId, ownWrite }: DeadServer) {
    const { held: written, isClosed } = (await this.newest.read(logIndex, dataDirectory)) ?? NO_LOG;
    const last = findLastGtid(written);
    const recorded = last !== null && formatGtid(last) === ownWrite ? last : null;
    const own =
      written.find(({ server }) => server === this.#own?.server) ??
      recorded ??
      findWriteSince(written, readMetadata(dataDirectory));
    return { position: computeMariadbPosition({ systemId, written, own }), isClosed };
  }

  forget(): void {
    this.newest.forget();
    this.#relay = null;
    this.#own = null;
  }

  /**
   * Returns the GTIDs that are received but not yet applied. The server reports only the last one, and after a restart
   * not even that. The relay log is read if the last one is unknown, or if another reign may have begun among these
   * transactions.
   */
  async #readReceived(
    replica: Row,
    at: AppliedGtids & Pick<ProbeFacts, "dataDirectory" | "relayIndex" | "life">,
  ): Promise<Gtid[]> {
    const reached = lastReceived(replica, at);
    const after = findLastGtid(at.written)?.sequence ?? 0;
    if (replica["Slave_IO_Running"] === "Yes") this.#lastReceivingLife = at.life;
    // Avoid reading the relay log if it is known to be applied. A promotion and a `follow` stop both threads, and
    // reading 1 GB takes seconds.
    const hasAppliedAll = this.#lastReceivingLife === at.life && reached !== null && reached.sequence <= after;
    const isKnown = replica["Using_Gtid"] !== "No" && (hasAppliedAll || !areThreadsStopped(replica));
    const isInKnownReign =
      reached === null ||
      (getGtidTimeline(reached) === null
        ? reached.sequence <= after || at.written.every((gtid) => getGtidTimeline(gtid) === null)
        : decodePrimaryTimeline(reached.server) !== null && at.written.some(({ server }) => server === reached.server));
    if (isKnown && isInKnownReign) return reached !== null && reached.sequence > after ? [reached] : [];
    if (at.relayIndex === null) return [];
    const state = await readLogFingerprint(at.relayIndex, at.dataDirectory).catch(() => "");
    if (state === "") return [];
    if (this.#relay?.state !== state || this.#relay.after > after) {
      const { last } = await readReceivedAfter(at.relayIndex, after, at.dataDirectory, at);
      this.#relay = { state, after, received: last };
    }
    return this.#relay.received.filter(({ sequence }) => sequence > after);
  }
}

/** An older agent may have made the server follow, and did not record that. */
function recordEarlierFollowing({ facts, replica, metadata, dataDirectory }: ProbeFacts): void {
  if (metadata.followedAt !== undefined || replica?.["Slave_SQL_Running"] !== "Yes") return;
  const server = Number(facts["server_id"]);
  // Any other id may be that of the primary too, because packages give all servers the same one.
  if (!isReplicaServerId(server)) return;
  try {
    recordFollowing(dataDirectory, facts);
  } catch {
    // A full disk must not fail the probe. The next one tries again.
  }
}

/**
 * Reports a primary that no longer has the server id of its promotion. That happens if somebody else restarts it and
 * makes it writable. Its writes then belong to no reign.
 */
function findServerIdProblems(server: number, written: readonly Gtid[]): ProblemReport[] {
  const isReset =
    decodePrimaryTimeline(server) === null && written.some((gtid) => decodePrimaryTimeline(gtid.server) !== null);
  const detail = `it writes under server_id ${server}, and was promoted under another before`;
  return isReset ? [problemReport("server-id-reset", detail)] : [];
}

function areThreadsStopped(replica: Row): boolean {
  return replica["Slave_IO_Running"] === "No" && replica["Slave_SQL_Running"] === "No";
}
