/** Translates the connection ids in the `KILL` statements of a kept MariaDB or MySQL session. Spec: SIGNAL-1 */
import { MAX_KILL_BYTES } from "../../cancel-signs.ts";
import { parseKills } from "../../protocol/kill-parser.ts";
import { COM, type PacketHead, buildPacket, PacketRelay } from "../../protocol/mysql-packets.ts";
import { softenKills } from "../../protocol/soft-kills.ts";
import { formatAmbiguousIdError, type SessionIdEntry, type SessionIds } from "../session-ids.ts";
import { ResponseTracker, RESPONSE_HEAD_BYTES } from "./response-tracker.ts";
import { type ProtocolDialect, readInt, readLengthEncoded, buildComQuery } from "./packets.ts";
import { asBytes } from "./queries.ts";

const KILL_OR_CONNECTION_ID = /kill|connection_id/i;
/** In MariaDB, this statement id means the most recently prepared statement. */
const LAST_PREPARED_ID = 0xff_ff_ff_ff;
const [FLOAT, DOUBLE] = [4, 5];
/**
 * How many bytes to read for each integer type of the binary protocol. Of a LONGLONG only the low six are read. Other
 * types, except FLOAT and DOUBLE, are read as strings.
 */
const INTEGER_BYTES: Record<number, number> = { 1: 1, 2: 2, 3: 4, 8: 6, 9: 4 };

interface PreparedKill {
  text: string;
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
}

export class Kills {
  readonly #ids: SessionIds;
  readonly #idEntry: SessionIdEntry;
  readonly #dialect: ProtocolDialect;
  readonly #wakeClient: () => void;
  readonly #statements = new Map<number, PreparedKill>();
  /** The statement that was prepared last, if it is a `KILL`. */
  #latest: PreparedKill | null = null;
  /**
   * The processlist lookup that runs before the client's `KILL` is forwarded. `due` is the lookup's packet until that
   * has been sent. `found` holds the ids that the server returned, or null after an error.
   */
  #lookup: { plan: KillPlan; due: Buffer | null; relay: PacketRelay; isOver: boolean; found: number[] | null } | null =
    null;
  #selects = 0;

  constructor(options: { ids: SessionIds; idEntry: SessionIdEntry; dialect: ProtocolDialect; wakeClient: () => void }) {
    this.#ids = options.ids;
    this.#idEntry = options.idEntry;
    this.#dialect = options.dialect;
    this.#wakeClient = options.wakeClient;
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
   * Decides what to do with a command. Call it only while no other command is open. A returned buffer replaces
   * the command.
   */
  command(head: PacketHead): Buffer | "hold" | "pass" {
    const lookup = this.#lookup;
    if (lookup) return lookup.isOver ? this.#send(lookup.plan, lookup.found) : "hold";
    const softened = this.#dialect.isMariadb ? softenKills(head) : null;
    const text = this.#inspectCommand(softened ?? head.payload, head.length);
    const plan = text === null ? null : this.#plan(text);
    if (typeof plan === "string") return this.#buildRefusal(plan);
    return plan?.replaced.length ? this.#startLookup(plan) : (softened ?? "pass");
  }

  /** Takes the first packet of the response to COM_STMT_PREPARE. */
  recordPrepared(payload: Buffer): void {
    if (this.#latest) this.#statements.set(readInt(payload, 1, 4), this.#latest);
  }

  /** Returns the SQL text that a command runs, if that may contain a `KILL`. */
  #inspectCommand(payload: Buffer, length: number): string | null {
    switch (payload[0] ?? -1) {
      case COM.query: {
        const { hasAttributes } = this.#dialect;
        const text = payload.toString("latin1", hasAttributes ? 3 : 1, 2 * MAX_KILL_BYTES);
        return this.#mayKill(text, length) && (!hasAttributes || payload[1] === 0) ? text : null;
      }
      case COM.prepare: {
        const text = payload.toString("latin1", 1, 2 * MAX_KILL_BYTES);
        const found = this.#mayKill(text, length) ? parseKills(text) : null;
        const isKill = found !== null && found.isAlone && found.kills.length > 0;
        this.#latest = isKill ? { text, type: null } : null;
        return null;
      }
      case COM.execute: {
        const id = readInt(payload, 1, 4);
        const statement = id === LAST_PREPARED_ID && this.#dialect.isMariadb ? this.#latest : this.#statements.get(id);
        return statement && length <= MAX_KILL_BYTES ? this.#bindKillParameter(statement, payload) : null;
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
    return length <= MAX_KILL_BYTES;
  }

  /**
   * Returns the text of a prepared `KILL` with its parameter filled in. It is then sent as a COM_QUERY, which has the
   * same response.
   */
  #bindKillParameter(statement: PreparedKill, payload: Buffer): string | null {
    const { text } = statement;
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
   * Rewrites the `KILL` statements in the text for the current server. Returns a string with the reason
   * if the request must be refused.
   */
  #plan(text: string): KillPlan | string {
    const plan: KillPlan = { text, replaced: [] };
    for (const { named } of parseKills(text).kills.toReversed()) {
      if (!named || named.id === "?") continue;
      const resolution = this.#ids.resolve(named.id, this.#idEntry);
      if (resolution.kind === "refused") return resolution.text;
      if (resolution.id !== named.id) plan.replaced.push(named.id);
      plan.text = plan.text.slice(0, named.start) + resolution.id + plan.text.slice(named.end);
    }
    return plan;
  }

  /**
   * Looks the ids up in the processlist, which has every connection that the account can kill, including those that the
   * connector does not know.
   */
  #startLookup(plan: KillPlan): "hold" {
    const from = `information_schema.processlist WHERE id <> CONNECTION_ID() AND id IN (${plan.replaced.join(", ")})`;
    const request = this.#query(`SELECT ${asBytes("id")} FROM ${from} LIMIT 100000`);
    const response = new ResponseTracker(request, this.#dialect);
    const found: number[] = [];
    const relay = new PacketRelay(RESPONSE_HEAD_BYTES, ({ payload, length }) => {
      if (lookup.isOver) return "pass";
      if (response.feed(payload, length) === "row") found.push(Number(payload.toString("latin1", 1)));
      if (response.error !== null) lookup.found = null;
      this.#selects += response.results;
      lookup.isOver = response.isOver;
      if (response.isOver) queueMicrotask(this.#wakeClient);
      return "drop";
    });
    const lookup = { plan, due: buildPacket(0, request), relay, isOver: false, found: found as number[] | null };
    this.#lookup = lookup;
    return "hold";
  }

  #send({ text, replaced }: KillPlan, found: number[] | null): Buffer {
    this.#lookup = null;
    const taken = replaced.find((id) => found?.includes(id) ?? true);
    return taken === undefined ? this.#query(text) : this.#buildRefusal(formatAmbiguousIdError(taken));
  }

  /** Builds a SIGNAL statement, so that the server itself responds with the error. */
  #buildRefusal(text: string): Buffer {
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
