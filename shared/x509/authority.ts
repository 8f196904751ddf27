/**
 * Creates the CA of a self-hosted coordinator.
 *
 * It has no name constraints, because a standby, a move or a new address would then need a new CA. So it should not be
 * added to a browser's or a system's trust store.
 */
import { issueAuthority, createIssuer, newKey, exportPrivateKeyPem } from "./issue.ts";

export const AUTHORITY_TITLE = "Interrex CA";
const DAY_MS = 86_400_000;
const AUTHORITY_MS = 30 * 365 * DAY_MS;
/** The certificate is backdated so that hosts whose clocks are behind accept it too. */
const BACKDATED_MS = 30 * DAY_MS;

/** Returns the new CA's private key and certificate, as PEM. */
export function newAuthority(nowMs: number): string {
  const key = newKey();
  const validity = { fromMs: nowMs - BACKDATED_MS, untilMs: nowMs + AUTHORITY_MS };
  return exportPrivateKeyPem(key) + issueAuthority(createIssuer(key, AUTHORITY_TITLE), validity);
}
