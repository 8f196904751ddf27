/** Detects a new cluster that pg_upgrade has begun to fill but has not finished. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { UPGRADE_UNFINISHED } from "#shared/domain/engines.ts";
import type { ProblemReport } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";

/**
 * Reports an unfinished pg_upgrade, from the logs that a failed run leaves in the new data directory since PostgreSQL
 * 15. They list the commands that it ran, in any locale. `pg_resetwal -f` is its first change to the cluster, and
 * `pg_resetwal -o` follows once all data has been transferred. Spec: UPGRADE-1
 */
export function unfinishedUpgrade(dataDirectory: string): ProblemReport | null {
  const runs = join(dataDirectory, "pg_upgrade_output.d");
  try {
    const logs = readdirSync(runs).map((run) => readIfExists(join(runs, run, "log", "pg_upgrade_utility.log")) ?? "");
    const isBegun = logs.some((log) => log.includes('/pg_resetwal" -f '));
    if (!isBegun || logs.some((log) => log.includes('/pg_resetwal" -o '))) return null;
  } catch {
    return null;
  }
  return {
    code: UPGRADE_UNFINISHED,
    detail: "pg_upgrade has not finished this cluster: its logs are in pg_upgrade_output.d in the data directory",
    remedy: "Make the cluster again with initdb, and run pg_upgrade until it succeeds.",
  };
}
