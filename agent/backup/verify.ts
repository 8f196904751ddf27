/** Verifies the newest backup: recovers it in a scratch directory, reads every table, and removes the copy. */
import { basename, dirname, join } from "node:path";
import type { RecoveryTask, VerifyOutcome } from "#shared/domain/recovery.ts";
import type { ServerConfig } from "../config/config.ts";
import { readAppArmorProfiles, confinesMysql } from "../os/apparmor.ts";
import { Deadline } from "../os/deadline.ts";
import { timeGuard } from "./guards.ts";
import { RecoveryDirectory } from "./recovery/directory.ts";
import { recoverAndVerify } from "./recovery/recover.ts";
import { buildMemberSource } from "./recovery/source.ts";

const TEMPORARY = "/var/tmp";

/**
 * Rejects with a Refusal, which after an abort is the signal's reason. An abort kills the programs and the server at
 * once, and the promise settles when the directory has been removed.
 */
export async function verifyBackup(server: ServerConfig, task: RecoveryTask<AbortSignal>): Promise<VerifyOutcome> {
  const timeoutMessage = "the verification has not ended in time: check its storage, or raise server.backup_timeout_ms";
  return recoverAndVerify({
    ...task,
    source: buildMemberSource(server),
    neighbour: server,
    target: "latest",
    directory: scratchDirectory(server),
    guards: [timeGuard(new Deadline(server.backup_timeout_ms), timeoutMessage)],
  });
}

/** Removes what a killed agent has left of a verification. */
export async function discardVerification(server: ServerConfig): Promise<void> {
  await new RecoveryDirectory(scratchDirectory(server), buildMemberSource(server).runAs, true).removeAbandoned();
}

/**
 * Returns the scratch directory. It is always the same for one server, so that each verification removes the remains of
 * a killed one.
 */
export function scratchDirectory(server: ServerConfig | null, parent = server?.backup_verify_directory): string {
  if (!server) return join(parent ?? TEMPORARY, "interrex-verify");
  const { data_directory: data, port } = server;
  const confinement = server.engine === "postgres" ? "" : readAppArmorProfiles(data);
  return join(parent ?? defaultScratchParent(data, confinement), `interrex-verify-${basename(data)}-${port}`);
}

/**
 * The AppArmor profiles of MySQL and MariaDB forbid a new directory next to the data directory, but allow the server's
 * own files in /var/tmp.
 */
export function defaultScratchParent(dataDirectory: string, confinement: string): string {
  return confinesMysql(confinement) ? TEMPORARY : dirname(dataDirectory);
}
