/**
 * The keys of `agent.toml` that a replacement for this host inherits. They are stored at the coordinator, so none of
 * them may hold a secret or name a program to run. Otherwise anybody who can create an agent token could run code on
 * the next host. Spec: HOSTS-3
 */
import { readFileSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { parseToml } from "../config/keys.ts";
import type { AgentKeys } from "#shared/domain/messages.ts";
import { MAX_AGENT_KEYS } from "#shared/domain/wire/limits.ts";

const INHERITED_KEYS = [
  /^(?:fence_ms|poll_timeout_ms|log_level)$/,
  /^server\.(?:host|member_slots|foreign_slots|rebuild|keep_directory|keep_rebuilds|probe_timeout_ms|kernel_door)$/,
  /^server\.backup_(?!\w*command$)\w+$/,
  /^(?:connector|monitoring|peer)\.\w+$/,
];

/** For these keys only the name is reported, not the value. */
const NAME_ONLY_KEYS = /^(?:server\.(?:\w+_command|config_allow)|hooks\.\w+)$/;
const PATH = /_(?:file|directory)$/;

export function isPassedOn(key: string): boolean {
  return INHERITED_KEYS.some((pattern) => pattern.test(key));
}

/**
 * Reads the settings to report to the coordinator, for a host that may replace this one. `file` must be a configuration
 * that the agent has already validated.
 */
export function keysToPassOn(file: string): AgentKeys {
  const entries = Object.entries(parseToml(readFileSync(file, "utf8"))).flatMap(([name, value]): [string, unknown][] =>
    typeof value === "object" && value !== null
      ? Object.entries(value).map(([key, inner]) => [`${name}.${key}`, inner])
      : [[name, value]],
  );
  const reported = entries.flatMap(([key, value]): [string, AgentKeys[string]][] => {
    if (!isPassedOn(key)) return NAME_ONLY_KEYS.test(key) ? [[key, null]] : [];
    if (typeof value === "number" || typeof value === "boolean") return [[key, value]];
    if (typeof value !== "string") return [[key, null]];
    const text = PATH.test(key) ? resolve(dirname(file), value) : value;
    return [[key, text.length > MAX_AGENT_KEYS.value ? null : text]];
  });
  return Object.fromEntries([...stanzaKeys(), ...reported].slice(0, MAX_AGENT_KEYS.count));
}

/**
 * These keys come from pgBackRest's configuration, not from `agent.toml`: the repository path and the retention days of
 * the stanza that `rex agent setup --backups` created.
 */
export const STANZA_KEYS = { directory: "pgbackrest.directory", days: "pgbackrest.days" };

function stanzaKeys(): [string, string | number][] {
  for (const file of ["/etc/pgbackrest/pgbackrest.conf", "/etc/pgbackrest.conf"]) {
    const [block = ""] = /^# Interrex: backups.*?^# Interrex: end/ms.exec(readOrEmpty(file)) ?? [];
    const directory = /^repo1-path=(.+)$/m.exec(block)?.[1];
    const days = /^repo1-retention-full=(\d{1,6})$/m.exec(block)?.[1];
    if (directory && days && directory.length <= MAX_AGENT_KEYS.value)
      return [
        [STANZA_KEYS.directory, directory],
        [STANZA_KEYS.days, Number(days)],
      ];
  }
  return [];
}
