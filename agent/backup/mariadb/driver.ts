/** Backs this host's server up with `mariadb-backup`. */
import type { BackupDriver } from "../driver.ts";
import { assertCopiesAll, binlogBackups } from "../binlog/driver.ts";
import type { BinlogOptions } from "../../engine/binlog/options.ts";
import {
  evaluateRequirements,
  getErrorMessage,
  type Requirement,
  warning,
  passing,
} from "../../engine/requirements.ts";
import { Refusal } from "../../engine/refusal.ts";
import { assertComplete, removeSecrets, buildPrepareCommand } from "../../engine/mariadb/copy-files.ts";
import { runMariadbBackup } from "../../engine/mariadb/copy-output.ts";
import { buildBackupCommand, findBackupProgram, listBackupLogins } from "../../engine/mariadb/copy-source.ts";
import type { Job } from "../../os/job.ts";

export const BACKUP_PROGRAM: Requirement<BinlogOptions> = {
  code: "mariadb-backup",
  must: "`mariadb-backup` is installed.",
  evaluate: (options) => {
    try {
      return passing(findBackupProgram(options, "mariadb-backup"));
    } catch (error) {
      return warning(getErrorMessage(error));
    }
  },
};

export function mariadbBackups(options: BinlogOptions): BackupDriver {
  return {
    ...binlogBackups(options, "mariadb", "info LIKE 'BACKUP STAGE %'"),
    tool: {
      backUp: async (job, directory) => {
        await assertCopiesAll(job, options, "mariadb");
        await copy(job, options, directory);
        // The check is repeated, because a table may have been created during the copy.
        const volatile = await assertCopiesAll(job, options, "mariadb");
        if (volatile !== null) job.warn(volatile);
        // The backup is prepared now rather than at the restore. Preparing needs this same version of `mariadb-backup`,
        // and it proves that the copy can be recovered.
        await runMariadbBackup(job, buildPrepareCommand(options, directory));
        await removeSecrets(job, directory);
        await assertComplete(job, directory, options.dataDirectory);
      },
      check: () => evaluateRequirements([BACKUP_PROGRAM], options),
    },
  };
}

async function copy(job: Job, options: BinlogOptions, directory: string): Promise<void> {
  const failures: string[] = [];
  for (const login of await listBackupLogins(options)) {
    const { path, args, forcedEnv } = buildBackupCommand(options, login, `--target-dir=${directory}`);
    try {
      return await runMariadbBackup(job, [path, ...args], forcedEnv);
    } catch (error) {
      if (error instanceof Refusal) throw error;
      failures.push(`as ${login.user}: ${(error as Error).message}`);
      // The next login is tried only if nothing was copied, as after a refused login.
      const copied = await job.run(["ls", "-A", directory]).catch(() => "");
      if (copied !== "") break;
    }
  }
  throw new Error(failures.join("; "));
}
