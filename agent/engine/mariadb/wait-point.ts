/** Changes where a running server's commits wait: before or after other sessions can read them. Spec: ACK-1 */
import { runQuery, type Control } from "../binlog/control.ts";
import { readSemiSyncVariables } from "../binlog/replication/semi-sync.ts";
import { updateMetadata } from "../binlog/server/metadata.ts";

/**
 * A commit that is under way during the change would wait at neither point. So commits are blocked for that moment, as
 * at the end of a backup. The server ends the block with the session.
 */
const BLOCK_COMMITS = ["SET SESSION lock_wait_timeout = 1", "BACKUP STAGE START", "BACKUP STAGE BLOCK_COMMIT"];

/** Rejects with the server's error, for example while a backup or a long `ALTER TABLE` runs. */
export function changeWaitPoint(control: Control, showsCommits: boolean): Promise<void> {
  return control.withExtraConnection(async (connection) => {
    const query = (sql: string) => runQuery({ ...control, connection }, sql);
    if ((await readSemiSyncVariables(query)).enabled?.value === "1") for (const sql of BLOCK_COMMITS) await query(sql);
    await query(`SET GLOBAL rpl_semi_sync_master_wait_point = ${showsCommits ? "AFTER_COMMIT" : "AFTER_SYNC"}`);
    updateMetadata(control.options.dataDirectory, { showsCommits });
  });
}
