/**
 * The requirements that backups have of the host, for all engines. No failover depends on a backup, so all problems are
 * only warnings.
 */
import type { ServerConfig } from "../config/config.ts";
import { getErrorMessage, type Requirement, warning, passing } from "../engine/requirements.ts";
import { assertZstd, type BackupDirectory } from "./directory.ts";
import { runScript, type Job } from "../os/job.ts";

export const CREATE_DIRECTORY_HINT = "mount or create it, and give it to that account";

const BUCKET_HINT = "see that this host reaches the bucket, or give `rex agent setup --backups` other keys";

type BackupCheckFacts = {
  job: Job;
  server: ServerConfig;
  directory: BackupDirectory | null;
  variables: Record<string, string>;
};

export const BACKUP_REQUIREMENTS: Requirement<BackupCheckFacts>[] = [
  {
    code: "backup-command",
    line: "backup_command",
    must: "the server's account finds the program of `backup_command`, and its backups can be restored",
    async evaluate({ job, server, directory, variables }) {
      if (server.backup_command === undefined) return [];
      const program = /^\s*([\w./-]+)(?=\s|$)/.exec(server.backup_command)?.[1] ?? "sh";
      try {
        await runScript(job, 'command -v "$1"', [program], variables);
      } catch {
        return warning(`the server's account does not find ${program}`, "install it, or correct server.backup_command");
      }
      if (directory || server.backup_restore_command !== undefined) return passing(`runs ${program}`);
      return warning("`datasource M restore` cannot use its backups", "set server.backup_restore_command");
    },
  },
  {
    code: "backup-directory",
    line: "backup_directory",
    must: "`backup_directory` can be written, and is not on the disk of the data",
    async evaluate({ job, server, directory }) {
      if (!directory) return [];
      try {
        await directory.assertWritable(job);
        const devices = await job.run(["stat", "-L", "-c", "%d", directory.workPath, server.data_directory]);
        if (server.backup_bucket !== undefined || new Set(devices.trim().split("\n")).size > 1)
          return passing((await directory.newest(job)) ?? `${directory.path} holds no backup yet`);
        const problem = `${directory.path} is on the disk of the data, and would be lost with it`;
        return warning(problem, "mount storage there that all members share");
      } catch (error) {
        return warning(
          getErrorMessage(error),
          server.backup_bucket === undefined ? CREATE_DIRECTORY_HINT : BUCKET_HINT,
        );
      }
    },
  },
  {
    code: "backup-compression",
    line: "backup_compression",
    must: "`zstd` and `tar` are installed where backups are compressed",
    evaluate({ job, server }) {
      const missing = () => warning("zstd or tar is missing, so backups fail", "install the packages zstd and tar");
      return server.backup_compression === "zstd" ? assertZstd(job).then(() => passing("zstd"), missing) : [];
    },
  },
];
