/**
 * Authenticates the peer channel with a MAC over all relevant fields, using the key that all agents of a dataservice
 * share. The MAC proves that an agent of this dataservice wrote the request for this receiver. A request is
 * sent again if its connection breaks, so every request must be harmless when repeated, or carry its own number.
 * Spec: PEER-1
 */
import { createHmac, timingSafeEqual } from "node:crypto";

export const SIGNATURE_HEADER = "interrex-peer";
/** The response header with the responding agent's MAC. */
export const RESPONSE_SIGNATURE_HEADER = "interrex-peer-answer";

/** What is signed. `atWallMs` is the sender's wall clock at that moment. */
export interface SignedFields {
  method: string;
  path: string;
  from: string;
  to: string;
  atWallMs: number;
  body: string;
}

/** Returns the value for `SIGNATURE_HEADER`. */
export function sign(key: string, signed: SignedFields): string {
  const { from, to, atWallMs } = signed;
  return `v1 ${from} ${to} ${atWallMs} ${computeMac(key, signed).toString("base64url")}`;
}

export type SignatureClaim = Pick<SignedFields, "from" | "to" | "atWallMs"> & { mac: string };

/** Parses a signature header without verifying it. Returns null if it is malformed. */
export function readClaim(header: string | string[] | undefined): SignatureClaim | null {
  if (typeof header !== "string") return null;
  const match = /^v1 ([a-z0-9.-]{1,63}) ([a-z0-9.-]{1,63}) (\d{1,15}) ([A-Za-z0-9_-]{43})$/.exec(header);
  if (!match) return null;
  const [, from = "", to = "", at = "", mac = ""] = match;
  return { from, to, atWallMs: Number(at), mac };
}

/** Whether a holder of the key has signed exactly this request. The comparison takes constant time. Spec: PEER-1 */
export function isSigned(
  key: string,
  claim: SignatureClaim,
  request: Pick<SignedFields, "method" | "path" | "body">,
): boolean {
  const { from, to, atWallMs } = claim;
  return timingSafeEqual(computeMac(key, { ...request, from, to, atWallMs }), Buffer.from(claim.mac, "base64url"));
}

/** Returns the value for `RESPONSE_SIGNATURE_HEADER`. `requestMac` is the MAC of the request that it responds to. */
export function signResponse(
  key: string,
  requestMac: string,
  { status, body }: { status: number; body: string },
): string {
  const signed = JSON.stringify(["interrex-peer-answer-1", requestMac, status, body]);
  return createHmac("sha256", key).update(signed).digest("base64url");
}

/** Whether a holder of the key sent exactly this response to exactly that request. Spec: NET-2 */
export function isResponseSigned(
  key: string,
  requestMac: string,
  response: { status: number; body: string },
  header: string | string[] | undefined,
): boolean {
  const expected = Buffer.from(signResponse(key, requestMac, response));
  const given = Buffer.from(typeof header === "string" ? header : "");
  return given.length === expected.length && timingSafeEqual(given, expected);
}

function computeMac(key: string, { method, path, from, to, atWallMs, body }: SignedFields): Buffer {
  return createHmac("sha256", key)
    .update(JSON.stringify(["interrex-peer-1", method, path, from, to, atWallMs, body]))
    .digest();
}
