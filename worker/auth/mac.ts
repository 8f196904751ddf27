/**
 * Message authentication codes, with keys that are derived from the Worker's secret. The keys are never stored in an
 * object. So a copy of its storage is not enough to sign in the coordinator's name.
 */
import { createHmac, hkdfSync, timingSafeEqual, createCipheriv, createDecipheriv, randomBytes } from "node:crypto";
import { parseVoucher, serializeVoucher, type Voucher } from "#shared/domain/voucher.ts";

/** The length of an untruncated MAC, in hexadecimal digits. */
const MAC_DIGITS = 64;

/** Each purpose has its own key, so that a MAC made for one purpose is not accepted for another. */
type Purpose =
  | "token"
  | "version"
  | "lease-ended"
  | "peer-channel"
  | "installation"
  | "replication"
  | "copy"
  | "connector-ca"
  | "label";

/**
 * The MACs and keys that are derived from the Worker's secret. A `seed` is the random value that a rotation has mixed
 * into a key.
 */
export interface Macs {
  /** The MAC of a token's public part. It forms the last 24 digits of the token. */
  token(publicPart: string): string;
  /** The secret part of the monitor's token. */
  monitor(adminToken: string): string;
  /**
   * Signs a voucher, which is a summary of the dataservice's state. Members keep it and send it back with their polls,
   * so a coordinator can notice that its own state is outdated.
   */
  voucher(dataservice: string, voucher: Voucher): string;
  /** Verifies and parses a voucher that a member sent back. Returns null if it was not signed with this secret. */
  verifyVoucher(dataservice: string, text: string): Voucher | null;
  /** Proves to an agent that the lease of this epoch has ended. */
  leaseEnded(dataservice: string, epoch: number): string;
  /**
   * Signs an installation number, which a copy of the coordinator takes when it takes over. The MAC proves to the other
   * copies that one of them has taken this number.
   */
  installation(dataservice: string, number: number): string;
  /** Proves that a copy of the dataservice's stored state comes from a coordinator with this secret. */
  copy(dataservice: string): string;
  /** The key with which the agents of a dataservice authenticate each other, 64 hexadecimal digits. */
  peerKey(dataservice: string, seed?: string): string;
  /** The password of the replication login that `rex agent setup --join` creates, 32 hexadecimal digits. */
  replicationPassword(dataservice: string, seed?: string): string;
  /** The seed for the key of the CA that signs the connectors' certificates, 64 hexadecimal digits. */
  authoritySeed(dataservice: string, seed?: string): string;
  /** A keyed hash of a seed, 64 hexadecimal digits. It identifies the seed without revealing it. */
  label(seed: string): string;
}

export function createMacs(secret: string): Macs {
  const keys: Record<Purpose, Buffer> = {
    token: deriveKey(secret, "token"),
    version: deriveKey(secret, "version"),
    "lease-ended": deriveKey(secret, "lease-ended"),
    "peer-channel": deriveKey(secret, "peer-channel"),
    installation: deriveKey(secret, "installation"),
    copy: deriveKey(secret, "copy"),
    replication: deriveKey(secret, "replication"),
    "connector-ca": deriveKey(secret, "connector-ca"),
    label: deriveKey(secret, "label"),
  };
  const mac = (purpose: Purpose, parts: (string | number)[]): string =>
    createHmac("sha256", keys[purpose]).update(parts.join("\n")).digest("hex");
  const seeded = (purpose: Purpose, dataservice: string, seed: string | undefined): string =>
    mac(purpose, seed === undefined ? [dataservice] : [dataservice, seed]);
  // Each poll needs these three, and they rarely change.
  const signVoucher = rememberLast((dataservice: string, text: string) => mac("version", [dataservice, text]) + text);
  const verifyVoucher = rememberLast((dataservice: string, signed: string) => {
    const text = signed.slice(MAC_DIGITS);
    return equalInConstantTime(signed, signVoucher(dataservice, text)) ? parseVoucher(text) : null;
  });
  const peerKey = rememberLast((dataservice: string, seed?: string) => seeded("peer-channel", dataservice, seed));
  return {
    label: (seed) => mac("label", [seed]),
    token: (publicPart) => mac("token", [publicPart]).slice(0, 24),
    monitor: (adminToken) => mac("token", ["monitor", adminToken]),
    voucher: (dataservice, voucher) => signVoucher(dataservice, serializeVoucher(voucher)),
    verifyVoucher,
    // MySQL limits a replica's password to 32 characters.
    replicationPassword: (dataservice, seed) => seeded("replication", dataservice, seed).slice(0, 32),
    authoritySeed: (dataservice, seed) => seeded("connector-ca", dataservice, seed),
    leaseEnded: (dataservice, epoch) => mac("lease-ended", [dataservice, epoch]),
    installation: (dataservice, number) => mac("installation", [dataservice, number]),
    copy: (dataservice) => mac("copy", [dataservice]),
    peerKey,
  };
}

/** Returns a function that calls `compute` only if its arguments differ from those of the last call. */
function rememberLast<Args extends unknown[], T>(compute: (...args: Args) => T): (...args: Args) => T {
  let last: { args: Args; value: T } | null = null;
  return (...args) => {
    const isSame = last?.args.length === args.length && last.args.every((each, index) => each === args[index]);
    if (!last || !isSame) last = { args, value: compute(...args) };
    return last.value;
  };
}

/** Compares two strings in a time that does not depend on where they differ. */
export function equalInConstantTime(a: string, b: string): boolean {
  const left = Buffer.from(a);
  const right = Buffer.from(b);
  return left.length === right.length && timingSafeEqual(left, right);
}

function deriveKey(secret: string, purpose: Purpose): Buffer {
  return Buffer.from(hkdfSync("sha256", secret, "interrex", purpose, 32));
}

const CIPHER = "aes-256-gcm";
const NONCE_BYTES = 12;
const TAG_BYTES = 16;

export interface Seal {
  encrypt: (text: string) => string;
  /** Throws if the text was encrypted with another secret, or was modified. */
  decrypt: (sealed: string) => string;
}

/** Returns an AES-GCM cipher whose key is derived from the Worker's secret. No Durable Object stores that secret. */
export function createSeal(secret: string): Seal {
  const key = Buffer.from(hkdfSync("sha256", secret, "interrex", "seal", 32));
  return {
    encrypt: (text) => {
      const nonce = randomBytes(NONCE_BYTES);
      const cipher = createCipheriv(CIPHER, key, nonce);
      const body = Buffer.concat([cipher.update(text, "utf8"), cipher.final()]);
      return Buffer.concat([nonce, cipher.getAuthTag(), body]).toString("base64");
    },
    decrypt: (sealed) => {
      const bytes = Buffer.from(sealed, "base64");
      const decipher = createDecipheriv(CIPHER, key, bytes.subarray(0, NONCE_BYTES));
      decipher.setAuthTag(bytes.subarray(NONCE_BYTES, NONCE_BYTES + TAG_BYTES));
      const body = decipher.update(bytes.subarray(NONCE_BYTES + TAG_BYTES));
      return Buffer.concat([body, decipher.final()]).toString();
    },
  };
}
