/** Settings with which a server runs, and a dataservice does not work. The sweep (`npm run sweep`) finds them. */
import type { EngineCheck } from "./engine.ts";
import { failing } from "./finding.ts";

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
