/**
 * On the primary's host, "latest" means now. The agent archives every few seconds, so a recovery there first waits for
 * the archive to catch up.
 */
import type { ServerConfig } from "../../../config/config.ts";
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import { RecoveryFailure } from "../../recovery/driver.ts";
import { isEnabled, columnText, withConnection } from "../../../engine/binlog/connection/connection.ts";
import { localTarget } from "../../../engine/binlog/connection/targets.ts";
import type { Archive } from "../archive/read.ts";
import { describeRecoverable } from "./plan.ts";
import type { StoredBackup } from "../../directory.ts";
import type { Job } from "../../../os/job.ts";

const ARCHIVE_TIMEOUT_MS = 60_000;
const QUERY_TIMEOUT_MS = 5_000;
const POLL_EVERY_MS = 1_000;

/**
 * Waits until the archive covers the present, if the member's server is the primary of the backup's dataservice. Fails
 * with `not-recoverable` if the archive does not catch up in time. Spec: BACKUP-6
 */
export async function waitForArchiveCatchUp(
  member: ServerConfig,
  job: Job,
  archive: Archive,
  backup: StoredBackup,
): Promise<void> {
  const nowWallMs = Date.now();
  const { gtids } = backup;
  // A backup without a manifest is from Interrex 0.3, which did not archive the binary log.
  if (member.backup_archive === false || backup.manifest === null || gtids === null) return;
  if (!(await isPrimaryOf(member, backup.systemId))) return;
  let endWallMs = 0;
  const pollOptions = { everyMs: POLL_EVERY_MS, deadline: new Deadline(ARCHIVE_TIMEOUT_MS), signal: job.signal };
  const isArchived = await until(pollOptions, async () => {
    endWallMs = (await archive.plan({ ...backup, gtids })).completeToWallMs ?? 0;
    return endWallMs >= nowWallMs;
  });
  job.signal.throwIfAborted();
  if (isArchived) return;
  throw new RecoveryFailure(
    "not-recoverable",
    "this host's server accepts writes, and its newest ones have not reached the archive within a minute",
    `see \`rex ls\`; or ${describeRecoverable([[backup.consistentWallMs, endWallMs]])}`,
  );
}

function isPrimaryOf(member: ServerConfig, systemId: string | null): Promise<boolean> {
  const {
    user,
    password_file: passwordFile = null,
    socket_directory: socketDirectory,
    socket_name: socketName,
  } = member;
  return withConnection(localTarget({ user, passwordFile, socketDirectory, socketName }, true), async (connection) => {
    const sql = "SELECT @@global.read_only AS read_only, CAST(id AS CHAR) AS id FROM interrex.service";
    const row = await connection.queryOne(sql, QUERY_TIMEOUT_MS);
    return !isEnabled(row["read_only"]) && columnText(row["id"]) === systemId;
  }).catch(() => false);
}
