/** Makes the CA of a self-hosted coordinator. */
import { issueAuthority, issuerOf, newKey, pemOf } from "./issue.ts";

export const AUTHORITY_TITLE = "Interrex CA";
const DAY_MS = 86_400_000;
const AUTHORITY_MS = 30 * 365 * DAY_MS;
/** Hosts whose clocks are behind must accept it too. */
const BACKDATED_MS = 30 * DAY_MS;

/** Its key and its certificate, as PEM. */
export function newAuthority(nowMs: number): string {
  const key = newKey();
  const validity = { fromMs: nowMs - BACKDATED_MS, untilMs: nowMs + AUTHORITY_MS };
  return pemOf(key) + issueAuthority(issuerOf(key, AUTHORITY_TITLE), validity);
}
