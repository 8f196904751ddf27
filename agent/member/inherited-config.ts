/**
 * The keys of `agent.toml` that a host which replaces this one takes over. They are stored at the coordinator, so none holds a
 * secret or runs a program: whoever may make an agent's token could otherwise run code on the next host. Spec: HOSTS-3
 */
import { readFileSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { type AgentKeys, MAX_AGENT_KEYS } from "#shared/domain/successor.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { parseToml } from "../config/keys.ts";

const PASSED = [
  /^(?:fence_ms|poll_timeout_ms|log_level)$/,
  /^server\.(?:host|member_slots|foreign_slots|rebuild|keep_directory|keep_rebuilds|probe_timeout_ms|kernel_door)$/,
  /^server\.backup_(?!\w*command$)\w+$/,
  /^(?:connector|monitoring|peer)\.\w+$/,
];

/** Only their names are told. */
const NAMED = /^(?:server\.(?:\w+_command|config_allow)|hooks\.\w+)$/;
const PATH = /_(?:file|directory)$/;

export function isPassedOn(key: string): boolean {
  return PASSED.some((pattern) => pattern.test(key));
}

/** Of a file that the agent has accepted. */
export function keysToPassOn(file: string): AgentKeys {
  const entries = Object.entries(parseToml(readFileSync(file, "utf8"))).flatMap(([name, value]): [string, unknown][] =>
    typeof value === "object" && value !== null
      ? Object.entries(value).map(([key, inner]) => [`${name}.${key}`, inner])
      : [[name, value]],
  );
  const told = entries.flatMap(([key, value]): [string, AgentKeys[string]][] => {
    if (!isPassedOn(key)) return NAMED.test(key) ? [[key, null]] : [];
    if (typeof value === "number" || typeof value === "boolean") return [[key, value]];
    if (typeof value !== "string") return [[key, null]];
    const text = PATH.test(key) ? resolve(dirname(file), value) : value;
    return [[key, text.length > MAX_AGENT_KEYS.value ? null : text]];
  });
  return Object.fromEntries([...stanzaKeys(), ...told].slice(0, MAX_AGENT_KEYS.count));
}

/** Not of `agent.toml`: where the stanza of `rex agent setup --backups` has its repository, and for how many days. */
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
