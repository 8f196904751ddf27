/** Handles the requests that the agent sends to its backup process. */
import { formatRecoveryTime, RECOVERY_STEPS } from "#shared/domain/recovery.ts";
import type { ServerConfig } from "../config/config.ts";
import type { Backups } from "./backups.ts";
import type { ArchiveWatcher } from "./driver.ts";
import type { JobFindings, BackupProgress, BackupProcessRequest } from "./messages.ts";

export interface BackupProcessState {
  server: ServerConfig;
  backups: Backups;
  archive: ArchiveWatcher;
}

interface CallContext {
  signal: AbortSignal;
  onProgress: (progress: BackupProgress) => void;
}

/** The verification code is loaded on demand, because most hosts never need it and can save the memory. */
const loadVerification = () => import("./verify.ts");

export async function handleBackupRequest(
  { server, backups, archive }: BackupProcessState,
  request: BackupProcessRequest,
  call: CallContext,
): Promise<JobFindings | void> {
  const { signal, onProgress } = call;
  const warn = (warning: string): void => onProgress({ warning });
  const sendHeartbeat = (): void => onProgress({});
  switch (request.name) {
    case "run": {
      if (request.job === "verify") return verify(server, call);
      const { label, bytes } = await backups.make(signal, { warn, onProgress: (findings) => onProgress({ findings }) });
      return { label, bytes, totalBytes: bytes };
    }
    case "discard":
      return request.job === "verify" ? (await loadVerification()).discardVerification(server) : backups.discard();
    case "end-sessions":
      return backups.endSessions();
    case "hand-over":
      return archive.handOver?.();
    case "close-gaps":
      return archive.closeGaps?.(request.fork, { signal, onStored: sendHeartbeat });
    case "restore": {
      const location = { ...request.place, ...(request.tablespaces && { tablespaces: new Map(request.tablespaces) }) };
      // The timeout runs in the agent's process, and a heartbeat restarts it.
      const deadline = { restart: sendHeartbeat };
      return {
        label: await backups.restore(location, { signal, deadline, warn, onProgress: (copy) => onProgress({ copy }) }),
      };
    }
  }
}

/**
 * Runs a verification job, which tests a backup by restoring it and reading its tables. The result says how far the
 * recovery got and how much was read. Spec: VERIFY-1
 */
async function verify(server: ServerConfig, { signal, onProgress }: CallContext): Promise<JobFindings> {
  const { verifyBackup } = await loadVerification();
  const {
    backup,
    warnings,
    tables,
    databases,
    lastTransaction: last,
  } = await verifyBackup(server, {
    signal,
    onProgress: ({ step, detail, backup: label }) =>
      onProgress({
        findings: { detail: `${RECOVERY_STEPS[step]}${detail && `: ${detail}`}`, ...(label && { label }) },
      }),
  });
  for (const warning of warnings) onProgress({ warning });
  const reached = last === null ? "the end of the backup" : `the commit at ${formatRecoveryTime(last.committedWallMs)}`;
  const detail = `recovered to ${reached}; tables read: ${tables}, databases: ${databases}`;
  return { label: backup.label, bytes: backup.bytes, detail };
}
