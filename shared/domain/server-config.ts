/**
 * The configuration that `rex config` manages for all servers of a dataservice, as one numbered document. A reply
 * orders an agent to try or to apply a document, and every poll says which document the host has.
 */

/** The limits of a document and of a report, in entries and characters. `json` limits a whole document as JSON. */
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
  /** The lines of the managed block in pg_hba.conf, including comments. Empty on MariaDB and MySQL. */
  hba: string[];
}

/** Identifies a document. It includes the time, because a restored coordinator may reuse a number. */
export interface ConfigVersion {
  number: number;
  wallMs: number;
}

export interface ConfigDocument extends ConfigVersion, ConfigContent {}

/**
 * The document that a host has before the first change. Applying it removes everything that `rex config` has written.
 */
export const NO_CONFIG: ConfigDocument = { number: 0, wallMs: 0, settings: {}, hba: [] };

export function isSameVersion(a: ConfigVersion, b: ConfigVersion): boolean {
  return a.number === b.number && a.wallMs === b.wallMs;
}

/**
 * A setting of the document whose value the server takes from another source. `by` names that source, and the command
 * that fixes it.
 */
export interface OverriddenSetting {
  name: string;
  by: string;
}

/** The result of trying or applying a document. */
export type ConfigOutcome =
  /**
   * `awaitsRestart` lists the settings that take effect, or would, only after a restart of the server. It includes
   * removed settings.
   */
  | { ok: true; awaitsRestart: string[]; overridden: OverriddenSetting[] }
  /** The host keeps its previous document. */
  | { ok: false; code: string; detail: string };

/**
 * Tells an agent to try, apply or send a configuration document. The agent carries out each id once, and only for as
 * long as replies keep sending it.
 */
export interface ConfigOrder {
  id: string;
  /** `tell` asks the agent to send the host's current document with its next poll. */
  action: "try" | "apply" | "tell";
  /** Absent with `tell`, and once a poll has reported this order's id. */
  document?: ConfigDocument | undefined;
}

export interface ConfigReport extends ConfigVersion {
  /** The newest `ConfigOrder` that the agent has received. It has no `outcome` while it is still running. */
  run?: { id: string; outcome?: ConfigOutcome | undefined } | undefined;
  /** Sent only in response to `tell`. */
  document?: ConfigDocument | undefined;
}
