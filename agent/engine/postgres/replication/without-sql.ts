/**
 * Reconfigures a standby that answers no queries, because it is waiting for a snapshot or is blocked by a lock
 * (`server/awaits-snapshot.ts`). Files and a signal replace SQL. If a setting must certainly be in effect, the server
 * is restarted.
 */
import { statSync } from "node:fs";
import { join } from "node:path";
import type { Endpoint, SyncSet } from "#shared/domain/messages.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { signal, readProcessTitle } from "../../../os/processes.ts";
import { archiveLeftoverWal } from "../archive/leftover-wal.ts";
import { blockArchive } from "../archive/restore-command.ts";
import { primaryConninfo } from "../connection/conninfo.ts";
import type { Control } from "../connection/control.ts";
import { MEMBER_FILE, SETTINGS_FILE, writeConfiguration, writeSetting } from "../files/configuration.ts";
import { FIRST_OWN_SETTING } from "../files/operator-arguments.ts";
import { readConfiguredValue } from "../host/programs.ts";
import { findRunningPostmaster } from "../host/postmaster.ts";
import { stopAndStart } from "../server/restart.ts";
import { holdArchive } from "./follow.ts";
import { renderStandbyNames, STANDBY_NAMES } from "./sync.ts";

type Restartable = Control & { onExit: () => void };

/**
 * Points the standby at `upstream`, whose WAL will let it accept connections. `slot` is null for the operator's own
 * slot, and undefined for none. Spec: OPEN-12
 */
export async function followWithoutSql(
  control: Control,
  upstream: Endpoint,
  slot: string | null | undefined,
): Promise<void> {
  const { options, deadline } = control;
  const copiesSlots = (await readConfiguredValue(options, "sync_replication_slots", deadline)) === "on";
  const conninfo = primaryConninfo(upstream, { ...options, slotDatabase: copiesSlots ? options.database : null });
  await holdArchive(options);
  writeConfiguration(options.dataDirectory, {
    kind: "stream",
    conninfo,
    copiesSlots,
    ...(slot !== undefined && { slot }),
  });
  const postmaster = findRunningPostmaster(options.dataDirectory);
  if (postmaster) signal(postmaster.pid, "SIGHUP");
  archiveLeftoverWal(control);
}

/**
 * Stops the standby from receiving WAL, both from an upstream and from the archive, so that its position is final.
 * Merely disconnecting it would not do, because it would connect again. Spec: FREEZE-2
 */
export async function freezeWithoutSql(control: Restartable): Promise<void> {
  const { dataDirectory } = control.options;
  const isChanged = writeConfiguration(dataDirectory, { kind: "none" });
  await blockArchive(dataDirectory);
  syncDirectory(dataDirectory);
  if (isChanged || !hasLoadedSettings(dataDirectory)) await stopAndStart(control);
}

/**
 * Writes the sync set to the standby's settings, and restarts the server unless it has already loaded them. The set
 * must be in force before this member can be opened as the primary. Spec: SYNC-3
 */
export async function syncWithoutSql(control: Restartable, set: SyncSet): Promise<void> {
  const { dataDirectory } = control.options;
  const isChanged = writeSetting(dataDirectory, { name: STANDBY_NAMES, value: renderStandbyNames(set) });
  if (isChanged || !hasLoadedSettings(dataDirectory)) await stopAndStart(control);
}

/**
 * Whether the agent has started the server since the settings were last written. This compares file times, and the wall
 * clock may have been set back. So callers rely on it only when they have changed no setting themselves, but an
 * earlier, interrupted attempt may have. Spec: OPEN-12
 */
function hasLoadedSettings(dataDirectory: string): boolean {
  const postmaster = findRunningPostmaster(dataDirectory);
  const writtenAt = (file: string) => statSync(join(dataDirectory, file), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  // The server writes `postmaster.opts` at each start, after it has read its settings.
  const isRead = Math.max(writtenAt(SETTINGS_FILE), writtenAt(MEMBER_FILE)) < writtenAt("postmaster.opts");
  // The agent must have started the server. Only then does it have the wrapper around `restore_command` that lets the
  // agent block the archive.
  return isRead && postmaster !== null && readProcessTitle(postmaster.pid).includes(FIRST_OWN_SETTING);
}
