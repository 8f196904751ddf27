/** Follows a session of PostgreSQL: whether it is idle, and the little of its state that the server cannot be asked for. */
import { MessageScanner, textAt } from "./messages.ts";
import { codeIn, type Mention, nameOf, REPORTED_PARSING } from "./texts.ts";
import { MAX_NAMES, type Parsing, Traces } from "./traces.ts";

const MAX_NAME_BYTES = 256;
/** A longer ParameterStatus is not remembered, and so is sent again after a move. */
const MAX_REPORT_BYTES = 1_024;
const PARSING = new Set([...REPORTED_PARSING, "client_encoding"]);

/** The server does not list the unnamed statement. */
export interface Unnamed extends Parsing {
  /** The body of its Parse. */
  parse: Buffer;
  hasRun: boolean;
}

/** Spec: KEEP-2 */
export class Activity {
  readonly traces: Traces;
  /** The bodies of the ParameterStatus messages that the client has got, by name. */
  readonly reported = new Map<string, string>();
  /** Null if there is none, if it is too long to keep, or if the server may not have taken it. */
  unnamed: Unnamed | null = null;
  /** By `performance.now()`. */
  idleSinceMs = performance.now();
  /** For each statement that passes names of settings as parameters, the mentions of these. */
  readonly #binding = new Map<string, Mention[]>();
  /** How many ParseComplete are to come. After an error the server skips messages. */
  #parsesOwed = 0;
  #isUnnamedConfirmed = true;
  /** Whether an Execute was sent that no Sync has followed. */
  #isMidway = false;
  /** How many ReadyForQuery are to come. */
  #owed = 0;
  /** Whether messages were sent that no Sync has followed. */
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

  /** Whether the client has got only whole messages. */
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

  /** Takes the body of a ParameterStatus. */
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

  /** The session is on another server now. */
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
        // During COPY FROM STDIN the server has ignored each Sync.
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

  /** A Query is a text. A Parse has a statement's name before it. */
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

  /** A Bind has a portal, a statement, the parameters' formats, and their values. */
  #bind(body: Buffer): void {
    let at = textAt(body, 0).length + 1;
    const statement = textAt(body, at);
    const wanted = this.#binding.get(statement.slice(0, MAX_NAME_BYTES));
    at += statement.length + 1;
    if (!wanted || at + 2 > body.length) return;
    at += 2 + 2 * body.readUInt16BE(at);
    const count = at + 2 > body.length ? 0 : body.readUInt16BE(at);
    const last = Math.min(count, Math.max(...wanted.map(({ name }) => Number(name))));
    // A name stays unknown if it is beyond the part that is read, or if the number was not one of this statement's parameters.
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
