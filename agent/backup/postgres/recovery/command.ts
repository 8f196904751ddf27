/**
 * Plans a recovery from backups that an operator's command made. A `restore_command` cannot list its archive, so a gap
 * is found only during the replay.
 */
import { basename, join } from "node:path";
import { formatRecoveryTime } from "#shared/domain/recovery.ts";
import { BackupDirectory, runRestoreCommand, type StoredBackup } from "../../directory.ts";
import {
  type RecoveryDriver,
  RecoveryFailure,
  type RecoveryRequest,
  type RecoverySource,
  type RecoveryWork,
} from "../../recovery/driver.ts";
import { KEPT_RESTORE_COMMAND } from "../../../engine/postgres/files/configuration.ts";
import { operatorSetting } from "../../../engine/postgres/files/operator-arguments.ts";
import { WAL_BYTES } from "./pgbackrest.ts";
import { archiveNow, archiveLastPrimarySegment } from "./primary.ts";
import { estimateMemory, recoverCopy } from "./recovered.ts";
import { findPrograms } from "./server.ts";
import type { Job } from "../../../os/job.ts";

export const planWithCommand: RecoveryDriver = async (source, job, request) => {
  const { backupDirectory, unpackCommand: script, binDirectory } = source;
  const { target, timeline, isScratch } = request;
  const directory = backupDirectory === undefined ? null : new BackupDirectory(backupDirectory, "");
  if (!directory && (script === undefined || request.backup !== undefined)) {
    const problem =
      script === undefined ? "this host cannot restore its backups" : "backup_restore_command takes no --backup";
    throw new RecoveryFailure(
      "invalid-configuration",
      problem,
      "set server.backup_directory, or server.backup_restore_command",
    );
  }
  const backup = directory && (await chooseBackup(directory, job, request));
  if (backup) directory.hold(job, backup);
  if (target !== "latest") await archiveNow(source, job, request);
  const primarySegment = target === "latest" ? await archiveLastPrimarySegment(source, job, request) : null;
  const planRoute = (settings: ReadonlyMap<string, string>) => {
    const command =
      source.restoreCommand ?? readMemberRestoreCommand(source) ?? findRestoreCommand((name) => settings.get(name));
    if (command === undefined && !isScratch) {
      const remedy = "give --restore-command; `--restore-command false --to latest` recovers the backup alone";
      throw new RecoveryFailure("invalid-configuration", "no restore_command says where the archived WAL is", remedy);
    }
    if (command === undefined) job.warn("there is no restore_command, so only the backup itself was recovered");
    return { target, command: command ?? "false", timeline, lastSegment: null, primarySegment };
  };
  const restoreCopy = async (work: RecoveryWork) => {
    const { dataDirectory } = work.paths;
    const variables = { PATH: [binDirectory, process.env["PATH"] ?? "/usr/bin:/bin"].filter(Boolean).join(":") };
    if (backup) await directory.unpack(work.job, backup, dataDirectory, { script, variables, isScratch });
    else
      await runRestoreCommand(work.job, script ?? "", [], { ...variables, INTERREX_TARGET_DIRECTORY: dataDirectory });
    const version = await work.job.run(["cat", join(dataDirectory, "PG_VERSION")]).catch(() => {
      const remedy = "set server.backup_restore_command, or give --unpack-command";
      throw new RecoveryFailure("invalid-configuration", "the restored backup is no data directory", remedy);
    });
    return findPrograms(work.job, Number.parseInt(version, 10), binDirectory);
  };
  return {
    backup: {
      label: backup?.path ?? "of backup_restore_command",
      consistentWallMs: backup?.consistentWallMs ?? null,
      bytes: backup?.bytes ?? null,
    },
    diskBytes: (backup?.bytes ?? 0) + WAL_BYTES,
    memoryBytes: estimateMemory(isScratch),
    recover: (work) => recoverCopy(source, work, { copy: () => restoreCopy(work), planRoute }),
    ...(backup && { markVerified: (markJob: Job) => directory.markVerified(markJob, backup) }),
  };
};

async function chooseBackup(
  directory: BackupDirectory,
  job: Job,
  { target, backup: label }: RecoveryRequest,
): Promise<StoredBackup> {
  const all = await directory.list(job).catch((error: Error) => {
    throw new RecoveryFailure(
      "invalid-configuration",
      error.message,
      `mount ${directory.path}, for the server's account`,
    );
  });
  const named = all.filter(({ path }) => label === undefined || basename(path) === basename(label));
  const [oldest] = named;
  if (!oldest)
    throw new RecoveryFailure(
      "no-backup",
      `${directory.path} holds no backup ${label ?? ""}`.trim(),
      "make one, or check the name",
    );
  const backup = named.findLast(({ consistentWallMs }) => target === "latest" || consistentWallMs < target);
  if (backup) return backup;
  throw new RecoveryFailure(
    "not-recoverable",
    "no backup has ended before that time",
    `give one after ${formatRecoveryTime(oldest.consistentWallMs)}`,
  );
}

function readMemberRestoreCommand({ member }: RecoverySource): string | undefined {
  if (!member) return undefined;
  const server = { dataDirectory: member.data_directory, configFile: member.config_file ?? null };
  return findRestoreCommand((name) => operatorSetting(server, name));
}

/**
 * Finds the `restore_command`. While a replica is frozen for an election, the agent empties that setting, and saves its
 * value in KEPT_RESTORE_COMMAND.
 */
function findRestoreCommand(getSetting: (name: string) => string | null | undefined): string | undefined {
  return getSetting("restore_command") || getSetting(KEPT_RESTORE_COMMAND) || undefined;
}
