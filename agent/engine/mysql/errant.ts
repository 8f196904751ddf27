/**
 * Finds a MySQL server's errant GTIDs, which its primary does not have, and removes them from the server's GTID state.
 */
import { quoteString, columnText } from "../binlog/connection/connection.ts";
import { resetLogSql } from "./log-end.ts";
import { runQuery } from "../binlog/control.ts";
import type { GtidDialect } from "../binlog/errant/find.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { readPreviousGtids, walkBinlog } from "./binlog.ts";
import { countGtids, type GtidSet, isMarker, parseGtidSet, formatGtidSet, union, difference } from "./gtid.ts";
import { COMMITTING_COLUMNS, parseCommitting } from "./semi-sync.ts";

export const MYSQL_GTIDS: GtidDialect = {
  variable: "gtid_executed",
  ofPrimary: {
    columns: `${COMMITTING_COLUMNS}, @@global.gtid_executed AS gtids`,
    read: (row) => formatGtidSet(union(parseGtidSet(columnText(row["gtids"])), parseCommitting(row))),
  },
  readFromFile: async (file, dataDirectory) => {
    const { held } = await walkBinlog(file, { purged: parseGtidSet(readMetadata(dataDirectory).purged) });
    return formatGtidSet(held);
  },
  compare: (ownText, primaryText) => {
    const own = parseGtidSet(ownText);
    const errant = difference(own, parseGtidSet(primaryText));
    const count = countGtids(errant);
    if (count === 0) return null;
    const countErrant = (set: GtidSet) => count - countGtids(difference(errant, set));
    const gtids = formatGtidSet(errant);
    return {
      gtids,
      count,
      before: async (file) => countErrant(await readPreviousGtids(file)),
      walk: (file, onErrant) =>
        walkBinlog(file, {
          onTransaction: ({ from, to }, { uuid, number }) => {
            if (errant.get(uuid)?.some(({ first, last }) => first <= number && number <= last))
              onErrant({ gtid: `${uuid}:${number}`, from, to, mayOpenReign: isMarker(uuid) });
          },
        }),
      reader: `mysqlbinlog -v --include-gtids=${gtids}`,
      // Nothing prevents a repair on MySQL, because the relay log is left as it is.
      findBlocker: async () => null,
      reset: async (control) => {
        const [row] = await runQuery(control, "SELECT @@version AS version");
        await runQuery(control, resetLogSql(columnText(row?.["version"])));
      },
      restore: async (control) => {
        await runQuery(control, "UNLOCK TABLES");
        await runQuery(control, `SET GLOBAL gtid_purged = ${quoteString(formatGtidSet(difference(own, errant)))}`);
      },
    };
  },
};
