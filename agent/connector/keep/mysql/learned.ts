/** With what a session of MariaDB or MySQL logs in again. Spec: TLS-3 */
import type { Held } from "../held-secrets.ts";
import type { Secret } from "./handshake.ts";

/** A session's means to log in again. */
export interface Credentials {
  /** Whether it has only the file. */
  needsLine: boolean;
  /** `line`: what the file has now. */
  secretBy: (line: string | undefined) => Secret | null;
  /** The session is over. */
  release: () => void;
}

export const FROM_FILE: Credentials = {
  needsLine: true,
  secretBy: (line) => (line === undefined ? null : { password: Buffer.from(line) }),
  release: () => {},
};

export interface Learned {
  secret: Secret;
  /** What the file had at that time. */
  line: string | undefined;
}

export function learnedCredentials(held: Held<Learned>): Credentials {
  return {
    needsLine: false,
    // A line that was changed since then is newer.
    secretBy: (line) => (line === held.line ? null : FROM_FILE.secretBy(line)) ?? held.secret,
    release: held.release,
  };
}
