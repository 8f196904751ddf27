import type { SemiSyncDialect } from "../binlog/replication/semi-sync.ts";
import { AWAITING_REPLICA_SQL, killSession } from "../binlog/server/sessions.ts";

/**
 * With AFTER_COMMIT, a commit waits for one replica, and other sessions can read it meanwhile. AFTER_SYNC would hide
 * it, but waiting commits would then lock the binary log. If their acknowledgement was lost with a replica's stream,
 * nothing new could be written for the replica to acknowledge, and they would wait forever.
 */
export const MARIADB_SEMI_SYNC: SemiSyncDialect = {
  point: "AFTER_COMMIT",
  terms: { source: "master", replica: "slave" },
  maxUserLength: 128,
  replicasSql: "SHOW SLAVE HOSTS",
  install: () => Promise.resolve(false),
  withAccountsWritable: (_, work) => work(),
  buildCreateStatements: (account, definition) => [
    definition.replace(/^CREATE USER/, "CREATE OR REPLACE USER"),
    `GRANT REPLICATION SLAVE ON *.* TO ${account}`,
  ],
  // DROP TABLE would not do: a replica that crashes while applying one logs it again, as a local transaction.
  noOperation: "FLUSH TABLES",
  copiesSql: "SELECT 0 AS sent FROM information_schema.processlist WHERE info LIKE 'BACKUP STAGE %'",
  blockedLoginsSql: null,
  abandonCommits: async (control, onUnacknowledged) => {
    const waiting = await control.connection.query(AWAITING_REPLICA_SQL, control.deadline.remainingMs);
    for (const { id } of waiting) {
      onUnacknowledged();
      await killSession(control, Number(id), control.deadline.remainingMs);
    }
    return waiting.length;
  },
  haveCommitsEnded: null,
};
