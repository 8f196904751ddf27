/** A session's binary prepared statements. The client knows them by ids of the connector's, which outlast a move. Spec: KEEP-1 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { FULL_PAYLOAD, type Head } from "../../protocol/mysql-packets.ts";
import { COM, type Dialect, intAt, lengthAt } from "./packets.ts";
import { ParameterTypes } from "./parameter-types.ts";
import type { Counted } from "./tally.ts";
import type { Effects } from "./texts.ts";

/** The texts and parameter types of all statements of a session together. */
const MAX_BYTES = 8_388_608;
/** MariaDB's id for the statement that was prepared last. */
const LATEST = 0xff_ff_ff_ff;
/** No server gives a statement this id. */
const UNKNOWN = 0;
const HAS_PARAMETER_COUNT = 0x08;
const BULK_HAS_TYPES = 0x80;

export interface Statement {
  /** The COM_STMT_PREPARE; null if it is too long to keep. */
  request: Buffer | null;
  effects: Effects;
  counted: Counted;
  /** Stands for the database and the settings under which it was parsed. */
  context: number;
  serverId: number;
  parameters: number;
  /** Some clients send them only with the first execution. */
  types: { count: number; bytes: Buffer } | null;
  serverHasTypes: boolean;
  /** Null on MariaDB, which derives none. */
  history: ParameterTypes | null;
  hasLongData: boolean;
  hasCursor: boolean;
}

export type Preparation = Pick<Statement, "request" | "effects" | "counted" | "context">;

/** There are as many as the server allows with max_prepared_stmt_count. */
export class Statements {
  readonly #dialect: Dialect;
  readonly #byId = new Map<number, Statement>();
  #lastId = 0;
  /** Unknown after a preparation that failed. */
  #latestId = UNKNOWN;
  #bytes = 0;

  constructor(dialect: Dialect) {
    this.#dialect = dialect;
  }

  /** In the order of their preparation. */
  get all(): Statement[] {
    return [...this.#byId.values()];
  }

  /** Why they cannot be prepared again in this context; null if they can. Spec: KEEP-3 */
  obstacle(context: number): CutReason | null {
    const { all } = this;
    if (all.some(({ hasCursor }) => hasCursor)) return "cursors";
    if (all.some(({ hasLongData }) => hasLongData)) return "busy";
    if (all.some(({ request }) => request === null)) return "too-large";
    // MySQL keeps the type that a user variable had at the preparation.
    const hasTypes = !this.#dialect.isMariadb && all.some(({ effects }) => effects.variables.length > 0);
    return hasTypes || all.some((statement) => statement.context !== context) ? "stale-statements" : null;
  }

  preparing(): void {
    this.#latestId = UNKNOWN;
  }

  /** Takes the server's first packet about a new statement, and writes the client's id into it. */
  add(preparation: Preparation, prepared: Buffer): void {
    if (prepared.length < 9) return;
    const parameters = intAt(prepared, 7, 2);
    const fresh = { types: null, serverHasTypes: false, hasLongData: false, hasCursor: false };
    const hasHistory = !this.#dialect.isMariadb && parameters > 0;
    const history = hasHistory ? new ParameterTypes(preparation.request?.toString("latin1", 1) ?? "") : null;
    const statement: Statement = { ...preparation, ...fresh, history, serverId: intAt(prepared, 1, 4), parameters };
    if (this.#bytes + sizeOf(statement) > MAX_BYTES) statement.request = null;
    this.#bytes += sizeOf(statement);
    do this.#lastId = (this.#lastId % (LATEST - 1)) + 1;
    while (this.#byId.has(this.#lastId));
    this.#latestId = this.#lastId;
    this.#byId.set(this.#lastId, statement);
    prepared.writeUInt32LE(this.#lastId, 1);
  }

  clear(): void {
    this.#byId.clear();
    this.#bytes = 0;
  }

  /** Writes the server's id into a command about a statement, and returns that statement. */
  address(payload: Buffer): Statement | undefined {
    if (payload.length < 5) return undefined;
    const named = intAt(payload, 1, 4);
    const id = named === LATEST && this.#dialect.isMariadb ? this.#latestId : named;
    const statement = this.#byId.get(id);
    payload.writeUInt32LE(statement?.serverId ?? UNKNOWN, 1);
    if (statement && payload[0] === COM.close) {
      this.#byId.delete(id);
      this.#bytes -= sizeOf(statement);
    }
    return statement;
  }

  /** Notes the parameter types of an execution, or adds those that this server has not seen. */
  typed(statement: Statement, head: Head): Buffer | "pass" {
    const layout = this.#layoutOf(statement, head.payload);
    const verdict = this.#withTypes(statement, head, layout);
    const { count, flagAt, hasNames } = layout;
    const { history, types, parameters } = statement;
    if (history && types)
      history.note(parameters, types.bytes, hasNames, head.payload.subarray(flagAt - Math.ceil(count / 8), flagAt));
    return verdict;
  }

  #withTypes(statement: Statement, { payload, length }: Head, layout: Layout): Buffer | "pass" {
    const { count, flagAt, flag, typesAt, hasNames } = layout;
    if (count === 0 || typesAt > payload.length) return "pass";
    if ((intAt(payload, flagAt, 1) & flag) !== 0) {
      const end = hasNames ? endOfNamedTypes(payload, typesAt, count) : typesAt + 2 * count;
      this.#bytes -= sizeOf(statement);
      statement.types = { count, bytes: Buffer.from(payload.subarray(typesAt, end)) };
      statement.serverHasTypes = true;
      if (end > payload.length || this.#bytes + sizeOf(statement) > MAX_BYTES)
        [statement.request, statement.types] = [null, null];
      this.#bytes += sizeOf(statement);
      return "pass";
    }
    const { types } = statement;
    if (statement.serverHasTypes || !types) return "pass";
    if (types.count !== count || length + types.bytes.length >= FULL_PAYLOAD) {
      // The server refuses it, instead of guessing what the values are.
      payload.writeUInt32LE(UNKNOWN, 1);
      return "pass";
    }
    statement.serverHasTypes = true;
    payload.writeUInt8(intAt(payload, flagAt, 1) | flag, flagAt);
    return Buffer.concat([payload.subarray(0, typesAt), types.bytes, payload.subarray(typesAt)]);
  }

  #layoutOf({ parameters }: Statement, payload: Buffer): Layout {
    if (payload[0] === COM.bulkExecute)
      return { count: parameters, flagAt: 5, flag: BULK_HAS_TYPES, typesAt: 7, hasNames: false };
    const hasNames = this.#dialect.hasAttributes;
    const isCounted = hasNames && (parameters > 0 || (intAt(payload, 5, 1) & HAS_PARAMETER_COUNT) !== 0);
    const { value: count, end } = isCounted ? lengthAt(payload, 10) : { value: parameters, end: 10 };
    // A bit for each NULL comes first.
    const flagAt = end + Math.ceil(count / 8);
    return { count, flagAt, flag: 1, typesAt: flagAt + 1, hasNames };
  }
}

/** Where an execution says whether it has types, and where they are. */
interface Layout {
  count: number;
  flagAt: number;
  flag: number;
  typesAt: number;
  hasNames: boolean;
}

function endOfNamedTypes(payload: Buffer, from: number, count: number): number {
  let at = from;
  for (let left = count; left > 0 && at <= payload.length; left -= 1) {
    const { value, end } = lengthAt(payload, at + 2);
    at = end + value;
  }
  return at;
}

function sizeOf({ request, types }: Statement): number {
  return (request?.length ?? 0) + (types?.bytes.length ?? 0);
}
