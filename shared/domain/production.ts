/** What `validate --production` requires of a dataservice beyond a working failover. */

export const PRODUCTION_TOPICS = [
  "durability",
  "sessions",
  "rebuilds",
  "backups",
  "alerts",
  "standby",
  "coordinator-backup",
] as const;
export type ProductionTopic = (typeof PRODUCTION_TOPICS)[number];

/** The value of `lacks` while the reports are missing that would show whether a requirement is met. */
export const UNKNOWN_LACK = "unknown";

/** A shell command line. Words in capitals are placeholders for the operator to fill in. */
export interface ShellCommand {
  /** The host on which to run the command; null for any host with the console. */
  host: string | null;
  line: string;
}

export interface ProductionItem {
  /** A plain string, because a newer coordinator may report topics that are not in `PRODUCTION_TOPICS`. */
  topic: string;
  /** A stable code for what is missing; null if the requirement is met. */
  lacks: string | null;
  detail: string;
  commands: ShellCommand[];
}

/**
 * Matches the commands that accept several settings or options at once. The groups are the command, its arguments, and
 * a trailing `--apply`.
 */
const COMBINABLE = /^(rex set|rex agent setup) (.*?)((?: --apply)?)$/;

/** Lists the commands of all items in order, and merges those that can be run as one. */
export function mergeProductionCommands(items: readonly ProductionItem[]): ShellCommand[] {
  const combined = new Map<string, { host: string | null; words: string[]; end: string }>();
  for (const { host, line } of items.flatMap(({ commands }) => commands)) {
    const [, start = line, middle, end = ""] = COMBINABLE.exec(line) ?? [];
    const key = `${host} ${start}`;
    const words = combined.get(key)?.words ?? [start];
    combined.set(key, { host, words: middle === undefined ? words : [...words, middle], end });
  }
  return [...combined.values()].map(({ host, words, end }) => ({ host, line: words.join(" ") + end }));
}
