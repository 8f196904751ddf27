/**
 * Reads the last lines of logs for `rex diag`, and splits each into a prefix, which is safe to show, and a message,
 * which must be redacted.
 */
import type { EngineName } from "#shared/domain/position.ts";
import { runForOutput } from "../../os/programs.ts";
import { type Redactor, WITHHELD } from "./redactor.ts";

export const READ_TIMEOUT_MS = 10_000;
const TAIL_BYTES = 1_000_000;
const JOURNAL_LINES = 2_000;
const MAX_ENTRIES = 1_000;

/** `time` is empty if the text contains its own timestamp. */
export interface LogLine {
  time: string;
  text: string;
}

interface DiagLogEntry {
  /** The line's prefix: time, process ID and level. */
  head: string;
  message: string;
  facts?: object;
  isAboutClient?: boolean;
}

export interface ParsedLog {
  entries: DiagLogEntry[];
  /** How many lines were dropped because they hold statements or rows, or have an unknown format. */
  linesLeftOut: number;
}

/**
 * Returns the last lines of a file. It runs `tail`, because a read in this process could hang on a failed disk. If the
 * file is longer than TAIL_BYTES, the first line read is incomplete, and is dropped.
 */
export async function readTail(path: string): Promise<LogLine[]> {
  const args = ["-c", String(TAIL_BYTES), "--", path];
  const text = await runForOutput({ file: "tail", args }, { timeoutMs: READ_TIMEOUT_MS });
  const lines = text.split("\n").slice(Buffer.byteLength(text) >= TAIL_BYTES ? 1 : 0);
  return lines.filter((line) => line !== "").map((line) => ({ time: "", text: line }));
}

/** `match` is the journalctl option that selects the entries. */
export async function readJournal(match: string): Promise<LogLine[]> {
  const args = [match, `--lines=${JOURNAL_LINES}`, "--output=short-iso-precise", "--utc", "--no-hostname", "--quiet"];
  const text = await runForOutput({ file: "journalctl", args }, { timeoutMs: READ_TIMEOUT_MS });
  const lines = [...text.matchAll(/^(\d{4}-[\d:.T+-]+) \S+: (.*)$/gm)];
  if (lines.length === 0) throw new Error(`journalctl ${match} shows nothing to this account`);
  return lines.map(([, time = "", message = ""]) => ({ time, text: message }));
}

const OWN_PREFIX = /^(\d{4}-[\d:.T-]+Z [A-Z]{4,7}):? /;
const FIELD = /([\w.]+)=("(?:\\.|[^"\\])*"|\[[^\]]*\]|[^\s,()"[]+)/g;
const FIELDS = new RegExp(String.raw` \((?:${FIELD.source}(?:, |(?=\))))+\)$`);

/** Parses the log of an agent or a coordinator, in JSON or text format. */
export function parseOwnLog(lines: readonly LogLine[]): ParsedLog {
  return { entries: lines.slice(-MAX_ENTRIES).map((line) => parseOwnEntry(line)), linesLeftOut: 0 };
}

function parseOwnEntry({ time, text }: LogLine): DiagLogEntry {
  const record = parseJsonOrText(text);
  if (typeof record === "object" && record !== null) {
    const { msg = "", time: at, ...facts } = record as { msg?: string; time?: number | string };
    return { head: new Date(at ?? 0).toJSON(), message: msg, facts };
  }
  const [prefix = "", head = time] = OWN_PREFIX.exec(text) ?? [];
  const [suffix = ""] = FIELDS.exec(text) ?? [];
  const facts = [...suffix.matchAll(FIELD)].map(([, key = "", value = ""]) => [key, parseJsonOrText(value)] as const);
  const message = text.slice(prefix.length, text.length - suffix.length);
  return { head, message, ...(facts.length > 0 && { facts: Object.fromEntries(facts) }) };
}

function parseJsonOrText(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

export function parseServerLog(engine: EngineName, lines: readonly LogLine[]): ParsedLog {
  const entries = engine === "postgres" ? parsePostgresEntries(lines) : lines.flatMap((line) => parseBinlogEntry(line));
  return { entries, linesLeftOut: lines.length - entries.length };
}

/**
 * Matches a PostgreSQL log line, and captures its prefix, level and message. Of `log_line_prefix`, only a leading time
 * and process ID are captured. The continuation lines of a message begin with a tab, and do not match.
 */
const POSTGRES_LINE =
  /^(?!\t)(\d{4}-\d\d-\d\d [\d:.]{8,12} [-+\w]{1,5}(?: \[\d+\])?)?.*?\b(DEBUG|LOG|INFO|NOTICE|WARNING|ERROR|FATAL|PANIC|DETAIL|HINT|CONTEXT|STATEMENT|QUERY|LOCATION): {2}(?:[\dA-Z]{5}: )?(.*)/;
const SECONDARY_LEVELS = new Set(["DETAIL", "HINT", "CONTEXT", "STATEMENT", "QUERY", "LOCATION"]);

type ReportLine = DiagLogEntry & { level: string };

function parsePostgresEntries(lines: readonly LogLine[]): DiagLogEntry[] {
  const reports: ReportLine[][] = [];
  for (const { text } of lines) {
    const [, prefix = "", level, message = ""] = POSTGRES_LINE.exec(text) ?? [];
    if (level === undefined) continue;
    if (!SECONDARY_LEVELS.has(level)) reports.push([]);
    reports.at(-1)?.push({ level, head: `${prefix} ${level}:`.trim(), message });
  }
  return reports.flatMap((report) => selectSafeEntries(report));
}

function selectSafeEntries([first, ...additions]: ReportLine[]): DiagLogEntry[] {
  if (!first || /^(?:statement:|duration:|execute |audit:)/i.test(first.message)) return [];
  const context = additions.find(({ level }) => level === "CONTEXT")?.message ?? "";
  // A stored function can RAISE any text, including user data.
  if (/\bfunction\b|^SQL /.test(context)) return [{ head: first.head, message: WITHHELD }];
  const isFromServer = ["LOG", "FATAL", "PANIC"].includes(first.level);
  if (!isFromServer || additions.some(({ level }) => level === "STATEMENT")) return [{ ...first, isAboutClient: true }];
  return [
    first,
    ...additions.filter(({ level, message }) => /DETAIL|HINT/.test(level) || message.startsWith("WAL redo")),
  ];
}

/**
 * A MariaDB or MySQL log line. Statements in a crash report, record dumps and the continuation lines of a value lack
 * this prefix, and so are dropped.
 */
const BINLOG_LINE =
  /^((?:\d{4}-\d\d-\d\d|\d{6})[ T]+[\d:.]{7,15}(?:Z|[-+]\d\d:\d\d)?(?: \d{1,10})?(?: \[(?:Note|System|Warning|ERROR)\](?: \[MY-\d+\] \[\w+\])?| UTC -)) (.*)/;

function parseBinlogEntry({ text }: LogLine): DiagLogEntry[] {
  const [, head, message = ""] = BINLOG_LINE.exec(text) ?? [];
  return head === undefined ? [] : [{ head, message }];
}

/**
 * Redacts and formats a log. Repeated messages are collapsed into a count, so that client errors do not crowd out the
 * server's own messages.
 */
export function redactLog(
  { entries, linesLeftOut }: ParsedLog,
  redactor: Redactor,
): { linesLeftOut: number; lines: string[] } {
  const shown: { head: string; text: string; count: number }[] = [];
  for (const { head, message, facts, isAboutClient } of entries) {
    const redacted =
      facts && !message.includes(" ") ? String(redactor.document(message)) : redactor.text(message, isAboutClient);
    const text = facts ? `${redacted} ${JSON.stringify(redactor.document(facts))}` : redacted;
    const last = shown.at(-1);
    if (last?.text === text && last.head.split(" ").at(-1) === head.split(" ").at(-1)) last.count += 1;
    else shown.push({ head, text, count: 1 });
  }
  const lines = shown.map(({ head, text, count }) => `${head} ${text}${count > 1 ? ` [${count} times]` : ""}`.trim());
  return { linesLeftOut, lines: lines.slice(-MAX_ENTRIES) };
}
