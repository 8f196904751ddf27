/**
 * Writes the agent's log to stderr without ever blocking, because a blocked agent would fail to extend its lease. If
 * the log's reader hangs, lines that do not fit into the buffer are dropped and counted. If the disk is full, lines are
 * lost.
 */
import { fstatSync, writeSync } from "node:fs";
import { Writable } from "node:stream";
import type { Logger, LoggerOptions } from "pino";
import type { MemberLogEvent } from "#shared/core/member/state.ts";
import { describeMemberEvent } from "./event-sentences.ts";
import { pause } from "../os/wait.ts";

type AgentLogFormat = "json" | "text";

const STDERR = 2;
/** The buffer holds hours of an idle agent's log, or minutes during an incident. */
const MAX_BYTES = 1_048_576;
/** pino's number for the level `fatal`. Such lines report a broken invariant, and are never dropped. */
const FATAL = 60;
/** Maps pino's level number to the level's name and its syslog priority. */
const LEVELS: Record<number, [name: string, priority: number]> = {
  20: ["DEBUG", 7],
  30: ["INFO", 6],
  40: ["WARNING", 4],
  50: ["ERROR", 3],
  60: ["FATAL", 2],
};
const METADATA = Symbol.for("pino.metadata");

/** A destination for pino that drops lines instead of blocking or buffering without a limit. Spec: LOG-1 */
export class LogStream {
  /** Makes pino set `lastLevel` before each line. */
  readonly [METADATA] = true;
  lastLevel = 0;
  readonly #out: Writable;
  readonly #onResume: (dropped: number) => void;
  #dropped = 0;

  /** `onResume` is called with the number of dropped lines when the log is being read again. */
  constructor(out: Writable, onResume: (dropped: number) => void) {
    this.#out = out;
    this.#onResume = onResume;
    out.on("drain", () => this.#onDrain());
    // When the log's reader is gone, there is nowhere to report that.
    out.on("error", () => {});
  }

  write(line: string): void {
    if (this.#out.writableLength < MAX_BYTES || this.lastLevel >= FATAL) this.#out.write(line);
    else this.#dropped += 1;
  }

  /**
   * Resolves when everything is written, or after `timeoutMs`. An agent that ends gives its reader half a second.
   * Spec: LOG-1
   */
  async flush(timeoutMs: number): Promise<void> {
    if (this.#out.writableLength === 0) return;
    await Promise.race([new Promise((resolve) => this.#out.once("drain", resolve)), pause(timeoutMs)]);
  }

  #onDrain(): void {
    const dropped = this.#dropped;
    this.#dropped = 0;
    if (dropped > 0) this.#onResume(dropped);
  }
}

/**
 * This process's stderr as a stream. Only a pipe or socket needs buffering, because its reader can stall. A write to a
 * file succeeds or fails at once. Spec: LOG-1
 */
export function createStderrStream(): Writable {
  const stat = fstatSync(STDERR);
  return stat.isFIFO() || stat.isSocket() ? process.stderr : new FileStream(STDERR);
}

class FileStream extends Writable {
  readonly #fd: number;

  constructor(fd: number) {
    super({ decodeStrings: false });
    this.#fd = fd;
  }

  override _write(line: string, _encoding: string, done: () => void): void {
    try {
      writeSync(this.#fd, line);
    } catch {
      // There is nowhere to report that the log cannot be written.
    }
    done();
  }
}

/**
 * Logs an event of the member's state machine. In the JSON format the message is the event's kind, which programs rely
 * on.
 */
export function logEvent(
  log: Pick<Logger, "debug" | "info" | "warn" | "error">,
  event: MemberLogEvent,
  format: AgentLogFormat,
): void {
  const { kind, ...data } = event;
  const [level, message] = describeMemberEvent(event);
  if (format === "text") log[level]({}, message);
  else if (kind === "promise-missing") log.warn(event, message);
  else if (["lease-extended", "lease-door-failed", "continued"].includes(kind)) log[level](data, kind);
  else log.info(data, kind);
}

const RENEWALS: ReadonlySet<MemberLogEvent["kind"]> = new Set(["promises-held", "promise-given", "promise-refused"]);
const REPEAT_AFTER_MS = 60_000;

/**
 * Wraps `emit` so that an identical promise event is logged only once a minute. Promises are renewed every second,
 * possibly for hours.
 */
export function throttleRenewals(
  emit: (event: MemberLogEvent) => void,
  nowMs = () => performance.now(),
): (event: MemberLogEvent) => void {
  let last = { text: "", atMs: 0 };
  return (event) => {
    const text = RENEWALS.has(event.kind) ? JSON.stringify(event) : "";
    if (text !== "" && text === last.text && nowMs() - last.atMs < REPEAT_AFTER_MS) return;
    last = { text, atMs: nowMs() };
    emit(event);
  };
}

/** The options that make pino write this format to stderr. */
export function buildLoggerOptions(format: AgentLogFormat, host: string): LoggerOptions {
  if (format === "json") return { base: { host } };
  const isForJournal = isJournal(STDERR, process.env);
  return { base: null, hooks: { streamWrite: (line) => formatTextLine(line, isForJournal) } };
}

/** Wraps `emit` so that it skips a message that equals the previous one. */
export function skipRepeats(emit: (message: string) => void): (message: string) => void {
  let last = "";
  return (message) => {
    if (message !== last) emit(message);
    last = message;
  };
}

/**
 * Whether this descriptor leads to systemd's journal. `JOURNAL_STREAM` being set is not enough, because processes with
 * redirected output inherit it too.
 */
function isJournal(descriptor: number, environment: NodeJS.ProcessEnv): boolean {
  const { dev, ino } = fstatSync(descriptor, { bigint: true });
  return environment["JOURNAL_STREAM"] === `${dev}:${ino}`;
}

/**
 * Formats a line of pino's JSON for `log_format = "text"`: the message, followed by its fields.
 * The journal takes the priority from the prefix, and adds time and host itself.
 */
function formatTextLine(json: string, isForJournal: boolean): string {
  const { level, time, msg = "", ...rest } = JSON.parse(json) as { level: number; time: number; msg?: string };
  const [name, priority] = LEVELS[level] ?? ["INFO", 6];
  const prefix = isForJournal ? `<${priority}>` : `${new Date(time).toISOString()} ${name}: `;
  const facts = formatFields(rest, "");
  const line = facts.length === 0 ? msg : `${msg} (${facts.join(", ")})`;
  return `${prefix}${line.replaceAll(/\p{Cc}+/gu, " ")}\n`;
}

/** Flattens a record into `key=value` pairs, omitting null and empty strings. */
function formatFields(record: object, path: string): string[] {
  return Object.entries(record).flatMap(([key, value]: [string, unknown]) => {
    if (value === null || value === "") return [];
    if (typeof value === "object" && !Array.isArray(value)) return formatFields(value, `${path}${key}.`);
    const isPlain = typeof value === "string" && /^[\w./:@+-]+$/.test(value);
    return [`${path}${key}=${isPlain ? value : JSON.stringify(value)}`];
  });
}
