/** A change of a dataservice's settings: as it is asked for, and as it is logged. */
import type { Settings } from "./settings.ts";
import type { Value } from "./values.ts";

export type SettingsChange = { [K in keyof Settings]?: Settings[K] | undefined };

/** `by` names who asked. The change has been validated before. */
export interface SettingsEvent {
  kind: "settings";
  at: number;
  wallMs: number;
  change: SettingsChange;
  by: string;
}

/** One setting has a new value. */
export interface SettingChanged {
  kind: "setting-changed";
  setting: string;
  from: Value;
  to: Value;
  by: string;
}
