/**
 * The filter closest to a PostgreSQL client. It makes sure that a cancelled commit is never reported as a success.
 *
 * A cancel ends a commit's wait for a synchronous standby. The server then sends a warning and reports success, and
 * this filter ends the session when it sees the warning. With `client_min_messages = error` there is no warning. So if
 * a success arrives after a cancel was forwarded, it is held back while the session is queried to see whether a warning
 * could have been suppressed.
 *
 * If the warning is suppressed, two kinds of cancel are missed. One is a cancel that does not pass through this
 * connector. The other is a `pg_cancel_backend` with a computed argument, if the cancelled client pipelines requests or
 * has set `client_min_messages` for one transaction only.
 *
 * A batch is the group of messages that one ReadyForQuery answers. Spec: COMMIT-1
 */
import { ByteQueue, NOTHING } from "../../bytes.ts";
import type { SessionEnds } from "../../protocol/wire-protocol.ts";
import { encodeRefusal } from "../../refusal.ts";
import type { SessionIdEntry, SessionIds } from "../session-ids.ts";
import { parseErrorResponse, HEADER_BYTES, int16, int32, message, readCString } from "./messages.ts";
import { MessageRelay } from "./relay.ts";
import { Signals } from "./signals.ts";

const [RESOLUTION_UNKNOWN, QUERY_CANCELED, INSUFFICIENT_PRIVILEGE] = ["08007", "57014", "42501"];
export const UNKNOWN_OUTCOME = "The outcome is unknown: the transaction may or may not have committed.";
const MAX_HELD_BYTES = 1_048_576;
const NOTICE = 0x4e;
/** The warning's R (routine) field. Unlike the message text, it is never translated. */
const CANCELLED_WAIT = Buffer.from("\0RSyncRepWaitForLSN\0");
const NEEDS_INSPECTION = /pg_(?:cancel|terminate)_backend|pg_backend_pid|client_min_messages|set_config\W{1,9}\$\d/i;
/**
 * Matches SQL that may suppress warnings. A match is remembered, because a transaction-local setting is gone by the
 * time that `WARNINGS_SQL` runs.
 */
const MAY_HIDE = /client_min_messages(?!\W{1,9}(?:to\W{1,9})?(?:warning|notice|info|log|debug))/i;

const CHECK_STATEMENT_NAME = "interrex_cancelled_commit";
const CLOSE_CHECK_STATEMENT = message("C", `S${CHECK_STATEMENT_NAME}\0`);
/**
 * Tells what happens to a commit's warning: `none` if commits do not wait, `hidden` if it is suppressed, `unsure` if a
 * function may have suppressed it, or `sent`.
 */
const WARNINGS_SQL = `SELECT CASE
  WHEN pg_catalog.current_setting('synchronous_standby_names') = '' OR pg_catalog.pg_is_in_recovery() THEN 'none'
  WHEN pg_catalog.current_setting('client_min_messages') NOT SIMILAR TO 'warning|notice|info|log|debug%' THEN 'hidden'
  WHEN EXISTS (SELECT FROM pg_catalog.pg_proc WHERE oid >= 16384 AND prosrc ILIKE '%client_min_messages%') THEN 'unsure'
  ELSE 'sent' END`;
/** The check uses a named statement, because a Query message would destroy the client's unnamed statement. */
const WARNING_CHECK = Buffer.concat([
  CLOSE_CHECK_STATEMENT,
  message("P", `${CHECK_STATEMENT_NAME}\0${WARNINGS_SQL}\0`, int16(0)),
  message("B", `\0${CHECK_STATEMENT_NAME}\0`, int16(0), int16(0), int16(0)),
  message("E", "\0", int32(0)),
  CLOSE_CHECK_STATEMENT,
  message("S"),
]);
/** The check is retried, because the cancel may still hit it. */
const MAX_CHECKS = 3;
/** The offset of the value in a DataRow with one column. */
const VALUE_OFFSET = HEADER_BYTES + 6;

export class CommitGuard {
  readonly idEntry: SessionIdEntry;
  readonly #ids: SessionIds;
  readonly #signals: Signals;
  readonly #ends: SessionEnds;
  readonly #requests = new MessageRelay({
    reads: (type) => type === "Q" || type === "P" || ((type === "B" || type === "C") && this.#readsBinds),
    handle: (type, frame) => this.#onRequest(type, frame),
  });
  readonly #responses = new MessageRelay({
    reads: (type) => this.#readsResponse(type),
    handle: (type, frame, next) => this.#onResponse(type, frame, next),
  });
  /** The numbers of batches that were completely sent, and that were answered. */
  #sent = 0;
  #answered = 0;
  #isUnsynced = false;
  #syncsAfterExecute = 0;
  /**
   * The latest batch with a Flush after an Execute. Its client may be waiting for the CommandComplete, which therefore
   * cannot be held back.
   */
  #flushed = -1;
  #lastRequest = "";
  #lastResponse = "";
  #status = "I";
  /**
   * `#requested` counts the Parse and Close messages of the batch being sent, and `#confirmed` the responses to them in
   * the batch being answered. The keys are the message types of ParseComplete and CloseComplete.
   */
  #requested = { "1": 0, "3": 0 };
  #confirmed = { "1": 0, "3": 0 };
  /**
   * The responses to the Close and Parse messages that `Signals` has inserted, in order. The client must not get them.
   */
  readonly #injected: { batch: number; type: string; nth: number }[] = [];
  #mayHideWarnings = false;
  #bindsSettings = false;
  /** The messages that the client may not see yet, starting with a CommandComplete. */
  readonly #held = new ByteQueue();
  /** What the responses of the current batch have shown since a cancel. */
  #batch = { hasCommitted: false, isRolledBack: false, error: "" };
  /** The running check for suppressed warnings. `isDue` is true until it has been sent. */
  #check: { count: number; isDue: boolean; result: string } | null = null;
  #hasEnded = false;

  constructor(options: { ids: SessionIds; idEntry: SessionIdEntry; ends: SessionEnds }) {
    this.idEntry = options.idEntry;
    this.#signals = new Signals(options.ids, options.idEntry);
    this.#ids = options.ids;
    this.#ends = options.ends;
  }

  /** Whether the client is waiting for the response to a request that was forwarded. */
  get isAwaited(): boolean {
    return this.#isOpen || this.#held.length > 0;
  }

  /** Whether the client has sent something that the server has not answered. */
  get #isOpen(): boolean {
    return this.#sent > this.#answered || this.#isUnsynced;
  }

  get isEmpty(): boolean {
    return this.#held.length === 0 && !this.#requests.isBuffering && !this.#responses.isBuffering && !this.#hasEnded;
  }

  /**
   * Whether the connector may send an ErrorResponse now: the client's stream is at a message boundary, and neither side
   * has ended the session.
   */
  get mayInterrupt(): boolean {
    return this.#responses.isAtBorder && !this.#hasEnded && this.#lastResponse !== "E" && this.#lastRequest !== "X";
  }

  toServer(chunk: Buffer): Buffer {
    const check = this.#check;
    if (!check?.isDue) return this.#requests.pass(chunk);
    check.isDue = false;
    return Buffer.concat([WARNING_CHECK, this.#requests.pass(chunk)]);
  }

  toClient(chunk: Buffer): Buffer {
    return this.#responses.pass(chunk);
  }

  close(): void {
    this.#signals.close();
    this.#ids.remove(this.idEntry, this.#isOpen);
  }

  get #readsBinds(): boolean {
    return this.#bindsSettings || this.#signals.hasStatements;
  }

  #onRequest(type: string, frame: Buffer | null): Buffer | undefined {
    if (!this.#isOpen && !this.#check) this.idEntry.cancels.forgetCompleted();
    const result = frame ? this.#read(type, frame) : undefined;
    if (!frame && (type === "Q" || type === "P")) {
      this.#mayHideWarnings = true;
      this.#signals.forget("");
    }
    this.#count(type);
    this.#lastRequest = type;
    return result;
  }

  #read(type: string, frame: Buffer): Buffer | undefined {
    if (type === "B") return this.#bind(frame);
    if (type === "C") {
      if (frame[HEADER_BYTES] === 0x53) this.#signals.forget(readCString(frame, HEADER_BYTES + 1));
      return undefined;
    }
    const text = frame.toString("latin1", HEADER_BYTES);
    const mayCall = NEEDS_INSPECTION.test(text) && this.#inspectSql(text);
    if (type === "Q") return mayCall ? this.#signals.query(frame, this.#sent) : undefined;
    this.#signals.parse(frame, mayCall);
    return undefined;
  }

  /** Records what the SQL text reveals. Returns whether it may call `pg_cancel_backend` or `pg_terminate_backend`. */
  #inspectSql(text: string): boolean {
    this.#mayHideWarnings ||= MAY_HIDE.test(text);
    this.#bindsSettings ||= /set_config\W{1,9}\$\d/i.test(text);
    this.idEntry.hasReadId ||= /pg_backend_pid/i.test(text);
    return /pg_(?:cancel|terminate)_backend/i.test(text);
  }

  #bind(frame: Buffer): Buffer | undefined {
    this.#mayHideWarnings ||= this.#bindsSettings && frame.includes("client_min_messages");
    const before = this.#signals.hasStatements ? this.#signals.bind(frame, this.#sent) : undefined;
    if (!before) return undefined;
    for (const type of ["3", "1"] as const)
      this.#injected.push({ batch: this.#sent, type, nth: ++this.#requested[type] });
    return Buffer.concat([before, frame]);
  }

  #count(type: string): void {
    switch (type) {
      case "Q":
      case "F":
      case "S":
        this.#sent += 1;
        this.#syncsAfterExecute = type === "S" ? this.#syncsAfterExecute + 1 : 0;
        this.#isUnsynced = false;
        this.#requested["1"] = this.#requested["3"] = 0;
        return;
      case "c":
      case "f":
        // CopyDone or CopyFail: the server ignored every Sync that was sent during COPY FROM STDIN.
        this.#isUnsynced ||= this.#syncsAfterExecute > 0;
        this.#sent = Math.max(this.#answered, this.#sent - this.#syncsAfterExecute);
        this.#syncsAfterExecute = 0;
        return;
      case "H":
        if (this.#lastRequest === "E" || this.#lastRequest === "C") this.#flushed = this.#sent;
        return;
      case "d":
      case "X":
        return;
      default:
        if (type === "E") this.#syncsAfterExecute = 0;
        if (type === "P") this.#requested["1"] += 1;
        if (type === "C") this.#requested["3"] += 1;
        this.#isUnsynced = true;
    }
  }

  #readsResponse(type: string): boolean {
    if (type === "Z" || type === "C" || type === "N" || type === "E" || this.#held.length > 0) return true;
    return this.#injected.length > 0 && (type === "1" || type === "3");
  }

  #onResponse(type: string, frame: Buffer | null, next: number | undefined): Buffer | undefined {
    if (type === "N" && frame?.includes(CANCELLED_WAIT)) return this.#end();
    if (this.#check) return this.#onCheckResponse(this.#check, type, frame);
    this.#lastResponse = type;
    if ((type === "1" || type === "3") && this.#isInjected(type) && frame) return NOTHING;
    if (!frame) return this.#held.length > 0 ? this.#cannotHold(NOTHING) : undefined;
    if (type === "Z") return this.#onReadyForQuery(frame);
    const { cancels } = this.idEntry;
    if (type === "E" && (!cancels.isEmpty || this.#signals.isInFlight)) this.#onError(frame);
    if (!cancels.isEmpty) return this.#afterCancel(type, frame);
    // In the extended protocol, CommandComplete comes before the implicit commit, and some drivers treat it as the
    // final result. Hold it until the next message shows whether the warning follows.
    if (type === "C" && (next === undefined || next === NOTICE) && this.#isMoreDue) {
      const before = this.#held.take();
      this.#held.push(frame);
      return before;
    }
    return this.#release(frame);
  }

  /**
   * Whether a response can safely be held back: the server will send more without further input, and the client has not
   * asked for an early response with Flush.
   */
  get #isMoreDue(): boolean {
    return this.#sent > this.#answered && this.#flushed < this.#answered;
  }

  #isInjected(type: "1" | "3"): boolean {
    const nth = ++this.#confirmed[type];
    const [first] = this.#injected;
    if (first?.batch !== this.#answered || first.type !== type || first.nth !== nth) return false;
    this.#injected.shift();
    return true;
  }

  #onError(frame: Buffer): void {
    this.#batch.error = parseErrorResponse(frame.subarray(HEADER_BYTES)).sqlState;
    if (this.#batch.error === QUERY_CANCELED) this.idEntry.cancels.consumeOne();
  }

  /** Holds back everything from the first CommandComplete on, until ReadyForQuery shows what the cancel has done. */
  #afterCancel(type: string, frame: Buffer): Buffer | undefined {
    if (type === "C") {
      const tag = readCString(frame, HEADER_BYTES);
      const isProcedure = this.#status === "I" && (tag === "CALL" || tag === "DO");
      this.#batch.hasCommitted ||= isProcedure || /^(?:COMMIT|PREPARE TRANSACTION|ROLLBACK PREPARED)/.test(tag);
      this.#batch.isRolledBack = tag === "ROLLBACK";
    } else if (this.#held.length === 0) return undefined;
    const isCopyIn = type === "G" || type === "W";
    if (isCopyIn || !this.#isMoreDue || this.#held.length > MAX_HELD_BYTES) return this.#cannotHold(frame);
    this.#held.push(frame);
    return NOTHING;
  }

  #cannotHold(frame: Buffer): Buffer | undefined {
    return this.#batch.hasCommitted && this.idEntry.cancels.isTargeted ? this.#end() : this.#release(frame);
  }

  #onReadyForQuery(frame: Buffer): Buffer | undefined {
    const { cancels } = this.idEntry;
    const { hasCommitted, isRolledBack, error } = this.#batch;
    if (this.#signals.isInFlight) this.#signals.answered(this.#answered, error === INSUFFICIENT_PRIVILEGE);
    this.#answered += 1;
    this.#confirmed["1"] = this.#confirmed["3"] = 0;
    while ((this.#injected[0]?.batch ?? Infinity) < this.#answered) this.#injected.shift();
    this.#status = String.fromCodePoint(frame[HEADER_BYTES] ?? 0);
    if (hasCommitted || isRolledBack || error) this.#batch = { hasCommitted: false, isRolledBack: false, error: "" };
    const mayHaveCommitted = hasCommitted || (this.#status === "I" && !error && !isRolledBack);
    if (cancels.isEmpty || !mayHaveCommitted) return this.#release(frame);
    if (!this.#canCheck) return cancels.isTargeted ? this.#end() : this.#release(frame);
    this.#held.push(frame);
    return this.#startCheck(1);
  }

  get #canCheck(): boolean {
    return this.#status === "I" && !this.#isOpen && this.#requests.isAtBorder && this.#lastRequest !== "X";
  }

  #startCheck(count: number): Buffer {
    this.#check = { count, isDue: true, result: "" };
    queueMicrotask(this.#ends.wakeClient);
    return NOTHING;
  }

  #onCheckResponse(check: { count: number; result: string }, type: string, frame: Buffer | null): Buffer | undefined {
    if (!frame || this.#held.length > 2 * MAX_HELD_BYTES) return this.#end();
    if (type === "A" || type === "S") this.#held.push(frame);
    if (type === "D") check.result = frame.toString("latin1", VALUE_OFFSET);
    if (type === "E") check.result = "";
    if (type !== "Z") return NOTHING;
    const { result, count } = check;
    if (result === "" && count < MAX_CHECKS && this.#canCheck) return this.#startCheck(count + 1);
    const { cancels } = this.idEntry;
    const isSent = cancels.isTargeted
      ? result === "sent" && !this.#mayHideWarnings
      : result === "sent" || result === "unsure";
    if (result !== "none" && !isSent) return this.#end();
    this.#check = null;
    cancels.forgetUntargeted();
    return this.#held.take();
  }

  #release(frame: Buffer): Buffer | undefined {
    return this.#held.length === 0 ? undefined : Buffer.concat([this.#held.take(), frame]);
  }

  #end(): Buffer {
    this.#hasEnded = true;
    this.#check = null;
    this.#held.take();
    this.#requests.stop();
    this.#responses.stop();
    // Close the connection only after the error has been forwarded.
    queueMicrotask(() => this.#ends.refuse(NOTHING));
    const refusal = {
      message: "terminating connection: a cancel may have ended the commit's wait for a replica",
      hint: UNKNOWN_OUTCOME,
    };
    return encodeRefusal(refusal, RESOLUTION_UNKNOWN);
  }
}
