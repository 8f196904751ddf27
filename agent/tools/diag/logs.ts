/**
 * Reads the last lines of logs for `rex diag`, and splits each into a prefix, which is safe to show, and a message,
 * which must be redacted.
 */
import type { EngineName } from "#shared/domain/position.ts";
import { outputOf } from "../../os/programs.ts";
import { type Sieve, WITHHELD } from "./sieve.ts";

export const READ_TIMEOUT_MS = 10_000;
const TAIL_BYTES = 1_000_000;
const JOURNAL_LINES = 2_000;
const MAX_ENTRIES = 1_000;

/** `time` is empty if the text contains its own timestamp. */
export interface Line {
  time: string;
  text: string;
}

interface Entry {
  /** The line's prefix: time, process ID and level. */
  head: string;
  message: string;
  facts?: object;
  isOfClient?: boolean;
}

export interface Log {
  entries: Entry[];
  /** How many lines were dropped because they hold statements or rows, or have an unknown format. */
  linesLeftOut: number;
}

/**
 * Runs `tail`, because a read in this process could hang on a failed disk. The first line of a long file is incomplete,
 * and is dropped.
 */
export async function tailOf(path: string): Promise<Line[]> {
  const args = ["-c", String(TAIL_BYTES), "--", path];
  const text = await outputOf({ file: "tail", args }, { timeoutMs: READ_TIMEOUT_MS });
  const lines = text.split("\n").slice(Buffer.byteLength(text) >= TAIL_BYTES ? 1 : 0);
  return lines.filter((line) => line !== "").map((line) => ({ time: "", text: line }));
}

/** `match` is the journalctl option that selects the entries. */
export async function journalOf(match: string): Promise<Line[]> {
  const args = [match, `--lines=${JOURNAL_LINES}`, "--output=short-iso-precise", "--utc", "--no-hostname", "--quiet"];
  const text = await outputOf({ file: "journalctl", args }, { timeoutMs: READ_TIMEOUT_MS });
  const lines = [...text.matchAll(/^(\d{4}-[\d:.T+-]+) \S+: (.*)$/gm)];
  if (lines.length === 0) throw new Error(`journalctl ${match} shows nothing to this account`);
  return lines.map(([, time = "", message = ""]) => ({ time, text: message }));
}

const OWN_HEAD = /^(\d{4}-[\d:.T-]+Z [A-Z]{4,7}):? /;
const FACT = /([\w.]+)=("(?:\\.|[^"\\])*"|\[[^\]]*\]|[^\s,()"[]+)/g;
const FACTS = new RegExp(String.raw` \((?:${FACT.source}(?:, |(?=\))))+\)$`);

/** Parses the log of an agent or a coordinator, in JSON or text format. */
export function ownLog(lines: readonly Line[]): Log {
  return { entries: lines.slice(-MAX_ENTRIES).map((line) => ownEntry(line)), linesLeftOut: 0 };
}

function ownEntry({ time, text }: Line): Entry {
  const record = parsed(text);
  if (typeof record === "object" && record !== null) {
    const { msg = "", time: at, ...facts } = record as { msg?: string; time?: number | string };
    return { head: new Date(at ?? 0).toJSON(), message: msg, facts };
  }
  const [prefix = "", head = time] = OWN_HEAD.exec(text) ?? [];
  const [suffix = ""] = FACTS.exec(text) ?? [];
  const facts = [...suffix.matchAll(FACT)].map(([, key = "", value = ""]) => [key, parsed(value)] as const);
  const message = text.slice(prefix.length, text.length - suffix.length);
  return { head, message, ...(facts.length > 0 && { facts: Object.fromEntries(facts) }) };
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

export function serverLog(engine: EngineName, lines: readonly Line[]): Log {
  const entries = engine === "postgres" ? postgresEntries(lines) : lines.flatMap((line) => binlogEntry(line));
  return { entries, linesLeftOut: lines.length - entries.length };
}

/**
 * Of `log_line_prefix`, only a leading time and process ID are kept. The continuation lines of a message begin with a
 * tab, and do not match.
 */
const POSTGRES_LINE =
  /^(?!\t)(\d{4}-\d\d-\d\d [\d:.]{8,12} [-+\w]{1,5}(?: \[\d+\])?)?.*?\b(DEBUG|LOG|INFO|NOTICE|WARNING|ERROR|FATAL|PANIC|DETAIL|HINT|CONTEXT|STATEMENT|QUERY|LOCATION): {2}(?:[\dA-Z]{5}: )?(.*)/;
const ADDITIONS = new Set(["DETAIL", "HINT", "CONTEXT", "STATEMENT", "QUERY", "LOCATION"]);

type Part = Entry & { level: string };

function postgresEntries(lines: readonly Line[]): Entry[] {
  const reports: Part[][] = [];
  for (const { text } of lines) {
    const [, prefix = "", level, message = ""] = POSTGRES_LINE.exec(text) ?? [];
    if (level === undefined) continue;
    if (!ADDITIONS.has(level)) reports.push([]);
    reports.at(-1)?.push({ level, head: `${prefix} ${level}:`.trim(), message });
  }
  return reports.flatMap((report) => keptOf(report));
}

function keptOf([first, ...additions]: Part[]): Entry[] {
  if (!first || /^(?:statement:|duration:|execute |audit:)/i.test(first.message)) return [];
  const context = additions.find(({ level }) => level === "CONTEXT")?.message ?? "";
  // A stored function can RAISE any text, including user data.
  if (/\bfunction\b|^SQL /.test(context)) return [{ head: first.head, message: WITHHELD }];
  const isOfServer = ["LOG", "FATAL", "PANIC"].includes(first.level);
  if (!isOfServer || additions.some(({ level }) => level === "STATEMENT")) return [{ ...first, isOfClient: true }];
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

function binlogEntry({ text }: Line): Entry[] {
  const [, head, message = ""] = BINLOG_LINE.exec(text) ?? [];
  return head === undefined ? [] : [{ head, message }];
}

/**
 * Redacts and formats a log. Repeated messages are collapsed into a count, so that client errors do not crowd out the
 * server's own messages.
 */
export function showLog({ entries, linesLeftOut }: Log, sieve: Sieve): { linesLeftOut: number; lines: string[] } {
  const shown: { head: string; text: string; count: number }[] = [];
  for (const { head, message, facts, isOfClient } of entries) {
    const said = facts && !message.includes(" ") ? String(sieve.document(message)) : sieve.text(message, isOfClient);
    const text = facts ? `${said} ${JSON.stringify(sieve.document(facts))}` : said;
    const last = shown.at(-1);
    if (last?.text === text && last.head.split(" ").at(-1) === head.split(" ").at(-1)) last.count += 1;
    else shown.push({ head, text, count: 1 });
  }
  const lines = shown.map(({ head, text, count }) => `${head} ${text}${count > 1 ? ` [${count} times]` : ""}`.trim());
  return { linesLeftOut, lines: lines.slice(-MAX_ENTRIES) };
}
