/** What `validate --production` asks of a dataservice beyond a working failover. */

export const PRODUCTION_TOPICS = [
  "durability",
  "rebuilds",
  "sessions",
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

const SET = "rex set ";

/** The commands of all items, in their order. `set` takes several settings, so its lines become one. */
export function allCommands(items: readonly ProductionItem[]): ShellCommand[] {
  const all = items.flatMap(({ commands }) => commands);
  const settings = all.filter(({ line }) => line.startsWith(SET));
  const line = SET + settings.map((command) => command.line.slice(SET.length)).join(" ");
  return [...(settings.length > 0 ? [{ host: null, line }] : []), ...all.filter((each) => !settings.includes(each))];
}
