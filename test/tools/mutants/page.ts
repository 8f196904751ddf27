/** The table of planted faults that `npm run -s mutants` prints. */
import { OWN_WORLD } from "../../sim/simulator/worlds.ts";
import type { Fault } from "./fault.ts";
import type { Catch } from "./hunt.ts";

/** Who caught a fault. */
export type By = { kind: "simulator"; caught: Catch } | { kind: "test"; test: string } | { kind: "nobody" };

/** What was found when each fault was last hunted, by its id. */
export type Findings = Record<string, By>;

export const HEAD = ["| fault | rule | what is wrong | caught by | seeds run |", "|---|---|---|---|---|"];

/** A fault that was never hunted has nobody to be caught by. */
export function rowOf({ id, rule, what }: Fault, by: By | undefined): string {
  const cells = [`\`${id}\``, rule, what, ...caughtBy(by)];
  return `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`;
}

export function sumOf(found: readonly (By | undefined)[]): string {
  const count = (kind: By["kind"] | undefined): number => found.filter((by) => by?.kind === kind).length;
  const unknown = count(undefined);
  const caught = `${count("simulator")} caught by the simulator, ${count("test")} by a test, ${count("nobody")} by nobody`;
  return `${found.length} faults: ${caught}${unknown > 0 ? `, ${unknown} not hunted yet` : ""}`;
}

/** A finding names a test as `FILE: TITLE`. */
export function splitTestName(name: string): { file: string; title: string } {
  const [file = "", ...rest] = name.split(": ");
  return { file, title: rest.join(": ") };
}

function caughtBy(by: By | undefined): [string, string] {
  switch (by?.kind) {
    case "simulator": {
      const { world, seed, rule, what, tried } = by.caught;
      const where = world === OWN_WORLD ? `seed ${seed}` : `seed ${seed} of "${world}"`;
      return [`${rule}, ${where}: ${what}`, String(tried)];
    }
    case "test": {
      const { file, title } = splitTestName(by.test);
      return [`\`${file}\`: ${title}`, "all"];
    }
    case "nobody":
      return ["**nobody**", "all"];
    case undefined:
      return ["not hunted yet", ""];
  }
}
