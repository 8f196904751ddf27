/** Renders the current settings, each with its meaning. */
import { findConflicts, SETTINGS, type Settings, toSettingName } from "#shared/domain/settings.ts";
import { findTimingName } from "#shared/domain/timing.ts";
import type { SettingsInForce } from "#shared/protocol/api.ts";
import type { ToleranceView } from "#shared/protocol/tolerance.ts";
import { formatTable } from "./columns.ts";
import { renderTiming } from "./problems.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

/** `tolerance` is undefined for a coordinator before version 0.5. */
export function renderSettings(
  settings: SettingsInForce,
  tolerance: ToleranceView | undefined,
  lineWidth: number,
): string {
  const rows = Object.entries(settings).map(([key, value]) => [
    sanitize(toSettingName(key)),
    String(value),
    // A newer coordinator may have settings that this console does not know.
    Object.hasOwn(SETTINGS, key) ? SETTINGS[key as keyof Settings].meaning : "",
  ]);
  const lines = formatTable(rows, { indent: "  ", alignRight: [1] }).map((line) => line.trimEnd());
  const timing = tolerance
    ? renderTiming(tolerance, lineWidth)
    : [`The timing is ${findTimingName(settings) ?? "your own"}: \`set timing\` chooses a tested one.`];
  return ["`set NAME VALUE` changes these:", ...lines, ...timing, ""].join("\n");
}

const LONG_UNITS = Object.entries({ d: 86_400_000, h: 3_600_000, min: 60_000 });

/** `604800000 (7d)` */
export function formatSettingValue(key: keyof Settings, value: unknown): string {
  const ms = SETTINGS[key].type === "duration" ? Number(value) : 0;
  const unit = LONG_UNITS.find(([, size]) => ms > 0 && ms % size === 0);
  return unit ? `${ms} (${ms / unit[1]}${unit[0]})` : String(value);
}

/**
 * Warns of settings that contradict each other. That can happen, because creating a dataservice does not reject them.
 */
export function renderConflicts(settings: SettingsInForce): string {
  return findConflicts(settings)
    .map(({ key, value, remedy }) => `WARNING: ${toSettingName(key)} is ${value}: ${toConsoleNames(remedy)}\n`)
    .join("");
}

/** Rewrites the setting names in a message of the coordinator to the console's spelling. */
export function toConsoleNames(text: string): string {
  return text.replaceAll(/\b[a-z]+(?:[A-Z][a-z]+)+\b/g, (word) =>
    Object.hasOwn(SETTINGS, word) ? toSettingName(word) : word,
  );
}
