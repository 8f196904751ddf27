/** Removes Interrex's settings from a server's files, so that its package starts it as it did before. */
import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { syncDirectory } from "#shared/io/write-file.ts";
import {
  FIXED_SETTINGS,
  MEMBER_FILE,
  readSettings,
  renderSettings,
  applyManagedSettings,
  type Setting,
} from "../../../engine/postgres/files/configuration.ts";
import { writeDurably } from "../../../os/files.ts";
import { PASSWORDS_FILE, UPSTREAM_PARAMS_FILE } from "../../../engine/postgres/connection/upstream-login.ts";
import { FORMER_SLOTS_FILE, isMemberSlot } from "../../../engine/postgres/replication/slots.ts";
import { deleteReservedTimelines } from "../../../engine/postgres/wal/history.ts";
import { findRunningPostmaster } from "../../../engine/postgres/host/postmaster.ts";
import { signal } from "../../../os/processes.ts";
import { unblockArchive } from "../../../engine/postgres/archive/restore-command.ts";
import { deleteFile, type Change } from "../../../os/file-changes.ts";

/**
 * Settings that matter only on a primary: the standbys for which commits wait, and the slots for which logical
 * consumers wait.
 */
const PRIMARY_ONLY_SETTINGS = ["synchronous_standby_names", "synchronized_standby_slots"];

/**
 * Returns the settings of `postgresql.auto.conf` without Interrex's changes. `before` holds that file's settings from
 * before the setup.
 */
export function restoreSettings(now: Setting[], before: Setting[], isPrimary: boolean): Setting[] {
  // This restores the operator's own `restore_command`, which the agent moves aside when it stops a replica from
  // receiving WAL for an election (a "freeze").
  const settled = applyManagedSettings(now, { kind: "unchanged" });
  const ours = new Set([...Object.keys(FIXED_SETTINGS), ...PRIMARY_ONLY_SETTINGS]);
  // A replica keeps its `primary_conninfo`, because it must continue streaming. On a primary, or if it is empty, the
  // setting is removed.
  const hasUpstream = !isPrimary && settled.some(({ name, value }) => name === "primary_conninfo" && value !== "");
  if (!hasUpstream) ours.add("primary_conninfo");
  // Remove `primary_slot_name` if it names Interrex's slot, because no agent would drop that slot once the replica is
  // gone. The operator's original value is not restored, because that slot was dropped long ago.
  const isOwnSlot = ({ name, value }: Setting): boolean =>
    name === "primary_slot_name" && (value === "" || isMemberSlot(value));
  return [
    ...settled.filter((each) => !ours.has(each.name) && !isOwnSlot(each)),
    ...before.filter(({ name }) => ours.has(name)),
  ];
}

/**
 * Plans to remove Interrex's settings and files from the data directory. `hasOwnSlot` says whether `postgresql.conf`
 * sets `primary_slot_name`, as it does under Patroni. That slot no longer exists, so `postgresql.auto.conf` must keep
 * overriding the setting with an empty value.
 */
export function planRestoreServer(
  dataDirectory: string,
  before: Setting[],
  { role, hasOwnSlot = false }: { role: "primary" | "replica" | "down"; hasOwnSlot?: boolean },
): Change[] {
  const path = join(dataDirectory, "postgresql.auto.conf");
  const now = readSettings(dataDirectory);
  const after = restoreSettings(now, before, role === "primary");
  const slot = { name: "primary_slot_name", value: "" };
  if (hasOwnSlot && !after.some(({ name }) => name === slot.name) && now.some(({ name }) => name === slot.name))
    after.push(slot);
  const changes: Change[] = [];
  const signalFile = join(dataDirectory, "standby.signal");
  if (role === "primary" && existsSync(signalFile)) {
    const apply = (): void => {
      rmSync(signalFile, { force: true });
      syncDirectory(dataDirectory);
    };
    changes.push({ what: `delete ${signalFile}: the next start is that of a primary`, details: [], apply });
  }
  if (existsSync(join(dataDirectory, MEMBER_FILE)) || JSON.stringify(now) !== JSON.stringify(after)) {
    const apply = (): void => {
      writeDurably(path, renderSettings(after).replace(/ and by Interrex\./, "."));
      unblockArchive(dataDirectory);
      deleteReservedTimelines(dataDirectory);
      const postmaster = findRunningPostmaster(dataDirectory);
      if (postmaster !== null) signal(postmaster.pid, "SIGHUP");
    };
    const gone = now.filter(({ name, value }) => !after.some((each) => each.name === name && each.value === value));
    const details = gone.map(({ name }) => {
      const other = after.find((each) => each.name === name);
      return other ? `${name}: '${withoutPasswords(other.value)}' again` : `${name}: gone`;
    });
    changes.push({ what: `take Interrex's settings out of ${path}`, details, apply });
  }
  return [
    ...changes,
    ...[MEMBER_FILE, ...listUnusedAgentFiles(after)].flatMap((name) => deleteFile(join(dataDirectory, name))),
  ];
}

/** Masks the password in a connection string, in keyword or URI form. */
export function withoutPasswords(value: string): string {
  return value
    .replaceAll(/(password\s*=\s*)(?:'(?:\\.|[^'\\])*'|(?:\\.|\S)+)/gi, "$1***")
    .replace(/(:\/\/[^:@/]*:)[^@]*@/, "$1***@");
}

/**
 * Lists the agent's files in a data directory that can be deleted. A file that a setting names stays: a replica's
 * connection to its primary may still read the password file.
 */
export function listUnusedAgentFiles(settings: Setting[]): string[] {
  return [UPSTREAM_PARAMS_FILE, FORMER_SLOTS_FILE, PASSWORDS_FILE].filter(
    (name) => !settings.some(({ value }) => value.includes(name)),
  );
}
