/** Verifies the newest backup: recovers it in a scratch directory, reads every table, and removes the copy. */
import { basename, dirname, join } from "node:path";
import type { RecoveryTask, Verified } from "#shared/domain/recovery.ts";
import type { ServerConfig } from "../config/config.ts";
import { confinementOf, confinesMysql } from "../os/apparmor.ts";
import { Deadline } from "../os/deadline.ts";
import { timeGuard } from "./guards.ts";
import { Place } from "./recovery/place.ts";
import { verifyIn } from "./recovery/recover.ts";
import { sourceOfMember } from "./recovery/source.ts";

const TEMPORARY = "/var/tmp";

/**
 * Rejects with a Refusal, which after an abort is the signal's reason. An abort kills the programs and the server at
 * once, and the promise settles when the directory has been removed.
 */
export async function verifyBackup(server: ServerConfig, task: RecoveryTask<AbortSignal>): Promise<Verified> {
  const late = "the verification has not ended in time: check its storage, or raise server.backup_timeout_ms";
  return verifyIn({
    ...task,
    source: sourceOfMember(server),
    neighbour: server,
    target: "latest",
    directory: scratchOf(server),
    guards: [timeGuard(new Deadline(server.backup_timeout_ms), late)],
  });
}

/** Removes what a killed agent has left of a verification. */
export async function discardVerification(server: ServerConfig): Promise<void> {
  await new Place(scratchOf(server), sourceOfMember(server).runAs, true).removeAbandoned();
}

/**
 * Returns the scratch directory. It is always the same for one server, so that each verification removes the remains of
 * a killed one.
 */
export function scratchOf(server: ServerConfig | null, parent = server?.backup_verify_directory): string {
  if (!server) return join(parent ?? TEMPORARY, "interrex-verify");
  const { data_directory: data, port } = server;
  const confinement = server.engine === "mysql" ? confinementOf(data) : "";
  return join(parent ?? usualParent(data, confinement), `interrex-verify-${basename(data)}-${port}`);
}

/**
 * MySQL's AppArmor profile forbids a new directory next to the data directory, but allows the server's own files in
 * /var/tmp.
 */
export function usualParent(dataDirectory: string, confinement: string): string {
  return confinesMysql(confinement) ? TEMPORARY : dirname(dataDirectory);
}
