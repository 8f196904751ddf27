/**
 * Tracks the traffic of a MariaDB or MySQL session: whether it is idle, and the few parts of its state that cannot be
 * queried from the server. Each command is held until the previous one is answered, so every response belongs to
 * exactly one request.
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { type Head, PacketRelay, type Verdict } from "../../protocol/mysql-packets.ts";
import { Answer, ANSWER_HEAD_BYTES, STATUS } from "./answer.ts";
import { withoutProof } from "./handshake.ts";
import type { Kills } from "./kills.ts";
import { COM, type Dialect } from "./packets.ts";
import { type Preparation, Statements } from "./statements.ts";
import { effectsOf } from "./texts.ts";
import { Trail } from "./trail.ts";
import type { Request } from "./losses.ts";

/** Only this much of a longer request is inspected. Spec: KEEP-5 */
const REQUEST_HEAD_BYTES = 1_048_576;

export interface ActivityOptions {
  dialect: Dialect;
  kills: Kills;
  wakeClient: () => void;
  /** Ends the session, and tells the client why. */
  cut: (why: string) => void;
}

/** Spec: KEEP-2 */
export class Activity {
  readonly statements: Statements;
  /** The payload of the latest successful COM_SET_OPTION, which is sent again after a move. */
  option: Buffer | null = null;
  readonly trail: Trail;
  /** The latest statement ended with an ERR packet. That has no status flags, so a transaction may be open. */
  hasFailed = false;
  readonly #options: ActivityOptions;
  readonly #up = new PacketRelay(REQUEST_HEAD_BYTES, (head) => this.#fromClient(head));
  readonly #down = new PacketRelay(ANSWER_HEAD_BYTES, (head) => this.#fromServer(head));
  #open: { answer: Answer; ended: (answer: Answer) => void; preparation?: Preparation } | null = null;
  #staysFor: CutReason | null = null;
  #isCut = false;
  #hasMoved = false;
  #isReplica = false;
  #wasInterrupted = false;
  #isSendingFile = false;
  #isInTransaction = false;
  #awaitsTransaction = false;
  #awaitsFoundRows = false;

  constructor(options: ActivityOptions) {
    this.#options = options;
    this.statements = new Statements(options.dialect);
    this.trail = new Trail(options.dialect.isMariadb);
  }

  get isIdle(): boolean {
    const isMidway = this.#isInTransaction || this.#awaitsTransaction || this.#awaitsFoundRows || this.#isSendingFile;
    return (
      !isMidway &&
      !this.#options.kills.hasEnded &&
      !this.#isCut &&
      !this.#open &&
      !this.#isReplica &&
      this.#up.isAtBorder &&
      this.#down.isAtBorder
    );
  }

  /**
   * Whether the connector may send the client an error: no request is open, and the session has not already been ended
   * with one.
   */
  get mayInterrupt(): boolean {
    const isOver = this.#wasInterrupted || this.#options.kills.hasEnded;
    return !isOver && !this.#open && !this.#isReplica && this.#down.isAtBorder;
  }

  get isHolding(): boolean {
    return this.#up.isHolding;
  }

  /** Why the session cannot move, as far as its traffic shows. Spec: KEEP-3 */
  get obstacle(): CutReason | null {
    return this.#staysFor ?? this.trail.obstacle ?? this.statements.obstacle(this.trail.context);
  }

  toServer(chunk: Buffer): Buffer {
    const passed = this.#options.kills.toServer(this.#up.pass(chunk));
    this.trail.tally.bytes += passed.length;
    return passed;
  }

  toClient(chunk: Buffer): Buffer {
    const passed = this.#down.pass(this.#options.kills.fromServer(chunk));
    // Wake the client only after these bytes have been forwarded. Otherwise the session could look idle too early.
    if (this.#up.isHolding && (!this.#open || this.#isSendingFile)) queueMicrotask(this.#options.wakeClient);
    return passed;
  }

  moved(): void {
    [this.#hasMoved, this.hasFailed] = [true, false];
  }

  #fromServer(head: Head): Verdict {
    const { payload, length } = head;
    const { kills } = this.#options;
    if (kills.hasEnded) return "drop";
    const open = this.#open;
    if (!open) {
      this.#wasInterrupted = true;
      this.#staysFor ??= "not-supported";
      return "pass";
    }
    const { answer, preparation } = open;
    const part = answer.take(payload, length);
    if (part === "file") this.#isSendingFile = true;
    if (part === "prepared" && preparation) this.statements.add(preparation, payload);
    const verdict = kills.packet(head, answer, part);
    if (!answer.isOver) return verdict;
    this.#open = null;
    if (answer.status !== null) this.#isInTransaction = (answer.status & STATUS.inTransaction) !== 0;
    if (answer.status !== null || answer.error !== null) this.hasFailed = answer.error !== null;
    if (this.#isInTransaction) this.#awaitsTransaction = false;
    open.ended(answer);
    return verdict;
  }

  #fromClient(head: Head): Verdict {
    if (this.#isCut) return "drop";
    if (this.#isSendingFile) {
      this.#isSendingFile = head.length > 0;
      return "pass";
    }
    if (this.#isReplica) return "pass";
    if (head.sequence === 0) return this.#open ? "hold" : this.#led(head);
    // Only the exchange after COM_CHANGE_USER has client packets with a sequence id other than 0.
    this.#staysFor ??= "not-supported";
    return "pass";
  }

  /** Lets `Kills` hold or rewrite the command before it is tracked. Spec: SIGNAL-1 */
  #led(head: Head): Verdict {
    const payload = this.#options.kills.command(head);
    if (payload === "hold") return payload;
    this.trail.tally.selects += this.#options.kills.takeSelects();
    if (payload === "pass") return this.#command(head);
    const verdict = this.#command({ ...head, payload, length: payload.length });
    return verdict === "pass" ? payload : verdict;
  }

  #command(head: Head): Verdict {
    const { payload } = head;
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
        return this.#aboutStatement(payload);
      case COM.initDb:
        this.trail.change("database", payload.toString("latin1"));
        return this.#expect(payload, ({ error }) => error !== null && this.trail.change("database", null));
      case COM.setOption: {
        const option = Buffer.from(payload.subarray(0, 3));
        return this.#expect(payload, ({ error }) => error === null && (this.option = option));
      }
      case COM.resetConnection:
        return this.#expect(payload, ({ error }) => error === null && this.#reset());
      case COM.changeUser:
        this.#staysFor = "not-supported";
        this.#reset();
        this.#expect(payload);
        return this.#hasMoved && head.length < REQUEST_HEAD_BYTES ? withoutProof(payload) : "pass";
      case COM.binlogDump:
      case COM.binlogDumpGtid:
        this.#isReplica = true;
        return "pass";
      case COM.kill:
      case COM.quit:
      case COM.ping:
      case COM.statistics:
      case COM.fieldList:
        return this.#expect(payload);
      default:
        this.#staysFor = "not-supported";
        return this.#expect(payload);
    }
  }

  #expect(request: Buffer, ended: (answer: Answer) => void = () => {}): "pass" {
    this.#open = { answer: new Answer(request, this.#options.dialect), ended };
    return "pass";
  }

  #query({ payload, length }: Head): Verdict {
    const { dialect } = this.#options;
    // With CLIENT_QUERY_ATTRIBUTES, parameter_count and parameter_set_count come before the SQL text.
    const start = dialect.hasAttributes ? 3 : 1;
    const text = payload.toString("latin1", start);
    const isAligned = !dialect.hasAttributes || payload[1] === 0;
    const isWhole = length === payload.length;
    const [effects, counted] = [effectsOf(text, isAligned), isAligned ? this.trail.tally.countedAs(text) : null];
    const request = { effects, counted, text, isWhole: isWhole && isAligned, isPrepared: false };
    if (!this.#begin(request)) return "drop";
    this.#expect(payload, (answer) => {
      this.#end(request, answer);
      // The statements beyond the inspected part may have changed any state.
      if (!isWhole && answer.results > 1) this.#staysFor ??= "too-large";
    });
    return "pass";
  }

  #prepare({ payload, length }: Head): Verdict {
    const request = length === payload.length ? Buffer.from(payload) : null;
    const text = payload.toString("latin1", 1);
    const { tally, context } = this.trail;
    const preparation = { request, effects: effectsOf(text, true), counted: tally.countedAs(text), context };
    this.statements.preparing();
    this.#open = { answer: new Answer(payload, this.#options.dialect), ended: () => {}, preparation };
    return "pass";
  }

  #execute(head: Head): Verdict {
    const statement = this.statements.address(head.payload);
    if (!statement) return this.#expect(head.payload);
    const { effects, counted, request: prepared } = statement;
    const text = this.trail.losses.isEmpty ? "" : (prepared?.toString("latin1", 1) ?? "");
    const request = { effects, counted, text, isWhole: prepared !== null, isPrepared: true };
    // MySQL may prepare the statement again at its first execution on this server, and would then use other settings
    // than the previous server did.
    const isLate = statement.types !== null && !statement.serverHasTypes && statement.context !== this.trail.context;
    const verdict = this.statements.typed(statement, head);
    const isInDoubt = statement.history !== null && (isLate || statement.history.mayDiffer);
    if (!this.#begin(request, isInDoubt ? "the types of earlier parameters" : null)) return "drop";
    this.#expect(head.payload, (answer) => {
      statement.hasCursor = answer.hasOpenedCursor;
      // After an error, the server may reuse the data from COM_STMT_SEND_LONG_DATA, or refuse every execution until
      // COM_STMT_RESET.
      if (answer.error === null) statement.hasLongData = false;
      this.#end(request, answer);
    });
    return verdict;
  }

  #aboutStatement(payload: Buffer): Verdict {
    const [command] = payload;
    const statement = this.statements.address(payload);
    if (statement && command === COM.longData) statement.hasLongData = true;
    if (command === COM.longData || command === COM.close) return "pass";
    return this.#expect(payload, ({ status, error }) => {
      if (!statement || error !== null) return;
      if (command === COM.resetStatement) [statement.hasLongData, statement.hasCursor] = [false, false];
      else if (((status ?? 0) & STATUS.lastRowSent) !== 0) statement.hasCursor = false;
    });
  }

  /** Cuts the session and returns false if the request may read state that was lost in a move. Spec: KEEP-3 */
  #begin(request: Request, missed: string | null = null): boolean {
    const lost = missed ?? this.trail.losses.readBy(request, this.trail.variables);
    if (lost !== null) {
      this.#isCut = true;
      this.#options.cut(`the statement may depend on ${lost}, which the connector could not keep in a switch`);
      return false;
    }
    this.trail.begin(request);
    this.#awaitsFoundRows = request.effects.countsRows;
    return true;
  }

  #end(request: Request, answer: Answer): void {
    const { endsTransaction, setsNextTransaction } = request.effects;
    this.trail.end(request, answer);
    if (answer.results === 0) return;
    if (endsTransaction) this.#awaitsTransaction = false;
    if (setsNextTransaction && !this.#isInTransaction) this.#awaitsTransaction = true;
  }

  #reset(): void {
    this.statements.clear();
    this.trail.reset();
    [this.#awaitsTransaction, this.#awaitsFoundRows] = [false, false];
  }
}
