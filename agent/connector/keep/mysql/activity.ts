/**
 * Follows a session of MariaDB or MySQL: whether it is idle, and the little of its state that the server cannot be asked for. A command
 * waits until the one before is answered, so each answer has one request.
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { type Head, PacketRelay, type Verdict } from "../../protocol/mysql-packets.ts";
import { Answer, ANSWER_HEAD_BYTES, STATUS } from "./answer.ts";
import { withoutProof } from "./handshake.ts";
import { COM, type Dialect, intAt } from "./packets.ts";
import { type Preparation, Statements } from "./statements.ts";
import { type Effects, effectsOf } from "./texts.ts";

/** Of a longer request only so much is read. Spec: KEEP-5 */
const REQUEST_HEAD_BYTES = 1_048_576;
const MAX_REMEMBERED_TEXT = 1_024;
const KILL = /^(\s{0,64}kill\s{1,64}(?:(?:query|connection)\s{1,64})?)(\d{1,10})[\s;]{0,64}$/i;

export interface ActivityOptions {
  dialect: Dialect;
  /** The server's present id of the connection that a client knows by this one. */
  connectionId: (shown: number) => number;
  wakeClient: () => void;
}

/** Spec: KEEP-2 */
export class Activity {
  readonly statements: Statements;
  /** The latest COM_SET_OPTION. */
  option: Buffer | null = null;
  /** How many tables that are not temporary it has made on this server. */
  tablesCreated = 0;
  readonly #options: ActivityOptions;
  readonly #up = new PacketRelay(REQUEST_HEAD_BYTES, (head) => this.#fromClient(head));
  readonly #down = new PacketRelay(ANSWER_HEAD_BYTES, (head) => this.#fromServer(head));
  #open: { answer: Answer; ended: (answer: Answer) => void; preparation?: Preparation } | null = null;
  #staysFor: CutReason | null = null;
  #hasFlushed = false;
  #hasMoved = false;
  #isReplica = false;
  #isSendingFile = false;
  #isInTransaction = false;
  #awaitsTransaction = false;
  #awaitsFoundRows = false;
  /** Counts the changes of the database and of the settings under which a text is parsed. */
  #context = 0;
  /** The requests that made the latest changes. Pools repeat them, which changes nothing. */
  #changes: { database?: string; parsing?: string } = {};

  constructor(options: ActivityOptions) {
    this.#options = options;
    this.statements = new Statements(options.dialect);
  }

  get isIdle(): boolean {
    const isMidway = this.#isInTransaction || this.#awaitsTransaction || this.#awaitsFoundRows || this.#isSendingFile;
    return !isMidway && !this.#open && !this.#isReplica && this.#up.isAtBorder && this.#down.isAtBorder;
  }

  get isHolding(): boolean {
    return this.#up.isHolding;
  }

  /** Why the session cannot move, as far as its traffic shows. Spec: KEEP-3 */
  get obstacle(): CutReason | null {
    return this.#staysFor ?? (this.#hasFlushed ? "locks" : this.statements.obstacle(this.#context));
  }

  toServer(chunk: Buffer): Buffer {
    return this.#up.pass(chunk);
  }

  toClient(chunk: Buffer): Buffer {
    const passed = this.#down.pass(chunk);
    // Not before these bytes are on their way: the session could seem idle without them.
    if (this.#up.isHolding && (!this.#open || this.#isSendingFile)) queueMicrotask(this.#options.wakeClient);
    return passed;
  }

  moved(): void {
    this.#hasMoved = true;
    this.tablesCreated = 0;
  }

  #fromServer({ payload, length }: Head): Verdict {
    const open = this.#open;
    if (!open) {
      this.#staysFor ??= "not-supported";
      return "pass";
    }
    const { answer, preparation } = open;
    const part = answer.take(payload, length);
    if (part === "file") this.#isSendingFile = true;
    if (part === "prepared" && preparation) this.statements.add(preparation, payload);
    if (!answer.isOver) return "pass";
    this.#open = null;
    if (answer.status !== null) this.#isInTransaction = (answer.status & STATUS.inTransaction) !== 0;
    if (this.#isInTransaction) this.#awaitsTransaction = false;
    open.ended(answer);
    return "pass";
  }

  #fromClient(head: Head): Verdict {
    if (this.#isSendingFile) {
      this.#isSendingFile = head.length > 0;
      return "pass";
    }
    if (this.#isReplica) return "pass";
    if (head.sequence === 0) return this.#open ? "hold" : this.#command(head);
    // Only a change of user has further packets.
    this.#staysFor ??= "not-supported";
    return "pass";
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
        this.#change("database", payload.toString("latin1"));
        return this.#expect(payload);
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
      case COM.kill:
        if (payload.length >= 5) payload.writeUInt32LE(this.#options.connectionId(intAt(payload, 1, 4)), 1);
        return this.#expect(payload);
      case COM.binlogDump:
      case COM.binlogDumpGtid:
        this.#isReplica = true;
        return "pass";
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
    const { dialect, connectionId } = this.#options;
    // The number of attributes, and of their sets.
    const start = dialect.hasAttributes ? 3 : 1;
    const text = payload.toString("latin1", start);
    const effects = effectsOf(text, !dialect.hasAttributes || payload[1] === 0);
    const isWhole = length === payload.length;
    this.#begin(effects, text);
    this.#expect(payload, (answer) => {
      this.#end(effects, answer);
      // The statements that were not read may have done anything.
      if (!isWhole && answer.results > 1) this.#staysFor ??= "too-large";
    });
    const [, words, id] = KILL.exec(text) ?? [];
    if (words === undefined) return "pass";
    return Buffer.concat([payload.subarray(0, start), Buffer.from(words + connectionId(Number(id)), "latin1")]);
  }

  #prepare({ payload, length }: Head): Verdict {
    const request = length === payload.length ? Buffer.from(payload) : null;
    const preparation = { request, effects: effectsOf(payload.toString("latin1", 1), true), context: this.#context };
    this.statements.preparing();
    this.#open = { answer: new Answer(payload, this.#options.dialect), ended: () => {}, preparation };
    return "pass";
  }

  #execute(head: Head): Verdict {
    const statement = this.statements.address(head.payload);
    if (!statement) return this.#expect(head.payload);
    statement.hasLongData = false;
    this.#begin(statement.effects, null);
    this.#expect(head.payload, (answer) => {
      statement.hasCursor = answer.hasOpenedCursor;
      this.#end(statement.effects, answer);
    });
    return this.statements.typed(statement, head);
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

  #begin(effects: Effects, text: string | null): void {
    if (effects.uses) this.#change("database", text);
    if (effects.changesParsing) this.#change("parsing", text);
    this.#hasFlushed ||= effects.flushes;
    this.#awaitsFoundRows = effects.countsRows;
  }

  #end(effects: Effects, { error, results }: Answer): void {
    // A change that has failed may succeed when it is repeated.
    if (error !== null && (effects.uses || effects.changesParsing)) this.#changes = {};
    if (results === 0) return;
    if (effects.createsTable) this.tablesCreated += 1;
    if (effects.endsTransaction) this.#awaitsTransaction = false;
    if (effects.setsNextTransaction && !this.#isInTransaction) this.#awaitsTransaction = true;
  }

  #change(what: "database" | "parsing", text: string | null): void {
    if (text !== this.#changes[what]) this.#context += 1;
    // A user variable may have another value next time.
    if (text === null || text.length > MAX_REMEMBERED_TEXT || /(?<!@)@(?!@)/.test(text)) delete this.#changes[what];
    else this.#changes[what] = text;
  }

  #reset(): void {
    this.statements.clear();
    this.tablesCreated = 0;
    this.#changes = {};
    [this.#hasFlushed, this.#awaitsTransaction, this.#awaitsFoundRows] = [false, false, false];
  }
}
