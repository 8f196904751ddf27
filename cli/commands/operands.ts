/** Parses operands and option values. Each function throws a Failure that shows what is expected. */
import { isName, NAME_RULE } from "#shared/domain/names.ts";
import { failure, usageFailure } from "../failure.ts";
import { usageOf, type Call, type CommandSpec } from "./command.ts";

export function expectNoOperands(call: Call, spec: CommandSpec): void {
  const [extra] = call.operands;
  if (extra !== undefined) throw usageFailure(`'${extra}' is not understood after '${spec.name}'`, usageOf(spec));
}

/** A name, in lower case. `what` says in an error which one is wrong: `the member`. */
export function parseName(text: string, what: string): string {
  const name = text.toLowerCase();
  if (!isName(name)) throw failure("usage", `${what} is '${text}'`, `give ${NAME_RULE}`);
  return name;
}

/** An id that the coordinator has given. Other characters could change the path of a request. */
export function parseId(text: string, what: string): string {
  if (!/^[A-Za-z0-9_-]{1,100}$/.test(text))
    throw failure("usage", `${what} is '${text}'`, "give its id, as the list shows it");
  return text;
}

/** A whole number of 0 or more. */
export function parseCount(text: string, what: string): number {
  if (!/^[0-9]{1,15}$/.test(text)) throw failure("usage", `${what} is '${text}'`, "give a whole number, 0 or more");
  return Number(text);
}

/** The option's value; undefined if it was not given. */
export function optionText(call: Call, name: string): string | undefined {
  const value = call.options[name];
  return typeof value === "string" ? value : undefined;
}

/** Names separated by commas; none if the option was not given. */
export function parseNames(text: string | undefined, what: string): string[] {
  return text === undefined ? [] : text.split(",").map((name) => parseName(name.trim(), what));
}

/** The word of `known` with the fewest letters different from `word`; null if that is more than a third of them. */
export function nearest(word: string, known: readonly string[]): string | null {
  const ranked = known
    .map((candidate) => ({ candidate, distance: editDistance(word, candidate) }))
    .toSorted((a, b) => a.distance - b.distance);
  const [best] = ranked;
  return best && best.distance <= Math.max(1, Math.ceil(word.length / 3)) ? best.candidate : null;
}

/** How many letters must be inserted, deleted or replaced to turn `a` into `b`. */
function editDistance(a: string, b: string): number {
  let above = Array.from({ length: b.length + 1 }, (_, column) => column);
  for (const [row, letter] of a.split("").entries()) {
    const current = [row + 1];
    for (const [column, other] of b.split("").entries()) {
      const replaced = (above[column] ?? 0) + (letter === other ? 0 : 1);
      current.push(Math.min(replaced, (above[column + 1] ?? 0) + 1, (current[column] ?? 0) + 1));
    }
    above = current;
  }
  return above.at(-1) ?? 0;
}
