/** The login that setup makes for replicas, as a rotation of its password needs it. Passwords are as the coordinator gives them. */
import type { Endpoint } from "#shared/domain/messages.ts";

/** The title of its lines in the password file. */
export const LOGIN_BLOCK = "the login of replicas";

export interface LoginSession {
  id: number;
  /** Whether it receives the log. */
  isStream: boolean;
}

/** Every method has a deadline, and throws where it fails. */
export interface ReplicationLogin {
  /** Whether this host's password file has setup's lines. */
  isFromSetup: () => boolean;
  isStored: (password: string) => boolean;
  store: (password: string) => Promise<void>;
  /** Null if that server gives no answer to it. */
  isAcceptedAt: (server: Endpoint, password: string) => Promise<boolean | null>;
  /** Of this host's server; null while it is stopped. `hasPassword` is null if it has no such login, or that is the agent's own. */
  look: (password: string) => Promise<{ isWritable: boolean; hasPassword: boolean | null } | null>;
  /** Changes it on this host's server, unless that is read-only. Replication brings it to the others. */
  change: (password: string) => Promise<void>;
  /** Sets it on this replica alone, if that lacks it although it has applied all that `primary` has logged. Returns whether it did. */
  repair?: (primary: Endpoint, password: string) => Promise<boolean>;
  /** Gives it to the accounts that this server has derived from the login. */
  passOn: () => Promise<void>;
  /** Also those of the derived accounts. */
  sessions: () => Promise<LoginSession[]>;
  terminate: (id: number) => Promise<void>;
}
