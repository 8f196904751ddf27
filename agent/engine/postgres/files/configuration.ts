/**
 * Reads and writes the settings that Interrex owns. They belong in `postgresql.auto.conf`, which the server reads last,
 * and which is in the data directory even when the rest of the configuration is not.
 *
 * The settings that make the server a member, such as `primary_conninfo`, are in a separate file that base backups
 * skip. The first line of `postgresql.auto.conf` includes it. This module treats both files as one list. `ALTER SYSTEM`
 * also reads both, but writes everything to `postgresql.auto.conf`. No value is lost that way, and the agent separates
 * the settings again later.
 *
 * Other places would not work. Settings on the command line cannot be reloaded. A file outside the data directory would
 * also be read by every copy of the cluster on the same host. An include in `postgresql.conf` is lost when
 * configuration management rewrites that file, and the server would then start without its synchronous standbys.
 */
import { join } from "node:path";
import { existsSync, statSync } from "node:fs";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../../os/files.ts";

export const SETTINGS_FILE = "postgresql.auto.conf";
/**
 * The file with the settings that make the server a member. Its name keeps it out of base backups: pg_basebackup and
 * pgBackRest skip every name that begins with `pgsql_tmp`. The server deletes such files only in its temporary
 * directories.
 */
export const MEMBER_FILE = "pgsql_tmp.interrex.conf";
const INCLUDE: Setting = { name: "include_if_exists", value: MEMBER_FILE };

/**
 * The settings that are the same on every member at all times. Without `restart_after_crash = off`, one killed backend
 * would bring the primary back in recovery, unnoticed. Spec: OPEN-5
 */
export const FIXED_SETTINGS: Record<string, string> = {
  // Otherwise a primary would restart itself, in recovery, when a single backend is killed.
  restart_after_crash: "off",
  hot_standby: "on",
  recovery_target_timeline: "latest",
  wal_retrieve_retry_interval: "500ms",
  wal_receiver_timeout: "5s",
  // This is not a PostgreSQL setting, but the version of the settings that Interrex has written to the file.
  "interrex.settings": "2",
};

const MEMBER_SETTINGS: ReadonlySet<string> = new Set([
  ...Object.keys(FIXED_SETTINGS).filter((name) => name !== "interrex.settings"),
  "primary_conninfo",
  "primary_slot_name",
  "synchronous_standby_names",
  "synchronized_standby_slots",
]);

/** A custom setting that holds the operator's `restore_command` while a freeze has disabled it. */
export const KEPT_RESTORE_COMMAND = "interrex.restore_command";

const DELAY = "recovery_min_apply_delay";
/**
 * A custom setting that exists while the replay delay is suspended for a failover. It holds the operator's value from
 * this file, or is empty if there was none.
 */
const KEPT_DELAY = `interrex.${DELAY}`;

/** Where a member receives its WAL from. */
export type WalSource =
  /**
   * Keeps `primary_conninfo`, and restores a `restore_command` that a freeze has disabled. This is for a stopped
   * server. At its next start, the file `interrex.archive-shut` blocks the archive instead.
   */
  | { kind: "unchanged" }
  /** No upstream: for a primary, or a standby about to be promoted. */
  | { kind: "none" }
  /** No upstream and no archive. */
  | { kind: "frozen" }
  /**
   * Streams from an upstream.
   *
   * `slot` is the replication slot to use. If omitted, none is used: a rebuilt server must stream before it is
   * consistent, and its slot may be gone. Null keeps the operator's `primary_slot_name`.
   *
   * `copiesSlots` is whether the server synchronizes its upstream's logical slots, which needs `hot_standby_feedback`.
   * `hidesArchive` disables `restore_command` until `revealRestoreCommand` is called.
   */
  | { kind: "stream"; conninfo: string; slot?: string | null; copiesSlots?: boolean; hidesArchive?: boolean };

export interface Setting {
  name: string;
  value: string;
}

/** Parses the text of a configuration file. Skips comments and any other line that is not a setting. */
export function parseSettings(text: string): Setting[] {
  const settings: Setting[] = [];
  for (const line of text.split("\n")) {
    const match = /^\s*([A-Za-z_][\w.]*)\s*(?:=|\s)\s*(?:'((?:[^'\\]|''|\\.)*)'|([^\s#']+))/.exec(line);
    if (!match) continue;
    const quoted = match[2]?.replaceAll("''", "'").replaceAll(/\\(.)/g, "$1");
    settings.push({ name: (match[1] ?? "").toLowerCase(), value: quoted ?? match[3] ?? "" });
  }
  return settings;
}

/**
 * Formats the file's text, one setting per line. Throws if a value contains a line break, which none of Interrex's
 * settings does.
 */
export function renderSettings(settings: Setting[]): string {
  const lines = settings.map(({ name, value }) => {
    if (/[\r\n]/.test(value)) throw new RangeError(`${name}: a value must not hold a line break: remove it`);
    return `${name} = '${value.replaceAll("\\", "\\\\").replaceAll("'", "''")}'`;
  });
  return ["# Do not edit this file manually!", "# It is rewritten by ALTER SYSTEM and by Interrex.", ...lines, ""].join(
    "\n",
  );
}

/** Returns the settings in `before` with Interrex's settings applied on top. Spec: OPEN-5, FREEZE-3 */
export function applyManagedSettings(before: Setting[], source: WalSource): Setting[] {
  const settings = toMap(before);
  removeLegacySettings(settings);
  for (const [name, value] of Object.entries(FIXED_SETTINGS)) settings.set(name, value);
  switch (source.kind) {
    case "unchanged":
      restoreRestoreCommand(settings);
      restoreDelay(settings);
      break;
    case "none":
      settings.set("primary_conninfo", "");
      break;
    case "frozen":
      settings.set("primary_conninfo", "");
      hideRestoreCommand(settings);
      break;
    case "stream":
      settings.set("primary_conninfo", source.conninfo);
      if (source.slot !== null) settings.set("primary_slot_name", source.slot ?? "");
      if (source.copiesSlots === true) settings.set("hot_standby_feedback", "on");
      if (source.hidesArchive === true) hideRestoreCommand(settings);
      else restoreRestoreCommand(settings);
      restoreDelay(settings);
      break;
  }
  return toList(settings);
}

/**
 * Removes the `wal_sender_timeout` that the first version of Interrex wrote. In a file from a later version, the value
 * is the operator's.
 */
function removeLegacySettings(settings: Map<string, string>): void {
  const isFirstVersion = settings.has("restart_after_crash") && !settings.has("interrex.settings");
  if (isFirstVersion && settings.get("wal_sender_timeout") === "5s") settings.delete("wal_sender_timeout");
}

function hideRestoreCommand(settings: Map<string, string>): void {
  const command = settings.get("restore_command");
  if (command) settings.set(KEPT_RESTORE_COMMAND, command);
  settings.set("restore_command", "");
}

function restoreRestoreCommand(settings: Map<string, string>): void {
  const kept = settings.get(KEPT_RESTORE_COMMAND);
  settings.delete(KEPT_RESTORE_COMMAND);
  if (kept !== undefined) settings.set("restore_command", kept);
  else if (settings.get("restore_command") === "") settings.delete("restore_command");
}

/** Restores a hidden `restore_command`. Returns true if the file changed, so that a running server must reload it. */
export function revealRestoreCommand(dataDirectory: string): boolean {
  return rewrite(dataDirectory, (before) => {
    const settings = toMap(before);
    restoreRestoreCommand(settings);
    return toList(settings);
  });
}

/**
 * Suspends `recovery_min_apply_delay`, from the standby's next reload until it follows a primary or restarts.
 * Spec: CHOOSE-10
 */
export function suspendReplayDelay(dataDirectory: string): void {
  rewrite(dataDirectory, (before) => {
    const settings = toMap(before);
    if (!settings.has(KEPT_DELAY)) settings.set(KEPT_DELAY, settings.get(DELAY) ?? "");
    return toList(settings.set(DELAY, "0"));
  });
}

/** Restores the suspended delay, unless the operator has set a new one in the meantime. */
function restoreDelay(settings: Map<string, string>): void {
  const kept = settings.get(KEPT_DELAY);
  settings.delete(KEPT_DELAY);
  if (kept === undefined || settings.get(DELAY) !== "0") return;
  if (kept === "") settings.delete(DELAY);
  else settings.set(DELAY, kept);
}

/** Whether a freeze has hidden the operator's `restore_command` in the file. */
export function isRestoreCommandHidden(dataDirectory: string): boolean {
  return configuredSetting(dataDirectory, "restore_command") === "";
}

/** Writes the settings that are the same for every member, and no others. */
export function writeFixedSettings(dataDirectory: string): void {
  rewrite(dataDirectory, (before) => toList(new Map([...toMap(before), ...Object.entries(FIXED_SETTINGS)])));
}

/** Writes one setting. Returns true if the file changed, so that a running server must reload it. */
export function writeSetting(dataDirectory: string, { name, value }: Setting): boolean {
  return rewrite(dataDirectory, (before) => toList(toMap(before).set(name, value)));
}

/**
 * Writes Interrex's settings. Returns true if the file changed, so that a running server must reload it. Spec: OPEN-6
 */
export function writeConfiguration(dataDirectory: string, source: WalSource): boolean {
  return rewrite(dataDirectory, (before) => applyManagedSettings(before, source));
}

function rewrite(dataDirectory: string, change: (before: Setting[]) => Setting[]): boolean {
  const before = readSettings(dataDirectory);
  const after = change(before);
  if (JSON.stringify(before) === JSON.stringify(after)) return false;
  writeSettingsFiles(dataDirectory, after);
  return true;
}

/**
 * Moves the member's settings out of `postgresql.auto.conf`, where `ALTER SYSTEM` or an earlier version has put them.
 * No value changes. A file modified within the last `quietMs` is left alone, because another `ALTER SYSTEM` may be
 * running and its change would be lost. Returns a stamp of the file: pass it as `known` to the next call, to avoid
 * rereading an unchanged file.
 */
export function separateSettings(dataDirectory: string, quietMs: number, known = ""): string {
  const path = join(dataDirectory, SETTINGS_FILE);
  const stat = statSync(path, { throwIfNoEntry: false });
  if (!stat || Math.abs(Date.now() - stat.mtimeMs) < quietMs) return "";
  const stamp = `${stat.ino} ${stat.ctimeMs}`;
  if (stamp !== known && readSettingsFile(path).some(isMemberSetting))
    writeSettingsFiles(dataDirectory, toList(toMap(readSettings(dataDirectory))));
  return stamp;
}

/**
 * Whether the setting belongs in `MEMBER_FILE`. That includes an empty `restore_command`, which a freeze has written.
 */
function isMemberSetting({ name, value }: Setting): boolean {
  return MEMBER_SETTINGS.has(name) || (name === "restore_command" && value === "");
}

/**
 * Writes both files. `MEMBER_FILE` is written first, so that after a crash between the two writes each setting has
 * either its old or its new value.
 */
function writeSettingsFiles(dataDirectory: string, settings: Setting[]): void {
  const files = [
    [MEMBER_FILE, renderSettings(settings.filter(isMemberSetting))],
    [SETTINGS_FILE, renderSettings([INCLUDE, ...settings.filter((each) => !isMemberSetting(each))])],
  ] as const;
  for (const [name, text] of files) {
    const path = join(dataDirectory, name);
    if (readIfExists(path) !== text) writeDurably(path, text);
  }
}

/** Returns the settings of both files, in the order in which the server reads them. */
export function readSettings(dataDirectory: string): Setting[] {
  return readSettingsFile(join(dataDirectory, SETTINGS_FILE)).flatMap((each) =>
    each.name === INCLUDE.name && each.value === INCLUDE.value
      ? readSettingsFile(join(dataDirectory, MEMBER_FILE))
      : [each],
  );
}

function readSettingsFile(path: string): Setting[] {
  return parseSettings(readIfExists(path) ?? "");
}

function toMap(settings: Setting[]): Map<string, string> {
  return new Map(settings.map(({ name, value }) => [name, value]));
}

function toList(settings: Map<string, string>): Setting[] {
  return [...settings].map(([name, value]) => ({ name, value }));
}

/** The value of a setting in the file; null when the file does not set it. */
export function configuredSetting(dataDirectory: string, wanted: string): string | null {
  return readSettings(dataDirectory).findLast(({ name }) => name === wanted)?.value ?? null;
}

/** `primary_conninfo` in the file; null when the file does not set it. */
export function configuredConninfo(dataDirectory: string): string | null {
  return configuredSetting(dataDirectory, "primary_conninfo");
}

/** While `standby.signal` exists, every start of the server is read-only, as a standby. Spec: OPEN-4 */
export function ensureStandbySignal(dataDirectory: string): void {
  const path = join(dataDirectory, "standby.signal");
  if (!existsSync(path)) writeDurably(path, STANDBY_SIGNAL_TEXT);
}

/** The content of `standby.signal`. The server ignores it; it is an explanation for operators. */
const STANDBY_SIGNAL_TEXT =
  "Interrex keeps this file on the primary too, so that every start is read-only. pg_lsclusters therefore says 'recovery' on every host: `rex ls` names the primary.\n";

export function hasStandbySignal(dataDirectory: string): boolean {
  return existsSync(join(dataDirectory, "standby.signal"));
}
