/**
 * Computes the SCRAM verifier that `pg_authid` stores (RFC 5802), so that the password itself never reaches a server
 * log.
 */
import { createHash, createHmac, pbkdf2Sync } from "node:crypto";

/** The salt is derived from the password, so the same password always gives the same verifier. */
export function computeScramVerifier(password: string): string {
  return formatVerifier(password, createHash("sha256").update(`salt ${password}`).digest().subarray(0, 16), 4_096);
}

/** The server chooses a random salt when somebody gives it the password itself. */
export function isVerifierOf(verifier: string, password: string): boolean {
  const [, rounds, salt] = /^SCRAM-SHA-256\$(\d+):([^$]+)\$/.exec(verifier) ?? [];
  return salt !== undefined && verifier === formatVerifier(password, Buffer.from(salt, "base64"), Number(rounds));
}

function formatVerifier(password: string, salt: Buffer, rounds: number): string {
  const salted = pbkdf2Sync(password, salt, rounds, 32, "sha256");
  const key = (name: string): Buffer => createHmac("sha256", salted).update(name).digest();
  const stored = createHash("sha256").update(key("Client Key")).digest("base64");
  return `SCRAM-SHA-256$${rounds}:${salt.toString("base64")}$${stored}:${key("Server Key").toString("base64")}`;
}
