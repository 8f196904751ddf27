/**
 * Stores the secrets that this agent has received through rotations. They are kept in the state directory, because the
 * files that agent.toml names may be read-only for the agent, and configuration management may write the old values
 * again. If the operator configures a different token or CA, that one wins.
 */
import { createHash, randomUUID } from "node:crypto";
import {
  existsSync,
  fchmodSync,
  fchownSync,
  fsyncSync,
  futimesSync,
  readFileSync,
  realpathSync,
  statSync,
} from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import { writeAtomically } from "#shared/io/write-file.ts";
import { applyCaRotation } from "#shared/net/certificates.ts";
import { writeDurably } from "../os/files.ts";
import type { ProblemWithRemedy } from "../engine/requirements.ts";
import { zTrust } from "#shared/domain/wire/secrets.ts";

const zRotated = z.object({
  format: z.literal(1),
  /** `replaces` lists the SHA-256 hashes of the agent's previous tokens. */
  token: z.object({ replaces: z.array(z.string()), text: z.string() }).optional(),
  trust: zTrust.optional(),
  /** The keys that are accepted from peers while the peer key is being rotated. */
  peerKeys: z.array(z.string()),
});
export type RotatedSecrets = z.infer<typeof zRotated>;

/** The secrets in agent.toml and the files that it names. */
export interface ConfiguredSecrets {
  token: string;
  tokenFile?: string;
  ca?: string;
  caFile?: string;
}

const MAX_PREVIOUS_TOKENS = 32;
const NOT_ROTATED: RotatedSecrets = { format: 1, peerKeys: [] };

export const rotatedFile = (stateDirectory: string): string => join(stateDirectory, "secrets.json");

/**
 * Reads the rotated secrets. An unreadable file is reported in `faults`, and does not stop the agent. The server may
 * need the agent to keep running: even without a valid token, the other agents' promises can keep it writable.
 */
export function readRotated(stateDirectory: string): { rotated: RotatedSecrets; faults: ProblemWithRemedy[] } {
  const path = rotatedFile(stateDirectory);
  try {
    return {
      rotated: existsSync(path) ? zRotated.parse(JSON.parse(readFileSync(path, "utf8"))) : NOT_ROTATED,
      faults: [],
    };
  } catch (error) {
    // The parser's error is left out, because it may quote a secret.
    const found = `${path} cannot be read (${(error as NodeJS.ErrnoException).code ?? "damaged"}), so the configured token is used`;
    const remedy =
      "if that is refused, delete the file, and join again with a new line of `rex token create agent --join`";
    return { rotated: NOT_ROTATED, faults: [{ found, remedy }] };
  }
}

/** Throws the file system's error if the write fails. */
export function writeRotated(stateDirectory: string, rotated: RotatedSecrets): void {
  writeDurably(rotatedFile(stateDirectory), `${JSON.stringify(rotated)}\n`);
}

/**
 * Records `text` as the new token. It remembers the hashes of the host's original token, and of the most recent ones.
 */
export function withToken(
  { token }: RotatedSecrets,
  text: string,
  previous: string,
): NonNullable<RotatedSecrets["token"]> {
  if (token?.text === text) return token;
  const [first, ...later] = [...(token?.text === previous ? token.replaces : []), hashToken(previous)];
  return { replaces: [first, ...later.slice(-MAX_PREVIOUS_TOKENS)], text };
}

/**
 * Writes the secrets into the configured files too, where this account may, so that they survive a loss of the state
 * directory. Returns what the files contain afterwards.
 */
export function writeBack(
  configured: ConfiguredSecrets,
  { token, ca }: { token: string; ca?: string },
): ConfiguredSecrets {
  const { tokenFile, caFile } = configured;
  return {
    ...configured,
    ...(token !== configured.token && tryReplaceFile(tokenFile, `${token}\n`) && { token }),
    ...(ca !== undefined && ca !== configured.ca && tryReplaceFile(caFile, ca) && { ca }),
  };
}

/**
 * Replaces a file's content, and returns whether that worked. The modification time is kept, because setup would
 * otherwise restart the agent.
 */
function tryReplaceFile(file: string | undefined, content: string): boolean {
  try {
    if (file === undefined) return false;
    const [path, { uid, gid, mode, atime, mtime }] = [realpathSync(file), statSync(file)];
    const finish = (descriptor: number): void => {
      fchownSync(descriptor, uid, gid);
      fchmodSync(descriptor, mode & 0o777);
      futimesSync(descriptor, atime, mtime);
      fsyncSync(descriptor);
    };
    writeAtomically(path, { temporary: `${path}.${randomUUID()}`, content, finish });
    return true;
  } catch {
    return false;
  }
}

function hashToken(token: string): string {
  return createHash("sha256").update(token).digest("hex");
}

/** Returns the token and the CA in effect, which may supersede the configured ones. */
export function effectiveSecrets(
  { token, trust }: RotatedSecrets,
  configured: ConfiguredSecrets,
): { token: string; ca?: string } {
  return {
    token: token?.replaces.includes(hashToken(configured.token)) ? token.text : configured.token,
    ...(configured.ca !== undefined && { ca: applyCaRotation(configured.ca, trust) }),
  };
}
