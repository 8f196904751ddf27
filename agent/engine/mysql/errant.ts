/**
 * Finds a MySQL server's errant GTIDs, which its primary does not have, and removes them from the server's GTID state.
 */
import { quoted, textOf } from "../binlog/connection/connection.ts";
import { resetLogSql } from "./log-end.ts";
import { ask } from "../binlog/control.ts";
import type { Gtids } from "../binlog/errant/find.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { heldBefore, walkBinlog } from "./binlog.ts";
import { countOf, type GtidSet, isMarker, parseGtidSet, textOfSet, union, without } from "./gtid.ts";
import { COMMITTING_COLUMNS, committingIn } from "./semi-sync.ts";

export const MYSQL_GTIDS: Gtids = {
  variable: "gtid_executed",
  ofPrimary: {
    columns: `${COMMITTING_COLUMNS}, @@global.gtid_executed AS gtids`,
    read: (row) => textOfSet(union(parseGtidSet(textOf(row["gtids"])), committingIn(row))),
  },
  ofFile: async (file, dataDirectory) => {
    const { held } = await walkBinlog(file, { purged: parseGtidSet(readMetadata(dataDirectory).purged) });
    return textOfSet(held);
  },
  compare: (ownText, primaryText) => {
    const own = parseGtidSet(ownText);
    const errant = without(own, parseGtidSet(primaryText));
    const count = countOf(errant);
    if (count === 0) return null;
    const countIn = (set: GtidSet) => count - countOf(without(errant, set));
    const gtids = textOfSet(errant);
    return {
      gtids,
      count,
      before: async (file) => countIn(await heldBefore(file)),
      walk: (file, onErrant) =>
        walkBinlog(file, {
          onTransaction: ({ from, to }, { uuid, number }) => {
            if (errant.get(uuid)?.some(({ first, last }) => first <= number && number <= last))
              onErrant({ gtid: `${uuid}:${number}`, from, to, mayOpenReign: isMarker(uuid) });
          },
        }),
      reader: `mysqlbinlog -v --include-gtids=${gtids}`,
      // Nothing prevents a repair on MySQL, because the relay log is left as it is.
      obstacle: async () => null,
      reset: async (control) => {
        const [row] = await ask(control, "SELECT @@version AS version");
        await ask(control, resetLogSql(textOf(row?.["version"])));
      },
      restore: async (control) => {
        await ask(control, "UNLOCK TABLES");
        await ask(control, `SET GLOBAL gtid_purged = ${quoted(textOfSet(without(own, errant)))}`);
      },
    };
  },
};
