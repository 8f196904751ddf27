/**
 * Finds a MariaDB server's errant GTIDs, which its primary does not have, and removes them from the server's GTID
 * state.
 */
import { hasReached } from "#shared/domain/position.ts";
import { type QueryFn, quoteString, columnText } from "../binlog/connection/connection.ts";
import { runQuery, type Control } from "../binlog/control.ts";
import type { GtidDialect } from "../binlog/errant/find.ts";
import { findRelayIndex, replicaStatus } from "../binlog/replication/status.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { readGtidsBefore, readReceivedAfter, walkLog } from "./binlog.ts";
import {
  type AppliedGtids,
  type Gtid,
  formatGtid,
  findLastCurrentGtid,
  findLastGtid,
  parseGtids,
  computeMariadbPosition,
  getGtidTimeline,
} from "./gtid.ts";
import { GTID_COLUMNS } from "./own-write.ts";

export const MARIADB_GTIDS: GtidDialect = {
  variable: "gtid_binlog_state",
  ofPrimary: { columns: "@@global.gtid_binlog_state AS gtids", read: (row) => columnText(row["gtids"]) },
  readFromFile: async (file) => {
    const last = new Map<number, Gtid>();
    const { before } = await walkLog(file, ({ gtid }) => last.set(gtid.server, gtid));
    return [...before.filter(({ server }) => !last.has(server)), ...last.values()].map(formatGtid).join();
  },
  hasKept,
  mayHideWrite,
  compare: (ownText, primaryText, dataDirectory) => {
    const [own, primary] = [parseGtids(ownText), parseGtids(primaryText)];
    if (new Set([...own, ...primary].map(({ domain }) => domain)).size > 1) return null;
    const reached = ({ server }: Gtid) => primary.find((other) => other.server === server)?.sequence ?? 0;
    const shared = (gtid: Gtid): Gtid => ({ ...gtid, sequence: Math.min(gtid.sequence, reached(gtid)) });
    const fork = findLastGtid(own.map(shared))?.sequence ?? 0;
    // Only GTIDs after `fork`, the last sequence number that both servers share, can be errant. Earlier ones are not
    // compared, because the primary's state may no longer list their server ids.
    const ends = own.filter(({ sequence }) => sequence > fork);
    const last = findLastGtid(ends);
    if (last === null) return null;
    const isErrant = (gtid: Gtid) => ends.some(({ server }) => server === gtid.server) && gtid.sequence > reached(gtid);
    const history = own.map((gtid) => (isErrant(gtid) ? shared(gtid) : gtid)).filter(({ sequence }) => sequence > 0);
    const forkText = formatGtid(findLastGtid(history) ?? { ...last, sequence: 0 });
    return {
      gtids: `after ${forkText} up to ${formatGtid(last)}`,
      count: last.sequence - fork,
      before: async (file) => findLastGtid((await readGtidsBefore(file)).filter(isErrant))?.sequence ?? 0,
      walk: (file, onErrant) =>
        walkLog(file, ({ gtid, from, to }) => {
          if (isErrant(gtid))
            onErrant({ gtid: formatGtid(gtid), from, to, mayOpenReign: getGtidTimeline(gtid) !== null });
        }),
      reader: `mariadb-binlog -v --start-position=${forkText}`,
      findBlocker: async (control) => {
        if (fork === 0) return "it has no transaction in common with the primary";
        if (readMetadata(dataDirectory).hasLogGap) return "it has applied transactions that it has not logged";
        const missing = (await readReceivedGtids(control, fork)).find((gtid) => gtid.sequence > reached(gtid));
        return missing ? `its relay log has ${formatGtid(missing)}, which the primary lacks` : null;
      },
      reset: (control) => runQuery(control, "RESET MASTER"),
      restore: async (control) => {
        const state = history.toSorted((a, b) => a.sequence - b.sequence).map(formatGtid);
        await runQuery(control, `SET GLOBAL gtid_binlog_state = ${quoteString(state.join())}`);
        await runQuery(control, "UNLOCK TABLES");
        await runQuery(control, `SET GLOBAL gtid_slave_pos = ${quoteString(forkText)}`);
        // This discards the relay log, and clears the error at which replication stopped.
        if (await replicaStatus((sql) => runQuery(control, sql)))
          await runQuery(control, "CHANGE MASTER TO master_use_gtid = slave_pos");
      },
    };
  },
};

/**
 * Whether the server's position still includes the earlier one. If a replica keeps replicating after RESET MASTER, this
 * becomes true again with the next transaction, unless the reset erased a reign from its history.
 */
function hasKept(nowText: string, earlierText: string): boolean {
  const [all, earlier] = [parseGtids(nowText), parseGtids(earlierText)];
  const now = all.filter(({ domain }) => domain === earlier[0]?.domain);
  // The domain may have been deleted on purpose: DELETE_DOMAIN_ID is the remedy for having several domains.
  if (now.length === 0) return all.length > 0;
  return hasReached(
    computeMariadbPosition({ systemId: "", written: now }),
    computeMariadbPosition({ systemId: "", written: earlier }),
  );
}

async function mayHideWrite(queryLocal: QueryFn, primary: string): Promise<boolean> {
  const [row] = await queryLocal(`SELECT ${GTID_COLUMNS}`);
  const own = {
    written: parseGtids(columnText(row?.["written"])),
    replicated: parseGtids(columnText(row?.["replicated"])),
  };
  return !isAllFromPrimary(own, parseGtids(primary));
}

/**
 * Whether every transaction in the server's log certainly came from the primary. A server id that a promotion assigned
 * identifies a single writer. Other ids do not, because packages give all servers the same one. So a transaction under
 * such an id must also have arrived by replication. Spec: FENCE-7
 */
export function isAllFromPrimary(own: AppliedGtids, primary: readonly Gtid[]): boolean {
  // A server that has never replicated is the first primary.
  const lastReplicated = findLastCurrentGtid(own.replicated, own)?.sequence ?? Infinity;
  return own.written.every((gtid) => {
    const reached = primary.find(({ server }) => server === gtid.server)?.sequence ?? 0;
    return gtid.sequence <= reached && (getGtidTimeline(gtid) !== null || gtid.sequence <= lastReplicated);
  });
}

/** Returns the last GTID of each server id in the relay log. */
async function readReceivedGtids(control: Control, after: number): Promise<Gtid[]> {
  const status = await replicaStatus((sql) => runQuery(control, sql));
  const index = status ? await findRelayIndex(control, status) : null;
  return index === null ? [] : (await readReceivedAfter(index, after, control.options.dataDirectory)).last;
}
