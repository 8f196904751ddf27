/**
 * Issues CA and server certificates (RFC 5280, ECDSA P-256), on Node and on workerd. Both platforms can parse
 * certificates, but neither can create them.
 *
 * The DER is encoded here because two fixed shapes take little code. A library would bring many packages, and not every
 * host has the `openssl` program.
 */
import { createHash, createPublicKey, generateKeyPairSync, randomBytes, sign, type KeyObject } from "node:crypto";
import { isIP } from "node:net";

export interface Validity {
  fromMs: number;
  untilMs: number;
}

/** Whom a certificate is about. */
export interface Subject {
  /** The common name. It is cut to 64 characters. */
  name: string;
  /** SubjectPublicKeyInfo, as DER. */
  publicKey: Uint8Array;
}

export interface Issuer extends Subject {
  /** ECDSA with SHA-256, as DER. */
  sign: (signed: Uint8Array) => Uint8Array;
  /** `sign` uses RSA instead. */
  isRsa?: boolean;
}

const SERIAL_BYTES = 15;
const MAX_COMMON_NAME = 64;

/** Object identifiers, encoded. */
const OID = {
  ecdsaWithSha256: "2a8648ce3d040302",
  sha256WithRsa: "2a864886f70d01010b",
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

export function newKey(): KeyObject {
  return generateKeyPairSync("ec", { namedCurve: "P-256" }).privateKey;
}

export function exportPrivateKeyPem(key: KeyObject): string {
  return key.export({ type: "pkcs8", format: "pem" });
}

export function exportPublicKeyDer(key: KeyObject): Buffer {
  return createPublicKey(key).export({ type: "spki", format: "der" });
}

/** The issuer's name ends in a hash of its key. Two CAs therefore have different names, and one file can hold both. */
export function createIssuer(key: KeyObject, title: string): Issuer {
  const publicKey = exportPublicKeyDer(key);
  const name = `${title} ${computeKeyIdentifier(publicKey).toString("hex", 0, 4)}`;
  return { name, publicKey, sign: (signed) => sign("sha256", signed, key) };
}

/** Issues a self-signed CA certificate, as PEM. The CA may sign only server certificates, and no intermediate CA. */
export function issueAuthority(authority: Issuer, validity: Validity): string {
  return issue(authority, authority, {
    serial: computeKeyIdentifier(authority.publicKey).subarray(0, SERIAL_BYTES),
    validity,
    extensions: [
      extension("basicConstraints", sequence(TRUE, integer(Buffer.of(0))), true),
      // keyCertSign and cRLSign
      extension("keyUsage", bits(1, Buffer.of(0x06)), true),
    ],
  });
}

/** A server's certificate, as PEM. `names` are DNS names and addresses. */
export function issueServer(issuer: Issuer, server: Subject, names: readonly string[], validity: Validity): string {
  return issue(issuer, server, {
    serial: randomBytes(SERIAL_BYTES),
    validity,
    extensions: [
      extension("basicConstraints", sequence(), true),
      // digitalSignature
      extension("keyUsage", bits(7, Buffer.of(0x80)), true),
      extension("extendedKeyUsage", sequence(oid("serverAuth"))),
      extension("subjectAltName", sequence(...names.map(alternativeName))),
    ],
  });
}

/** RFC 5280's date for a certificate that does not expire. */
const NO_EXPIRY_MS = Date.UTC(9999, 11, 31, 23, 59, 59);

/** Makes an RSA key, which even old drivers accept, and a self-signed certificate without an expiry. Returns both as PEM. */
export function issueSelfSigned(title: string): string {
  const key = generateKeyPairSync("rsa", { modulusLength: 2_048 }).privateKey;
  const self = { ...createIssuer(key, title), isRsa: true };
  const validity = { fromMs: Date.UTC(2020, 0), untilMs: NO_EXPIRY_MS };
  return exportPrivateKeyPem(key) + issue(self, self, { serial: randomBytes(SERIAL_BYTES), validity, extensions: [] });
}

/** The two numbers of an ECDSA signature, as DER. */
export function encodeSignature(...numbers: [r: bigint, s: bigint]): Buffer {
  const encoded = numbers.map((number) => {
    const digits = number.toString(16);
    // DER integers are signed, so a number whose top bit is set needs a leading zero byte.
    const padding = digits.length % 2 === 1 ? "0" : /^[89a-f]/.test(digits) ? "00" : "";
    return integer(Buffer.from(padding + digits, "hex"));
  });
  return sequence(...encoded);
}

interface CertificateFields {
  serial: Uint8Array;
  validity: Validity;
  extensions: Buffer[];
}

function issue(issuer: Issuer, subject: Subject, { serial, validity, extensions }: CertificateFields): string {
  const algorithm = issuer.isRsa ? sequence(oid("sha256WithRsa"), der(0x05)) : sequence(oid("ecdsaWithSha256"));
  const identifiers = [
    extension("subjectKeyIdentifier", octets(computeKeyIdentifier(subject.publicKey))),
    extension("authorityKeyIdentifier", sequence(der(0x80, computeKeyIdentifier(issuer.publicKey)))),
  ];
  const signed = sequence(
    // Version 3, and a positive serial number.
    der(0xa0, integer(Buffer.of(2))),
    integer(Buffer.concat([Buffer.of(1), serial])),
    algorithm,
    commonName(issuer.name),
    sequence(time(validity.fromMs), time(validity.untilMs)),
    commonName(subject.name),
    subject.publicKey,
    der(0xa3, sequence(...extensions, ...identifiers)),
  );
  const text = sequence(signed, algorithm, bits(0, issuer.sign(signed))).toString("base64");
  return `-----BEGIN CERTIFICATE-----\n${text.replaceAll(/.{1,64}/g, "$&\n")}-----END CERTIFICATE-----\n`;
}

function computeKeyIdentifier(publicKey: Uint8Array): Buffer {
  return createHash("sha256").update(publicKey).digest().subarray(0, 20);
}

function commonName(text: string): Buffer {
  return sequence(der(0x31, sequence(oid("commonName"), der(0x0c, Buffer.from(text.slice(0, MAX_COMMON_NAME))))));
}

/** UTCTime until 2049, GeneralizedTime after that. */
function time(ms: number): Buffer {
  const text = new Date(ms).toISOString().replaceAll(/[-:T]|\.\d+/g, "");
  return text < "2050" ? der(0x17, Buffer.from(text.slice(2))) : der(0x18, Buffer.from(text));
}

function alternativeName(name: string): Buffer {
  if (isIP(name) === 0) return der(0x82, Buffer.from(name));
  if (isIP(name) === 4) return der(0x87, Buffer.from(name.split(".").map(Number)));
  // The URL parser normalizes an IPv6 address to hexadecimal groups only, without a dotted IPv4 part.
  const normalized = new URL(`http://[${name.replace(/%.*/, "")}]`).hostname.slice(1, -1);
  const [head = "", tail = ""] = normalized
    .split("::")
    .map((part) => part.replaceAll(/([^:]+):?/g, (_, group: string) => group.padStart(4, "0")));
  return der(0x87, Buffer.from(head + tail.padStart(32 - head.length, "0"), "hex"));
}
