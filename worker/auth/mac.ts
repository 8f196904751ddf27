/**
 * Message authentication codes, with keys that are derived from the Worker's secret. The keys are never stored in an
 * object. So a copy of its storage is not enough to sign in the coordinator's name.
 */
import { createHmac, hkdfSync, timingSafeEqual, createCipheriv, createDecipheriv, randomBytes } from "node:crypto";
import { voucherOfText, voucherText, type Voucher } from "#shared/domain/voucher.ts";

/** Hexadecimal digits of a whole MAC. */
const MAC_DIGITS = 64;

/** Each purpose has a key of its own, so that a MAC that was made for one is not accepted for another. */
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

/** A `seed` is what a rotation has added to a key. */
export interface Macs {
  /** The MAC of a token's public part: the last 24 digits of its text. */
  token(publicPart: string): string;
  /** The secret part of the monitor's token. */
  monitor(adminToken: string): string;
  /** A signed summary of the dataservice's state. Members keep it and send it back with their polls. */
  voucher(dataservice: string, voucher: Voucher): string;
  /** The summary that a member sent back; null if it was not signed with this secret. */
  vouched(dataservice: string, text: string): Voucher | null;
  /** Proves to an agent that the lease of this epoch has ended. */
  leaseEnded(dataservice: string, epoch: number): string;
  /** Proves to every copy of this coordinator that one of them has taken this number. */
  installation(dataservice: string, number: number): string;
  /** Shows that a copy comes from a coordinator with this secret. */
  copy(dataservice: string): string;
  /** The key with which the agents of a dataservice authenticate each other, 64 hexadecimal digits. */
  peerKey(dataservice: string, seed?: string): string;
  /** The password of the login that `rex agent setup --join` makes for replicas, 32 hexadecimal digits. */
  replicationPassword(dataservice: string, seed?: string): string;
  /** What the key of the CA that signs the connectors' certificates is made of, 64 hexadecimal digits. */
  authoritySeed(dataservice: string, seed?: string): string;
  /** 64 hexadecimal digits that stand for a seed, and do not reveal it. */
  label(seed: string): string;
}

export function macsOf(secret: string): Macs {
  const keys: Record<Purpose, Buffer> = {
    token: keyOf(secret, "token"),
    version: keyOf(secret, "version"),
    "lease-ended": keyOf(secret, "lease-ended"),
    "peer-channel": keyOf(secret, "peer-channel"),
    installation: keyOf(secret, "installation"),
    copy: keyOf(secret, "copy"),
    replication: keyOf(secret, "replication"),
    "connector-ca": keyOf(secret, "connector-ca"),
    label: keyOf(secret, "label"),
  };
  const mac = (purpose: Purpose, parts: (string | number)[]): string =>
    createHmac("sha256", keys[purpose]).update(parts.join("\n")).digest("hex");
  const seeded = (purpose: Purpose, dataservice: string, seed: string | undefined): string =>
    mac(purpose, seed === undefined ? [dataservice] : [dataservice, seed]);
  return {
    label: (seed) => mac("label", [seed]),
    token: (publicPart) => mac("token", [publicPart]).slice(0, 24),
    monitor: (adminToken) => mac("token", ["monitor", adminToken]),
    voucher: (dataservice, voucher) => {
      const text = voucherText(voucher);
      return mac("version", [dataservice, text]) + text;
    },
    vouched: (dataservice, signed) => {
      const text = signed.slice(MAC_DIGITS);
      const isOurs = equalInConstantTime(signed.slice(0, MAC_DIGITS), mac("version", [dataservice, text]));
      return isOurs ? voucherOfText(text) : null;
    },
    // MySQL takes no longer one for a replica.
    replicationPassword: (dataservice, seed) => seeded("replication", dataservice, seed).slice(0, 32),
    authoritySeed: (dataservice, seed) => seeded("connector-ca", dataservice, seed),
    leaseEnded: (dataservice, epoch) => mac("lease-ended", [dataservice, epoch]),
    installation: (dataservice, number) => mac("installation", [dataservice, number]),
    copy: (dataservice) => mac("copy", [dataservice]),
    peerKey: (dataservice, seed) => seeded("peer-channel", dataservice, seed),
  };
}

/** Compares two texts in a time that does not depend on where they differ. */
export function equalInConstantTime(a: string, b: string): boolean {
  const left = Buffer.from(a);
  const right = Buffer.from(b);
  return left.length === right.length && timingSafeEqual(left, right);
}

function keyOf(secret: string, purpose: Purpose): Buffer {
  return Buffer.from(hkdfSync("sha256", secret, "interrex", purpose, 32));
}

const CIPHER = "aes-256-gcm";
const NONCE_BYTES = 12;
const TAG_BYTES = 16;

export interface Seal {
  close: (text: string) => string;
  /** Throws when the text was closed with another secret, or was changed. */
  open: (sealed: string) => string;
}

/** The key is derived from the Worker's secret, which no object stores. */
export function sealOf(secret: string): Seal {
  const key = Buffer.from(hkdfSync("sha256", secret, "interrex", "seal", 32));
  return {
    close: (text) => {
      const nonce = randomBytes(NONCE_BYTES);
      const cipher = createCipheriv(CIPHER, key, nonce);
      const body = Buffer.concat([cipher.update(text, "utf8"), cipher.final()]);
      return Buffer.concat([nonce, cipher.getAuthTag(), body]).toString("base64");
    },
    open: (sealed) => {
      const bytes = Buffer.from(sealed, "base64");
      const decipher = createDecipheriv(CIPHER, key, bytes.subarray(0, NONCE_BYTES));
      decipher.setAuthTag(bytes.subarray(NONCE_BYTES, NONCE_BYTES + TAG_BYTES));
      const body = decipher.update(bytes.subarray(NONCE_BYTES + TAG_BYTES));
      return Buffer.concat([body, decipher.final()]).toString();
    },
  };
}
