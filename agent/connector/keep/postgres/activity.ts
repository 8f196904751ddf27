/**
 * Tracks the traffic of a PostgreSQL session: whether it is idle, and the few parts of its state that cannot be queried
 * from the server.
 */
import type { Keeper } from "../keeper.ts";
import { MessageScanner, readCString } from "./messages.ts";
import { stripNonCode, type SettingMention, normalizeSettingName, REPORTED_PARSING_SETTINGS } from "./sql-text.ts";
import { MAX_NAMES, type ParseConditions, SessionTraces } from "./traces.ts";

const MAX_NAME_BYTES = 256;
/** A longer ParameterStatus is not remembered, so the client gets it again after a move. */
const MAX_PARAMETER_STATUS_BYTES = 1_024;
const PARSING_SETTINGS = new Set([...REPORTED_PARSING_SETTINGS, "client_encoding"]);

/** The unnamed prepared statement. It is tracked here because `pg_prepared_statements` does not list it. */
export interface UnnamedStatement extends ParseConditions {
  /** The body of its Parse message. */
  parse: Buffer;
  hasRun: boolean;
}

/**
 * Follows one session's requests and responses, because a switch may move the session only while no request and no
 * transaction is open. Spec: KEEP-2
 */
export class PostgresActivity {
  readonly traces: SessionTraces;
  /** The bodies of the ParameterStatus messages that the client has received, by parameter name. */
  readonly reported = new Map<string, string>();
  /** Null if there is no unnamed statement, if it is too long to keep, or if the server may have skipped its Parse. */
  unnamed: UnnamedStatement | null = null;
  /** When the session last became idle, by `performance.now()`. */
  idleSinceMs = performance.now();
  /** By statement name, the uses of settings whose names the statement takes as parameters. */
  readonly #boundSettings = new Map<string, SettingMention[]>();
  /**
   * How many ParseComplete messages are outstanding. Some never arrive, because after an error the server skips
   * messages until Sync.
   */
  #pendingParses = 0;
  #isUnnamedConfirmed = true;
  /** Whether an Execute has been sent since the last Sync. */
  #hasUnsyncedExecute = false;
  /** How many ReadyForQuery messages are outstanding. */
  #pendingReady = 0;
  /** Whether extended-query messages have been sent since the last Sync. */
  #isUnsynced = false;
  #syncsAfterExecute = 0;
  #isInTransaction = false;
  #isOutOfSync = false;
  readonly #requests = new MessageScanner({
    begins: (type) => this.#request(type),
    body: (type, part, position) => {
      if (type === "Q" || type === "P") this.#inspectSql(type, part, position);
      else if (position === "later") return;
      else if (type === "B") this.#bind(part);
      else if (type === "C") this.#close(part);
      else if (part.length >= 4) this.traces.recordFunctionCall(part.readUInt32BE(0));
    },
  });
  readonly #responses = new MessageScanner({
    begins: (type) => {
      if (type === "1") this.#pendingParses -= 1;
      if (type === "E") this.#onError();
      return type === "Z" || type === "S";
    },
    body: (type, part) => (type === "Z" ? this.#onReadyForQuery(part) : this.recordParameterStatus(part)),
  });

  constructor(commonNames?: Set<string>) {
    this.traces = new SessionTraces(commonNames);
  }

  /** Whether the server's stream is at a message boundary. */
  get isBetweenResponses(): boolean {
    return this.#responses.isAtBorder;
  }

  get isIdle(): boolean {
    const isAnswered = this.#pendingReady === 0 && !this.#isUnsynced && !this.#isOutOfSync;
    return isAnswered && !this.#isInTransaction && this.#requests.isAtBorder && this.#responses.isAtBorder;
  }

  get transaction(): Keeper["transaction"] {
    if (!this.#isInTransaction) return null;
    return this.#pendingReady === 0 ? "idle" : "running";
  }

  fromClient(chunk: Buffer): void {
    this.#requests.scan(chunk);
  }

  fromServer(chunk: Buffer): void {
    this.#responses.scan(chunk);
  }

  /** Records the body of a ParameterStatus message. */
  recordParameterStatus(body: Buffer): void {
    const [name, text] = [readCString(body, 0), body.toString("latin1", 0, MAX_PARAMETER_STATUS_BYTES + 1)];
    const { reported, traces } = this;
    // A reload of the server's configuration changes settings without any request.
    traces.outdateSnapshot();
    if (PARSING_SETTINGS.has(name.toLowerCase()) && (reported.get(name) ?? text) !== text) traces.parsingChanged();
    if (body.length > MAX_PARAMETER_STATUS_BYTES) reported.delete(name);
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

  #onError(): void {
    this.traces.late.rolledBack();
    this.traces.snapshot?.recordError();
  }

  #request(type: string): boolean {
    const { snapshot } = this.traces;
    if (snapshot) snapshot.hasRun = true;
    switch (type) {
      case "Q":
      case "F":
        if (type === "Q") this.unnamed = null;
        this.#pendingReady += 1;
        this.#syncsAfterExecute = 0;
        this.#isUnsynced = false;
        return true;
      case "S":
        this.#pendingReady += 1;
        this.#syncsAfterExecute += 1;
        this.#hasUnsyncedExecute = false;
        this.#isUnsynced = false;
        return false;
      case "c":
      case "f":
        // CopyDone or CopyFail: the server ignored every Sync that was sent during COPY FROM STDIN.
        this.#isUnsynced ||= this.#syncsAfterExecute > 0;
        this.#pendingReady -= this.#syncsAfterExecute;
        this.#syncsAfterExecute = 0;
        this.#isOutOfSync ||= this.#pendingReady < 0;
        return false;
      case "d":
      case "H":
        return false;
      default:
        if (type === "E") this.#execute();
        if (type === "P") this.#pendingParses += 1;
        this.#isUnsynced = true;
        return (
          type === "P" || type === "C" || (type === "B" && (this.#boundSettings.size > 0 || !!snapshot?.readsBinds))
        );
    }
  }

  #execute(): void {
    this.#syncsAfterExecute = 0;
    this.#hasUnsyncedExecute = true;
    if (this.unnamed) this.unnamed.hasRun = true;
  }

  #onReadyForQuery(body: Buffer): void {
    this.#pendingReady -= 1;
    this.#isOutOfSync ||= this.#pendingReady < 0;
    this.#isInTransaction = body.toString("latin1") !== "I";
    if (this.#pendingReady > 0 || this.#isUnsynced) return;
    if (!this.#isInTransaction) this.traces.late.transactionEnded();
    if (this.#pendingParses !== 0 && !this.#isUnnamedConfirmed) {
      this.unnamed = null;
      this.traces.outdateSnapshot();
    }
    this.traces.snapshot?.recordAllAnswered();
    this.#pendingParses = 0;
    this.#isUnnamedConfirmed = true;
    this.idleSinceMs = performance.now();
  }

  /** Inspects the SQL text of a Query or Parse message. In a Parse, the statement name comes before the text. */
  #inspectSql(type: "Q" | "P", part: Buffer, position: "whole" | "first" | "later"): void {
    const { traces } = this;
    const isLater = position === "later";
    const name = type === "P" && !isLater ? readCString(part, 0) : null;
    const text = readCString(part, name === null ? 0 : name.length + 1);
    const mentions = traces.inspectSql(text, { hasParameters: name !== null, isLater });
    if (position === "whole") traces.snapshot?.prepareStatement(name ?? "");
    else traces.outdateSnapshot();
    const isNamedStatement = name || (/prepare/i.test(text) && /^\s*prepare\b/i.test(stripNonCode(text)));
    if (isNamedStatement && position === "whole") traces.recordPrepare(text, this.#hasUnsyncedExecute);
    if (name === null) return;
    if (name === "") {
      const parsing = { changes: traces.changes, isMidway: this.#hasUnsyncedExecute };
      this.unnamed = position === "whole" ? { parse: Buffer.from(part), hasRun: false, ...parsing } : null;
      this.#isUnnamedConfirmed = false;
    }
    const key = readCString(part.subarray(0, MAX_NAME_BYTES), 0);
    if (mentions.length === 0) this.#boundSettings.delete(key);
    else if (this.#boundSettings.size < MAX_NAMES && mentions.length <= MAX_NAMES)
      this.#boundSettings.set(key, mentions);
    else traces.isTooLarge = true;
  }

  #close(body: Buffer): void {
    if (body.toString("latin1", 0, 1) !== "S") return;
    const name = readCString(body, 1);
    if (name === "") this.unnamed = null;
    else this.traces.snapshot?.closeStatement(name);
  }

  /**
   * Reads the names of settings from a Bind message. Its fields are the portal, the statement, the parameter formats
   * and the parameter values.
   */
  #bind(body: Buffer): void {
    let offset = readCString(body, 0).length + 1;
    const statement = readCString(body, offset);
    this.traces.snapshot?.bindStatement(statement);
    const wanted = this.#boundSettings.get(statement.slice(0, MAX_NAME_BYTES));
    offset += statement.length + 1;
    if (!wanted || offset + 2 > body.length) return;
    offset += 2 + 2 * body.readUInt16BE(offset);
    const count = offset + 2 > body.length ? 0 : body.readUInt16BE(offset);
    const last = Math.min(count, Math.max(...wanted.map(({ name }) => Number(name))));
    // A name stays unknown if it lies beyond the inspected part of the message, or if the statement has no parameter
    // with that number.
    const names: (string | null)[] = [];
    for (offset += 2; names.length < last && offset + 4 <= body.length;) {
      const end = offset + 4 + Math.max(0, body.readInt32BE(offset));
      const isRead = end <= body.length && end - offset <= MAX_NAME_BYTES;
      names.push(isRead ? normalizeSettingName(body.toString("latin1", offset + 4, end)) : null);
      offset = end;
    }
    this.traces.late.beginBind();
    for (const { use, name } of wanted) this.traces.recordMention({ use, name: names[Number(name) - 1] ?? null });
  }
}
