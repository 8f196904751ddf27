/** Follows a session of PostgreSQL: whether it is idle, and the little of its state that the server cannot be asked for. */
import { MessageScanner, textAt } from "./messages.ts";

/** More names of custom settings, or statements that bind one, and the session does not move. */
export const MAX_NAMES = 1_000;
const MAX_NAME_BYTES = 256;
/** A longer ParameterStatus is not remembered, and so is sent again after a move. */
const MAX_REPORT_BYTES = 1_024;

const PART = String.raw`"?[\w$\u0080-\u00ff]{1,63}"?`;
const GAP = String.raw`(?:\s|/\*[^*]{0,200}\*/|--[^\n]{0,200}\n){0,200}`;
const DOTTED = String.raw`${PART}(?:\s?\.\s?${PART}){1,4}`;
/** `SET app.tenant`, `set_config('app.tenant', ...)` or `set_config($1, ...)`. Every repetition is bounded, so the time is linear. */
const SETS = new RegExp(
  String.raw`\bset(?:\b${GAP}(?:session\b${GAP})?(${DOTTED})|_config"?${GAP}\([\s(]{0,20}(?:cast\s?\()?${GAP}(?:e?'{1,2}(${DOTTED})|\$\w{0,63}\$([^$]{1,255})\$|\$(\d{1,5})))`,
  "gi",
);
const IS_DOTTED = new RegExp(`^${DOTTED}$`);

/** What a text may set: names with a dot, and the numbers of parameters that hold a name. The session is asked which are real. */
export function settingsIn(text: string): { names: string[]; parameters: number[] } {
  const found = { names: [] as string[], parameters: [] as number[] };
  SETS.lastIndex = 0;
  for (let match = SETS.exec(text); match; match = SETS.exec(text)) {
    const name = match[1] ?? match[2] ?? match[3];
    if (name === undefined) found.parameters.push(Number(match[4]));
    else if (IS_DOTTED.test(name)) found.names.push(name.replaceAll(/["\s]/g, ""));
  }
  return found;
}

/** Spec: KEEP-2 */
export class Activity {
  /** Custom settings are in no catalog. */
  readonly names = new Set<string>();
  /** The bodies of the ParameterStatus messages that the client has got, by name. */
  readonly reported = new Map<string, string>();
  /** The body of the Parse of the unnamed statement; null if there is none, or if it is too long to keep. */
  unnamed: Buffer | null = null;
  isTooLarge = false;
  /** For each statement that passes a setting's name as a parameter, the numbers of such parameters. */
  readonly #binding = new Map<string, number[]>();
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
      if (type === "B") return position === "later" ? undefined : this.#bind(part);
      if (type === "C") return void (part.toString("latin1", 0, 2) === "S\0" && (this.unnamed = null));
      const parameters = this.#noteSettings(part);
      if (type === "P" && position !== "later") this.#parse(part, parameters, position === "whole");
    },
  });
  readonly #down = new MessageScanner({
    begins: (type) => type === "Z" || type === "S",
    body: (type, part) => (type === "Z" ? this.#ready(part) : this.report(part)),
  });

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
    if (body.length > MAX_REPORT_BYTES) this.reported.delete(textAt(body, 0));
    else if (this.reported.size < MAX_NAMES) this.reported.set(textAt(body, 0), body.toString("latin1"));
  }

  #request(type: string): boolean {
    switch (type) {
      case "Q":
      case "F":
        if (type === "Q") this.unnamed = null;
        this.#owed += 1;
        this.#syncsAfterExecute = 0;
        this.#isUnsynced = false;
        return type === "Q";
      case "S":
        this.#owed += 1;
        this.#syncsAfterExecute += 1;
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
        if (type === "E") this.#syncsAfterExecute = 0;
        this.#isUnsynced = true;
        return type === "P" || type === "C" || (type === "B" && this.#binding.size > 0);
    }
  }

  #ready(body: Buffer): void {
    this.#owed -= 1;
    this.#isLost ||= this.#owed < 0;
    this.#isInTransaction = body.toString("latin1") !== "I";
  }

  #noteSettings(text: Buffer): number[] {
    const { names, parameters } = settingsIn(text.toString("latin1"));
    for (const name of names) this.#noteName(name);
    return parameters;
  }

  #noteName(name: string): void {
    // A copy: a part of a string keeps the whole of it in memory.
    if (this.names.size < MAX_NAMES) this.names.add(Buffer.from(name, "latin1").toString("latin1"));
    else this.isTooLarge ||= !this.names.has(name);
  }

  #parse(body: Buffer, parameters: number[], isWhole: boolean): void {
    const statement = textAt(body.subarray(0, MAX_NAME_BYTES), 0);
    if (statement === "") this.unnamed = isWhole ? Buffer.from(body) : null;
    if (parameters.length === 0) this.#binding.delete(statement);
    else if (this.#binding.size < MAX_NAMES) this.#binding.set(statement, parameters.slice(0, MAX_NAMES));
    else this.isTooLarge = true;
  }

  /** A Bind has a portal, a statement, the parameters' formats, and their values. */
  #bind(body: Buffer): void {
    let at = textAt(body, 0).length + 1;
    const statement = textAt(body, at);
    const wanted = this.#binding.get(statement.slice(0, MAX_NAME_BYTES));
    at += statement.length + 1;
    if (!wanted || at + 2 > body.length) return;
    at += 2 + 2 * body.readUInt16BE(at) + 2;
    const last = Math.max(...wanted);
    for (let number = 1; number <= last; number += 1) {
      // The name is beyond the part that is read.
      if (at + 4 > body.length) return void (this.isTooLarge = true);
      const length = Math.max(0, body.readInt32BE(at));
      const value = length <= MAX_NAME_BYTES ? body.toString("latin1", at + 4, at + 4 + length) : "";
      if (IS_DOTTED.test(value) && wanted.includes(number)) this.#noteName(value);
      at += 4 + length;
    }
  }
}
