/**
 * Handles `KILL` on MariaDB and MySQL. It translates the connection ids in a session's own `KILL` statements, and keeps
 * another session's `KILL` from turning an unreplicated commit into a success.
 *
 * On MariaDB, `KILL QUERY` ends a commit's semi-synchronous wait, and the client gets an ordinary OK packet. So while
 * semi-synchronous replication is on, no success that may be a commit is forwarded after a `KILL QUERY` for the
 * session. On MySQL the commit keeps waiting. Spec: COMMIT-1, SIGNAL-1
 */
import { NOTHING } from "../../bytes.ts";
import {
  errorPacket,
  type Head,
  HEADER_BYTES,
  packetOf,
  PacketRelay,
  type Verdict,
} from "../../protocol/mysql-packets.ts";
import type { SessionEnds } from "../../protocol/wire-protocol.ts";
import { CANCELLED_COMMIT, type Landing, landLater, UNKNOWN_OUTCOME } from "../cancels.ts";
import { ambiguous, type Seat, type SessionIds } from "../session-ids.ts";
import { Answer, ANSWER_HEAD_BYTES, type Part, STATUS } from "./answer.ts";
import { type Kill, killsIn, type Kind, kindOf } from "./kill-texts.ts";
import { COM, type Dialect, intAt, lengthAt, queryOf } from "./packets.ts";
import { asBytes } from "./questions.ts";

/** Only this much of a statement is inspected. A `KILL` in a longer request is not recognized. */
const MAX_TEXT_BYTES = 4_096;
const OF_INTEREST = /kill|connection_id/i;
/** In MariaDB, this statement id means the most recently prepared statement. */
const LATEST = 0xff_ff_ff_ff;
const TEXT = `${CANCELLED_COMMIT}. ${UNKNOWN_OUTCOME}`;
/** ER_CONNECTION_KILLED, with the SQLSTATE "transaction resolution unknown". */
const ENDED = { code: 1_927, sqlState: "08007", text: `Connection was killed: ${TEXT}` };
const INTERRUPTED = {
  code: 1_317,
  sqlState: "70100",
  text: "Query execution was interrupted. The outcome of what its stored functions have written is unknown",
};
/** ER_NO_SUCH_THREAD and ER_KILL_DENIED_ERROR. */
const REFUSALS = new Set([1_094, 1_095]);
const [FLOAT, DOUBLE] = [4, 5];
/**
 * How many bytes to read for each integer type of the binary protocol. Of a LONGLONG only the low six are read. Other
 * types, except FLOAT and DOUBLE, are read as strings.
 */
const INTEGER_BYTES: Record<number, number> = { 1: 1, 2: 2, 3: 4, 8: 6, 9: 4 };

interface Statement {
  kind: Kind;
  /** The SQL text, if the statement is a `KILL`. */
  kill: string | null;
  /** The type of its parameter. Some clients send it only with the first COM_STMT_EXECUTE. */
  type: number | null;
}

/** A request that contains `KILL`, rewritten for the server. */
interface Plan {
  text: string;
  /** The ids that were replaced. A replacement is valid only if the server has no connection with the original id. */
  replaced: number[];
  /**
   * The connections whose statements the request cancels: by id where that is known, and as conditions on the
   * processlist.
   */
  cancelled: number[];
  conditions: string[];
  isAlone: boolean;
}

export class Kills {
  readonly #ids: SessionIds;
  readonly #seat: Seat;
  readonly #dialect: Dialect;
  readonly #ends: SessionEnds;
  readonly #statements = new Map<number, Statement>();
  #latest: Statement | null = null;
  /** The SQL text or the prepared statement of the open request. It is null if the request cannot commit anything. */
  #running: string | Statement | null = null;
  #results = 0;
  #landings: Landing[] = [];
  /**
   * The processlist lookup that runs while the client's `KILL` is held. `due` is its packet until that is sent. `found`
   * holds the ids that the server returned, or null after an error.
   */
  #question: { plan: Plan; due: Buffer | null; relay: PacketRelay; isOver: boolean; found: number[] | null } | null =
    null;
  /** Whether the other connector processes of this host have been told about the cancels of the held request. */
  #announcement: "none" | "pending" | "done" | "failed" = "none";
  #isClosed = false;
  #selects = 0;
  #isWaiting = false;
  #hasEnded = false;

  constructor(options: { ids: SessionIds; seat: Seat; dialect: Dialect; ends: SessionEnds }) {
    this.#ids = options.ids;
    this.#seat = options.seat;
    this.#dialect = options.dialect;
    this.#ends = options.ends;
    this.#seat.cancels.onLanded = () => {
      if (this.#isWaiting) queueMicrotask(this.#ends.wakeClient);
    };
  }

  /** Whether the client has been sent the error that ends the session. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Whether the server is working on a statement. */
  get isRunning(): boolean {
    return this.#running !== null;
  }

  /** Returns the number of lookups since the last call. The server counts them in the session's Com_select. */
  takeSelects(): number {
    const selects = this.#selects;
    this.#selects = 0;
    return selects;
  }

  /** Appends the connector's processlist lookup, if one is due, to the bytes for the server. */
  toServer(passed: Buffer): Buffer {
    const due = this.#question?.due;
    if (!this.#question || !due) return passed;
    this.#question.due = null;
    return Buffer.concat([passed, due]);
  }

  /** Removes the response to that lookup from the server's bytes. */
  fromServer(chunk: Buffer): Buffer {
    return this.#question ? this.#question.relay.pass(chunk) : chunk;
  }

  /**
   * Decides what to do with a command. Call it only while no other command is open. A returned buffer is a COM_QUERY
   * that replaces the command.
   */
  command({ payload, length }: Head): Buffer | "hold" | "pass" {
    if (this.#hasEnded) return "hold";
    const question = this.#question;
    if (question) return question.isOver ? this.#send(question.plan, question.found) : "hold";
    const { cancels } = this.#seat;
    // Hold the next command while a KILL is in flight, so that a KILL that is too late for one statement cannot hit the
    // next.
    this.#isWaiting = cancels.isUnderWay;
    if (this.#isWaiting) return "hold";
    cancels.settle();
    this.#running = null;
    this.#results = 0;
    const text = this.#killIn(payload, length);
    const plan = text === null ? null : this.#plan(text);
    if (!plan) return "pass";
    if (typeof plan === "string") return this.#refusal(plan);
    return plan.replaced.length + plan.conditions.length > 0 ? this.#ask(plan) : this.#send(plan, []);
  }

  /** Decides what to do with a response packet that `response` has just processed. */
  packet({ payload }: Head, answer: Answer, part: Part): Verdict {
    if (this.#hasEnded) return "drop";
    if (part === "prepared" && this.#latest) this.#statements.set(intAt(payload, 1, 4), this.#latest);
    const hasSucceeded = answer.results > this.#results;
    this.#results = answer.results;
    const verdict = hasSucceeded && !this.#seat.cancels.isEmpty ? this.#afterKill(answer) : "pass";
    if (answer.isOver) this.#running = null;
    if (answer.isOver && this.#landings.length > 0) {
      const hasFailed = answer.results === 0 && REFUSALS.has(answer.error ?? 0);
      for (const land of this.#landings.splice(0)) land(hasFailed);
    }
    return verdict;
  }

  close(): void {
    this.#isClosed = true;
    for (const land of this.#landings.splice(0)) landLater(land);
  }

  #afterKill({ results, status, isOver }: Answer): Verdict {
    const running = this.#running;
    if (running === null) return "pass";
    const first = typeof running === "string" ? kindOf(running) : running.kind;
    const kind = results === 1 || first === "call" ? first : "other";
    const isInTransaction = ((status ?? 0) & STATUS.inTransaction) !== 0;
    if (kind === "rollback" || (kind === "call" && !isOver)) return "pass";
    if ((kind === "read" || kind === "write") && isInTransaction) return "pass";
    this.#hasEnded = kind !== "read" || !isOver;
    // Close the connection only after the error has been forwarded.
    if (this.#hasEnded) queueMicrotask(() => this.#ends.refuse(NOTHING));
    return errorPacket(0, this.#hasEnded ? ENDED : INTERRUPTED).subarray(HEADER_BYTES);
  }

  /** Records what a command runs. Returns its SQL text if that may contain a `KILL`. */
  #killIn(payload: Buffer, length: number): string | null {
    switch (payload[0] ?? -1) {
      case COM.query: {
        const { hasAttributes } = this.#dialect;
        const text = payload.toString("latin1", hasAttributes ? 3 : 1, MAX_TEXT_BYTES);
        this.#running = text;
        return this.#mayKill(text, length) && (!hasAttributes || payload[1] === 0) ? text : null;
      }
      case COM.prepare: {
        const text = payload.toString("latin1", 1, MAX_TEXT_BYTES);
        const found = this.#mayKill(text, length) ? killsIn(text) : null;
        const isKill = found !== null && found.isAlone && found.kills.length > 0;
        this.#latest = { kind: kindOf(text), kill: isKill ? text : null, type: null };
        return null;
      }
      case COM.execute:
      case COM.bulkExecute: {
        const id = intAt(payload, 1, 4);
        const statement = id === LATEST && this.#dialect.isMariadb ? this.#latest : this.#statements.get(id);
        this.#running = statement ?? "";
        const isKill = statement?.kill && payload[0] === COM.execute && length <= MAX_TEXT_BYTES;
        return isKill ? this.#bound(statement, payload) : null;
      }
      case COM.kill:
        return length === 5 ? `KILL ${intAt(payload, 1, 4)}` : null;
      case COM.close:
        this.#statements.delete(intAt(payload, 1, 4));
        return null;
      case COM.resetConnection:
      case COM.changeUser:
        this.#statements.clear();
        return null;
      default:
        return null;
    }
  }

  #mayKill(text: string, length: number): boolean {
    if (!OF_INTEREST.test(text)) return false;
    this.#seat.hasReadId ||= /connection_id/i.test(text);
    return length <= MAX_TEXT_BYTES;
  }

  /**
   * Returns the text of a prepared `KILL` with its parameter filled in. It is then sent as a COM_QUERY, which has the
   * same response.
   */
  #bound(statement: Statement, payload: Buffer): string | null {
    const text = statement.kill ?? "";
    const named = killsIn(text).kills[0]?.named;
    if (named?.id !== "?") return text.includes("?") ? null : text;
    // The offset of new_params_bind_flag. It follows the NULL bitmap and, with query attributes, parameter_count.
    const flagAt = this.#dialect.hasAttributes ? 12 : 11;
    let at = flagAt + 1;
    if (payload[flagAt] === 1) {
      statement.type = intAt(payload, at, 1);
      at += this.#dialect.hasAttributes ? 3 : 2;
    }
    const id = statement.type === null ? 0 : numberAt(payload, at, statement.type);
    return text.slice(0, named.start) + (Number.isSafeInteger(id) && id > 0 ? id : 0) + text.slice(named.end);
  }

  /** Returns null if the text has no `KILL`, and a string with the reason if the request must be refused. */
  #plan(text: string): Plan | string | null {
    const { kills, isAlone } = killsIn(text);
    if (kills.length === 0) return null;
    const plan: Plan = { text, replaced: [], cancelled: [], conditions: [], isAlone };
    for (const kill of kills.toReversed()) {
      const refusal = this.#lead(plan, kill);
      if (refusal !== null) return refusal;
    }
    if (isAlone) this.#running = null;
    return plan;
  }

  #lead(plan: Plan, { isQuery, named, condition }: Kill): string | null {
    const endsWait = isQuery && this.#dialect.isMariadb;
    if (!named || named.id === "?") {
      if (endsWait && condition !== null) plan.conditions.push(condition);
      return null;
    }
    const meaning = this.#ids.resolve(named.id, this.#seat);
    if (meaning.kind === "refused") return meaning.text;
    if (meaning.id !== named.id) plan.replaced.push(named.id);
    plan.text = plan.text.slice(0, named.start) + meaning.id + plan.text.slice(named.end);
    if (endsWait) plan.cancelled.push(meaning.id);
    if (endsWait) plan.conditions.push(`id = ${meaning.id}`);
    return null;
  }

  /**
   * Looks the ids up in the processlist, which has every connection that the account can kill, including those that the
   * connector does not know.
   */
  #ask(plan: Plan): "hold" {
    const wanted = [
      ...plan.replaced.map((id) => `id = ${id}`),
      ...plan.conditions.map((condition) => `@@global.rpl_semi_sync_master_enabled AND ${condition}`),
    ];
    const from = `information_schema.processlist WHERE id <> CONNECTION_ID() AND (${wanted.join(" OR ")})`;
    const request = this.#query(`SELECT ${asBytes("id")} FROM ${from} LIMIT 100000`);
    const answer = new Answer(request, this.#dialect);
    const found: number[] = [];
    const relay = new PacketRelay(ANSWER_HEAD_BYTES, ({ payload, length }) => {
      if (question.isOver) return "pass";
      if (answer.take(payload, length) === "row") found.push(Number(payload.toString("latin1", 1)));
      if (answer.error !== null) question.found = null;
      this.#selects += answer.results;
      question.isOver = answer.isOver;
      if (answer.isOver) queueMicrotask(this.#ends.wakeClient);
      return "drop";
    });
    const question = { plan, due: packetOf(0, request), relay, isOver: false, found: found as number[] | null };
    this.#question = question;
    return "hold";
  }

  #send(plan: Plan, found: number[] | null): Buffer | "hold" {
    const cancelled = found ?? plan.cancelled;
    const taken = plan.replaced.find((id) => found?.includes(id) ?? true);
    if (taken === undefined && cancelled.length > 0 && this.#announcement === "none") this.#announce(cancelled);
    const announcement = this.#announcement;
    if (announcement === "pending") return "hold";
    [this.#question, this.#announcement] = [null, "none"];
    if (taken !== undefined) return this.#refusal(ambiguous(taken));
    if (announcement === "failed") return this.#refusal("the connector cannot reach its other process: try again");
    this.#landings = this.#landings.concat(cancelled.map((id) => this.#ids.cancel(id, this.#seat)));
    // The request's other statements may take long, and the target sessions are held until the cancel completes.
    if (!plan.isAlone) for (const land of this.#landings) landLater(land);
    return this.#query(plan.text);
  }

  /**
   * The target session may belong to another connector process, which must know of the cancel before the server
   * responds to that session. Spec: PROC-4
   */
  #announce(ids: number[]): void {
    const member = this.#seat.at?.member ?? "";
    const announced = this.#ids.announceCancel(ids.map((id) => ({ member, id })));
    if (!announced) return;
    this.#announcement = "pending";
    const proceed = (land?: Landing): void => {
      if (this.#isClosed) return land?.(true);
      this.#announcement = land ? "done" : "failed";
      if (land) this.#landings.push(land);
      this.#ends.wakeClient();
    };
    announced.then(proceed, () => proceed());
  }

  /** Builds a SIGNAL statement, so that the server itself responds with the error. */
  #refusal(text: string): Buffer {
    this.#running = null;
    return this.#query(`SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = '${text}'`);
  }

  #query(text: string): Buffer {
    return queryOf(this.#dialect, Buffer.from(text, "latin1"));
  }
}

/** Reads a parameter value of the binary protocol as a number. */
function numberAt(payload: Buffer, at: number, type: number): number {
  if (type === DOUBLE) return at + 8 <= payload.length ? payload.readDoubleLE(at) : 0;
  if (type === FLOAT) return at + 4 <= payload.length ? payload.readFloatLE(at) : 0;
  const size = INTEGER_BYTES[type];
  if (size !== undefined) return intAt(payload, at, size);
  const { value, end } = lengthAt(payload, at);
  return Number(payload.toString("latin1", end, end + value));
}
