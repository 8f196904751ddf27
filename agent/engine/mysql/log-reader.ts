/** Determines a MySQL server's position from its GTID sets, or from its binary log if it is down. */
import type { Answers, DeadServer, LogReader, LogView, Remote } from "../binlog/probe/log-reader.ts";
import { NewestFile } from "../binlog/log/newest-file.ts";
import { isEnabled, textOf } from "../binlog/connection/connection.ts";
import { problemReport } from "../engine.ts";
import {
  countOf,
  foreignOf,
  type GtidSet,
  NONE,
  parseGtidSet,
  positionOf,
  type Reign,
  union,
  without,
} from "./gtid.ts";
import { COMMITTING_COLUMNS, committingIn } from "./semi-sync.ts";
import { walkBinlog } from "./binlog.ts";
import { Comparison, errantAmong, findingsOf } from "./comparison.ts";
import { notedEnd } from "./log-end.ts";

export class MysqlLogReader implements LogReader {
  readonly columns = `${COMMITTING_COLUMNS}, @@global.gtid_executed AS executed, @@global.gtid_purged AS purged,
    @@global.offline_mode AS offline_mode`;
  readonly newest = new NewestFile<GtidSet>(async (file, since, onTransaction) => {
    const from = since && { at: since.wholeTo, after: countOf(since.held) };
    const end = await walkBinlog(file, { purged: this.#purged, from, onTransaction });
    return { ...end, held: union(since?.held ?? NONE, end.held) };
  });
  #reign: Reign | null = null;
  #purged = NONE;
  #uuid = "";
  readonly #comparison: Comparison;

  constructor(remote: Remote) {
    this.#comparison = new Comparison(remote);
  }

  async look({ facts, isReadOnly, replica, systemId, dataDirectory, ask }: Answers): Promise<LogView> {
    this.#purged = parseGtidSet(textOf(facts["purged"]));
    this.#uuid = textOf(facts["uuid"]).toLowerCase();
    const executed = parseGtidSet(textOf(facts["executed"]));
    const logged = isReadOnly ? executed : union(executed, committingIn(facts));
    await this.#readReign(logged, { systemId, ask });
    const received = isReadOnly && replica ? parseGtidSet(textOf(replica["Retrieved_Gtid_Set"])) : NONE;
    const foreignIn = (set: GtidSet) => this.#foreignIn(set);
    const findings =
      // Without a reign no GTID is foreign, so the primary is not queried.
      this.#reign !== null && (isReadOnly || this.#reign.server !== this.#uuid)
        ? this.#comparison.ofReplica({
            dataDirectory,
            uuid: this.#uuid,
            status: replica,
            executed,
            received,
            foreignIn,
          })
        : this.#comparison.ofPrimary(dataDirectory);
    const errant = errantAmong(foreignIn(logged), this.#uuid, findings);
    return {
      position: positionOf({ systemId, held: union(logged, received), errant }),
      applied: countOf(without(executed, errant)),
      start: countOf(this.#purged),
      unlogged: countOf(findings.unlogged),
      troubles: isEnabled(facts["offline_mode"]) ? [problemReport("offline-mode", "offline_mode is ON")] : [],
    };
  }

  async readDead({ logIndex, dataDirectory, systemId, purged }: DeadServer) {
    this.#purged = parseGtidSet(purged);
    const noted = await notedEnd(logIndex, dataDirectory);
    const log = noted ? { held: noted, isClosed: true } : await this.newest.read(logIndex, dataDirectory);
    const { held, isClosed } = log ?? { held: this.#purged, isClosed: false };
    const position = positionOf({ systemId, held });
    // If the timelines differ, the log has the row of a later reign that was never read, so foreign GTIDs cannot be
    // identified.
    const foreign = this.#reign?.timeline === position.timeline ? this.#foreignIn(held) : NONE;
    const errant = errantAmong(foreign, this.#uuid, findingsOf(dataDirectory));
    return { position: positionOf({ systemId, held, errant }), isClosed };
  }

  forget(): void {
    this.newest.forget();
    this.#reign = null;
    this.close();
  }

  close(): void {
    this.#comparison.close();
  }

  #foreignIn(set: GtidSet): GtidSet {
    return this.#reign === null ? NONE : foreignOf(set, this.#reign);
  }

  /**
   * Rereads the reign's row whenever the cached one does not account for some GTID, because another reign may have
   * begun.
   */
  async #readReign(executed: GtidSet, { systemId, ask }: Pick<Answers, "systemId" | "ask">): Promise<void> {
    if (systemId === "0" || (this.#reign?.systemId === systemId && this.#foreignIn(executed).size === 0)) return;
    const [row] = await ask("SELECT timeline, server, written FROM interrex.service");
    this.#reign = {
      systemId,
      timeline: Number(row?.["timeline"]),
      server: textOf(row?.["server"]).toLowerCase(),
      written: parseGtidSet(textOf(row?.["written"])),
    };
  }
}
