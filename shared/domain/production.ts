/** What `validate --production` asks of a dataservice beyond a working failover. */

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

/** A line for a shell. Words in capitals are the operator's to fill in. */
export interface ShellCommand {
  /** The host on which it is typed; null for any with a console. */
  host: string | null;
  line: string;
}

export interface ProductionItem {
  /** A later coordinator may know more than `PRODUCTION_TOPICS`. */
  topic: string;
  /** A stable name for what is lacking; null if nothing is. */
  lacks: string | null;
  detail: string;
  commands: ShellCommand[];
}

/** The commands that take several settings or options at once: their beginning, these, and their end. */
const COMBINABLE = /^(rex set|rex agent setup) (.*?)((?: --apply)?)$/;

/** The commands of all items in their order, with those combined that can be typed as one. */
export function allCommands(items: readonly ProductionItem[]): ShellCommand[] {
  const combined = new Map<string, { host: string | null; words: string[]; end: string }>();
  for (const { host, line } of items.flatMap(({ commands }) => commands)) {
    const [, start = line, middle, end = ""] = COMBINABLE.exec(line) ?? [];
    const key = `${host} ${start}`;
    const words = combined.get(key)?.words ?? [start];
    combined.set(key, { host, words: middle === undefined ? words : [...words, middle], end });
  }
  return [...combined.values()].map(({ host, words, end }) => ({ host, line: words.join(" ") + end }));
}
