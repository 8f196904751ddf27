/** The log of `rex coordinator`. It goes to standard error, because scripts read the address from standard output. */
import { fstatSync } from "node:fs";
import { formatCoordinatorLogLine, type LogFormat, type LogLevel } from "#shared/domain/coordinator-log.ts";

export type Log = (level: LogLevel, text: string) => void;

/**
 * Chooses the journal format, which adds syslog priorities, if text was requested and standard error is systemd's
 * journal.
 */
export function resolveLogFormat(requested: LogFormat): LogFormat {
  if (requested !== "text") return requested;
  const { dev, ino } = fstatSync(2);
  return process.env["JOURNAL_STREAM"] === `${dev}:${ino}` ? "journal" : "text";
}

/** Prints why the coordinator exits. The text is the same in every log format. */
export function logFatal(why: string): void {
  const text = `rex coordinator: ${why}`;
  const isJournal = resolveLogFormat("text") === "journal";
  process.stderr.write(
    `${isJournal ? formatCoordinatorLogLine("journal", { level: "error", wallMs: 0, text }) : text}\n`,
  );
}

export function createLog(format: LogFormat): Log {
  // A closed pipe on standard error must not end the coordinator.
  process.stderr.on("error", () => {});
  return (level, text) =>
    void process.stderr.write(`${formatCoordinatorLogLine(format, { level, wallMs: Date.now(), text })}\n`);
}
