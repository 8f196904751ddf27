/** The settings in force, each with its meaning. */
import { findConflicts } from "#shared/domain/settings.ts";
import type { SettingsInForce } from "#shared/protocol/api.ts";
import { meaningOf, typedName, withTypedNames } from "../changeable.ts";
import { plain } from "./text.ts";

export function renderSettings(settings: SettingsInForce): string {
  const rows = Object.entries(settings).map(([key, value]) => ({
    name: plain(typedName(key)),
    value: String(value),
    // A newer coordinator may have settings that this console does not know.
    meaning: meaningOf(key) ?? "",
  }));
  const width = (texts: string[]): number => Math.max(...texts.map((text) => text.length));
  const [names, values] = [width(rows.map(({ name }) => name)), width(rows.map(({ value }) => value))];
  const lines = rows.map(({ name, value, meaning }) =>
    `  ${name.padEnd(names)}  ${value.padStart(values)}  ${meaning}`.trimEnd(),
  );
  return ["`set NAME VALUE` changes these:", ...lines, ""].join("\n");
}

/** The settings that contradict others, each with its remedy: a dataservice can be created with them. */
export function renderConflicts(settings: SettingsInForce): string {
  return findConflicts(settings)
    .map(({ key, value, remedy }) => `WARNING: ${typedName(key)} is ${value}: ${withTypedNames(remedy)}\n`)
    .join("");
}
