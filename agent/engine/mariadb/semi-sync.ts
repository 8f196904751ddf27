import type { SemiSync } from "../binlog/replication/semi-sync.ts";
import { AWAITING_REPLICA_SQL, endSession } from "../binlog/server/sessions.ts";

/**
 * With AFTER_COMMIT, a commit waits for one replica, and other sessions can read it meanwhile. AFTER_SYNC would hide
 * it, but waiting commits would then lock the binary log. If their acknowledgement was lost with a replica's stream,
 * nothing new could be written for the replica to acknowledge, and they would wait forever.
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
  // DROP TABLE would not do: a replica that crashes while applying one logs it again, as a local transaction.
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
