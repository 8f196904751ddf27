/** Seeds the data folder of a new coordinator with the secrets of another one, for a restore, a move or a standby. */
import { createHash } from "node:crypto";
import type { StandbyPair } from "../domain/standby.ts";
import { isLoopback } from "./proxy.ts";
import { isSafeReferral } from "./http-target.ts";
import type { CoordinatorAddress } from "../domain/messages.ts";

export const SECRETS_FILE = "secrets.json";
/** The key and the certificate of the coordinator's own CA. */
export const AUTHORITY_FILE = "ca-key.pem";
/** Exists only on the coordinator that was set up as the standby. */
export const STANDBY_FILE = "standby.json";

/** `url`: the standby's own address. */
export type StandbyFile = Pick<StandbyPair, "id" | "other"> & { url: string };

export interface CoordinatorSeed {
  secret: string;
  adminToken: string;
  authority: string | null;
  /**
   * For a standby: the coordinator that it follows, and an `id` higher than that of any earlier pair of that
   * coordinator.
   */
  standby: Pick<StandbyPair, "id" | "other"> | null;
}

export function secretFingerprint(secret: string): string {
  return createHash("sha256").update(`interrex fingerprint\n${secret}`).digest("hex").slice(0, 16);
}

/**
 * Returns the files to write into the folder, by name, or null if the folder belongs to another coordinator. `read`
 * returns null for a missing file.
 */
export function buildSeedFiles(
  { secret, adminToken, authority, standby }: CoordinatorSeed,
  read: (name: string) => string | null,
): Record<string, string> | null {
  const fingerprint = secretFingerprint(secret);
  if (read(SECRETS_FILE)?.includes(fingerprint) === false) return null;
  const secrets = `${JSON.stringify({ adminToken, secret, secretFingerprint: fingerprint }, null, 2)}\n`;
  const isTokenKept =
    isRetired(adminToken, read) ||
    [secret, adminToken].every((text) => read(SECRETS_FILE)?.includes(JSON.stringify(text)));
  // Take the seed's CA if the folder has none. A standby also takes it unless a rotation in this folder has replaced
  // that CA, because a standby that was down during a rotation still has the old one.
  const isCaTaken = authority !== null && (read(AUTHORITY_FILE) === null || (standby && !isRetired(authority, read)));
  return { ...(!isTokenKept && { [SECRETS_FILE]: secrets }), ...(isCaTaken && { [AUTHORITY_FILE]: authority }) };
}

/** Whether a rotation in this folder has replaced this token or CA. */
export function isRetired(text: string, read: (name: string) => string | null): boolean {
  return read(SECRETS_FILE)?.includes(secretFingerprint(text.trim())) === true;
}

/** Returns why agents could not use these two addresses as a coordinator and its standby, or null if they can. */
export function whyPairUnusable(own: string, { url: other }: CoordinatorAddress): string | null {
  const [ownUrl, otherUrl] = [new URL(own), new URL(other)];
  if (own === other)
    return `the coordinator backup was taken at ${own}, which is this coordinator: set the standby up on another host`;
  if (ownUrl.port === "0") return "a standby needs a fixed port: give --port";
  if (["0.0.0.0", "[::]"].includes(ownUrl.hostname) || (isLoopback(ownUrl) && !isLoopback(otherUrl)))
    return `agents cannot reach the standby at ${own}: give --host ADDRESS`;
  if (isLoopback(otherUrl) && !isLoopback(ownUrl))
    return `the coordinator backup was taken at ${other}, which other hosts cannot reach: take it with --url set to the address that agents use`;
  return isSafeReferral(own, other) ? null : `${other} has no TLS: give both coordinators TLS, or neither`;
}
