/** The lines of a self-hosted coordinator's log. The Worker writes those of events, and `rex coordinator` its own. */

/** `journal` is `text` with the priority in front, as systemd reads it, and without the time. */
export type LogFormat = "text" | "journal" | "json" | "off";

const PRIORITIES = { error: 3, warn: 4, notice: 5, info: 6 } as const;
export type LogLevel = keyof typeof PRIORITIES;

export interface LogEntry {
  level: LogLevel;
  wallMs: number;
  text: string;
  /** What an event adds. */
  event?: { dataservice: string; id: number; kind: string; data: unknown };
}

/** One line, whatever an agent or an operator has put into the text. */
export function logLine(format: LogFormat, { level, wallMs, text, event }: LogEntry): string {
  const time = new Date(wallMs).toISOString();
  if (format === "json") return JSON.stringify({ time, level, ...event, msg: text });
  const sentence = `${event ? `${event.dataservice}: ` : ""}${text}`.replaceAll(/\p{Cc}+/gu, " ");
  return format === "journal" ? `<${PRIORITIES[level]}>${sentence}` : `${time} ${level.toUpperCase()} ${sentence}`;
}
