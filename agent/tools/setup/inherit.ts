/**
 * Gives a replacement host the settings of the host that it replaces, and tells the coordinator that its data is a new
 * copy. Spec: HOSTS-3
 */
import { randomUUID } from "node:crypto";
import { existsSync, mkdirSync } from "node:fs";
import { freshDurable } from "#shared/core/member/state.ts";
import { buildCopyIncarnation, type InheritedConfig } from "#shared/domain/host-replacement.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import { BACKUP_TIMER } from "../../config/backup-keys.ts";
import type { AgentConfig } from "../../config/config.ts";
import { configChanges } from "./postgres/pgbackrest.ts";
import { isPassedOn, STANZA_KEYS } from "../../member/inherited-config.ts";
import { StateFile } from "../../member/state/state-file.ts";
import { backupTimerChanges } from "./backup-timer.ts";
import { systemctl, queryUnitState } from "./changes.ts";
import type { ConfigValues } from "./config-text.ts";
import { agentFile, type Host } from "./host.ts";
import type { FoundServer, SetupOptions } from "./server.ts";
import { type Change, hostPath } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";
import type { AgentKeys } from "#shared/domain/messages.ts";

/**
 * Groups of keys that are inherited completely or not at all, because the agent does not start with only part of a
 * group.
 */
const KEY_GROUPS = [/^server\.backup_/, /^connector\.(?:keep_|password_file|client_tls|tls_)/, /^connector\.server_/];

export interface Inherited {
  /** The old host's configuration. `server.host` still holds the old host's address. */
  values: ConfigValues;
  tasks: Task[];
}

/**
 * Converts the replaced host's keys (`legacy`) into configuration values for this host. Keys that name a program, or a
 * file that is missing on this host, are left out, and are listed in a task for the operator.
 */
export function inherit(host: Host, legacy: InheritedConfig): Inherited {
  const { [STANZA_KEYS.directory]: _, [STANZA_KEYS.days]: __, ...keys } = legacy.keys;
  const isUnavailable = ([key, value]: [string, AgentKeys[string]]): boolean =>
    value === null || !isPassedOn(key) || (key.endsWith("_file") && !existsSync(hostPath(host, String(value))));
  const unavailable = Object.entries(keys).filter(isUnavailable);
  const broken = KEY_GROUPS.filter((group) => unavailable.some(([key]) => group.test(key)));
  const values: ConfigValues = { top: {}, tables: {} };
  const lines: string[] = [];
  for (const [key, value] of Object.entries(keys)) {
    const [name = "", inner] = key.split(".");
    if (value === null || isUnavailable([key, value]) || broken.some((group) => group.test(key))) {
      lines.push(`${key} = ${value === null || !isPassedOn(key) ? "..." : JSON.stringify(value)}`);
    } else if (inner === undefined) values.top[name] = value;
    else (values.tables[name] ??= {})[inner] = value;
  }
  const why = `The host that this one replaces also had these keys, some of which name its own files or programs. Provide those, add the keys to ${agentFile(host)}, and run \`rex agent setup --apply\``;
  return { values, tasks: lines.length === 0 ? [] : [{ why, lines }] };
}

/**
 * Configures the replaced host's pgBackRest stanza on this host. The server gets the primary's `archive_command` and
 * `restore_command`, which need that stanza.
 */
export async function inheritStanza(
  host: Host,
  found: FoundServer,
  { keys }: InheritedConfig = { keys: {}, hasTimer: false },
): Promise<Change[]> {
  const [stanza, directory, days] = ["server.backup_stanza", STANZA_KEYS.directory, STANZA_KEYS.days].map(
    (key) => keys[key],
  );
  if (typeof stanza !== "string" || typeof directory !== "string" || typeof days !== "number") return [];
  // A line break in these values would add options to pgbackrest.conf, and some options run programs.
  if (!/^[\w.-]+$/.test(stanza) || !/^\/\P{Cc}*$/u.test(directory)) return [];
  return configChanges(host, found, { stanza, directory, days });
}

/** Returns the options that `--join` takes over from the replaced host, in addition to those on the command line. */
export function getInheritedOptions({ legacy, streamTag }: HostView, cliOptions: SetupOptions): SetupOptions {
  const rebuild = cliOptions.rebuild ?? legacy?.keys["server.rebuild"];
  return { legacy, streamTag, ...(typeof rebuild === "string" && { rebuild }) };
}

/**
 * Plans to enable the backup timer if the replaced host had it. Apply this before the agent starts, because the agent
 * looks for the timer at startup.
 */
export async function inheritTimer(
  host: Host,
  legacy: InheritedConfig | undefined,
  { top, tables }: ConfigValues,
): Promise<Change[]> {
  if (!legacy?.hasTimer || !host.hasSystemd || tables["server"]?.["backup_tool"] === undefined) return [];
  if ((await queryUnitState(host, "is-enabled", BACKUP_TIMER)) === "enabled") return [];
  const apply = async (): Promise<void> => {
    for (const change of backupTimerChanges(host, String(top["state_directory"]))) await change.apply();
    await systemctl(host, "daemon-reload");
    await systemctl(host, "enable", "--now", BACKUP_TIMER);
  };
  return [{ what: `enable ${BACKUP_TIMER}, as on the host that this one replaces`, details: [], apply }];
}

/**
 * Writes a fresh agent state that marks the data as a new copy. Call it before the copy, while the data directory is
 * empty. Does nothing if this member's agent has already polled the coordinator.
 */
export function beginStateWithCopy({ state_directory, dataservice, host }: AgentConfig, { members }: HostView): void {
  if (members.some(({ member, server }) => member === host && server !== null)) return;
  mkdirSync(state_directory, { recursive: true, mode: 0o700 });
  new StateFile(state_directory).write(freshDurable({ dataservice, host }, buildCopyIncarnation(randomUUID())), true);
}
