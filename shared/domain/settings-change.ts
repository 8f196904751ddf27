/** Changes to a dataservice's settings: the request, and the event that records it. */
import type { Settings } from "./settings.ts";
import type { Value } from "./values.ts";

export type SettingsChange = { [K in keyof Settings]?: Settings[K] | undefined };

/** The request as an input of the state machine, already validated. `by` names who made it. */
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
