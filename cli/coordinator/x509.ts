/** Issues the two kinds of certificate that a coordinator needs (RFC 5280, ECDSA P-256). Node reads certificates, but makes none. */
import {
  createHash,
  createPublicKey,
  generateKeyPairSync,
  randomBytes,
  sign,
  X509Certificate,
  type KeyObject,
} from "node:crypto";
import { isIP } from "node:net";

export interface Issued {
  key: KeyObject;
  certificate: X509Certificate;
}

export interface Validity {
  fromMs: number;
  untilMs: number;
}

/** Object identifiers, encoded. */
const OID = {
  ecdsaWithSha256: "2a8648ce3d040302",
  commonName: "550403",
  subjectKeyIdentifier: "551d0e",
  keyUsage: "551d0f",
  subjectAltName: "551d11",
  basicConstraints: "551d13",
  authorityKeyIdentifier: "551d23",
  extendedKeyUsage: "551d25",
  serverAuth: "2b06010505070301",
};

/** One value in DER: tag, length, content. */
function der(tag: number, ...parts: Uint8Array[]): Buffer {
  const content = Buffer.concat(parts);
  const size = content.length;
  const length = size < 0x80 ? [size] : size < 0x1_00 ? [0x81, size] : [0x82, size >> 8, size & 0xff];
  return Buffer.concat([Buffer.of(tag, ...length), content]);
}

const sequence = (...parts: Uint8Array[]): Buffer => der(0x30, ...parts);
const integer = (bytes: Uint8Array): Buffer => der(0x02, bytes);
const octets = (bytes: Uint8Array): Buffer => der(0x04, bytes);
const bits = (unused: number, bytes: Uint8Array): Buffer => der(0x03, Buffer.of(unused), bytes);
const oid = (name: keyof typeof OID): Buffer => der(0x06, Buffer.from(OID[name], "hex"));
const TRUE = der(0x01, Buffer.of(0xff));

function extension(name: keyof typeof OID, value: Buffer, isCritical = false): Buffer {
  return sequence(oid(name), ...(isCritical ? [TRUE] : []), octets(value));
}

/** A CA that may sign only servers' certificates, and no further CA. */
export function issueAuthority(validity: Validity): Issued {
  return issue(null, validity, [
    extension("basicConstraints", sequence(TRUE, integer(Buffer.of(0))), true),
    // keyCertSign and cRLSign
    extension("keyUsage", bits(1, Buffer.of(0x06)), true),
  ]);
}

/** `names` are DNS names and addresses. */
export function issueServer(authority: KeyObject, names: readonly string[], validity: Validity): Issued {
  return issue(authority, validity, [
    extension("basicConstraints", sequence(), true),
    // digitalSignature
    extension("keyUsage", bits(7, Buffer.of(0x80)), true),
    extension("extendedKeyUsage", sequence(oid("serverAuth"))),
    extension("subjectAltName", sequence(...names.map(alternativeName))),
  ]);
}

/** Without an authority the certificate signs itself. */
function issue(authority: KeyObject | null, { fromMs, untilMs }: Validity, extensions: Buffer[]): Issued {
  const { privateKey: key } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const signer = authority ?? key;
  const algorithm = sequence(oid("ecdsaWithSha256"));
  // Two coordinators' CAs differ in name, so one file can hold both.
  const issuer = commonName(`Interrex CA ${identifierOf(signer).toString("hex", 0, 4)}`);
  const identifiers = [
    extension("subjectKeyIdentifier", octets(identifierOf(key))),
    extension("authorityKeyIdentifier", sequence(der(0x80, identifierOf(signer)))),
  ];
  const signed = sequence(
    // Version 3, and a positive serial number.
    der(0xa0, integer(Buffer.of(2))),
    integer(Buffer.concat([Buffer.of(1), randomBytes(15)])),
    algorithm,
    issuer,
    sequence(time(fromMs), time(untilMs)),
    authority === null ? issuer : commonName("Interrex coordinator"),
    publicPartOf(key),
    der(0xa3, sequence(...extensions, ...identifiers)),
  );
  return {
    key,
    certificate: new X509Certificate(sequence(signed, algorithm, bits(0, sign("sha256", signed, signer)))),
  };
}

function publicPartOf(key: KeyObject): Buffer {
  return createPublicKey(key).export({ type: "spki", format: "der" });
}

function identifierOf(key: KeyObject): Buffer {
  return createHash("sha256").update(publicPartOf(key)).digest().subarray(0, 20);
}

function commonName(text: string): Buffer {
  return sequence(der(0x31, sequence(oid("commonName"), der(0x0c, Buffer.from(text)))));
}

/** UTCTime until 2049, GeneralizedTime after that. */
function time(ms: number): Buffer {
  const text = new Date(ms).toISOString().replaceAll(/[-:T]|\.\d+/g, "");
  return text < "2050" ? der(0x17, Buffer.from(text.slice(2))) : der(0x18, Buffer.from(text));
}

function alternativeName(name: string): Buffer {
  if (isIP(name) === 0) return der(0x82, Buffer.from(name));
  if (isIP(name) === 4) return der(0x87, Buffer.from(name.split(".").map(Number)));
  // A URL spells every IPv6 address with hexadecimal groups only.
  const spelled = new URL(`http://[${name.replace(/%.*/, "")}]`).hostname.slice(1, -1);
  const [head = "", tail = ""] = spelled
    .split("::")
    .map((part) => part.replaceAll(/([^:]+):?/g, (_, group: string) => group.padStart(4, "0")));
  return der(0x87, Buffer.from(head + tail.padStart(32 - head.length, "0"), "hex"));
}
