/** Turns the table of searches into single runs of a verifier, each with the outcome that it must have. */
import { type Search, SEARCHES } from "./searches.ts";
import type { Model } from "./source.ts";
import type { Outcome } from "./spin.ts";

export interface Check {
  search: Search;
  title: string;
  /** The rules that are switched off. */
  without: string[];
  values: Record<string, number>;
  expected: "exhausted" | "violated" | "found";
}

export function listSearches(model: Model, size: Search["size"]): Search[] {
  return SEARCHES[model.name].filter((search) => search.size === size);
}

/** The unchanged model comes first, then its goals, then the removal of each rule. */
export function listChecks(model: Model, search: Search): Check[] {
  const describe = (name: string): string => `${model.rules.find((rule) => rule.name === name)?.id} ${name}`;
  const remove = (without: string[], expected: Check["expected"], note = ""): Check => ({
    search,
    title: without.length === 0 ? "unchanged" : `without ${without.map(describe).join(" and ")}${note}`,
    without,
    values: { ...search.bounds, ...Object.fromEntries(without.map((name) => [name, 0])) },
    expected,
  });
  return [
    remove([], "exhausted"),
    ...(search.goals ?? []).map((goal): Check => ({
      search,
      title: goal,
      without: [],
      values: { ...search.bounds, [goal]: 1 },
      expected: "found",
    })),
    ...(search.needs ?? []).map((name) => remove([name], "violated")),
    ...Object.entries(search.secondGuards ?? {}).flatMap(([second, first]) => [
      remove([second], "exhausted", ", a second guard"),
      remove([second, first], "violated"),
    ]),
  ];
}

export function formatBounds(model: Model, search: Search): string {
  const bounds = Object.entries({ ...model.bounds, ...search.bounds });
  return bounds.map(([name, value]) => `${name}=${value}`).join(" ");
}

export function formatOutcome(outcome: Outcome): string {
  const effort = `${outcome.states.toLocaleString("en-US")} states, ${outcome.seconds.toFixed(1)} s`;
  if (outcome.kind === "exhausted") return `no violation (${effort})`;
  if (outcome.kind === "incomplete") return `NOT EXHAUSTIVE: ${outcome.why} (${effort})`;
  return `${outcome.finding} (${effort})`;
}

/** The steps that lead to a violation or a goal, one in each line. */
export function formatSteps(outcome: Outcome): string[] {
  return "steps" in outcome ? [...outcome.steps, outcome.finding].map((step) => `        ${step}`) : [];
}
