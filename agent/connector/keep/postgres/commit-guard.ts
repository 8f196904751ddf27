/**
 * The filter closest to a PostgreSQL client. It makes sure that a cancelled commit is never reported as a success.
 *
 * A cancel ends a commit's wait for a synchronous standby. The server then sends a warning and reports success, and
 * this filter ends the session when it sees the warning. With `client_min_messages = error` there is no warning. So if
 * a success arrives after a cancel was forwarded, it is held back while the session is queried to see whether a warning
 * could have been suppressed.
 *
 * A batch is the group of messages that one ReadyForQuery answers. Spec: COMMIT-1
 */
import { ByteQueue, NOTHING } from "../../bytes.ts";
import type { SessionEnds } from "../../protocol/wire-protocol.ts";
import { encodeRefusal } from "../../refusal.ts";
import { CANCELLED_COMMIT, UNKNOWN_OUTCOME } from "../cancels.ts";
import type { Seat, SessionIds } from "../session-ids.ts";
import { errorIn, HEADER_BYTES, int16, int32, message, textAt } from "./messages.ts";
import { MessageRelay } from "./relay.ts";
import { Signals } from "./signals.ts";

const [RESOLUTION_UNKNOWN, QUERY_CANCELED, INSUFFICIENT_PRIVILEGE] = ["08007", "57014", "42501"];
const MAX_HELD_BYTES = 1_048_576;
const NOTICE = 0x4e;
/** The warning's R (routine) field. Unlike the message text, it is never translated. */
const CANCELLED_WAIT = Buffer.from("\0RSyncRepWaitForLSN\0");
const OF_INTEREST = /pg_(?:cancel|terminate)_backend|pg_backend_pid|client_min_messages|set_config\W{1,9}\$\d/i;
/**
 * Matches SQL that may suppress warnings. It is remembered, because a transaction-local setting is gone by the time of
 * the check.
 */
const MAY_HIDE = /client_min_messages(?!\W{1,9}(?:to\W{1,9})?(?:warning|notice|info|log|debug))/i;

const OWN = "interrex_cancelled_commit";
const CLOSE_OWN = message("C", `S${OWN}\0`);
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
const QUESTION = Buffer.concat([
  CLOSE_OWN,
  message("P", `${OWN}\0${WARNINGS_SQL}\0`, int16(0)),
  message("B", `\0${OWN}\0`, int16(0), int16(0), int16(0)),
  message("E", "\0", int32(0)),
  CLOSE_OWN,
  message("S"),
]);
/** The check is retried, because the cancel may still hit it. */
const MAX_QUESTIONS = 3;
/** The offset of the value in a DataRow with one column. */
const VALUE_AT = HEADER_BYTES + 6;

export class CommitGuard {
  readonly seat: Seat;
  readonly #ids: SessionIds;
  readonly #signals: Signals;
  readonly #ends: SessionEnds;
  readonly #up = new MessageRelay({
    reads: (type) => type === "Q" || type === "P" || ((type === "B" || type === "C") && this.#readsBinds),
    judge: (type, whole) => this.#request(type, whole),
  });
  readonly #down = new MessageRelay({
    reads: (type) => this.#readsAnswer(type),
    judge: (type, whole, next) => this.#answer(type, whole, next),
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
  #lastAnswer = "";
  #status = "I";
  /**
   * The Parse and Close messages of the batch being sent, and their responses in the batch being answered. The keys are
   * the types of ParseComplete and CloseComplete.
   */
  #requested = { "1": 0, "3": 0 };
  #confirmed = { "1": 0, "3": 0 };
  /**
   * The responses to the Close and Parse messages that `Signals` has inserted, in order. The client must not get them.
   */
  readonly #unwanted: { batch: number; type: string; nth: number }[] = [];
  #mayHide = false;
  #bindsSettings = false;
  /** The messages that the client may not see yet, starting with a CommandComplete. */
  readonly #held = new ByteQueue();
  /** What the responses of the current batch have shown since a cancel. */
  #batch = { hasCommitted: false, isRolledBack: false, error: "" };
  /** The running check for suppressed warnings. `isDue` is true until it has been sent. */
  #question: { count: number; isDue: boolean; answer: string } | null = null;
  #hasEnded = false;

  constructor(options: { ids: SessionIds; seat: Seat; ends: SessionEnds }) {
    this.seat = options.seat;
    this.#signals = new Signals(options.ids, options.seat);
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
    return this.#held.length === 0 && !this.#up.isKeeping && !this.#down.isKeeping && !this.#hasEnded;
  }

  /**
   * Whether the connector may send an ErrorResponse now: the client's stream is at a message boundary, and neither side
   * has ended the session.
   */
  get mayInterrupt(): boolean {
    return this.#down.isAtBorder && !this.#hasEnded && this.#lastAnswer !== "E" && this.#lastRequest !== "X";
  }

  toServer(chunk: Buffer): Buffer {
    const question = this.#question;
    if (!question?.isDue) return this.#up.pass(chunk);
    question.isDue = false;
    return Buffer.concat([QUESTION, this.#up.pass(chunk)]);
  }

  toClient(chunk: Buffer): Buffer {
    return this.#down.pass(chunk);
  }

  close(): void {
    this.#signals.close();
    this.#ids.remove(this.seat, this.#isOpen);
  }

  get #readsBinds(): boolean {
    return this.#bindsSettings || this.#signals.hasStatements;
  }

  #request(type: string, whole: Buffer | null): Buffer | undefined {
    if (!this.#isOpen && !this.#question) this.seat.cancels.settle();
    const result = whole ? this.#read(type, whole) : undefined;
    if (!whole && (type === "Q" || type === "P")) {
      this.#mayHide = true;
      this.#signals.forget("");
    }
    this.#count(type);
    this.#lastRequest = type;
    return result;
  }

  #read(type: string, whole: Buffer): Buffer | undefined {
    if (type === "B") return this.#bind(whole);
    if (type === "C") {
      if (whole[HEADER_BYTES] === 0x53) this.#signals.forget(textAt(whole, HEADER_BYTES + 1));
      return undefined;
    }
    const text = whole.toString("latin1", HEADER_BYTES);
    const mayCall = OF_INTEREST.test(text) && this.#note(text);
    if (type === "Q") return mayCall ? this.#signals.query(whole, this.#sent) : undefined;
    this.#signals.parse(whole, mayCall);
    return undefined;
  }

  /** Records what the SQL text reveals. Returns whether it may call `pg_cancel_backend` or `pg_terminate_backend`. */
  #note(text: string): boolean {
    this.#mayHide ||= MAY_HIDE.test(text);
    this.#bindsSettings ||= /set_config\W{1,9}\$\d/i.test(text);
    this.seat.hasReadId ||= /pg_backend_pid/i.test(text);
    return /pg_(?:cancel|terminate)_backend/i.test(text);
  }

  #bind(whole: Buffer): Buffer | undefined {
    this.#mayHide ||= this.#bindsSettings && whole.includes("client_min_messages");
    const before = this.#signals.hasStatements ? this.#signals.bind(whole, this.#sent) : undefined;
    if (!before) return undefined;
    for (const type of ["3", "1"] as const)
      this.#unwanted.push({ batch: this.#sent, type, nth: ++this.#requested[type] });
    return Buffer.concat([before, whole]);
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

  #readsAnswer(type: string): boolean {
    if (type === "Z" || type === "C" || type === "N" || type === "E" || this.#held.length > 0) return true;
    return this.#unwanted.length > 0 && (type === "1" || type === "3");
  }

  #answer(type: string, whole: Buffer | null, next: number | undefined): Buffer | undefined {
    if (type === "N" && whole?.includes(CANCELLED_WAIT)) return this.#end();
    if (this.#question) return this.#hear(this.#question, type, whole);
    this.#lastAnswer = type;
    if ((type === "1" || type === "3") && this.#isUnwanted(type) && whole) return NOTHING;
    if (!whole) return this.#held.length > 0 ? this.#cannotHold(NOTHING) : undefined;
    if (type === "Z") return this.#ready(whole);
    const { cancels } = this.seat;
    if (type === "E" && (!cancels.isEmpty || this.#signals.isUnderWay)) this.#failed(whole);
    if (!cancels.isEmpty) return this.#afterCancel(type, whole);
    // In the extended protocol, CommandComplete comes before the implicit commit, and some drivers treat it as the
    // final result. Hold it until the next message shows whether the warning follows.
    if (type === "C" && (next === undefined || next === NOTICE) && this.#isMoreDue) {
      const before = this.#held.take();
      this.#held.push(whole);
      return before;
    }
    return this.#release(whole);
  }

  /** Whether the server will send more without further input, and the client expects nothing before that. */
  get #isMoreDue(): boolean {
    return this.#sent > this.#answered && this.#flushed < this.#answered;
  }

  #isUnwanted(type: "1" | "3"): boolean {
    const nth = ++this.#confirmed[type];
    const [first] = this.#unwanted;
    if (first?.batch !== this.#answered || first.type !== type || first.nth !== nth) return false;
    this.#unwanted.shift();
    return true;
  }

  #failed(whole: Buffer): void {
    this.#batch.error = errorIn(whole.subarray(HEADER_BYTES)).sqlState;
    if (this.#batch.error === QUERY_CANCELED) this.seat.cancels.explain();
  }

  /** Holds back everything from the first CommandComplete on, until ReadyForQuery shows what the cancel has done. */
  #afterCancel(type: string, whole: Buffer): Buffer | undefined {
    if (type === "C") {
      const tag = textAt(whole, HEADER_BYTES);
      const isProcedure = this.#status === "I" && (tag === "CALL" || tag === "DO");
      this.#batch.hasCommitted ||= isProcedure || /^(?:COMMIT|PREPARE TRANSACTION|ROLLBACK PREPARED)/.test(tag);
      this.#batch.isRolledBack = tag === "ROLLBACK";
    } else if (this.#held.length === 0) return undefined;
    const isCopyIn = type === "G" || type === "W";
    if (isCopyIn || !this.#isMoreDue || this.#held.length > MAX_HELD_BYTES) return this.#cannotHold(whole);
    this.#held.push(whole);
    return NOTHING;
  }

  #cannotHold(whole: Buffer): Buffer | undefined {
    return this.#batch.hasCommitted && this.seat.cancels.isAimed ? this.#end() : this.#release(whole);
  }

  #ready(whole: Buffer): Buffer | undefined {
    const { cancels } = this.seat;
    const { hasCommitted, isRolledBack, error } = this.#batch;
    if (this.#signals.isUnderWay) this.#signals.answered(this.#answered, error === INSUFFICIENT_PRIVILEGE);
    this.#answered += 1;
    this.#confirmed["1"] = this.#confirmed["3"] = 0;
    while ((this.#unwanted[0]?.batch ?? Infinity) < this.#answered) this.#unwanted.shift();
    this.#status = String.fromCodePoint(whole[HEADER_BYTES] ?? 0);
    if (hasCommitted || isRolledBack || error) this.#batch = { hasCommitted: false, isRolledBack: false, error: "" };
    const mayHaveCommitted = hasCommitted || (this.#status === "I" && !error && !isRolledBack);
    if (cancels.isEmpty || !mayHaveCommitted) return this.#release(whole);
    if (!this.#canAsk) return cancels.isAimed ? this.#end() : this.#release(whole);
    this.#held.push(whole);
    return this.#ask(1);
  }

  get #canAsk(): boolean {
    return this.#status === "I" && !this.#isOpen && this.#up.isAtBorder && this.#lastRequest !== "X";
  }

  #ask(count: number): Buffer {
    this.#question = { count, isDue: true, answer: "" };
    queueMicrotask(this.#ends.wakeClient);
    return NOTHING;
  }

  #hear(question: { count: number; answer: string }, type: string, whole: Buffer | null): Buffer | undefined {
    if (!whole || this.#held.length > 2 * MAX_HELD_BYTES) return this.#end();
    if (type === "A" || type === "S") this.#held.push(whole);
    if (type === "D") question.answer = whole.toString("latin1", VALUE_AT);
    if (type === "E") question.answer = "";
    if (type !== "Z") return NOTHING;
    const { answer, count } = question;
    if (answer === "" && count < MAX_QUESTIONS && this.#canAsk) return this.#ask(count + 1);
    const { cancels } = this.seat;
    const isSent = cancels.isAimed ? answer === "sent" && !this.#mayHide : answer === "sent" || answer === "unsure";
    if (answer !== "none" && !isSent) return this.#end();
    this.#question = null;
    cancels.forgetUnaimed();
    return this.#held.take();
  }

  #release(whole: Buffer): Buffer | undefined {
    return this.#held.length === 0 ? undefined : Buffer.concat([this.#held.take(), whole]);
  }

  #end(): Buffer {
    this.#hasEnded = true;
    this.#question = null;
    this.#held.take();
    this.#up.stop();
    this.#down.stop();
    // Close the connection only after the error has been forwarded.
    queueMicrotask(() => this.#ends.refuse(NOTHING));
    const refusal = { message: `terminating connection: ${CANCELLED_COMMIT}`, hint: UNKNOWN_OUTCOME };
    return encodeRefusal(refusal, RESOLUTION_UNKNOWN);
  }
}
