/** Which values are tried, and which of them together. */
import type { EngineName } from "#shared/domain/position.ts";
import { seededRandom } from "../../sim/simulator/random.ts";
import { LEFT_OUT } from "./left-out.ts";
import type { Setting } from "./settings.ts";
import { ALWAYS, GIVEN } from "./values.ts";

/** One setting at one value. */
export interface Change {
  name: string;
  value: string;
  isOption: boolean;
}

export interface Plan {
  /** For each setting that is swept, its values. */
  swept: Change[][];
  leftOut: { name: string; reason: string }[];
  /** Listed by the server, and neither swept nor left out: an error. */
  unknown: string[];
}

const FIXED = "it shows a value, and neither a file nor SET GLOBAL changes it";
const ONLY_VALUE = "this build of the server has no other value for it";
/** Most values are in the first batches. The later ones have only the rest of long enumerations. */
const SPREAD = 4;
const TIMEOUT = /timeout/;
/** Where 0 switches these off, their smallest value is 1. */
const LIMIT = /timeout|limit|^max_|_time$/;

export function shown({ name, value }: Pick<Change, "name" | "value">): string {
  return `${name}=${value}`;
}

export function planOf(engine: EngineName, settings: readonly Setting[]): Plan {
  const plan: Plan = { swept: [], leftOut: [], unknown: [] };
  for (const setting of settings.toSorted((a, b) => (a.name < b.name ? -1 : 1))) {
    const { name, kind, isOption } = setting;
    const values = valuesOf(engine, setting);
    const excuse = LEFT_OUT.find((row) => row[engine]?.test(name))?.reason;
    if (kind === "fixed") plan.leftOut.push({ name, reason: FIXED });
    else if (excuse !== undefined && !(name in GIVEN[engine])) plan.leftOut.push({ name, reason: excuse });
    else if (values.length > 0) plan.swept.push(values.map((value) => ({ name, value, isOption })));
    else if (kind === "text") plan.unknown.push(name);
    else plan.leftOut.push({ name, reason: ONLY_VALUE });
  }
  return plan;
}

/**
 * Every other value of a choice. A number at its minimum, or just above where that is its usual value; a limit also at
 * 1, and a timeout also at its maximum.
 */
function valuesOf(engine: EngineName, { name, kind, value, values }: Setting): string[] {
  const given = GIVEN[engine][name];
  if (given) return [...given];
  if (kind !== "number") return values.filter((each) => each.toLowerCase() !== value.toLowerCase());
  const [min = "", max = ""] = values;
  const unusual = [
    min,
    ...(LIMIT.test(name) && Number(min) < 1 && Number(max) >= 1 ? ["1"] : []),
    ...(TIMEOUT.test(name) ? [max] : []),
  ];
  const others = unusual.filter((each) => Number(each) !== Number(value));
  return others.length > 0 || Number(min) + 1 > Number(max) ? others : [String(Number(min) + 1)];
}

/** As few batches as hold every value. The seed decides which values meet. */
export function batchesOf({ swept }: Plan, seed: number): Change[][] {
  const batches = Array.from({ length: Math.max(...swept.map(({ length }) => length)) }, (): Change[] => []);
  for (const changes of swept) {
    const order = seededRandom(seed)
      .fork(changes[0]?.name ?? "")
      .shuffled(batches.slice(0, Math.max(changes.length, SPREAD)));
    for (const [index, change] of changes.entries()) order[index]?.push(change);
  }
  return batches;
}

/** One batch: the values that have broken the agent before, and one value each of `count` other settings. */
export function sampleOf(
  engine: EngineName,
  { swept }: Plan,
  { seed, count }: { seed: number; count: number },
): Change[] {
  const always = swept.flat().filter((change) => ALWAYS[engine].includes(shown(change)));
  const random = seededRandom(seed);
  const others = swept.filter(([first]) => !always.some(({ name }) => name === first?.name));
  return [
    ...always,
    ...random
      .shuffled(others)
      .slice(0, count)
      .map((changes) => random.pick(changes)),
  ];
}
