/**
 * Promotes a standby without SQL, because it rejects the agent's login, has no free connection, or is waiting for a
 * snapshot. The facts come from its files. The `promote` file and SIGUSR1 replace `pg_promote`, as in `pg_ctl promote`
 * since version 12.
 */
import { join } from "node:path";
import { getErrorCode, type Row } from "../connection/connection.ts";
import type { Control } from "../connection/control.ts";
import { readControlFile } from "../files/control-file.ts";
import { Refusal } from "../../refusal.ts";
import { writeDurably } from "../../../os/files.ts";
import { readConfiguredValue } from "../host/programs.ts";
import { findRunningPostmaster } from "../host/postmaster.ts";
import { signal } from "../../../os/processes.ts";
import { isWaitingForSnapshot } from "../server/awaits-snapshot.ts";

/** Whether the server rejected the agent's connection, as opposed to its query. */
export function isConnectionRejected(error: unknown): boolean {
  const code = getErrorCode(error);
  return /^(28|3D|53)/.test(code) || (code === "" && error instanceof Error && /password/i.test(error.message));
}

/** Returns those columns of the promotion's first query that can be read from files. */
export async function standbyFromFiles({ options, deadline }: Control): Promise<Row> {
  const { dataDirectory } = options;
  const archiveMode = await readConfiguredValue(options, "archive_mode", deadline);
  const file = readControlFile(dataDirectory);
  const isReady = findRunningPostmaster(dataDirectory)?.status === "ready" || isWaitingForSnapshot(dataDirectory);
  return {
    in_recovery: isReady && file?.runsAs === "standby",
    timeline: Math.max(file?.checkpoint.timeline ?? 0, file?.minRecovery?.timeline ?? 0),
    archive_mode: archiveMode,
  };
}

/**
 * Triggers the promotion. Throws the Refusal `promotion-not-triggered` if the server is not running. Without a login no
 * reader can be terminated, so such a promotion may wait for `max_standby_streaming_delay`, or fail. It can also take
 * half a second longer, because the agent wakes a sleeping startup process only after a login. Spec: CHOOSE-8
 */
export function promoteByFile(dataDirectory: string): void {
  const postmaster = findRunningPostmaster(dataDirectory);
  if (!postmaster) throw new Refusal("promotion-not-triggered", "the server has ended");
  writeDurably(join(dataDirectory, "promote"), "");
  signal(postmaster.pid, "SIGUSR1");
}

/**
 * Whether the files show that the promotion is complete. The server accepts writes shortly before its control file says
 * so. A server that accepted no connections as a standby starts to accept them shortly after that.
 */
export function isOpenByFile(dataDirectory: string): boolean {
  return (
    readControlFile(dataDirectory)?.runsAs === "primary" && findRunningPostmaster(dataDirectory)?.status === "ready"
  );
}
