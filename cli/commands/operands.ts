/** Parses operands and option values. Each function throws a Failure that shows what is expected. */
import { distance } from "fastest-levenshtein";
import { isValidName, NAME_RULE } from "#shared/domain/names.ts";
import { parseTime, type TimeContext, TimeError } from "../times.ts";
import { TIMING_NAMES, type TimingName } from "#shared/domain/timing.ts";
import { describeExpectedValue, isUnit, VALUE_TYPES, type ValueOf, type ValueType } from "#shared/domain/values.ts";
import { failure, usageFailure } from "../failure.ts";
import { formatUsage, type CommandCall, type CommandSpec } from "./command.ts";

export function expectNoOperands(call: CommandCall, spec: CommandSpec): void {
  const [extra] = call.operands;
  if (extra !== undefined) throw usageFailure(`'${extra}' is not understood after '${spec.name}'`, formatUsage(spec));
}

/** Validates a name and returns it in lower case. `label` identifies it in the error message, such as `the member`. */
export function parseName(text: string, label: string): string {
  const name = text.toLowerCase();
  if (!isValidName(name)) throw failure("usage", `${label} is '${text}'`, `give ${NAME_RULE}`);
  return name;
}

/**
 * Validates an id that the coordinator issued. It becomes part of a URL, so other characters could change the request's
 * path.
 */
export function parseId(text: string, label: string): string {
  if (!/^[A-Za-z0-9_-]{1,100}$/.test(text))
    throw failure("usage", `${label} is '${text}'`, "give its id, as the list shows it");
  return text;
}

/** Parses a value of the given type. `label` identifies it in the error message. */
export function parseValue<T extends ValueType>(type: T, text: string, label: string): ValueOf<T> {
  const value = VALUE_TYPES[type].parse(text);
  if (value === null) throw failure("usage", `${label} is '${text}'`, `give ${describeExpectedValue(type, text)}`);
  return value as ValueOf<T>;
}

/**
 * Parses names and values, written as `a 1`, `a=1` or `a = 1`. A unit may follow as a separate word. Returns null if a
 * value is missing.
 */
export function parsePairs(words: readonly string[]): [name: string, value: string][] | null {
  const rest = [...words];
  const pairs: [string, string][] = [];
  for (let word = rest.shift(); word !== undefined; word = rest.shift()) {
    const [, name = word, attached] = /^([^=]*)=(.*)$/s.exec(word) ?? [];
    let value = attached || rest.shift();
    if (attached === undefined && value?.startsWith("=")) value = value.slice(1) || rest.shift();
    if (value === undefined) return null;
    pairs.push([name, isUnit(rest[0] ?? "") ? `${value} ${rest.shift()}` : value]);
  }
  return pairs;
}

/** Returns the option's value, or undefined if it was not given. */
export function optionText(call: CommandCall, name: string): string | undefined {
  const value = call.options[name];
  return typeof value === "string" ? value : undefined;
}

/** Parses `--timing`. Returns undefined if it was not given. */
export function parseTiming(call: CommandCall): TimingName | undefined {
  const name = optionText(call, "timing");
  const timing = TIMING_NAMES.find((each) => each === name?.toLowerCase());
  if (name !== undefined && !timing)
    throw failure("usage", `--timing is '${name}'`, `give one of ${TIMING_NAMES.join(", ")}`);
  return timing;
}

/** Parses an option as a point in time. Returns undefined if it was not given. */
export function optionTime(call: CommandCall, name: string, context: TimeContext): number | undefined {
  const text = optionText(call, name);
  try {
    return text === undefined ? undefined : parseTime(text, context);
  } catch (error) {
    if (!(error instanceof TimeError)) throw error;
    throw failure("usage", `--${name} is '${text}': ${error.message}`, error.remedy);
  }
}

/** Parses a comma-separated list of names. The list is empty if the option was not given. */
export function parseNames(text: string | undefined, label: string): string[] {
  return text === undefined ? [] : text.split(",").map((name) => parseName(name.trim(), label));
}

/**
 * Returns the entry of `known` with the smallest edit distance from `word`. Returns null if that distance exceeds a
 * third of the word's length.
 */
export function findClosestMatch(word: string, known: readonly string[]): string | null {
  const ranked = known
    .map((candidate) => ({ candidate, distance: distance(word, candidate) }))
    .toSorted((a, b) => a.distance - b.distance);
  const [best] = ranked;
  return best && best.distance <= Math.max(1, Math.ceil(word.length / 3)) ? best.candidate : null;
}
