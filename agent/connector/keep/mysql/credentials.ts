/** The credentials with which a MariaDB or MySQL session logs in at its next server. Spec: TLS-3 */
import type { Held } from "../held-secrets.ts";
import type { LoginSecret } from "./handshake.ts";

export interface SessionCredentials {
  /** Whether `password_file` is the only source of the password. */
  needsPasswordFile: boolean;
  /** Chooses the secret to log in with. The argument is the account's current password in `password_file`. */
  chooseSecret: (filePassword: string | undefined) => LoginSecret | null;
  /** Call this when the session ends. */
  release: () => void;
}

export const FILE_CREDENTIALS: SessionCredentials = {
  needsPasswordFile: true,
  chooseSecret: (filePassword) => (filePassword === undefined ? null : { password: Buffer.from(filePassword) }),
  release: () => {},
};

export interface LearnedSecret {
  secret: LoginSecret;
  /** The account's password in `password_file` when the secret was learned. */
  filePassword: string | undefined;
}

export function learnedCredentials(held: Held<LearnedSecret>): SessionCredentials {
  return {
    needsPasswordFile: false,
    // If the file's password has changed since the secret was learned, the file is newer and wins.
    chooseSecret: (filePassword) =>
      (filePassword === held.filePassword ? null : FILE_CREDENTIALS.chooseSecret(filePassword)) ?? held.secret,
    release: held.release,
  };
}
