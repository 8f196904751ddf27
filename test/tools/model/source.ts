/** Reads what a model in `test/model/` declares: its bounds, its switchable rules, and its references to rules and code. */
import { readFileSync } from "node:fs";
import { join } from "node:path";

export const ROOT = join(import.meta.dirname, "../../..");

export const MODELS = ["lease", "release", "sync", "takeover", "alone", "degrade"] as const;
export type ModelName = (typeof MODELS)[number];

export interface Rule {
  /** The model's variable that switches the rule on. */
  name: string;
  /** The rule of the specification that it is a part of. */
  id: string;
  text: string;
}

export interface Model {
  name: ModelName;
  path: string;
  /** The bounds of a search, with their defaults. */
  bounds: Record<string, number>;
  /** The variables that make the search stop at a wanted state. */
  goals: string[];
  rules: Rule[];
  /** What the comments name after "Spec:" and after "Code:". */
  cited: { ids: string[]; functions: string[] };
}

export function readModel(name: ModelName): Model {
  const path = join(ROOT, "test/model", `${name}.pml`);
  const text = readFileSync(path, "utf8");
  const [, declared = ""] = /The bounds of a search[^]*?\*\/\n([^]*?)\n\n/.exec(text) ?? [];
  const bounds = [...declared.matchAll(/(\w+) = (\d+)/g)].map(([, key = "", value]) => [key, Number(value)] as const);
  const listAfter = (label: string): string[] =>
    [...text.matchAll(new RegExp(`${label}: ([^.]+)\\.`, "g"))].flatMap(([, list = ""]) => list.split(/,[\s*]+/));
  return {
    name,
    path,
    bounds: { members: 3, ...Object.fromEntries(bounds) },
    goals: [...declared.matchAll(/\bseek\w+/g)].map(([goal]) => goal),
    rules: [...text.matchAll(/^bool (\w+) = true; +\/\* ([A-Z]+-\d+): (.*) \*\/$/gm)].map(
      ([, rule = "", id = "", statement = ""]) => ({ name: rule, id, text: statement }),
    ),
    cited: { ids: listAfter("Spec"), functions: listAfter("Code") },
  };
}
