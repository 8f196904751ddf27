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
  type PacketHead,
  HEADER_BYTES,
  buildPacket,
  PacketRelay,
  type PacketAction,
} from "../../protocol/mysql-packets.ts";
import type { SessionEnds } from "../../protocol/wire-protocol.ts";
import { CANCELLED_COMMIT, type CancelDone, completeCancelLater, UNKNOWN_OUTCOME } from "../cancels.ts";
import { formatAmbiguousIdError, type SessionIdEntry, type SessionIds } from "../session-ids.ts";
import { ResponseTracker, RESPONSE_HEAD_BYTES, type ResponsePart, STATUS } from "./response-tracker.ts";
import { type Kill, parseKills, type StatementKind, classifyStatement } from "./kill-parser.ts";
import { COM, type ProtocolDialect, readInt, readLengthEncoded, buildComQuery } from "./packets.ts";
import { asBytes } from "./queries.ts";

/** Only this much of a statement is inspected. A `KILL` in a longer request is not recognized. */
const MAX_TEXT_BYTES = 4_096;
const KILL_OR_CONNECTION_ID = /kill|connection_id/i;
/** In MariaDB, this statement id means the most recently prepared statement. */
const LAST_PREPARED_ID = 0xff_ff_ff_ff;
const CANCELLED_COMMIT_TEXT = `${CANCELLED_COMMIT}. ${UNKNOWN_OUTCOME}`;
/** ER_CONNECTION_KILLED, with the SQLSTATE "transaction resolution unknown". */
const CONNECTION_KILLED = { code: 1_927, sqlState: "08007", text: `Connection was killed: ${CANCELLED_COMMIT_TEXT}` };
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

interface KillAwareStatement {
  kind: StatementKind;
  /** The SQL text, if the statement is a `KILL`. */
  kill: string | null;
  /** The type of its parameter. Some clients send it only with the first COM_STMT_EXECUTE. */
  type: number | null;
}

/** A request that contains `KILL`, rewritten for the server. */
interface KillPlan {
  text: string;
  /**
   * The connection ids in the client's text that were replaced by the sessions' current ids. A replacement is valid
   * only if the server has no connection with the original id.
   */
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
  readonly #idEntry: SessionIdEntry;
  readonly #dialect: ProtocolDialect;
  readonly #ends: SessionEnds;
  readonly #statements = new Map<number, KillAwareStatement>();
  #latest: KillAwareStatement | null = null;
  /** The SQL text or the prepared statement of the open request. It is null if the request cannot commit anything. */
  #running: string | KillAwareStatement | null = null;
  #results = 0;
  #pendingCancels: CancelDone[] = [];
  /**
   * The processlist lookup that runs before the client's `KILL` is forwarded. `due` is the lookup's packet until that
   * has been sent. `found` holds the ids that the server returned, or null after an error.
   */
  #lookup: { plan: KillPlan; due: Buffer | null; relay: PacketRelay; isOver: boolean; found: number[] | null } | null =
    null;
  /**
   * Whether the other connector processes of this host have been told which sessions the waiting `KILL` request will
   * cancel.
   */
  #announcement: "none" | "pending" | "done" | "failed" = "none";
  #isClosed = false;
  #selects = 0;
  #isWaiting = false;
  #hasEnded = false;

  constructor(options: { ids: SessionIds; idEntry: SessionIdEntry; dialect: ProtocolDialect; ends: SessionEnds }) {
    this.#ids = options.ids;
    this.#idEntry = options.idEntry;
    this.#dialect = options.dialect;
    this.#ends = options.ends;
    this.#idEntry.cancels.onDone = () => {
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
    const due = this.#lookup?.due;
    if (!this.#lookup || !due) return passed;
    this.#lookup.due = null;
    return Buffer.concat([passed, due]);
  }

  /** Removes the response to that lookup from the server's bytes. */
  fromServer(chunk: Buffer): Buffer {
    return this.#lookup ? this.#lookup.relay.pass(chunk) : chunk;
  }

  /**
   * Decides what to do with a command. Call it only while no other command is open. A returned buffer is a COM_QUERY
   * that replaces the command.
   */
  command({ payload, length }: PacketHead): Buffer | "hold" | "pass" {
    if (this.#hasEnded) return "hold";
    const lookup = this.#lookup;
    if (lookup) return lookup.isOver ? this.#send(lookup.plan, lookup.found) : "hold";
    const { cancels } = this.#idEntry;
    // Hold the next command while a KILL is in flight, so that a KILL that is too late for one statement cannot hit the
    // next.
    this.#isWaiting = cancels.isInFlight;
    if (this.#isWaiting) return "hold";
    cancels.forgetCompleted();
    this.#running = null;
    this.#results = 0;
    const text = this.#inspectCommand(payload, length);
    const plan = text === null ? null : this.#plan(text);
    if (!plan) return "pass";
    if (typeof plan === "string") return this.#buildRefusal(plan);
    return plan.replaced.length + plan.conditions.length > 0 ? this.#startLookup(plan) : this.#send(plan, []);
  }

  /** Decides what to do with a response packet that `response` has just processed. */
  packet({ payload }: PacketHead, response: ResponseTracker, part: ResponsePart): PacketAction {
    if (this.#hasEnded) return "drop";
    if (part === "prepared" && this.#latest) this.#statements.set(readInt(payload, 1, 4), this.#latest);
    const hasSucceeded = response.results > this.#results;
    this.#results = response.results;
    const verdict = hasSucceeded && !this.#idEntry.cancels.isEmpty ? this.#afterKill(response) : "pass";
    if (response.isOver) this.#running = null;
    if (response.isOver && this.#pendingCancels.length > 0) {
      const hasFailed = response.results === 0 && REFUSALS.has(response.error ?? 0);
      for (const done of this.#pendingCancels.splice(0)) done(hasFailed);
    }
    return verdict;
  }

  close(): void {
    this.#isClosed = true;
    for (const done of this.#pendingCancels.splice(0)) completeCancelLater(done);
  }

  #afterKill({ results, status, isOver }: ResponseTracker): PacketAction {
    const running = this.#running;
    if (running === null) return "pass";
    const first = typeof running === "string" ? classifyStatement(running) : running.kind;
    const kind = results === 1 || first === "call" ? first : "other";
    const isInTransaction = ((status ?? 0) & STATUS.inTransaction) !== 0;
    if (kind === "rollback" || (kind === "call" && !isOver)) return "pass";
    if ((kind === "read" || kind === "write") && isInTransaction) return "pass";
    this.#hasEnded = kind !== "read" || !isOver;
    // Close the connection only after the error has been forwarded.
    if (this.#hasEnded) queueMicrotask(() => this.#ends.refuse(NOTHING));
    return errorPacket(0, this.#hasEnded ? CONNECTION_KILLED : INTERRUPTED).subarray(HEADER_BYTES);
  }

  /** Records what a command runs. Returns its SQL text if that may contain a `KILL`. */
  #inspectCommand(payload: Buffer, length: number): string | null {
    switch (payload[0] ?? -1) {
      case COM.query: {
        const { hasAttributes } = this.#dialect;
        const text = payload.toString("latin1", hasAttributes ? 3 : 1, MAX_TEXT_BYTES);
        this.#running = text;
        return this.#mayKill(text, length) && (!hasAttributes || payload[1] === 0) ? text : null;
      }
      case COM.prepare: {
        const text = payload.toString("latin1", 1, MAX_TEXT_BYTES);
        const found = this.#mayKill(text, length) ? parseKills(text) : null;
        const isKill = found !== null && found.isAlone && found.kills.length > 0;
        this.#latest = { kind: classifyStatement(text), kill: isKill ? text : null, type: null };
        return null;
      }
      case COM.execute:
      case COM.bulkExecute: {
        const id = readInt(payload, 1, 4);
        const statement = id === LAST_PREPARED_ID && this.#dialect.isMariadb ? this.#latest : this.#statements.get(id);
        this.#running = statement ?? "";
        const isKill = statement?.kill && payload[0] === COM.execute && length <= MAX_TEXT_BYTES;
        return isKill ? this.#bindKillParameter(statement, payload) : null;
      }
      case COM.kill:
        return length === 5 ? `KILL ${readInt(payload, 1, 4)}` : null;
      case COM.close:
        this.#statements.delete(readInt(payload, 1, 4));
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
    if (!KILL_OR_CONNECTION_ID.test(text)) return false;
    this.#idEntry.hasReadId ||= /connection_id/i.test(text);
    return length <= MAX_TEXT_BYTES;
  }

  /**
   * Returns the text of a prepared `KILL` with its parameter filled in. It is then sent as a COM_QUERY, which has the
   * same response.
   */
  #bindKillParameter(statement: KillAwareStatement, payload: Buffer): string | null {
    const text = statement.kill ?? "";
    const named = parseKills(text).kills[0]?.named;
    if (named?.id !== "?") return text.includes("?") ? null : text;
    // The offset of new_params_bind_flag. It follows the NULL bitmap and, with query attributes, parameter_count.
    const flagAt = this.#dialect.hasAttributes ? 12 : 11;
    let at = flagAt + 1;
    if (payload[flagAt] === 1) {
      statement.type = readInt(payload, at, 1);
      at += this.#dialect.hasAttributes ? 3 : 2;
    }
    const id = statement.type === null ? 0 : readNumberParameter(payload, at, statement.type);
    return text.slice(0, named.start) + (Number.isSafeInteger(id) && id > 0 ? id : 0) + text.slice(named.end);
  }

  /**
   * Rewrites the `KILL` statements in the text for the current server. Returns null if the text has none, and a string
   * with the reason if the request must be refused.
   */
  #plan(text: string): KillPlan | string | null {
    const { kills, isAlone } = parseKills(text);
    if (kills.length === 0) return null;
    const plan: KillPlan = { text, replaced: [], cancelled: [], conditions: [], isAlone };
    for (const kill of kills.toReversed()) {
      const refusal = this.#translateKill(plan, kill);
      if (refusal !== null) return refusal;
    }
    if (isAlone) this.#running = null;
    return plan;
  }

  #translateKill(plan: KillPlan, { isQuery, named, condition }: Kill): string | null {
    const endsWait = isQuery && this.#dialect.isMariadb;
    if (!named || named.id === "?") {
      if (endsWait && condition !== null) plan.conditions.push(condition);
      return null;
    }
    const resolution = this.#ids.resolve(named.id, this.#idEntry);
    if (resolution.kind === "refused") return resolution.text;
    if (resolution.id !== named.id) plan.replaced.push(named.id);
    plan.text = plan.text.slice(0, named.start) + resolution.id + plan.text.slice(named.end);
    if (endsWait) plan.cancelled.push(resolution.id);
    if (endsWait) plan.conditions.push(`id = ${resolution.id}`);
    return null;
  }

  /**
   * Looks the ids up in the processlist, which has every connection that the account can kill, including those that the
   * connector does not know.
   */
  #startLookup(plan: KillPlan): "hold" {
    const wanted = [
      ...plan.replaced.map((id) => `id = ${id}`),
      ...plan.conditions.map((condition) => `@@global.rpl_semi_sync_master_enabled AND ${condition}`),
    ];
    const from = `information_schema.processlist WHERE id <> CONNECTION_ID() AND (${wanted.join(" OR ")})`;
    const request = this.#query(`SELECT ${asBytes("id")} FROM ${from} LIMIT 100000`);
    const response = new ResponseTracker(request, this.#dialect);
    const found: number[] = [];
    const relay = new PacketRelay(RESPONSE_HEAD_BYTES, ({ payload, length }) => {
      if (lookup.isOver) return "pass";
      if (response.feed(payload, length) === "row") found.push(Number(payload.toString("latin1", 1)));
      if (response.error !== null) lookup.found = null;
      this.#selects += response.results;
      lookup.isOver = response.isOver;
      if (response.isOver) queueMicrotask(this.#ends.wakeClient);
      return "drop";
    });
    const lookup = { plan, due: buildPacket(0, request), relay, isOver: false, found: found as number[] | null };
    this.#lookup = lookup;
    return "hold";
  }

  #send(plan: KillPlan, found: number[] | null): Buffer | "hold" {
    const cancelled = found ?? plan.cancelled;
    const taken = plan.replaced.find((id) => found?.includes(id) ?? true);
    if (taken === undefined && cancelled.length > 0 && this.#announcement === "none") this.#announce(cancelled);
    const announcement = this.#announcement;
    if (announcement === "pending") return "hold";
    [this.#lookup, this.#announcement] = [null, "none"];
    if (taken !== undefined) return this.#buildRefusal(formatAmbiguousIdError(taken));
    if (announcement === "failed") return this.#buildRefusal("the connector cannot reach its other process: try again");
    this.#pendingCancels = this.#pendingCancels.concat(cancelled.map((id) => this.#ids.cancel(id, this.#idEntry)));
    // The target sessions cannot send commands until the cancel is marked complete. The request's other statements may
    // take long, so mark it complete after a fixed delay at the latest.
    if (!plan.isAlone) for (const done of this.#pendingCancels) completeCancelLater(done);
    return this.#query(plan.text);
  }

  /**
   * Tells the other connector processes about these cancels. A target session may belong to one of them, which must
   * know of the cancel before the server responds to that session. Spec: PROC-4
   */
  #announce(ids: number[]): void {
    const member = this.#idEntry.at?.member ?? "";
    const announced = this.#ids.announceCancel(ids.map((id) => ({ member, id })));
    if (!announced) return;
    this.#announcement = "pending";
    const proceed = (done?: CancelDone): void => {
      if (this.#isClosed) return done?.(true);
      this.#announcement = done ? "done" : "failed";
      if (done) this.#pendingCancels.push(done);
      this.#ends.wakeClient();
    };
    announced.then(proceed, () => proceed());
  }

  /** Builds a SIGNAL statement, so that the server itself responds with the error. */
  #buildRefusal(text: string): Buffer {
    this.#running = null;
    return this.#query(`SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = '${text}'`);
  }

  #query(text: string): Buffer {
    return buildComQuery(this.#dialect, Buffer.from(text, "latin1"));
  }
}

/** Reads a parameter value of the binary protocol as a number. */
function readNumberParameter(payload: Buffer, at: number, type: number): number {
  if (type === DOUBLE) return at + 8 <= payload.length ? payload.readDoubleLE(at) : 0;
  if (type === FLOAT) return at + 4 <= payload.length ? payload.readFloatLE(at) : 0;
  const size = INTEGER_BYTES[type];
  if (size !== undefined) return readInt(payload, at, size);
  const { value, end } = readLengthEncoded(payload, at);
  return Number(payload.toString("latin1", end, end + value));
}
