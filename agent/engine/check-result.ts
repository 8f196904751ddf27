/** Makes lines of `rex agent --check` that are not rows of a table yet (`requirements.ts`). */
import { withCode } from "#shared/protocol/released-checks.ts";
import type { EngineCheck } from "./engine.ts";
import { lineOf, type Verdict } from "./requirements.ts";

function named(line: string, verdict: Verdict): EngineCheck {
  const coded = withCode({ ...verdict, name: line });
  return lineOf({ ...coded, line }, coded);
}

export function well(name: string, found: string): EngineCheck {
  return named(name, { level: "ok", found });
}

export function warning(name: string, found: string, remedy?: string): EngineCheck {
  return named(name, { level: "warning", found, remedy });
}

export function failing(name: string, found: string, remedy?: string): EngineCheck {
  return named(name, { level: "fail", found, remedy });
}

type Values = Readonly<Record<string, string>>;

export interface Limit {
  name: string;
  /** Not asked where the server has no such setting. */
  isBroken: (value: string, all: Values) => boolean;
  /** What follows from such a value. */
  harm: string;
  /** A value that works. */
  wanted: string;
  /** Where the engine's usual way to change a setting does not work for this one. */
  remedy?: string;
}

/** A line for each limit that is broken. `remedy` says how the engine's settings are changed. Spec: FOUND-5 */
export function brokenLimits(
  limits: readonly Limit[],
  values: Values,
  remedy: (limit: Limit) => string,
): EngineCheck[] {
  return limits.flatMap((limit) => {
    const value = values[limit.name];
    if (value === undefined || !limit.isBroken(value, values)) return [];
    return [failing(limit.name, `it is ${value}, so ${limit.harm}`, limit.remedy ?? remedy(limit))];
  });
}

/** For a limit or a timeout that 0 switches off. */
export function isBelow(least: number): Limit["isBroken"] {
  return (value) => Number(value) !== 0 && Number(value) < least;
}
