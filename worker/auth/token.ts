/**
 * Creates tokens, and parses and verifies the token of a request.
 *
 * A token is `rex_<kind>_<dataservice>_<id>_<secret>`. The last 24 digits of the secret are a MAC over everything
 * before them, so the Worker rejects forged tokens by itself, without waking a Durable Object. The object then compares
 * the token's SHA-256 hash. It never stores the token's text.
 */
import { createHash, randomBytes } from "node:crypto";
import { isValidName } from "#shared/domain/names.ts";
import { equalInConstantTime, type Macs } from "./mac.ts";
import type { Right } from "./rights.ts";

const TOKEN_KINDS = ["operator", "viewer", "agent"] as const;
export type TokenKind = (typeof TOKEN_KINDS)[number];

/** A token from a request, after its MAC has been verified. */
export interface PresentedToken {
  kind: TokenKind;
  dataservice: string;
  id: string;
  sha256: string;
}

/**
 * Who sent a request. The administrator's token is a Worker secret, and may do everything. The monitor's token may read
 * all dataservices.
 */
export type Caller = ({ kind: "admin" } | { kind: "monitor" } | { kind: "token"; token: PresentedToken }) & {
  /** The caller accepts a response only from the active coordinator, not from a standby's copy. */
  wantsDeciding?: true;
};

/**
 * Creates a token, whose text is not stored anywhere. With a `seed` the result is deterministic, so the same token can
 * be sent again if a reply was lost. Spec: TOKEN-1
 */
export function newToken(
  macs: Macs,
  kind: TokenKind,
  dataservice: string,
  seed?: string,
): { text: string; token: PresentedToken } {
  const digits = seed === undefined ? randomBytes(32).toString("hex") : macs.label(seed);
  const id = digits.slice(0, 12);
  const publicPart = `rex_${kind}_${dataservice}_${id}_${digits.slice(-40)}`;
  const text = publicPart + macs.token(publicPart);
  return { text, token: { kind, dataservice, id, sha256: sha256(text) } };
}

const MONITOR_PREFIX = "rex_monitor_";

/**
 * The monitor's token is derived from the administrator's, so it is valid exactly as long as that token is, at a
 * standby too. Spec: TOKEN-1
 */
export function monitorToken(macs: Macs, adminToken: string): string {
  return MONITOR_PREFIX + macs.monitor(adminToken);
}

/** Returns the unverified bearer token of an `Authorization` header, or null if there is none. */
export function parseBearerToken(header: string | undefined): string | null {
  return /^Bearer +(\S+) *$/i.exec(header ?? "")?.[1] ?? null;
}

/** The caller that an `Authorization` header identifies; null if it holds no token of this Worker. Spec: ID-1 */
export function identifyCaller(header: string | undefined, adminTokens: readonly string[], macs: Macs): Caller | null {
  const text = parseBearerToken(header);
  if (text === null) return null;
  // Both sides are hashed first, so that the time taken does not even show the length of the administrator's token.
  if (adminTokens.some((each) => equalInConstantTime(sha256(text), sha256(each)))) return { kind: "admin" };
  if (
    text.startsWith(MONITOR_PREFIX) &&
    adminTokens.some((each) => equalInConstantTime(text, monitorToken(macs, each)))
  )
    return { kind: "monitor" };
  const token = verifyToken(text, macs);
  return token && { kind: "token", token };
}

/** Whether the presented token is the one that was stored with this hash. Comparing hashes reveals nothing of a token. */
export function isSameToken(storedSha256: string, presented: PresentedToken): boolean {
  return storedSha256 === presented.sha256;
}

/**
 * Parses a token and checks its MAC, so that a forged token is refused before it reaches any Durable Object. Returns
 * null if the token is malformed or forged. Spec: ID-1
 */
function verifyToken(text: string, macs: Macs): PresentedToken | null {
  const parts = /^(rex_([a-z]+)_([a-z0-9.-]+)_([0-9a-f]{12})_[0-9a-f]{40})([0-9a-f]{24})$/.exec(text);
  if (!parts) return null;
  const [, publicPart = "", kind = "", dataservice = "", id = "", mac = ""] = parts;
  if (!equalInConstantTime(mac, macs.token(publicPart))) return null;
  if (!isTokenKind(kind) || !isValidName(dataservice)) return null;
  return { kind, dataservice, id, sha256: sha256(text) };
}

function isTokenKind(text: string): text is TokenKind {
  return (TOKEN_KINDS as readonly string[]).includes(text);
}

function sha256(text: string): string {
  return createHash("sha256").update(text).digest("hex");
}

interface TokenEventFields {
  /** The token's id. */
  token: string;
  tokenKind: TokenKind;
  host: string | null;
}

/** A valid token was refused because it lacks this right. */
export interface ForbiddenEvent extends TokenEventFields {
  kind: "forbidden";
  right: Right;
}

interface TokenChanged extends TokenEventFields {
  kind: "token-created" | "token-revoked";
  label: string | null;
  by: string;
}

/** `stage` is `asked`, the name of the stage that begins, or `ended`. */
export interface RotationEvent {
  kind: "rotation";
  stage: string;
  secrets: string[];
  by: string;
}

export type TokenEvent = TokenChanged | ForbiddenEvent | RotationEvent;
