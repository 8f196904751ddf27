import type { SemiSync } from "../binlog/replication/semi-sync.ts";
import { AWAITING_REPLICA_SQL, endSession } from "../binlog/server/sessions.ts";

/**
 * A commit waits for one replica, and others can read it meanwhile. With AFTER_SYNC they could not, but commits that wait
 * would then lock the binary log. If their acknowledgement was lost with a replica's stream, nothing more could be written
 * that the replica would acknowledge, and they would wait for ever.
 */
export const MARIADB_SEMI_SYNC: SemiSync = {
  point: "AFTER_COMMIT",
  words: { source: "master", replica: "slave" },
  longestUser: 128,
  replicas: "SHOW SLAVE HOSTS",
  install: () => Promise.resolve(false),
  unlocked: (_, work) => work(),
  creation: (account, definition) => [
    definition.replace(/^CREATE USER/, "CREATE OR REPLACE USER"),
    `GRANT REPLICATION SLAVE ON *.* TO ${account}`,
  ],
  // Not DROP TABLE: a replica that crashes while it applies one logs it again, as a transaction of its own.
  noOperation: "FLUSH TABLES",
  copies: "SELECT 0 AS sent FROM information_schema.processlist WHERE info LIKE 'BACKUP STAGE %'",
  blockedLogins: null,
  abandonCommits: async (control, onUnacknowledged) => {
    const waiting = await control.connection.ask(AWAITING_REPLICA_SQL, control.deadline.remainingMs);
    for (const { id } of waiting) {
      onUnacknowledged();
      await endSession(control, Number(id), control.deadline.remainingMs);
    }
    return waiting.length;
  },
  haveCommitsEnded: null,
};
