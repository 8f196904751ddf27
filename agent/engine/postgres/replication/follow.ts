/** Points a running server at an upstream, or stops it from replicating. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import {
  writeConfiguration,
  writeFixedSettings,
  writeSetting,
  type WalSource,
  ensureStandbySignal,
} from "../files/configuration.ts";
import { operatorRestoreCommand } from "../files/operator-arguments.ts";
import type { Row } from "../connection/connection.ts";
import { primaryConninfo } from "../connection/conninfo.ts";
import { archiveLeftoverWal } from "../archive/leftover-wal.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { runQuery, queryOne, getPollOptions, type Control } from "../connection/control.ts";
import { isAlive } from "../../../os/processes.ts";
import { isInterruptible, unblockArchive, blockArchive } from "../archive/restore-command.ts";

/** A WAL receiver that has not exited on its own after this time is terminated. */
const RECEIVER_TIMEOUT_MS = 30;
/**
 * While the startup process is busy with replay, the WAL receiver must have been absent this long to count as stopped.
 */
const ABSENCE_MS = 100;

/**
 * Takes over a running primary without disturbing its sessions. Fails with `in-recovery` or `not-in-time`. Spec: OPEN-6
 */
export async function adopt(control: Control): Promise<void> {
  if (await isInRecovery(control)) throw new Refusal("in-recovery", "the server is not a primary: promote it instead");
  ensureStandbySignal(control.options.dataDirectory);
  await configure(control, { kind: "none" }, ["restart_after_crash", "off"]);
}

/** Restores the settings that are the same for every member. */
export async function restoreFixedSettings(control: Control): Promise<void> {
  writeFixedSettings(control.options.dataDirectory);
  await runQuery(control, "SELECT pg_reload_conf()");
}

/** `sync_replication_slots` exists only since PostgreSQL 17, so it may be missing. */
const SETTINGS_SQL =
  "SELECT current_setting('sync_replication_slots', true) AS copies_slots, current_setting('restore_command') AS restore";

/**
 * Makes the standby stream from `upstream` through `slot`, or through the operator's own slot if that is null. Fails
 * with `not-in-recovery` or `not-in-time`.
 */
export async function follow(control: Control, upstream: Endpoint, slot: string | null): Promise<void> {
  await assertInRecovery(control, "the server is a primary: fence it and start it first");
  const { options } = control;
  const settings = await queryOne(control, SETTINGS_SQL);
  const slotDatabase = settings["copies_slots"] === "on" ? options.database : null;
  const conninfo = primaryConninfo(upstream, { ...options, slotDatabase });
  const hidesArchive = (await holdArchive(options)) && !isInterruptible(String(settings["restore"]));
  const copying = slotDatabase !== null;
  const feed: WalSource = { kind: "stream", conninfo, copiesSlots: copying, slot, hidesArchive };
  await configure(control, feed, ["primary_conninfo", conninfo]);
  archiveLeftoverWal(control);
}

/**
 * Blocks the archive of a standby that gets a new upstream, until `ArchiveGate` unblocks it. Returns false if there is
 * no `restore_command`.
 */
export async function holdArchive(options: Control["options"]): Promise<boolean> {
  const hasArchive = operatorRestoreCommand(options) !== "";
  if (hasArchive) await blockArchive(options.dataDirectory);
  else unblockArchive(options.dataDirectory);
  return hasArchive;
}

/**
 * Makes a standby stream without a slot. Otherwise it would retry forever with a slot that its upstream does not have.
 */
export function streamWithoutSlot(control: Control): Promise<void> {
  return useSlot(control, "");
}

/** Sets `primary_slot_name`. If that changes the slot, the standby restarts its stream. */
export async function useSlot(control: Control, slot: string): Promise<void> {
  const isChanged = writeSetting(control.options.dataDirectory, { name: "primary_slot_name", value: slot });
  if (isChanged) await runQuery(control, "SELECT pg_reload_conf()");
}

/**
 * Stops the standby from receiving WAL. Seeing no WAL receiver proves nothing, because the startup process may be about
 * to start one with the old settings. Two steps make sure that it has read the new settings:
 *
 * 1. The server is reloaded three times, each time after the previous reload has reached this session. The first reload
 *    seen may be an operator's, from before the settings were written. With the second, the postmaster signals the new
 *    settings to its children. The postmaster does one thing at a time, so the third proves that it has signalled all
 *    of them.
 * 2. There is no WAL receiver, and the startup process is seen waiting for its next retry, before which it rereads its
 *    settings. If it is busy with replay instead, there must have been no WAL receiver for a while.
 *
 * A standby that is still reading its local WAL does not yet know where that ends, so it must be seen waiting. Fails
 * with `not-in-recovery`, `restore-command-active` or `not-in-time`. Spec: FREEZE-2
 */
export async function freeze(control: Control): Promise<void> {
  await assertInRecovery(control, "the server is a primary: it has no replication source");
  const isWrapped = isInterruptible(await readRestoreCommand(control));
  await configure(control, { kind: isWrapped ? "none" : "frozen" }, ["primary_conninfo", ""]);
  if (isWrapped) {
    await blockArchive(control.options.dataDirectory);
    syncDirectory(control.options.dataDirectory);
  }
  await reloadAllProcesses(control);
  if (!isWrapped && (await readRestoreCommand(control)) !== "") {
    throw new Refusal(
      "restore-command-active",
      "this server changes restore_command only at a restart: restart it, or remove the command",
    );
  }
  await untilNoReceiver(control);
}

/** Reloads three times, so that every server process has been signalled. `freeze` explains why. */
export async function reloadAllProcesses(control: Control): Promise<void> {
  for (let round = 0; round < 3; round += 1)
    await reloadAndWait(
      (sql) => runQuery(control, sql),
      (condition) => waitFor("the reload", getPollOptions(control), condition),
    );
}

/** Makes the server reload its settings, and waits until this session has read them. */
export async function reloadAndWait(
  query: (sql: string) => Promise<Row[]>,
  wait: (condition: () => Promise<boolean>) => Promise<unknown>,
): Promise<void> {
  const loadedAt = async () => (await query("SELECT pg_conf_load_time()::text AS at"))[0]?.["at"];
  const before = await loadedAt();
  await query("SELECT pg_reload_conf()");
  await wait(async () => (await loadedAt()) !== before);
}

const RECEIVER_SQL = `
  SELECT (SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver' LIMIT 1) AS receiver,
    EXISTS (SELECT FROM pg_stat_wal_receiver) AS has_row,
    pg_last_wal_receive_lsn() IS NOT NULL AS has_received,
    (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup' LIMIT 1) AS startup_waits_for`;

async function untilNoReceiver(control: Control): Promise<void> {
  const beganMs = performance.now();
  let lastSeenMs = beganMs;
  await waitFor("the end of the receiver", getPollOptions(control), async () => {
    const row = await queryOne(control, RECEIVER_SQL);
    const nowMs = performance.now();
    const receiver = Number(row["receiver"] ?? 0);
    if (receiver > 0 || row["has_row"] === true) {
      lastSeenMs = nowMs;
      // A startup process with a backlog keeps its WAL receiver running until the backlog is replayed, so the agent
      // terminates it.
      if (receiver > 0 && nowMs - beganMs > RECEIVER_TIMEOUT_MS) terminateReceiver(receiver);
      return false;
    }
    if (row["startup_waits_for"] === "RecoveryRetrieveRetryInterval") return true;
    return row["has_received"] === true && nowMs - lastSeenMs >= ABSENCE_MS;
  });
}

/** On SIGTERM a WAL receiver flushes what it has received. */
function terminateReceiver(pid: number): void {
  if (isAlive(pid)) process.kill(pid, "SIGTERM");
}

async function assertInRecovery(control: Control, message: string): Promise<void> {
  if (!(await isInRecovery(control))) throw new Refusal("not-in-recovery", message);
}

async function readRestoreCommand(control: Control): Promise<string> {
  return String((await queryOne(control, "SELECT current_setting('restore_command') AS value"))["value"]);
}

async function isInRecovery(control: Control): Promise<boolean> {
  return (await queryOne(control, "SELECT pg_is_in_recovery() AS value"))["value"] === true;
}

/**
 * Writes the agent's settings, reloads, and waits until the setting `name` has the expected value. An ALTER SYSTEM that
 * started earlier can put the old file back, so the settings are rewritten if needed.
 */
async function configure(control: Control, feed: WalSource, [name, value]: [string, string]): Promise<void> {
  writeConfiguration(control.options.dataDirectory, feed);
  await runQuery(control, "SELECT pg_reload_conf()");
  await waitFor(`${name} to take effect`, getPollOptions(control), async (attempt) => {
    if (attempt > 0 && writeConfiguration(control.options.dataDirectory, feed))
      await runQuery(control, "SELECT pg_reload_conf()");
    return (await queryOne(control, `SELECT current_setting('${name}') AS value`))["value"] === value;
  });
}
