/**
 * The newest commits are in a WAL segment that is not archived until it is full. On the primary's host, a recovery
 * makes the server switch segments and archive it.
 */
import { join } from "node:path";
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import { RecoveryFailure, type RecoveryRequest, type RecoverySource } from "../../recovery/driver.ts";
import type { Job } from "../../../os/job.ts";

const ARCHIVE_TIMEOUT_MS = 60_000;

/**
 * For the target `latest`, returns the segment with the last commit of this host's primary, which the replay must
 * reach. Returns null if that is unknown.
 */
export async function archiveLastPrimarySegment(
  source: RecoverySource,
  job: Job,
  request: RecoveryRequest,
): Promise<string | null> {
  const outcome = await archiveNow(source, job, request);
  // With any of these options the operator may intend a history other than the primary's.
  if (outcome === null || (request.backup ?? request.timeline ?? source.restoreCommand) !== undefined) return null;
  if (outcome.isArchived) return outcome.file;
  throw new RecoveryFailure(
    "not-recoverable",
    `this host's server has not archived ${outcome.file} within a minute, so the archive lacks its newest commits`,
    "`rex ls` and its error log say why; or give a time",
  );
}

/**
 * Makes this host's server archive all its WAL, up to the returned `file`. Returns null if the server is not a primary.
 * It writes no more than `pgbackrest check` does.
 */
export async function archiveNow(
  { member }: RecoverySource,
  job: Job,
  { target, isScratch }: RecoveryRequest,
): Promise<{ file: string; isArchived: boolean } | null> {
  if (!member || isScratch) return null;
  const query = async (...statements: string[]): Promise<string> => {
    const commands = statements.flatMap((text) => ["-c", text]);
    const output = await job.run([join(member.bin_directory, "psql"), "-XAtqw", "-v", "ON_ERROR_STOP=1", ...commands], {
      PGHOST: member.socket_directory,
      PGPORT: String(member.port),
      PGUSER: member.user,
      PGDATABASE: member.database,
      PGCONNECT_TIMEOUT: "5",
      PGOPTIONS: "-c synchronous_commit=local -c statement_timeout=10s -c default_transaction_read_only=off",
      ...(member.password_file !== undefined && { PGPASSFILE: member.password_file }),
    });
    return output.trim().split("\n").at(-1) ?? "";
  };
  const isPrimarySql = "SELECT NOT pg_is_in_recovery() AND current_setting('archive_mode') <> 'off'";
  if ((await query(isPrimarySql).catch(() => "")) !== "t") return null;
  // A replay to a time stops at the first commit after that time, so an empty transaction is committed now.
  const commit = target === "latest" ? [] : ["SELECT pg_current_xact_id()"];
  const file = await query(...commit, "SELECT pg_walfile_name(pg_switch_wal() - 1)").catch(() => "");
  if (!/^\w{24}$/.test(file)) return null;
  const isWaitingSql = `SELECT EXISTS (SELECT FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready' AND name <= '${file}.ready')`;
  const pollOptions = { everyMs: 200, deadline: new Deadline(ARCHIVE_TIMEOUT_MS), signal: job.signal };
  if (await until(pollOptions, async () => (await query(isWaitingSql).catch(() => "")) === "f"))
    return { file, isArchived: true };
  job.signal.throwIfAborted();
  job.warn(
    `this host's server has not archived ${file} within a minute, so its newest commits are missing: see its log`,
  );
  return { file, isArchived: false };
}
