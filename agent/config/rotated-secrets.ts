/**
 * What rotations have given this agent. It is kept in the state directory, because the files that agent.toml names may be
 * read-only to it, and a configuration management may write the old ones again. When the operator gives it another token or CA,
 * that counts.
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
import { renewedCa } from "#shared/net/certificates.ts";
import { zTrust } from "#shared/protocol/rotation.ts";
import { writeDurably } from "../os/files.ts";
import type { Fault } from "../engine/requirements.ts";

const zRotated = z.object({
  format: z.literal(1),
  /** `replaces`: the SHA-256 of its former tokens. */
  token: z.object({ replaces: z.array(z.string()), text: z.string() }).optional(),
  trust: zTrust.optional(),
  /** Accepted from peers while the peer key changes. */
  peerKeys: z.array(z.string()),
});
export type Rotated = z.infer<typeof zRotated>;

/** What agent.toml and the files that it names hold. */
export interface Configured {
  token: string;
  tokenFile?: string;
  ca?: string;
  caFile?: string;
}

const MAX_FORMER_TOKENS = 32;
const NOT_ROTATED: Rotated = { format: 1, peerKeys: [] };

export const rotatedFile = (stateDirectory: string): string => join(stateDirectory, "secrets.json");

/** A file that cannot be used does not stop the agent: its server may depend on it, and peers can keep that open. */
export function rotatedIn(stateDirectory: string): { rotated: Rotated; faults: Fault[] } {
  const path = rotatedFile(stateDirectory);
  try {
    return {
      rotated: existsSync(path) ? zRotated.parse(JSON.parse(readFileSync(path, "utf8"))) : NOT_ROTATED,
      faults: [],
    };
  } catch (error) {
    // A parser's message may quote a secret.
    const found = `${path} cannot be read (${(error as NodeJS.ErrnoException).code ?? "damaged"}), so the configured token is used`;
    const remedy =
      "if that is refused, delete the file, and join again with a new line of `rex token create agent --join`";
    return { rotated: NOT_ROTATED, faults: [{ found, remedy }] };
  }
}

/** Throws the system's error. */
export function writeRotated(stateDirectory: string, rotated: Rotated): void {
  writeDurably(rotatedFile(stateDirectory), `${JSON.stringify(rotated)}\n`);
}

/** Remembers the token that the host was given, and the last ones before `text`. */
export function withToken({ token }: Rotated, text: string, former: string): NonNullable<Rotated["token"]> {
  if (token?.text === text) return token;
  const [first, ...later] = [...(token?.text === former ? token.replaces : []), digestOf(former)];
  return { replaces: [first, ...later.slice(-MAX_FORMER_TOKENS)], text };
}

/**
 * Also writes them into the configured files where this account may, so that they outlast a loss of the state directory. Returns
 * what these hold then.
 */
export function writeBack(configured: Configured, { token, ca }: { token: string; ca?: string }): Configured {
  const { tokenFile, caFile } = configured;
  return {
    ...configured,
    ...(token !== configured.token && isReplaced(tokenFile, `${token}\n`) && { token }),
    ...(ca !== undefined && ca !== configured.ca && isReplaced(caFile, ca) && { ca }),
  };
}

/** The file keeps its time, or setup would restart the agent for it. */
function isReplaced(file: string | undefined, content: string): boolean {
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

function digestOf(token: string): string {
  return createHash("sha256").update(token).digest("hex");
}

/** The token and the CA that count in place of the configured ones. */
export function inForce({ token, trust }: Rotated, configured: Configured): { token: string; ca?: string } {
  return {
    token: token?.replaces.includes(digestOf(configured.token)) ? token.text : configured.token,
    ...(configured.ca !== undefined && { ca: renewedCa(configured.ca, trust) }),
  };
}
