/**
 * The configuration that `rex config` keeps for all servers of a dataservice: one numbered document. A reply orders an agent to try or
 * to apply a document, and every poll says which one the host holds.
 */

/** The limits of a document and of a report, in entries and characters. `json` is that of a whole document. */
export const MAX_CONFIG = {
  settings: 200,
  name: 128,
  value: 2_000,
  hbaLines: 500,
  hbaLine: 1_000,
  json: 32_000,
  code: 64,
  detail: 1_000,
  named: 20,
  by: 300,
} as const;

export interface ConfigContent {
  /** Names are in lower case. A value is text as the operator typed it, without the quotes of any file's syntax. */
  settings: Record<string, string>;
  /** The lines of the block in pg_hba.conf, comments included. Empty on MariaDB and MySQL. */
  hba: string[];
}

/** A restored coordinator may give a number out again, so the time is part of a document's name. */
export interface ConfigVersion {
  number: number;
  wallMs: number;
}

export interface ConfigDocument extends ConfigVersion, ConfigContent {}

/** What a host holds before the first change. Applying it removes all that `rex config` has written. */
export const NO_CONFIG: ConfigDocument = { number: 0, wallMs: 0, settings: {}, hba: [] };

export function isSameVersion(a: ConfigVersion, b: ConfigVersion): boolean {
  return a.number === b.number && a.wallMs === b.wallMs;
}

/** A setting of the document whose value the server takes from elsewhere. `by` says from where, and what to type. */
export interface Overridden {
  name: string;
  by: string;
}

/** How a trial, or the application of a document, has ended. */
export type ConfigOutcome =
  /** `awaitsRestart`: the settings that take effect, or would, only when the server is started again. Removed ones count too. */
  | { ok: true; awaitsRestart: string[]; overridden: Overridden[] }
  /** The host holds what it held before. */
  | { ok: false; code: string; detail: string };

/** An agent carries out each order once, and only while it is ordered. */
export interface ConfigOrder {
  id: string;
  /** `tell`: the next poll is to bring the document that the host holds. */
  action: "try" | "apply" | "tell";
  /** Absent with `tell`, and once a poll has named the order. */
  document?: ConfigDocument | undefined;
}

export interface ConfigReport extends ConfigVersion {
  /** The newest order. It has no outcome while it is being carried out. */
  run?: { id: string; outcome?: ConfigOutcome | undefined } | undefined;
  /** Only while `tell` is ordered. */
  document?: ConfigDocument | undefined;
}
