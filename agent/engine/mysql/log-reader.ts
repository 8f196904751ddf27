/** Determines a MySQL server's position from its GTID sets, or from its binary log if it is down. */
import type { ProbeFacts, DeadServer, LogReader, LogView, RemoteTargetFactory } from "../binlog/probe/log-reader.ts";
import { NewestFile } from "../binlog/log/newest-file.ts";
import { isEnabled, columnText } from "../binlog/connection/connection.ts";
import { readServiceRows } from "../binlog/service-table.ts";
import { problemReport } from "../engine.ts";
import {
  countGtids,
  findForeignGtids,
  type GtidSet,
  NO_GTIDS,
  parseGtidSet,
  computeMysqlPosition,
  type MysqlReign,
  union,
  difference,
} from "./gtid.ts";
import { COMMITTING_COLUMNS, parseCommitting } from "./semi-sync.ts";
import { walkBinlog } from "./binlog.ts";
import { GtidComparison, findErrantAmong, readFindings } from "./comparison.ts";
import { readRecordedLogEnd } from "./log-end.ts";

export class MysqlLogReader implements LogReader {
  readonly columns = `${COMMITTING_COLUMNS}, @@global.gtid_executed AS executed, @@global.gtid_purged AS purged,
    @@global.offline_mode AS offline_mode`;
  readonly newest = new NewestFile<GtidSet>(async (file, since, onTransaction) => {
    const from = since && { at: since.completeTo, after: countGtids(since.held) };
    const end = await walkBinlog(file, { purged: this.#purged, from, onTransaction });
    return { ...end, held: union(since?.held ?? NO_GTIDS, end.held) };
  });
  #reign: MysqlReign | null = null;
  #purged = NO_GTIDS;
  #uuid = "";
  readonly #comparison: GtidComparison;

  constructor(remote: RemoteTargetFactory) {
    this.#comparison = new GtidComparison(remote);
  }

  async readRunning({ facts, isReadOnly, replica, systemId, dataDirectory, query }: ProbeFacts): Promise<LogView> {
    this.#purged = parseGtidSet(columnText(facts["purged"]));
    this.#uuid = columnText(facts["uuid"]).toLowerCase();
    const executed = parseGtidSet(columnText(facts["executed"]));
    const logged = isReadOnly ? executed : union(executed, parseCommitting(facts));
    await this.#readReign(logged, { systemId, query });
    const received = isReadOnly && replica ? parseGtidSet(columnText(replica["Retrieved_Gtid_Set"])) : NO_GTIDS;
    const findForeign = (set: GtidSet) => this.#findForeign(set);
    const findings =
      // If the row of `interrex.service` is unknown, no GTID can be identified as errant, so the primary is not
      // queried.
      this.#reign !== null && (isReadOnly || this.#reign.server !== this.#uuid)
        ? this.#comparison.updateForReplica({
            dataDirectory,
            uuid: this.#uuid,
            status: replica,
            executed,
            received,
            findForeign,
          })
        : this.#comparison.resetForPrimary(dataDirectory);
    const errant = findErrantAmong(findForeign(logged), this.#uuid, findings);
    return {
      position: computeMysqlPosition({ systemId, held: union(logged, received), errant }),
      applied: countGtids(difference(executed, errant)),
      start: countGtids(this.#purged),
      unlogged: countGtids(findings.unlogged),
      troubles: isEnabled(facts["offline_mode"]) ? [problemReport("offline-mode", "offline_mode is ON")] : [],
    };
  }

  async readDead({ logIndex, dataDirectory, systemId, purged }: DeadServer) {
    this.#purged = parseGtidSet(purged);
    const recorded = await readRecordedLogEnd(logIndex, dataDirectory);
    const log = recorded ? { held: recorded, isClosed: true } : await this.newest.read(logIndex, dataDirectory);
    const { held, isClosed } = log ?? { held: this.#purged, isClosed: false };
    const position = computeMysqlPosition({ systemId, held });
    // If the timelines differ, a later reign has begun since the agent last read `interrex.service`. Without that
    // reign's row, errant GTIDs cannot be identified.
    const foreign = this.#reign?.timeline === position.timeline ? this.#findForeign(held) : NO_GTIDS;
    const errant = findErrantAmong(foreign, this.#uuid, readFindings(dataDirectory));
    return { position: computeMysqlPosition({ systemId, held, errant }), isClosed };
  }

  forget(): void {
    this.newest.forget();
    this.#reign = null;
    this.close();
  }

  close(): void {
    this.#comparison.close();
  }

  #findForeign(set: GtidSet): GtidSet {
    return this.#reign === null ? NO_GTIDS : findForeignGtids(set, this.#reign);
  }

  /**
   * Reads the current reign from `interrex.service`. The cached row is reused unless `executed` has new GTIDs from
   * another server than that reign's primary, which may mean that another reign has begun.
   */
  async #readReign(executed: GtidSet, { systemId, query }: Pick<ProbeFacts, "systemId" | "query">): Promise<void> {
    if (systemId === "0" || (this.#reign?.systemId === systemId && this.#findForeign(executed).size === 0)) return;
    const row = (await readServiceRows(query)).find(({ id }) => String(id) === systemId);
    // A row that a dump has brought would make this reign's own transactions look errant.
    if (row === undefined || Number(row["timeline"]) < computeMysqlPosition({ systemId, held: executed }).timeline)
      return;
    this.#reign = {
      systemId,
      timeline: Number(row["timeline"]),
      server: columnText(row["server"]).toLowerCase(),
      written: parseGtidSet(columnText(row["written"])),
    };
  }
}
