/**
 * Tracks the traffic of a MariaDB or MySQL session: whether it is idle, and the few parts of its state that cannot be
 * queried from the server. Each command is held until the previous one is answered, so every response belongs to
 * exactly one request.
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { COM, type PacketHead, PacketRelay, type PacketAction } from "../../protocol/mysql-packets.ts";
import type { Keeper } from "../keeper.ts";
import { ResponseTracker, RESPONSE_HEAD_BYTES, STATUS } from "./response-tracker.ts";
import { forceAuthSwitch } from "./handshake.ts";
import type { Kills } from "./kills.ts";
import { type ProtocolDialect } from "./packets.ts";
import { type PrepareRequest, PreparedStatements } from "./statements.ts";
import { findEffects } from "./sql-effects.ts";
import { SessionHistory } from "./session-history.ts";
import type { SqlRequest } from "./losses.ts";

/** Only this much of a longer request is inspected. Spec: KEEP-5 */
const REQUEST_HEAD_BYTES = 1_048_576;

/** What a snapshot is told of the session's later traffic. See `MysqlSnapshot`. */
export interface SnapshotObserver {
  /** The session has sent something that may have changed its state. */
  isStale: boolean;
  /** The session has sent any request. */
  hasRun: boolean;
  /** See `SqlEffects.plainCommand`. */
  recordStatement: (plainCommand: string | null, text: string) => void;
  recordReset: () => void;
}

export interface MysqlActivityOptions {
  dialect: ProtocolDialect;
  kills: Kills;
  wakeClient: () => void;
  /** Ends the session, and tells the client why. */
  cut: (why: string) => void;
}

/**
 * Follows one session's requests and responses, because a switch may move the session only while no request and no
 * transaction is open. Spec: KEEP-2
 */
export class MysqlActivity {
  readonly statements: PreparedStatements;
  /** The payload of the latest successful COM_SET_OPTION, which is sent again after a move. */
  option: Buffer | null = null;
  readonly history: SessionHistory;
  /** The latest statement ended with an ERR packet. That has no status flags, so a transaction may be open. */
  hasFailed = false;
  isAutocommit = true;
  /** The latest snapshot of the session's state, which is told of everything that may change that state. */
  snapshot: SnapshotObserver | null = null;
  readonly #options: MysqlActivityOptions;
  readonly #requests = new PacketRelay(REQUEST_HEAD_BYTES, (head) => this.#fromClient(head));
  readonly #responses = new PacketRelay(RESPONSE_HEAD_BYTES, (head) => this.#fromServer(head));
  #openRequest: {
    response: ResponseTracker;
    onEnd: (response: ResponseTracker) => void;
    preparation?: PrepareRequest;
  } | null = null;
  #stayReason: CutReason | null = null;
  #isCut = false;
  #hasMoved = false;
  #isReplica = false;
  #wasInterrupted = false;
  #isSendingFile = false;
  #isInTransaction = false;
  #awaitsTransaction = false;
  #awaitsFoundRows = false;

  constructor(options: MysqlActivityOptions) {
    this.#options = options;
    this.statements = new PreparedStatements(options.dialect);
    this.history = new SessionHistory(options.dialect.isMariadb);
  }

  get isIdle(): boolean {
    const isMidway = this.#isInTransaction || this.#awaitsTransaction || this.#awaitsFoundRows || this.#isSendingFile;
    return (
      !isMidway &&
      !this.#isCut &&
      !this.#openRequest &&
      !this.#isReplica &&
      this.#requests.isAtPacketBoundary &&
      this.#responses.isAtPacketBoundary
    );
  }

  get isRunning(): boolean {
    return this.#openRequest !== null;
  }

  get transaction(): Keeper["transaction"] {
    if (!this.#isInTransaction) return null;
    return this.#openRequest ? "running" : "idle";
  }

  /**
   * Whether the connector may send the client an error: no request is open, and the session has not already been ended
   * with one.
   */
  get mayInterrupt(): boolean {
    return !this.#wasInterrupted && !this.#openRequest && !this.#isReplica && this.#responses.isAtPacketBoundary;
  }

  get isHolding(): boolean {
    return this.#requests.isHolding;
  }

  /** Why the session cannot move, as far as its traffic shows. Spec: KEEP-3 */
  get blocker(): CutReason | null {
    return this.#stayReason ?? this.history.blocker ?? this.statements.findBlocker(this.history.context);
  }

  toServer(chunk: Buffer): Buffer {
    const passed = this.#options.kills.toServer(this.#requests.pass(chunk));
    this.history.tally.bytes += passed.length;
    return passed;
  }

  toClient(chunk: Buffer): Buffer {
    const passed = this.#responses.pass(this.#options.kills.fromServer(chunk));
    // Release the client's waiting command only after these response bytes have been forwarded. Otherwise the session
    // could look idle too early.
    if (this.#requests.isHolding && (!this.#openRequest || this.#isSendingFile))
      queueMicrotask(this.#options.wakeClient);
    return passed;
  }

  moved(): void {
    [this.#hasMoved, this.hasFailed] = [true, false];
  }

  #fromServer({ payload, length }: PacketHead): PacketAction {
    const open = this.#openRequest;
    if (!open) {
      this.#wasInterrupted = true;
      this.#stayReason ??= "not-supported";
      return "pass";
    }
    const { response, preparation } = open;
    const part = response.feed(payload, length);
    if (part === "file") this.#isSendingFile = true;
    if (part === "prepared" && preparation) this.statements.add(preparation, payload);
    if (part === "prepared") this.#options.kills.recordPrepared(payload);
    if (!response.isOver) return "pass";
    this.#openRequest = null;
    if (response.status !== null) {
      this.#isInTransaction = (response.status & STATUS.inTransaction) !== 0;
      this.isAutocommit = (response.status & STATUS.autocommit) !== 0;
    }
    if (response.status !== null || response.error !== null) this.hasFailed = response.error !== null;
    if (this.#isInTransaction) this.#awaitsTransaction = false;
    open.onEnd(response);
    return "pass";
  }

  #fromClient(head: PacketHead): PacketAction {
    if (this.#isCut) return "drop";
    if (this.#isSendingFile) {
      this.#isSendingFile = head.length > 0;
      return "pass";
    }
    if (this.#isReplica) return "pass";
    if (head.sequence === 0) return this.#openRequest ? "hold" : this.#translateCommand(head);
    // Only the exchange after COM_CHANGE_USER has client packets with a sequence id other than 0.
    this.#stayReason ??= "not-supported";
    return "pass";
  }

  /** Lets `Kills` hold or rewrite the command before it is tracked. Spec: SIGNAL-1 */
  #translateCommand(head: PacketHead): PacketAction {
    const payload = this.#options.kills.command(head);
    if (payload === "hold") return payload;
    this.history.tally.selects += this.#options.kills.takeSelects();
    if (payload === "pass") return this.#command(head);
    const verdict = this.#command({ ...head, payload, length: payload.length });
    return verdict === "pass" ? payload : verdict;
  }

  #command(head: PacketHead): PacketAction {
    const { payload } = head;
    if (this.snapshot) this.snapshot.hasRun = true;
    switch (payload[0] ?? -1) {
      case COM.query:
        return this.#query(head);
      case COM.prepare:
        return this.#prepare(head);
      case COM.execute:
      case COM.bulkExecute:
        return this.#execute(head);
      case COM.longData:
      case COM.close:
      case COM.resetStatement:
      case COM.fetch:
        return this.#statementCommand(payload);
      case COM.initDb:
        this.#outdateSnapshot();
        this.history.change("database", payload.toString("latin1"));
        return this.#expectResponse(payload, ({ error }) => error !== null && this.history.change("database", null));
      case COM.setOption: {
        const option = Buffer.from(payload.subarray(0, 3));
        return this.#expectResponse(payload, ({ error }) => error === null && (this.option = option));
      }
      case COM.resetConnection:
        return this.#expectResponse(payload, ({ error }) => error === null && this.#reset());
      case COM.changeUser:
        this.#stayReason = "not-supported";
        this.#reset();
        this.#expectResponse(payload);
        return this.#hasMoved && head.length < REQUEST_HEAD_BYTES ? forceAuthSwitch(payload) : "pass";
      case COM.binlogDump:
      case COM.binlogDumpGtid:
        this.#isReplica = true;
        return "pass";
      case COM.kill:
      case COM.quit:
      case COM.ping:
      case COM.statistics:
      case COM.fieldList:
        return this.#expectResponse(payload);
      default:
        this.#stayReason = "not-supported";
        return this.#expectResponse(payload);
    }
  }

  #expectResponse(request: Buffer, onEnd: (response: ResponseTracker) => void = () => {}): "pass" {
    this.#openRequest = { response: new ResponseTracker(request, this.#options.dialect), onEnd };
    return "pass";
  }

  #query({ payload, length }: PacketHead): PacketAction {
    const { dialect } = this.#options;
    // With CLIENT_QUERY_ATTRIBUTES, parameter_count and parameter_set_count come before the SQL text.
    const start = dialect.hasAttributes ? 3 : 1;
    const text = payload.toString("latin1", start);
    const isAligned = !dialect.hasAttributes || payload[1] === 0;
    const isWhole = length === payload.length;
    const [effects, counted] = [findEffects(text, isAligned), isAligned ? this.history.tally.countedAs(text) : null];
    const request = { effects, counted, text, isComplete: isWhole && isAligned, isPrepared: false };
    if (!this.#begin(request)) return "drop";
    this.#expectResponse(payload, (response) => {
      this.#end(request, response);
      // The statements beyond the inspected part may have changed any state.
      if (!isWhole && response.results > 1) this.#stayReason ??= "too-large";
    });
    return "pass";
  }

  #prepare({ payload, length }: PacketHead): PacketAction {
    const request = length === payload.length ? Buffer.from(payload) : null;
    const text = payload.toString("latin1", 1);
    const { tally, context } = this.history;
    const preparation = { request, effects: findEffects(text, true), counted: tally.countedAs(text), context };
    // Merely preparing an assignment can change a user variable.
    if (preparation.effects.plainCommand === null) this.#outdateSnapshot();
    this.statements.beginPrepare();
    this.#openRequest = { response: new ResponseTracker(payload, this.#options.dialect), onEnd: () => {}, preparation };
    return "pass";
  }

  #execute(head: PacketHead): PacketAction {
    const statement = this.statements.translateId(head.payload);
    if (!statement) return this.#expectResponse(head.payload);
    const { effects, counted, request: prepared } = statement;
    const text = this.history.needsText ? (prepared?.toString("latin1", 1) ?? "") : "";
    const request = { effects, counted, text, isComplete: prepared !== null, isPrepared: true };
    // Detects a statement that was executed before a move, and runs for the first time since under another database or
    // other settings. MySQL may prepare it again at this execution, and would then use other settings than the previous
    // server did.
    const isLate = statement.types !== null && !statement.serverHasTypes && statement.context !== this.history.context;
    const verdict = this.statements.ensureTypes(statement, head);
    const typesMayDiffer = statement.typeHistory !== null && (isLate || statement.typeHistory.mayDiffer);
    if (!this.#begin(request, typesMayDiffer ? "the types of earlier parameters" : null)) return "drop";
    this.#expectResponse(head.payload, (response) => {
      statement.hasCursor = response.hasOpenedCursor;
      // After an error, the server may reuse the data from COM_STMT_SEND_LONG_DATA, or refuse every execution until
      // COM_STMT_RESET.
      if (response.error === null) statement.hasLongData = false;
      this.#end(request, response);
    });
    return verdict;
  }

  #statementCommand(payload: Buffer): PacketAction {
    const [command] = payload;
    const statement = this.statements.translateId(payload);
    if (statement && command === COM.longData) statement.hasLongData = true;
    if (command === COM.longData || command === COM.close) return "pass";
    return this.#expectResponse(payload, ({ status, error }) => {
      if (!statement || error !== null) return;
      if (command === COM.resetStatement) [statement.hasLongData, statement.hasCursor] = [false, false];
      else if (((status ?? 0) & STATUS.lastRowSent) !== 0) statement.hasCursor = false;
    });
  }

  /** Cuts the session and returns false if the request may read state that was lost in a move. Spec: KEEP-3 */
  #begin(request: SqlRequest, knownLoss: string | null = null): boolean {
    const lost = knownLoss ?? this.history.losses.findReadBy(request, this.history.variables);
    if (lost !== null) {
      this.#isCut = true;
      this.#options.cut(
        `the statement may depend on ${lost}, which the connector could not keep when it moved the session`,
      );
      return false;
    }
    this.history.begin(request);
    this.snapshot?.recordStatement(request.isComplete ? request.effects.plainCommand : null, request.text);
    this.#awaitsFoundRows = request.effects.countsRows;
    return true;
  }

  #end(request: SqlRequest, response: ResponseTracker): void {
    const { endsTransaction, setsNextTransaction } = request.effects;
    this.history.end(request, response);
    if (response.error !== null && request.effects.plainCommand === null) this.#outdateSnapshot();
    if (response.results === 0) return;
    if (endsTransaction) this.#awaitsTransaction = false;
    if (setsNextTransaction && !this.#isInTransaction) this.#awaitsTransaction = true;
  }

  #outdateSnapshot(): void {
    this.history.setsAfterReset = null;
    if (this.snapshot) this.snapshot.isStale = true;
  }

  #reset(): void {
    this.snapshot?.recordReset();
    this.statements.clear();
    this.history.reset();
    [this.#awaitsTransaction, this.#awaitsFoundRows] = [false, false];
  }
}
