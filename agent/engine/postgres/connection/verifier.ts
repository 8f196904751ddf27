/**
 * Computes the SCRAM verifier that `pg_authid` stores (RFC 5802), so that the password itself never reaches a server
 * log.
 */
import { createHash, createHmac, pbkdf2Sync } from "node:crypto";

/** The salt is derived from the password, so the same password always gives the same verifier. */
export function computeScramVerifier(password: string): string {
  const salt = createHash("sha256").update(`salt ${password}`).digest().subarray(0, 16);
  const salted = pbkdf2Sync(password, salt, 4_096, 32, "sha256");
  const key = (name: string): Buffer => createHmac("sha256", salted).update(name).digest();
  const stored = createHash("sha256").update(key("Client Key")).digest("base64");
  return `SCRAM-SHA-256$4096:${salt.toString("base64")}$${stored}:${key("Server Key").toString("base64")}`;
}
