/** What MariaDB's GTIDs prove about a server's history. Spec: ID-14, FENCE-7 */
import { expect, test } from "vitest";
import { replicaServerId, primaryServerId } from "../../../../../agent/engine/binlog/replication/server-id.ts";
import { isAllFromPrimary, MARIADB_GTIDS } from "../../../../../agent/engine/mariadb/errant.ts";
import { parseGtids } from "../../../../../agent/engine/mariadb/gtid.ts";

const [SECOND, THIRD, FOLLOWER] = [primaryServerId(2), primaryServerId(3), replicaServerId(1, "db2")];
const THREE_REIGNS = `0-1-10,0-${SECOND}-20,0-${THIRD}-30`;

test.each([
  ["has grown", "0-1-12", "0-1-10", true],
  ["is empty", "", "0-1-10", false],
  ["was reset", "0-1-2", "0-1-10", false],
  ["has lost its earlier epochs", `0-${THIRD}-31`, THREE_REIGNS, false],
  ["has a second domain", "0-1-10,5-1-1", "0-1-10", true],
])(
  "the agent detects whether a binary log has lost GTIDs that it had earlier, for a log that %s",
  (_, now, earlier, isKept) => {
    expect(MARIADB_GTIDS.hasKept?.(now, earlier)).toBe(isKept);
  },
);

test.each([
  ["only received transactions", "0-1-10", "0-1-10", "0-1-15", true],
  ["its own writes as the first primary", "0-1-10", "", `0-1-10,0-${SECOND}-20`, true],
  ["its own writes from its epoch as primary", `0-1-10,0-${SECOND}-20`, "0-1-10", THREE_REIGNS, true],
  ["a write under the primary's server id", "0-1-11", "0-1-10", "0-1-15", false],
  ["a write before later ones of the primary", `0-${FOLLOWER}-11,0-1-12`, "0-1-12", "0-1-15", false],
  [
    "a write under the server id of its past epoch",
    `0-1-10,0-${SECOND}-25,0-${THIRD}-26`,
    `0-${THIRD}-26`,
    THREE_REIGNS,
    false,
  ],
])(
  "the agent detects whether a member's binary log has transactions that the primary lacks, for a log with %s",
  (_, written, replicated, primary, isShared) => {
    const own = { written: parseGtids(written), replicated: parseGtids(replicated) };
    expect(isAllFromPrimary(own, parseGtids(primary))).toBe(isShared);
  },
);
