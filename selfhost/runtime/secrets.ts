/**
 * The two secrets of a self-hosted coordinator: the administrator's token, and the root secret, from which every
 * agent's token and every MAC derives.
 *
 * They are generated at the first start and stored in `secrets.json`, which only its owner can read. Secrets that come
 * from the environment are not stored. A fingerprint of the root secret is always stored, so that a start with a
 * different one is refused. It would otherwise silently invalidate every agent's token.
 */
import { randomBytes } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { canBeToken, TOKEN_REMEDY } from "#shared/domain/secret-text.ts";
import { secretFingerprint, SECRETS_FILE } from "#shared/net/seed.ts";
import { CannotStart } from "./config.ts";
import { writeDataFile } from "./data-folder.ts";

const MIN_LENGTH = 16;

export interface Secrets {
  adminToken: string;
  /** A second token that is also accepted during a rotation. */
  otherAdminToken?: string | undefined;
  secret: string;
  /** Where an operator finds the administrator's token: a file's path, or the name of the environment variable. */
  adminTokenIn: string;
}

interface StoredSecrets {
  /** Missing if the environment provides it. */
  adminToken?: string;
  otherAdminToken?: string | undefined;
  secret?: string;
  secretFingerprint: string;
  /** The fingerprints of earlier tokens and CAs, which an old backup must not bring back. */
  retired?: string[];
}

type SecretsEnvironment = Partial<Record<"REX_ADMIN_TOKEN" | "REX_SECRET", string | undefined>>;

/**
 * Reads the secrets of `folder`, or generates them. Throws `CannotStart` if they are missing, or if the root secret
 * differs from that of the first start.
 */
export function loadSecrets(folder: string, env: SecretsEnvironment): Secrets {
  for (const name of ["REX_ADMIN_TOKEN", "REX_SECRET"] as const) {
    const value = env[name];
    if (value !== undefined && value.length < MIN_LENGTH) {
      throw new CannotStart(
        `${name} has ${value.length} characters: give it at least ${MIN_LENGTH}, or leave it unset`,
      );
    }
  }
  if (env.REX_ADMIN_TOKEN !== undefined && !canBeToken(env.REX_ADMIN_TOKEN)) {
    throw new CannotStart(
      `REX_ADMIN_TOKEN holds a character that no request can carry: ${TOKEN_REMEDY}, or leave it unset`,
    );
  }
  const path = join(folder, SECRETS_FILE);
  const objects = join(folder, "objects");
  if (!existsSync(path) && env.REX_SECRET === undefined && existsSync(objects) && readdirSync(objects).length > 0) {
    throw new CannotStart(
      `${path} is missing, but ${objects} holds dataservices whose tokens derive from it: restore it from a copy, or give REX_SECRET`,
    );
  }
  const stored = existsSync(path) ? read(path) : create(path, env);
  const secret = env.REX_SECRET ?? stored.secret;
  const adminToken = env.REX_ADMIN_TOKEN ?? stored.adminToken;
  if (secret === undefined || secretFingerprint(secret) !== stored.secretFingerprint) {
    throw new CannotStart(
      `REX_SECRET is ${secret === undefined ? "not set" : "different"}, unlike at the first start on ${folder}: with another secret no agent's token is valid; set the original value`,
    );
  }
  if (adminToken === undefined) {
    throw new CannotStart(
      `REX_ADMIN_TOKEN is not set and ${path} keeps none, because it was given at the first start: give one`,
    );
  }
  if (env.REX_ADMIN_TOKEN !== undefined) return { adminToken, secret, adminTokenIn: "REX_ADMIN_TOKEN" };
  return {
    adminToken,
    secret,
    adminTokenIn: path,
    ...(stored.otherAdminToken && { otherAdminToken: stored.otherAdminToken }),
  };
}

/** Stores the tokens that are accepted from now on, and updates `secrets` in place. Throws `CannotStart`. */
export function replaceAdminTokens(folder: string, secrets: Secrets, tokens: string[]): void {
  const [adminToken = secrets.adminToken, otherAdminToken] = tokens;
  const replaced = [secrets.adminToken, secrets.otherAdminToken ?? []]
    .flat()
    .filter((token) => !tokens.includes(token));
  retireSecrets(folder, replaced, { adminToken, otherAdminToken });
  Object.assign(secrets, { adminToken, otherAdminToken });
}

/**
 * Records the fingerprints of replaced secrets in secrets.json, and applies `change` in the same write. Throws
 * `CannotStart`.
 */
export function retireSecrets(folder: string, replaced: string[], change: Partial<StoredSecrets> = {}): void {
  const path = join(folder, SECRETS_FILE);
  const stored = read(path);
  const retired = [...(stored.retired ?? []), ...replaced.map(secretFingerprint)];
  writeDataFile(path, `${JSON.stringify({ ...stored, ...change, retired }, null, 2)}\n`, { isNew: false });
}

function create(path: string, env: SecretsEnvironment): StoredSecrets {
  const secret = env.REX_SECRET ?? randomBytes(32).toString("hex");
  const stored: StoredSecrets = {
    ...(env.REX_ADMIN_TOKEN === undefined ? { adminToken: randomBytes(24).toString("hex") } : {}),
    ...(env.REX_SECRET === undefined ? { secret } : {}),
    secretFingerprint: secretFingerprint(secret),
  };
  writeDataFile(path, `${JSON.stringify(stored, null, 2)}\n`, { isNew: true });
  return stored;
}

function read(path: string): StoredSecrets {
  try {
    return JSON.parse(readFileSync(path, "utf8")) as StoredSecrets;
  } catch (error) {
    // The parser's error quotes the text that it cannot read, which may be a secret, so it is not shown.
    const why = error instanceof SyntaxError ? "it is not JSON" : String(error);
    throw new CannotStart(`${path} cannot be read (${why}): restore it from a copy`);
  }
}
