/** The credentials with which a MariaDB or MySQL session logs in at its next server. Spec: TLS-3 */
import type { Held } from "../held-secrets.ts";
import type { Secret } from "./handshake.ts";

export interface Credentials {
  /** Whether `password_file` is the only source of the password. */
  needsLine: boolean;
  /** Chooses the secret to log in with. The argument is the account's current password in `password_file`. */
  secretBy: (line: string | undefined) => Secret | null;
  /** Call this when the session ends. */
  release: () => void;
}

export const FROM_FILE: Credentials = {
  needsLine: true,
  secretBy: (line) => (line === undefined ? null : { password: Buffer.from(line) }),
  release: () => {},
};

export interface Learned {
  secret: Secret;
  /** The account's password in `password_file` when the secret was learned. */
  line: string | undefined;
}

export function learnedCredentials(held: Held<Learned>): Credentials {
  return {
    needsLine: false,
    // If the file's password has changed since the secret was learned, the file is newer and wins.
    secretBy: (line) => (line === held.line ? null : FROM_FILE.secretBy(line)) ?? held.secret,
    release: held.release,
  };
}
