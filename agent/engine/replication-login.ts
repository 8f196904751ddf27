/**
 * The operations that a password rotation needs on the replication login that setup creates. Passwords are in the form
 * in which the coordinator sends them.
 */
import type { Endpoint, ProblemReport } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { getBlockLines } from "../os/file-blocks.ts";
import { DEFAULT_REPLICATION_USER } from "./configuration.ts";

/** The title of the login's block in the password file. */
export const LOGIN_BLOCK = "the login of replicas";

/**
 * Adds to a refusal's `names` whether setup has made the login, and so can restore it, or whether this host has lost
 * its password. Spec: FOUND-15
 */
export function withLoginOrigin(
  refusal: ProblemReport,
  { replicationUser, passwordFile }: { replicationUser: string; passwordFile: string | null },
): ProblemReport {
  if (replicationUser !== DEFAULT_REPLICATION_USER || passwordFile === null) return refusal;
  const add = (origin: string): ProblemReport => ({ ...refusal, names: [...(refusal.names ?? []), origin] });
  try {
    const text = readIfExists(passwordFile) ?? "";
    if (getBlockLines(text, LOGIN_BLOCK).length > 0) return add("from-setup");
    return new RegExp(`[[:]${replicationUser}[\\]:]`).test(text) ? refusal : add("no-password");
  } catch {
    return refusal;
  }
}

export interface LoginSession {
  id: number;
  /** Whether the session is a replication stream. */
  isStream: boolean;
}

/** Every method has a timeout, and throws on failure. */
export interface ReplicationLogin {
  /** Whether this host's password file has the lines that setup wrote. */
  isFromSetup: () => boolean;
  isStored: (password: string) => boolean;
  store: (password: string) => Promise<void>;
  /** Whether `server` accepts the password, or null if it gives no clear response. */
  isAcceptedAt: (server: Endpoint, password: string) => Promise<boolean | null>;
  /**
   * Inspects the local server, and returns null while it is stopped. `hasPassword` is null if the server has no such
   * login, or if it is the agent's own login.
   */
  inspect: (password: string) => Promise<{ isWritable: boolean; hasPassword: boolean | null } | null>;
  /** Changes the password on the local server, unless it is read-only. Replication carries the change to the others. */
  change: (password: string) => Promise<void>;
  /**
   * Sets the password on this replica only, if replication will not bring it: the replica lacks it, although it has
   * applied everything that `primary` has logged. Returns whether it set the password.
   */
  repair?: (primary: Endpoint, password: string) => Promise<boolean>;
  /** Copies the password to the accounts that this server has derived from the login. */
  updateDerivedAccounts: () => Promise<void>;
  /** Lists the sessions of the login and of the derived accounts. */
  sessions: () => Promise<LoginSession[]>;
  terminate: (id: number) => Promise<void>;
}
