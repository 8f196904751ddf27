/**
 * Tracks a session's prepared statements of the binary protocol. The client gets statement ids from the connector,
 * which stay valid after a move. Spec: KEEP-1
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { COM, FULL_PAYLOAD, type PacketHead } from "../../protocol/mysql-packets.ts";
import { type ProtocolDialect, readInt, readLengthEncoded } from "./packets.ts";
import { ParameterTypes } from "./parameter-types.ts";
import type { CounterKind } from "./tally.ts";
import type { SqlEffects } from "./sql-effects.ts";

/** The limit for the texts and parameter types of all statements of a session together. */
const MAX_BYTES = 8_388_608;
/** In MariaDB, this statement id means the most recently prepared statement. */
const LAST_PREPARED_ID = 0xff_ff_ff_ff;
/** No server gives a statement this id. */
const UNKNOWN_ID = 0;
const HAS_PARAMETER_COUNT = 0x08;
const BULK_HAS_TYPES = 0x80;

export interface MysqlPreparedStatement {
  /** The payload of the COM_STMT_PREPARE, or null if it is too long to keep. */
  request: Buffer | null;
  effects: SqlEffects;
  counted: CounterKind;
  /**
   * The value of `SessionHistory.context` at the prepare, which identifies the database and the settings that the
   * statement was parsed under.
   */
  context: number;
  serverId: number;
  parameters: number;
  /** The parameter types. Some clients send them only with the first COM_STMT_EXECUTE. */
  types: { count: number; bytes: Buffer } | null;
  serverHasTypes: boolean;
  /** Null on MariaDB, which does not derive parameter types. */
  typeHistory: ParameterTypes | null;
  hasLongData: boolean;
  hasCursor: boolean;
}

export type PrepareRequest = Pick<MysqlPreparedStatement, "request" | "effects" | "counted" | "context">;

/** The number of statements is limited only by the server's `max_prepared_stmt_count`. */
export class PreparedStatements {
  readonly #dialect: ProtocolDialect;
  readonly #byId = new Map<number, MysqlPreparedStatement>();
  #lastId = 0;
  /** The client's id of the most recently prepared statement. It is `UNKNOWN_ID` after a failed COM_STMT_PREPARE. */
  #latestId = UNKNOWN_ID;
  #bytes = 0;

  constructor(dialect: ProtocolDialect) {
    this.#dialect = dialect;
  }

  /** All statements, in the order in which they were prepared. */
  get all(): MysqlPreparedStatement[] {
    return [...this.#byId.values()];
  }

  /** Returns why the statements cannot be prepared again in this context, or null if they can. Spec: KEEP-3 */
  findBlocker(context: number): CutReason | null {
    const { all } = this;
    if (all.some(({ hasCursor }) => hasCursor)) return "cursors";
    if (all.some(({ hasLongData }) => hasLongData)) return "busy";
    if (all.some(({ request }) => request === null)) return "too-large";
    // MySQL keeps the type that a user variable had when the statement was prepared.
    const hasTypes = !this.#dialect.isMariadb && all.some(({ effects }) => effects.variables.length > 0);
    return hasTypes || all.some((statement) => statement.context !== context) ? "stale-statements" : null;
  }

  /** Called when the session leaves a server that may have prepared its statements again, with other types. */
  markTypesLost(): void {
    for (const { typeHistory } of this.#byId.values()) typeHistory?.markLost();
  }

  beginPrepare(): void {
    this.#latestId = UNKNOWN_ID;
  }

  /**
   * Registers a statement from its COM_STMT_PREPARE_OK, and overwrites statement_id in that packet with the id for the
   * client.
   */
  add(preparation: PrepareRequest, prepared: Buffer): void {
    if (prepared.length < 9) return;
    const parameters = readInt(prepared, 7, 2);
    const fresh = { types: null, serverHasTypes: false, hasLongData: false, hasCursor: false };
    const hasHistory = !this.#dialect.isMariadb && parameters > 0;
    const typeHistory = hasHistory ? new ParameterTypes(preparation.request?.toString("latin1", 1) ?? "") : null;
    const statement: MysqlPreparedStatement = {
      ...preparation,
      ...fresh,
      typeHistory,
      serverId: readInt(prepared, 1, 4),
      parameters,
    };
    if (this.#bytes + countBytes(statement) > MAX_BYTES) statement.request = null;
    this.#bytes += countBytes(statement);
    do this.#lastId = (this.#lastId % (LAST_PREPARED_ID - 1)) + 1;
    while (this.#byId.has(this.#lastId));
    this.#latestId = this.#lastId;
    this.#byId.set(this.#lastId, statement);
    prepared.writeUInt32LE(this.#lastId, 1);
  }

  clear(): void {
    this.#byId.clear();
    this.#bytes = 0;
  }

  /** Overwrites statement_id in a COM_STMT_* payload with the current server's id, and returns the statement. */
  translateId(payload: Buffer): MysqlPreparedStatement | undefined {
    if (payload.length < 5) return undefined;
    const clientId = readInt(payload, 1, 4);
    const id = clientId === LAST_PREPARED_ID && this.#dialect.isMariadb ? this.#latestId : clientId;
    const statement = this.#byId.get(id);
    payload.writeUInt32LE(statement?.serverId ?? UNKNOWN_ID, 1);
    if (statement && payload[0] === COM.close) {
      this.#byId.delete(id);
      this.#bytes -= countBytes(statement);
    }
    return statement;
  }

  /**
   * Records the parameter types of a COM_STMT_EXECUTE. If the client omits them and this server has not seen them,
   * returns the payload with the types inserted.
   */
  ensureTypes(statement: MysqlPreparedStatement, head: PacketHead): Buffer | "pass" {
    const layout = this.#computeLayout(statement, head.payload);
    const verdict = this.#withTypes(statement, head, layout);
    const { count, flagAt, hasNames } = layout;
    const { typeHistory, types, parameters } = statement;
    if (typeHistory && types)
      typeHistory.record(
        parameters,
        types.bytes,
        hasNames,
        head.payload.subarray(flagAt - Math.ceil(count / 8), flagAt),
      );
    return verdict;
  }

  #withTypes(
    statement: MysqlPreparedStatement,
    { payload, length }: PacketHead,
    layout: ExecuteLayout,
  ): Buffer | "pass" {
    const { count, flagAt, flag, typesAt, hasNames } = layout;
    if (count === 0 || typesAt > payload.length) return "pass";
    if ((readInt(payload, flagAt, 1) & flag) !== 0) {
      const end = hasNames ? endOfNamedTypes(payload, typesAt, count) : typesAt + 2 * count;
      this.#bytes -= countBytes(statement);
      statement.types = { count, bytes: Buffer.from(payload.subarray(typesAt, end)) };
      statement.serverHasTypes = true;
      if (end > payload.length || this.#bytes + countBytes(statement) > MAX_BYTES)
        [statement.request, statement.types] = [null, null];
      this.#bytes += countBytes(statement);
      return "pass";
    }
    const { types } = statement;
    if (statement.serverHasTypes || !types) return "pass";
    if (types.count !== count || length + types.bytes.length >= FULL_PAYLOAD) {
      // The types cannot be inserted. An unknown statement id makes the server refuse the command instead of guessing
      // what the values are.
      payload.writeUInt32LE(UNKNOWN_ID, 1);
      return "pass";
    }
    statement.serverHasTypes = true;
    payload.writeUInt8(readInt(payload, flagAt, 1) | flag, flagAt);
    return Buffer.concat([payload.subarray(0, typesAt), types.bytes, payload.subarray(typesAt)]);
  }

  #computeLayout({ parameters }: MysqlPreparedStatement, payload: Buffer): ExecuteLayout {
    if (payload[0] === COM.bulkExecute)
      return { count: parameters, flagAt: 5, flag: BULK_HAS_TYPES, typesAt: 7, hasNames: false };
    const hasNames = this.#dialect.hasAttributes;
    const isCounted = hasNames && (parameters > 0 || (readInt(payload, 5, 1) & HAS_PARAMETER_COUNT) !== 0);
    const { value: count, end } = isCounted ? readLengthEncoded(payload, 10) : { value: parameters, end: 10 };
    // The NULL bitmap, with one bit per parameter, comes before new_params_bind_flag.
    const flagAt = end + Math.ceil(count / 8);
    return { count, flagAt, flag: 1, typesAt: flagAt + 1, hasNames };
  }
}

/** The offsets in an execute command of the flag that says whether types are sent, and of the types themselves. */
interface ExecuteLayout {
  count: number;
  flagAt: number;
  flag: number;
  typesAt: number;
  hasNames: boolean;
}

function endOfNamedTypes(payload: Buffer, from: number, count: number): number {
  let at = from;
  for (let left = count; left > 0 && at <= payload.length; left -= 1) {
    const { value, end } = readLengthEncoded(payload, at + 2);
    at = end + value;
  }
  return at;
}

function countBytes({ request, types }: MysqlPreparedStatement): number {
  return (request?.length ?? 0) + (types?.bytes.length ?? 0);
}
