/** The log for people (`log_format = "text"`): one sentence a line, followed by its facts. */
import { fstatSync } from "node:fs";

/** By pino's number for the level: its name, and syslog's priority. */
const LEVELS: Record<number, [name: string, priority: number]> = {
  20: ["DEBUG", 7],
  30: ["INFO", 6],
  40: ["WARNING", 4],
  50: ["ERROR", 3],
  60: ["FATAL", 2],
};

/** Whether systemd's journal reads this descriptor. The variable is also inherited by processes whose output goes elsewhere. */
export function isJournal(descriptor: number, environment: NodeJS.ProcessEnv): boolean {
  const { dev, ino } = fstatSync(descriptor, { bigint: true });
  return environment["JOURNAL_STREAM"] === `${dev}:${ino}`;
}

/** Makes a line of text of a line of pino's. The journal takes the priority from the prefix, and adds time and host itself. */
export function textLine(json: string, isForJournal: boolean): string {
  const { level, time, msg = "", ...rest } = JSON.parse(json) as { level: number; time: number; msg?: string };
  const [name, priority] = LEVELS[level] ?? ["INFO", 6];
  const prefix = isForJournal ? `<${priority}>` : `${new Date(time).toISOString()} ${name}: `;
  const facts = factsOf(rest, "");
  const line = facts.length === 0 ? msg : `${msg} (${facts.join(", ")})`;
  return `${prefix}${line.replaceAll(/\p{Cc}+/gu, " ")}\n`;
}

/** Leaves out what says nothing. */
function factsOf(record: object, path: string): string[] {
  return Object.entries(record).flatMap(([key, value]: [string, unknown]) => {
    if (value === null || value === "") return [];
    if (typeof value === "object" && !Array.isArray(value)) return factsOf(value, `${path}${key}.`);
    const isPlain = typeof value === "string" && /^[\w./:@+-]+$/.test(value);
    return [`${path}${key}=${isPlain ? value : JSON.stringify(value)}`];
  });
}
