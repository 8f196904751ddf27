/**
 * Tracks the traffic of a PostgreSQL session: whether it is idle, and the few parts of its state that cannot be queried
 * from the server.
 */
import { MessageScanner, textAt } from "./messages.ts";
import { codeIn, type Mention, nameOf, REPORTED_PARSING } from "./texts.ts";
import { MAX_NAMES, type Parsing, Traces } from "./traces.ts";

const MAX_NAME_BYTES = 256;
/** A longer ParameterStatus is not remembered, so the client gets it again after a move. */
const MAX_REPORT_BYTES = 1_024;
const PARSING = new Set([...REPORTED_PARSING, "client_encoding"]);

/** The unnamed prepared statement. It is tracked here because `pg_prepared_statements` does not list it. */
export interface Unnamed extends Parsing {
  /** The body of its Parse message. */
  parse: Buffer;
  hasRun: boolean;
}

/** Spec: KEEP-2 */
export class Activity {
  readonly traces: Traces;
  /** The bodies of the ParameterStatus messages that the client has received, by parameter name. */
  readonly reported = new Map<string, string>();
  /** Null if there is no unnamed statement, if it is too long to keep, or if the server may have skipped its Parse. */
  unnamed: Unnamed | null = null;
  /** When the session last became idle, by `performance.now()`. */
  idleSinceMs = performance.now();
  /** By statement name, the uses of settings whose names the statement takes as parameters. */
  readonly #binding = new Map<string, Mention[]>();
  /**
   * How many ParseComplete messages are outstanding. Some never arrive, because after an error the server skips
   * messages until Sync.
   */
  #parsesOwed = 0;
  #isUnnamedConfirmed = true;
  /** Whether an Execute has been sent since the last Sync. */
  #isMidway = false;
  /** How many ReadyForQuery messages are outstanding. */
  #owed = 0;
  /** Whether extended-query messages have been sent since the last Sync. */
  #isUnsynced = false;
  #syncsAfterExecute = 0;
  #isInTransaction = false;
  #isLost = false;
  readonly #up = new MessageScanner({
    begins: (type) => this.#request(type),
    body: (type, part, position) => {
      if (type === "Q" || type === "P") this.#text(type, part, position);
      else if (position === "later") return;
      else if (type === "B") this.#bind(part);
      else if (type === "C") this.#close(part);
      else if (part.length >= 4) this.traces.called(part.readUInt32BE(0));
    },
  });
  readonly #down = new MessageScanner({
    begins: (type) => {
      if (type === "1") this.#parsesOwed -= 1;
      if (type === "E") this.traces.late.rolledBack();
      return type === "Z" || type === "S";
    },
    body: (type, part) => (type === "Z" ? this.#ready(part) : this.report(part)),
  });

  constructor(commonNames?: Set<string>) {
    this.traces = new Traces(commonNames);
  }

  /** Whether the server's stream is at a message boundary. */
  get isBetweenAnswers(): boolean {
    return this.#down.isAtBorder;
  }

  get isIdle(): boolean {
    const isAnswered = this.#owed === 0 && !this.#isUnsynced && !this.#isLost;
    return isAnswered && !this.#isInTransaction && this.#up.isAtBorder && this.#down.isAtBorder;
  }

  fromClient(chunk: Buffer): void {
    this.#up.scan(chunk);
  }

  fromServer(chunk: Buffer): void {
    this.#down.scan(chunk);
  }

  /** Records the body of a ParameterStatus message. */
  report(body: Buffer): void {
    const [name, text] = [textAt(body, 0), body.toString("latin1", 0, MAX_REPORT_BYTES + 1)];
    const { reported, traces } = this;
    if (PARSING.has(name.toLowerCase()) && (reported.get(name) ?? text) !== text) traces.parsingChanged();
    if (body.length > MAX_REPORT_BYTES) reported.delete(name);
    else if (reported.size < MAX_NAMES) reported.set(name, text);
    const is = (setting: string, value: string): boolean => reported.get(setting) === `${setting}\0${value}\0`;
    traces.isUnicode = is("client_encoding", "UTF8") && is("server_encoding", "UTF8");
    traces.hasStandardStrings = is("standard_conforming_strings", "on");
  }

  /** Called when the session has been restored on another server. */
  moved({ hasUnnamed }: { hasUnnamed: boolean }): void {
    if (!hasUnnamed) this.unnamed = null;
    this.idleSinceMs = performance.now();
  }

  #request(type: string): boolean {
    switch (type) {
      case "Q":
      case "F":
        if (type === "Q") this.unnamed = null;
        this.#owed += 1;
        this.#syncsAfterExecute = 0;
        this.#isUnsynced = false;
        return true;
      case "S":
        this.#owed += 1;
        this.#syncsAfterExecute += 1;
        this.#isMidway = false;
        this.#isUnsynced = false;
        return false;
      case "c":
      case "f":
        // CopyDone or CopyFail: the server ignored every Sync that was sent during COPY FROM STDIN.
        this.#isUnsynced ||= this.#syncsAfterExecute > 0;
        this.#owed -= this.#syncsAfterExecute;
        this.#syncsAfterExecute = 0;
        this.#isLost ||= this.#owed < 0;
        return false;
      case "d":
      case "H":
        return false;
      default:
        if (type === "E") this.#execute();
        if (type === "P") this.#parsesOwed += 1;
        this.#isUnsynced = true;
        return type === "P" || type === "C" || (type === "B" && this.#binding.size > 0);
    }
  }

  #execute(): void {
    this.#syncsAfterExecute = 0;
    this.#isMidway = true;
    if (this.unnamed) this.unnamed.hasRun = true;
  }

  #ready(body: Buffer): void {
    this.#owed -= 1;
    this.#isLost ||= this.#owed < 0;
    this.#isInTransaction = body.toString("latin1") !== "I";
    if (this.#owed > 0 || this.#isUnsynced) return;
    if (!this.#isInTransaction) this.traces.late.transactionEnded();
    if (this.#parsesOwed !== 0 && !this.#isUnnamedConfirmed) this.unnamed = null;
    this.#parsesOwed = 0;
    this.#isUnnamedConfirmed = true;
    this.idleSinceMs = performance.now();
  }

  /** Inspects the SQL text of a Query or Parse message. In a Parse, the statement name comes before the text. */
  #text(type: "Q" | "P", part: Buffer, position: "whole" | "first" | "later"): void {
    const { traces } = this;
    const isLater = position === "later";
    const name = type === "P" && !isLater ? textAt(part, 0) : null;
    const text = textAt(part, name === null ? 0 : name.length + 1);
    const mentions = traces.read(text, { hasParameters: name !== null, isLater });
    const isKept = name || (/prepare/i.test(text) && /^\s*prepare\b/i.test(codeIn(text)));
    if (isKept && position === "whole") traces.prepares(text, this.#isMidway);
    if (name === null) return;
    if (name === "") {
      const parsing = { changes: traces.changes, isMidway: this.#isMidway };
      this.unnamed = position === "whole" ? { parse: Buffer.from(part), hasRun: false, ...parsing } : null;
      this.#isUnnamedConfirmed = false;
    }
    const key = textAt(part.subarray(0, MAX_NAME_BYTES), 0);
    if (mentions.length === 0) this.#binding.delete(key);
    else if (this.#binding.size < MAX_NAMES && mentions.length <= MAX_NAMES) this.#binding.set(key, mentions);
    else traces.isTooLarge = true;
  }

  #close(body: Buffer): void {
    if (body.toString("latin1", 0, 2) === "S\0") this.unnamed = null;
  }

  /**
   * Reads the names of settings from a Bind message. Its fields are the portal, the statement, the parameter formats
   * and the parameter values.
   */
  #bind(body: Buffer): void {
    let at = textAt(body, 0).length + 1;
    const statement = textAt(body, at);
    const wanted = this.#binding.get(statement.slice(0, MAX_NAME_BYTES));
    at += statement.length + 1;
    if (!wanted || at + 2 > body.length) return;
    at += 2 + 2 * body.readUInt16BE(at);
    const count = at + 2 > body.length ? 0 : body.readUInt16BE(at);
    const last = Math.min(count, Math.max(...wanted.map(({ name }) => Number(name))));
    // A name stays unknown if it lies beyond the inspected part of the message, or if the statement has no parameter
    // with that number.
    const names: (string | null)[] = [];
    for (at += 2; names.length < last && at + 4 <= body.length;) {
      const end = at + 4 + Math.max(0, body.readInt32BE(at));
      const isRead = end <= body.length && end - at <= MAX_NAME_BYTES;
      names.push(isRead ? nameOf(body.toString("latin1", at + 4, end)) : null);
      at = end;
    }
    this.traces.late.beginBind();
    for (const { use, name } of wanted) this.traces.note({ use, name: names[Number(name) - 1] ?? null });
  }
}
