/**
 * Repeats an acknowledgement that was lost with a replica's stream. A replica that reconnects does not acknowledge what
 * it already has, and the primary can log nothing new while its commits wait. But the primary takes the position at which
 * a semi-synchronous stream begins for an acknowledgement. So the replica's agent opens one where the relay log ends.
 * Spec: ACK-2
 */
import { Deadline } from "../../os/deadline.ts";
import { columnText, withConnection } from "../binlog/connection/connection.ts";
import type { ReplicaDuty } from "../binlog/dialect.ts";
import { STATUS_TIMEOUT_MS } from "../binlog/probe/status-session.ts";
import { ownAcknowledger } from "../binlog/replication/acknowledgers.ts";
import { readSemiSyncStatus } from "../binlog/replication/semi-sync.ts";
import { replicaStatus } from "../binlog/replication/status.ts";
import { readMetadata } from "../binlog/server/metadata.ts";
import { MARIADB_SEMI_SYNC } from "./semi-sync.ts";
import { ACT_AS_REPLICA_SQL } from "./stuck-streams.ts";

const ASK_EVERY_MS = 1_000;
const STEP_TIMEOUT_MS = 3_000;

export const repeatLostAcks: ReplicaDuty = ({ options, query, remote }) => {
  const user = ownAcknowledger(options, MARIADB_SEMI_SYNC.maxUserLength);
  /** Returns where the relay log ends in the primary's log, if this replica acknowledges and has that on its disk. */
  const readEnd = async () => {
    const status = await replicaStatus(query);
    if (status?.["Slave_IO_Running"] !== "Yes" || status["Master_User"] !== user) return null;
    return {
      primary: { host: columnText(status["Master_Host"]), port: Number(status["Master_Port"]) },
      reign: Number(status["Master_Server_Id"]),
      from: { file: columnText(status["Master_Log_File"]), position: Number(status["Read_Master_Log_Pos"]) },
    };
  };
  let [seen, settled, pause] = ["", "", new Deadline(0)];
  return async () => {
    if (!pause.isExpired || readMetadata(options.dataDirectory).awaited === 0) return;
    const end = await readEnd();
    const before = seen;
    seen = JSON.stringify(end);
    // While the stream moves, its next acknowledgement covers all earlier commits.
    if (!end?.from.file || seen !== before || seen === settled) return;
    pause = new Deadline(ASK_EVERY_MS);
    // The login fails unless the primary's sync set has this member.
    await withConnection(remote(end.primary, user), async (primary) => {
      const ask = (sql: string) => primary.query(sql, STEP_TIMEOUT_MS);
      const status = await readSemiSyncStatus((sql) => primary.query(sql, STATUS_TIMEOUT_MS));
      if (Number(status["wait_sessions"]) === 0) return void (settled = seen);
      await ask(ACT_AS_REPLICA_SQL);
      const [[theirs], [own]] = [
        await ask("SELECT @@server_id AS id"),
        await query("SELECT @@sync_relay_log AS every"),
      ];
      // The server counts an event as received only after it has synced it. The replica may have been frozen meanwhile.
      if (Number(theirs?.["id"]) !== end.reign || Number(own?.["every"]) !== 1) return;
      if (JSON.stringify(await readEnd()) !== seen) return;
      await primary.requestBinlog({ ...end.from, serverId: 0 }, STEP_TIMEOUT_MS);
      settled = seen;
    });
  };
};
