/** How far the log of a MySQL server reaches. */
import type { Answers, DeadServer, LogReader, LogView } from "../binlog/probe/log-reader.ts";
import { NewestFile } from "../binlog/log/newest-file.ts";
import { textOf } from "../binlog/connection/connection.ts";
import { countOf, errantOf, type GtidSet, NONE, parseGtidSet, positionOf, type Reign, union, without } from "./gtid.ts";
import { COMMITTING_COLUMNS, committingIn } from "./semi-sync.ts";
import { walkBinlog } from "./binlog.ts";
import { notedEnd } from "./log-end.ts";

export class MysqlLogReader implements LogReader {
  readonly columns = `${COMMITTING_COLUMNS}, @@global.gtid_executed AS executed, @@global.gtid_purged AS purged`;
  readonly newest = new NewestFile<GtidSet>(async (file, since, onTransaction) => {
    const from = since && { at: since.wholeTo, after: countOf(since.held) };
    const end = await walkBinlog(file, { purged: this.#purged, from, onTransaction });
    return { ...end, held: union(since?.held ?? NONE, end.held) };
  });
  #reign: Reign | null = null;
  #purged = NONE;

  async look({ facts, isReadOnly, replica, systemId, ask }: Answers): Promise<LogView> {
    this.#purged = parseGtidSet(textOf(facts["purged"]));
    const executed = parseGtidSet(textOf(facts["executed"]));
    const logged = isReadOnly ? executed : union(executed, committingIn(facts));
    const errant = await this.#errant(logged, { systemId, ask });
    const received = isReadOnly && replica ? parseGtidSet(textOf(replica["Retrieved_Gtid_Set"])) : NONE;
    return {
      position: positionOf({ systemId, held: union(logged, received), errant }),
      applied: countOf(without(executed, errant)),
      start: countOf(this.#purged),
      troubles: [],
    };
  }

  async readDead({ logIndex, dataDirectory, systemId, purged }: DeadServer) {
    this.#purged = parseGtidSet(purged);
    const noted = await notedEnd(logIndex, dataDirectory);
    const log = noted ? { held: noted, isClosed: true } : await this.newest.read(logIndex, dataDirectory);
    const { held, isClosed } = log ?? { held: this.#purged, isClosed: false };
    const position = positionOf({ systemId, held });
    // The row of a later reign is in the log, and was not read.
    const errant = this.#reign?.timeline === position.timeline ? errantOf(held, this.#reign) : NONE;
    return { position: positionOf({ systemId, held, errant }), isClosed };
  }

  forget(): void {
    this.newest.forget();
    this.#reign = null;
  }

  /** The row of the reign is read again whenever something is not explained by it: another reign may have begun. */
  async #errant(executed: GtidSet, { systemId, ask }: Pick<Answers, "systemId" | "ask">): Promise<GtidSet> {
    const errant = this.#reign?.systemId === systemId ? errantOf(executed, this.#reign) : null;
    if (errant?.size === 0 || systemId === "0") return NONE;
    const [row] = await ask("SELECT timeline, server, written FROM interrex.service");
    this.#reign = {
      systemId,
      timeline: Number(row?.["timeline"]),
      server: textOf(row?.["server"]).toLowerCase(),
      written: parseGtidSet(textOf(row?.["written"])),
    };
    return errantOf(executed, this.#reign);
  }
}
