/**
 * Tracks the parameter types of a prepared statement on MySQL. When a parameter does not fit the type that MySQL
 * derived, it prepares the statement again and keeps the new types for later executions. The next server derives the
 * same types only if the client always sends the same ones. Spec: KEEP-3
 */
import { readInt, readLengthEncoded } from "./packets.ts";

const NULL_TYPE = 6;
/** The columns and warnings of a SELECT reveal a parameter's type even when its value is NULL. */
const SHOWS_PARAMETER = /^\W{0,64}select\b/i;

export class ParameterTypes {
  readonly #countsNull: boolean;
  /** The first type that the client sent for each parameter. */
  readonly #first: number[] = [];
  #haveVaried = false;
  #areLost = false;

  constructor(text: string) {
    this.#countsNull = SHOWS_PARAMETER.test(text);
  }

  /** Whether the current server may execute the statement with other types than the original server would. */
  get mayDiffer(): boolean {
    return this.#areLost && this.#haveVaried;
  }

  /**
   * Records the types of one COM_STMT_EXECUTE. Each type is followed by a name if `hasNames` is set. `nulls` is the
   * NULL bitmap.
   */
  record(count: number, types: Buffer, hasNames: boolean, nulls: Buffer): void {
    for (let [index, at] = [0, 0]; index < count && at < types.length; index += 1) {
      const isNull = types[at] === NULL_TYPE || (readInt(nulls, index >> 3, 1) & (1 << (index % 8))) !== 0;
      const type = isNull ? NULL_TYPE : readInt(types, at, 2);
      if (!isNull || this.#countsNull) this.#haveVaried ||= (this.#first[index] ??= type) !== type;
      const name = hasNames ? readLengthEncoded(types, at + 2) : { value: 0, end: at + 2 };
      at = name.end + name.value;
    }
  }

  /** Called when the session leaves a server that has prepared any of its statements again (Com_stmt_reprepare). */
  markLost(): void {
    this.#areLost ||= this.#first.length > 0;
  }
}
