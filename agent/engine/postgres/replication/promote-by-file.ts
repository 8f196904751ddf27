/**
 * Promotes a standby that refuses the agent's login, has no connection free, or awaits a snapshot. Its files say what
 * the agent must know, and a file and a signal do what `pg_promote` does (`pg_ctl promote`, since version 12).
 */
import { join } from "node:path";
import { codeOf, type Row } from "../connection/connection.ts";
import type { Control } from "../connection/control.ts";
import { readControlFile } from "../files/control-file.ts";
import { Refusal } from "../../refusal.ts";
import { writeDurably } from "../../../os/files.ts";
import { configured } from "../host/programs.ts";
import { livingPostmaster } from "../host/postmaster.ts";
import { signal } from "../../../os/processes.ts";
import { awaitsSnapshot } from "../server/awaits-snapshot.ts";

/** Whether the server has refused the agent's connection, rather than its query. */
export function isNotLetIn(error: unknown): boolean {
  const code = codeOf(error);
  return /^(28|3D|53)/.test(code) || (code === "" && error instanceof Error && /password/i.test(error.message));
}

/** The columns of the query that a promotion begins with, as far as files tell them. */
export async function standbyFromFiles({ options, deadline }: Control): Promise<Row> {
  const { dataDirectory } = options;
  const archiveMode = await configured(options, "archive_mode", deadline);
  const file = readControlFile(dataDirectory);
  const isReady = livingPostmaster(dataDirectory)?.status === "ready" || awaitsSnapshot(dataDirectory);
  return {
    in_recovery: isReady && file?.runsAs === "standby",
    timeline: Math.max(file?.checkpoint.timeline ?? 0, file?.minRecovery?.timeline ?? 0),
    archive_mode: archiveMode,
  };
}

/** Throws a Refusal `promotion-not-triggered`. Spec: CHOOSE-8 */
export function promoteByFile(dataDirectory: string): void {
  const postmaster = livingPostmaster(dataDirectory);
  if (!postmaster) throw new Refusal("promotion-not-triggered", "the server has ended");
  writeDurably(join(dataDirectory, "promote"), "");
  signal(postmaster.pid, "SIGUSR1");
}

/**
 * The server accepts writes shortly before its control file says so. One that has admitted nobody before admits clients
 * shortly after that.
 */
export function isOpenByFile(dataDirectory: string): boolean {
  return readControlFile(dataDirectory)?.runsAs === "primary" && livingPostmaster(dataDirectory)?.status === "ready";
}
