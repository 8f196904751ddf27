/**
 * Writes the agent's log to stderr, and never makes the agent wait. If the log's reader hangs, lines beyond the
 * buffer are dropped and counted. If the disk is full, lines are lost. An agent that waited would miss its lease.
 */
import { fstatSync, writeSync } from "node:fs";
import { Writable } from "node:stream";
import type { Logger, LoggerOptions } from "pino";
import type { MemberLogEvent } from "#shared/core/member/state.ts";
import { sentenceOf } from "./event-sentences.ts";
import { isJournal, textLine } from "./log-text.ts";
import { pause } from "../os/wait.ts";

type LogFormat = "json" | "text";

const STDERR = 2;
/** Enough for hours of an agent at rest, or minutes of one in trouble. */
const MAX_BYTES = 1_048_576;
/** pino's number for the level. These lines report a broken invariant, and are never dropped. */
const FATAL = 60;
const METADATA = Symbol.for("pino.metadata");

/** Spec: LOG-1 */
export class LogStream {
  /** Makes pino set `lastLevel` before each line. */
  readonly [METADATA] = true;
  lastLevel = 0;
  readonly #out: Writable;
  readonly #onFlow: (dropped: number) => void;
  #dropped = 0;

  /** `onFlow`: the log is being read again, and this many lines were dropped meanwhile. */
  constructor(out: Writable, onFlow: (dropped: number) => void) {
    this.#out = out;
    this.#onFlow = onFlow;
    out.on("drain", () => this.#flows());
    // When the log's reader is gone, there is nowhere to report that.
    out.on("error", () => {});
  }

  write(line: string): void {
    if (this.#out.writableLength < MAX_BYTES || this.lastLevel >= FATAL) this.#out.write(line);
    else this.#dropped += 1;
  }

  /** Settles when everything is written, or after this long. */
  async flush(withinMs: number): Promise<void> {
    if (this.#out.writableLength === 0) return;
    await Promise.race([new Promise((resolve) => this.#out.once("drain", resolve)), pause(withinMs)]);
  }

  #flows(): void {
    const dropped = this.#dropped;
    this.#dropped = 0;
    if (dropped > 0) this.#onFlow(dropped);
  }
}

/**
 * This process's stderr. A file takes each line at once or not at all. Only the reader of a pipe or socket can stand
 * still.
 * Spec: LOG-1
 */
export function stderrOut(): Writable {
  const stat = fstatSync(STDERR);
  return stat.isFIFO() || stat.isSocket() ? process.stderr : new FileOut(STDERR);
}

class FileOut extends Writable {
  readonly #fd: number;

  constructor(fd: number) {
    super({ decodeStrings: false });
    this.#fd = fd;
  }

  override _write(line: string, _encoding: string, done: () => void): void {
    try {
      writeSync(this.#fd, line);
    } catch {
      // A log that cannot be written cannot report that.
    }
    done();
  }
}

/** In JSON an event's message is its kind, on which programs rely. */
export function logEvent(
  log: Pick<Logger, "debug" | "info" | "warn" | "error">,
  reason: MemberLogEvent,
  format: LogFormat,
): void {
  const { kind, ...data } = reason;
  const [level, sentence] = sentenceOf(reason);
  if (format === "text") log[level]({}, sentence);
  else if (kind === "promise-missing") log.warn(reason, sentence);
  else if (["lease-extended", "lease-door-failed", "continued"].includes(kind)) log[level](data, kind);
  else log.info(data, kind);
}

const RENEWALS: ReadonlySet<MemberLogEvent["kind"]> = new Set(["promises-held", "promise-given", "promise-refused"]);
const REPEAT_AFTER_MS = 60_000;

/** Promises are renewed every second, maybe for hours. The same renewal is passed on once a minute. */
export function withFewRenewals(
  tell: (event: MemberLogEvent) => void,
  nowMs = () => performance.now(),
): (event: MemberLogEvent) => void {
  let last = { text: "", atMs: 0 };
  return (event) => {
    const text = RENEWALS.has(event.kind) ? JSON.stringify(event) : "";
    if (text !== "" && text === last.text && nowMs() - last.atMs < REPEAT_AFTER_MS) return;
    last = { text, atMs: nowMs() };
    tell(event);
  };
}

/** What pino needs to write this format to stderr. */
export function formatOptions(format: LogFormat, host: string): LoggerOptions {
  if (format === "json") return { base: { host } };
  const isForJournal = isJournal(STDERR, process.env);
  return { base: null, hooks: { streamWrite: (line) => textLine(line, isForJournal) } };
}

/** Reports a message once, however often it is repeated. */
export function tellOfChange(tell: (message: string) => void): (message: string) => void {
  let last = "";
  return (message) => {
    if (message !== last) tell(message);
    last = message;
  };
}
