/** The human-readable log format (`log_format = "text"`): one message per line, followed by its fields. */
import { fstatSync } from "node:fs";

/** Maps pino's level number to the level's name and its syslog priority. */
const LEVELS: Record<number, [name: string, priority: number]> = {
  20: ["DEBUG", 7],
  30: ["INFO", 6],
  40: ["WARNING", 4],
  50: ["ERROR", 3],
  60: ["FATAL", 2],
};

/**
 * Whether this descriptor leads to systemd's journal. `JOURNAL_STREAM` being set is not enough, because processes with
 * redirected output inherit it too.
 */
export function isJournal(descriptor: number, environment: NodeJS.ProcessEnv): boolean {
  const { dev, ino } = fstatSync(descriptor, { bigint: true });
  return environment["JOURNAL_STREAM"] === `${dev}:${ino}`;
}

/**
 * Converts one of pino's JSON lines to text. The journal reads the priority from the prefix, and adds the time and host
 * itself.
 */
export function textLine(json: string, isForJournal: boolean): string {
  const { level, time, msg = "", ...rest } = JSON.parse(json) as { level: number; time: number; msg?: string };
  const [name, priority] = LEVELS[level] ?? ["INFO", 6];
  const prefix = isForJournal ? `<${priority}>` : `${new Date(time).toISOString()} ${name}: `;
  const facts = factsOf(rest, "");
  const line = facts.length === 0 ? msg : `${msg} (${facts.join(", ")})`;
  return `${prefix}${line.replaceAll(/\p{Cc}+/gu, " ")}\n`;
}

/** Flattens a record into `key=value` pairs, omitting null and empty strings. */
function factsOf(record: object, path: string): string[] {
  return Object.entries(record).flatMap(([key, value]: [string, unknown]) => {
    if (value === null || value === "") return [];
    if (typeof value === "object" && !Array.isArray(value)) return factsOf(value, `${path}${key}.`);
    const isPlain = typeof value === "string" && /^[\w./:@+-]+$/.test(value);
    return [`${path}${key}=${isPlain ? value : JSON.stringify(value)}`];
  });
}
