/**
 * The configuration that `rex config` manages for all servers of a dataservice, as one numbered document. A reply
 * orders an agent to try or to apply a document, and every poll says which document the host has.
 */
import type { ConfigVersion, ConfigDocument } from "./messages.ts";

/**
 * The document that a host has before the first change. Applying it removes everything that `rex config` has written.
 */
export const NO_CONFIG: ConfigDocument = { number: 0, wallMs: 0, settings: {}, hba: [] };

export function isSameVersion(a: ConfigVersion, b: ConfigVersion): boolean {
  return a.number === b.number && a.wallMs === b.wallMs;
}
