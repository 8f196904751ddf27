/**
 * Formats the log lines of a self-hosted coordinator. The Worker uses it for events, and `rex coordinator` for its own
 * messages.
 */

/** `journal` is like `text`, but has no timestamp, and starts with the priority prefix that systemd reads. */
export type LogFormat = "text" | "journal" | "json" | "off";

const PRIORITIES = { error: 3, warn: 4, notice: 5, info: 6 } as const;
export type LogLevel = keyof typeof PRIORITIES;

export interface LogEntry {
  level: LogLevel;
  wallMs: number;
  text: string;
  /** Set if the line reports an event. */
  event?: { dataservice: string; id: number; kind: string; data: unknown };
}

/** Always returns a single line, even if an agent or an operator has put line breaks into the text. */
export function formatCoordinatorLogLine(format: LogFormat, { level, wallMs, text, event }: LogEntry): string {
  const time = new Date(wallMs).toISOString();
  if (format === "json") return JSON.stringify({ time, level, ...event, msg: text });
  const sentence = `${event ? `${event.dataservice}: ` : ""}${text}`.replaceAll(/\p{Cc}+/gu, " ");
  return format === "journal" ? `<${PRIORITIES[level]}>${sentence}` : `${time} ${level.toUpperCase()} ${sentence}`;
}
