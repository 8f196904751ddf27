/** The secrets that a dataservice's hosts hold, and what coordinator and agents tell each other to replace them. */

export const DATASERVICE_SECRETS = ["tokens", "peer-key", "replication", "connector-ca"] as const;
export type DataserviceSecret = (typeof DATASERVICE_SECRETS)[number];

/**
 * A rotation passes through these, and each ends when every host has confirmed it.
 *
 * - `begun`: nothing new is told yet. Tokens that no agent uses are revoked.
 * - `offered`: hosts store their new tokens, and accept the new peer key beside the old one.
 * - `used`: they use the new peer key, and the servers get the new password.
 * - `retired`: the old peer key is refused, and sessions that began with the old password are terminated.
 */
export const ROTATION_STAGES = ["begun", "offered", "used", "retired"] as const;
export type RotationStage = (typeof ROTATION_STAGES)[number];

/** The CAs of a self-hosted coordinator that hosts are to trust. */
export interface Trust {
  /** As PEM. */
  ca: string;
  /** The fingerprints of the CAs in whose place these are trusted. */
  replaces: string[];
}

/** For the login that setup has made for replicas. */
export interface PasswordOrder {
  wanted: string;
  /** Present while the servers are to change from it. */
  former?: string | undefined;
  /** Sessions that are open now may have begun with an earlier password. */
  endsSessions?: true | undefined;
  /** Absent while there is none. */
  primary?: { host: string; port: number } | undefined;
}

/** What a host is to hold. */
export interface SecretsOrder {
  /** Names this order. */
  revision: string;
  /** Replaces the token with which the host has polled. */
  token?: string | undefined;
  /** Accepted from peers, beside `Reply.peerKey`. */
  peerKeys: string[];
  trust?: Trust | undefined;
  password?: PasswordOrder | undefined;
  /** Changes with the CA that signs the connectors' certificates. */
  connectorCa?: string | undefined;
}

export const MAX_SECRETS_WAIT_CHARS = 300;

export interface SecretsReport {
  /** Of the last order. */
  revision: string;
  /** What is not done yet, for people. */
  waits?: string | undefined;
  /** Its server replicates with a login of the operator's, whose password no rotation changes. */
  hasOwnLogin?: true | undefined;
}
