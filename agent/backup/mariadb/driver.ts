/** Backs this host's server up with `mariadb-backup`. */
import type { BackupDriver } from "../driver.ts";
import { assertCopiesAll, binlogBackups } from "../binlog/driver.ts";
import type { BinlogOptions } from "../../engine/binlog/options.ts";
import { judge, messageOf, type Requirement, warning, well } from "../../engine/requirements.ts";
import { Refusal } from "../../engine/refusal.ts";
import { assertComplete, forgetSecrets, prepareCall } from "../../engine/mariadb/copy-files.ts";
import { runTool } from "../../engine/mariadb/copy-output.ts";
import { backupCall, backupProgram, loginsOf } from "../../engine/mariadb/copy-source.ts";
import type { Job } from "../../os/job.ts";

export const BACKUP_PROGRAM: Requirement<BinlogOptions> = {
  code: "mariadb-backup",
  must: "`mariadb-backup` is installed.",
  judge: (options) => {
    try {
      return well(backupProgram(options, "mariadb-backup"));
    } catch (error) {
      return warning(messageOf(error));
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
        // The backup is prepared now, because preparing needs this version of the program, and proves that the copy can
        // be recovered.
        await runTool(job, prepareCall(options, directory));
        await forgetSecrets(job, directory);
        await assertComplete(job, directory, options.dataDirectory);
      },
      check: () => judge([BACKUP_PROGRAM], options),
    },
  };
}

async function copy(job: Job, options: BinlogOptions, directory: string): Promise<void> {
  const failures: string[] = [];
  for (const login of await loginsOf(options)) {
    const { path, args, own } = backupCall(options, login, `--target-dir=${directory}`);
    try {
      return await runTool(job, [path, ...args], own);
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
