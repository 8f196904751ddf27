/**
 * Finds a MariaDB server's errant GTIDs, which its primary does not have, and removes them from the server's GTID
 * state.
 */
import { hasReached } from "#shared/domain/position.ts";
import { type Ask, quoted, textOf } from "../binlog/connection/connection.ts";
import { ask, type Control } from "../binlog/control.ts";
import type { Gtids } from "../binlog/errant/find.ts";
import { findRelayIndex, replicaStatus } from "../binlog/replication/status.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { readBefore, receivedAfter, walkLog } from "./binlog.ts";
import {
  type Applied,
  type Gtid,
  gtidText,
  lastCurrentOf,
  lastOf,
  parseGtids,
  positionOf,
  timelineOf,
} from "./gtid.ts";
import { GTID_COLUMNS } from "./own-write.ts";

export const MARIADB_GTIDS: Gtids = {
  variable: "gtid_binlog_state",
  ofPrimary: { columns: "@@global.gtid_binlog_state AS gtids", read: (row) => textOf(row["gtids"]) },
  ofFile: async (file) => {
    const last = new Map<number, Gtid>();
    const { before } = await walkLog(file, ({ gtid }) => last.set(gtid.server, gtid));
    return [...before.filter(({ server }) => !last.has(server)), ...last.values()].map(gtidText).join();
  },
  hasKept,
  mayHideWrite,
  compare: (ownText, primaryText, dataDirectory) => {
    const [own, primary] = [parseGtids(ownText), parseGtids(primaryText)];
    if (new Set([...own, ...primary].map(({ domain }) => domain)).size > 1) return null;
    const reached = ({ server }: Gtid) => primary.find((other) => other.server === server)?.sequence ?? 0;
    const shared = (gtid: Gtid): Gtid => ({ ...gtid, sequence: Math.min(gtid.sequence, reached(gtid)) });
    const fork = lastOf(own.map(shared))?.sequence ?? 0;
    // The primary's state may no longer list every server id that wrote before the fork.
    const ends = own.filter(({ sequence }) => sequence > fork);
    const last = lastOf(ends);
    if (last === null) return null;
    const isErrant = (gtid: Gtid) => ends.some(({ server }) => server === gtid.server) && gtid.sequence > reached(gtid);
    const line = own.map((gtid) => (isErrant(gtid) ? shared(gtid) : gtid)).filter(({ sequence }) => sequence > 0);
    const forkText = gtidText(lastOf(line) ?? { ...last, sequence: 0 });
    return {
      gtids: `after ${forkText} up to ${gtidText(last)}`,
      count: last.sequence - fork,
      before: async (file) => lastOf((await readBefore(file)).filter(isErrant))?.sequence ?? 0,
      walk: (file, onErrant) =>
        walkLog(file, ({ gtid, from, to }) => {
          if (isErrant(gtid)) onErrant({ gtid: gtidText(gtid), from, to, mayOpenReign: timelineOf(gtid) !== null });
        }),
      reader: `mariadb-binlog -v --start-position=${forkText}`,
      obstacle: async (control) => {
        if (fork === 0) return "it has no transaction in common with the primary";
        if (readMetadata(dataDirectory).hasLogGap) return "it has applied transactions that it has not logged";
        const lacked = (await received(control, fork)).find((gtid) => gtid.sequence > reached(gtid));
        return lacked ? `its relay log has ${gtidText(lacked)}, which the primary lacks` : null;
      },
      reset: (control) => ask(control, "RESET MASTER"),
      restore: async (control) => {
        const state = line.toSorted((a, b) => a.sequence - b.sequence).map(gtidText);
        await ask(control, `SET GLOBAL gtid_binlog_state = ${quoted(state.join())}`);
        await ask(control, "UNLOCK TABLES");
        await ask(control, `SET GLOBAL gtid_slave_pos = ${quoted(forkText)}`);
        // This discards the relay log, and clears the error at which replication stopped.
        if (await replicaStatus((sql) => ask(control, sql)))
          await ask(control, "CHANGE MASTER TO master_use_gtid = slave_pos");
      },
    };
  },
};

/**
 * Whether the GTID state still includes the earlier one. A replica that keeps replicating after a reset regains its
 * position with the next transaction, unless the reset lost a reign.
 */
function hasKept(nowText: string, earlierText: string): boolean {
  const [all, earlier] = [parseGtids(nowText), parseGtids(earlierText)];
  const now = all.filter(({ domain }) => domain === earlier[0]?.domain);
  // The domain may have been deleted on purpose: DELETE_DOMAIN_ID is the remedy for having several domains.
  if (now.length === 0) return all.length > 0;
  return hasReached(positionOf({ systemId: "", written: now }), positionOf({ systemId: "", written: earlier }));
}

async function mayHideWrite(askOwn: Ask, primary: string): Promise<boolean> {
  const [row] = await askOwn(`SELECT ${GTID_COLUMNS}`);
  const own = { written: parseGtids(textOf(row?.["written"])), replicated: parseGtids(textOf(row?.["replicated"])) };
  return !isAllOfPrimary(own, parseGtids(primary));
}

/**
 * Whether every transaction in a log certainly came from the primary. Only a reign's server id identifies a single
 * writer. Packages give all servers the same id, so a transaction under any other id must also have arrived by
 * replication. Spec: FENCE-7
 */
export function isAllOfPrimary(own: Applied, primary: readonly Gtid[]): boolean {
  // A server that has never replicated is the first primary.
  const lastReplicated = lastCurrentOf(own.replicated, own)?.sequence ?? Infinity;
  return own.written.every((gtid) => {
    const reached = primary.find(({ server }) => server === gtid.server)?.sequence ?? 0;
    return gtid.sequence <= reached && (timelineOf(gtid) !== null || gtid.sequence <= lastReplicated);
  });
}

/** Returns the last GTID of each server id in the relay log. */
async function received(control: Control, after: number): Promise<Gtid[]> {
  const status = await replicaStatus((sql) => ask(control, sql));
  const index = status ? await findRelayIndex(control, status) : null;
  return index === null ? [] : (await receivedAfter(index, after, control.options.dataDirectory)).last;
}
