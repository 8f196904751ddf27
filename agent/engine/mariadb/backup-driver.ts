/** Backs this host's server up with `mariadb-backup`. */
import type { BackupDriver, Job } from "../backup-driver.ts";
import { binlogBackups } from "../binlog/backup.ts";
import type { BinlogOptions } from "../binlog/options.ts";
import { warning, well } from "../check-result.ts";
import { backupCall, backupProgram, loginsOf } from "./copy-source.ts";

const NAME = "mariadb-backup";

export function mariadbBackups(options: BinlogOptions): BackupDriver {
  return {
    ...binlogBackups(options, "info LIKE 'BACKUP STAGE %'"),
    tool: {
      backUp: async (job, directory) => {
        await copy(job, options, directory);
        // Now, because that needs this version of the program, and proves that the copy can be recovered.
        await job.run([backupProgram(options, NAME), "--no-defaults", "--prepare", `--target-dir=${directory}`]);
      },
      check: async () => {
        try {
          return [well(NAME, backupProgram(options, NAME))];
        } catch (error) {
          return [warning(NAME, (error as Error).message)];
        }
      },
    },
  };
}

async function copy(job: Job, options: BinlogOptions, directory: string): Promise<void> {
  const failures: string[] = [];
  for (const login of await loginsOf(options)) {
    const { path, args, own } = backupCall(options, login, `--target-dir=${directory}`);
    try {
      return void (await job.run([path, ...args], own));
    } catch (error) {
      failures.push(`as ${login.user}: ${(error as Error).message}`);
      // A refused login has copied nothing.
      const copied = await job.run(["ls", "-A", directory]).catch(() => "");
      if (copied !== "") break;
    }
  }
  throw new Error(failures.join("; "));
}
