/** Derives a CA from a seed. The same seed gives the same key and certificate on every host, byte for byte. */
import { createECDH, createHash, createHmac, createPrivateKey, type KeyObject } from "node:crypto";
import { encodeSignature, issueAuthority, createIssuer, type Issuer } from "./issue.ts";

/** The order of P-256's group. */
const ORDER = 0xffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551n;
/**
 * The fixed validity of every derived CA. Changing these dates, or the derivation, changes the certificate that clients
 * already hold.
 */
const VALIDITY = { fromMs: Date.UTC(2020, 0), untilMs: Date.UTC(2100, 0) };

export function derivedIssuer(seed: string, title: string): Issuer {
  return createIssuer(buildPrivateKey(deriveScalar(seed, "key")), title);
}

/**
 * Returns the CA's certificate, as PEM. The platform's ECDSA uses a random nonce, and would produce a different file
 * each time. So this signature derives its nonce from the seed and the signed bytes, following the reasoning of RFC
 * 6979.
 */
export function derivedCertificate(seed: string, title: string): string {
  const sign = (signed: Uint8Array): Uint8Array => {
    const digest = createHash("sha256").update(signed).digest("hex");
    const nonce = deriveScalar(seed, `nonce ${digest}`);
    const r = parseHex(multiplyGenerator(nonce).x.toString("hex")) % ORDER;
    return encodeSignature(r, (modularInverse(nonce) * (parseHex(digest) + r * deriveScalar(seed, "key"))) % ORDER);
  };
  return issueAuthority({ ...derivedIssuer(seed, title), sign }, VALIDITY);
}

/** Derives a number from 1 to ORDER - 1. It is reduced from 512 bits, so it has no measurable bias. */
function deriveScalar(seed: string, purpose: string): bigint {
  return (parseHex(createHmac("sha512", seed).update(purpose).digest("hex")) % (ORDER - 1n)) + 1n;
}

function buildPrivateKey(scalar: bigint): KeyObject {
  const { x, y } = multiplyGenerator(scalar);
  const numbers = {
    d: encodeScalar(scalar).toString("base64url"),
    x: x.toString("base64url"),
    y: y.toString("base64url"),
  };
  return createPrivateKey({ format: "jwk", key: { kty: "EC", crv: "P-256", ...numbers } });
}

/** Multiplies the curve's generator by the scalar. */
function multiplyGenerator(scalar: bigint): { x: Buffer; y: Buffer } {
  const curve = createECDH("prime256v1");
  curve.setPrivateKey(encodeScalar(scalar));
  const point = curve.getPublicKey();
  return { x: point.subarray(1, 33), y: point.subarray(33) };
}

/** Computes the inverse modulo ORDER, by Fermat's little theorem. */
function modularInverse(number: bigint): bigint {
  let result = 1n;
  for (const bit of (ORDER - 2n).toString(2)) result = (result * result * (bit === "1" ? number : 1n)) % ORDER;
  return result;
}

function parseHex(digits: string): bigint {
  return BigInt(`0x${digits}`);
}

function encodeScalar(scalar: bigint): Buffer {
  return Buffer.from(scalar.toString(16).padStart(64, "0"), "hex");
}
