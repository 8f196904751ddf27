/** A CA that is computed from a seed: wherever the seed is, its key and its certificate are the same, byte for byte. */
import { createECDH, createHash, createHmac, createPrivateKey, type KeyObject } from "node:crypto";
import { encodeSignature, issueAuthority, issuerOf, type Issuer } from "./issue.ts";

/** The order of P-256's group. */
const ORDER = 0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551n;
/** A change of these dates, or of the derivation, changes the certificate that clients hold. */
const VALIDITY = { fromMs: Date.UTC(2020, 0), untilMs: Date.UTC(2100, 0) };

export function derivedIssuer(seed: string, title: string): Issuer {
  return issuerOf(keyOf(scalarOf(seed, "key")), title);
}

/**
 * The CA's certificate, as PEM. The platform's ECDSA draws a random nonce, and would give another file each time. So this one
 * signature takes its nonce from the seed and the signed bytes, for the reasons of RFC 6979.
 */
export function derivedCertificate(seed: string, title: string): string {
  const sign = (signed: Uint8Array): Uint8Array => {
    const digest = createHash("sha256").update(signed).digest("hex");
    const nonce = scalarOf(seed, `nonce ${digest}`);
    const r = numberOf(pointOf(nonce).x.toString("hex")) % ORDER;
    return encodeSignature(r, (inverseOf(nonce) * (numberOf(digest) + r * scalarOf(seed, "key"))) % ORDER);
  };
  return issueAuthority({ ...derivedIssuer(seed, title), sign }, VALIDITY);
}

/** From 1 to ORDER - 1. It is reduced from 512 bits, so it has no bias that could be measured. */
function scalarOf(seed: string, purpose: string): bigint {
  return (numberOf(createHmac("sha512", seed).update(purpose).digest("hex")) % (ORDER - 1n)) + 1n;
}

function keyOf(scalar: bigint): KeyObject {
  const { x, y } = pointOf(scalar);
  const numbers = { d: bytesOf(scalar).toString("base64url"), x: x.toString("base64url"), y: y.toString("base64url") };
  return createPrivateKey({ format: "jwk", key: { kty: "EC", crv: "P-256", ...numbers } });
}

/** That multiple of the curve's generator. */
function pointOf(scalar: bigint): { x: Buffer; y: Buffer } {
  const curve = createECDH("prime256v1");
  curve.setPrivateKey(bytesOf(scalar));
  const point = curve.getPublicKey();
  return { x: point.subarray(1, 33), y: point.subarray(33) };
}

/** By Fermat's little theorem. */
function inverseOf(number: bigint): bigint {
  let result = 1n;
  for (const bit of (ORDER - 2n).toString(2)) result = (result * result * (bit === "1" ? number : 1n)) % ORDER;
  return result;
}

function numberOf(digits: string): bigint {
  return BigInt(`0x${digits}`);
}

function bytesOf(scalar: bigint): Buffer {
  return Buffer.from(scalar.toString(16).padStart(64, "0"), "hex");
}
