/**
 * MySQL prepares a statement again when a parameter does not fit the type that it has derived, and keeps the new types for later
 * executions. The next server comes to the same ones only if the client always sends the same. Spec: KEEP-3
 */
import { intAt, lengthAt } from "./packets.ts";

const NULL_TYPE = 6;
/** Its columns and warnings show the type of a parameter also while that is NULL. */
const SHOWS_PARAMETER = /^\W{0,64}select\b/i;

export class ParameterTypes {
  readonly #countsNull: boolean;
  /** Of each parameter, the first. */
  readonly #first: number[] = [];
  #haveVaried = false;
  #areLost = false;

  constructor(text: string) {
    this.#countsNull = SHOWS_PARAMETER.test(text);
  }

  /** Whether this server may execute the statement with other types than the first one would. */
  get mayDiffer(): boolean {
    return this.#areLost && this.#haveVaried;
  }

  /** Of an execution: its types, each with a name if `hasNames`, and its bits for NULL. */
  note(count: number, types: Buffer, hasNames: boolean, nulls: Buffer): void {
    for (let [index, at] = [0, 0]; index < count && at < types.length; index += 1) {
      const isNull = types[at] === NULL_TYPE || (intAt(nulls, index >> 3, 1) & (1 << (index % 8))) !== 0;
      const type = isNull ? NULL_TYPE : intAt(types, at, 2);
      if (!isNull || this.#countsNull) this.#haveVaried ||= (this.#first[index] ??= type) !== type;
      const name = hasNames ? lengthAt(types, at + 2) : { value: 0, end: at + 2 };
      at = name.end + name.value;
    }
  }

  /** The session has left a server that had prepared some statement again. */
  lose(): void {
    this.#areLost ||= this.#first.length > 0;
  }
}
