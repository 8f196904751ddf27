/** A base backup of a running server, as its operator takes and restores it. */
import { execFile } from "node:child_process";
import { renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import type { RealMember } from "../../support/harness/postgres.ts";

const run = promisify(execFile);

/** Returns the restore: the backup replaces the data directory of the stopped server, and gets all of its WAL. */
export async function takeBaseBackup(member: RealMember, binDirectory: string): Promise<() => Promise<void>> {
  const { dataDirectory, socketDirectory, port } = member;
  const backup = `${dataDirectory}.backup`;
  const server = ["-h", socketDirectory, "-p", String(port), "-U", "postgres"];
  await run(join(binDirectory, "pg_basebackup"), [...server, "-D", backup, "-c", "fast", "-X", "none", "--no-sync"]);
  return async () => {
    rmSync(join(backup, "pg_wal"), { recursive: true });
    renameSync(join(dataDirectory, "pg_wal"), join(backup, "pg_wal"));
    await run("chown", ["-R", `--reference=${dataDirectory}`, backup]);
    rmSync(dataDirectory, { recursive: true });
    renameSync(backup, dataDirectory);
  };
}
