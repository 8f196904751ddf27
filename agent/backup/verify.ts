/** Proves the newest backup: recovers it in a scratch directory, reads every table, and removes it. */
import type { RecoveryProgress, Verified } from "#shared/domain/recovery.ts";
import type { ServerConfig } from "../config.ts";
import { RecoveryFailure } from "../engine/recovery-driver.ts";

export interface VerifyTask {
  signal: AbortSignal;
  onProgress: (progress: RecoveryProgress) => void;
}

/**
 * Rejects with a Refusal, which after an abort is the signal's reason. Programs and server are killed at once then; it
 * settles when the directory is removed.
 */
export async function verifyBackup(server: ServerConfig, task: VerifyTask): Promise<Verified> {
  task.signal.throwIfAborted();
  throw new RecoveryFailure("not-installed", `a backup of ${server.engine} cannot be verified`, "upgrade this agent");
}

/** Removes what a killed agent has left of a verification. */
export async function discardVerification(_server: ServerConfig): Promise<void> {}
