/** The secrets that a dataservice's hosts hold, and the messages with which the coordinator and agents rotate them. */

export const DATASERVICE_SECRETS = ["tokens", "peer-key", "replication", "connector-ca"] as const;
export type DataserviceSecret = (typeof DATASERVICE_SECRETS)[number];

/**
 * The stages of a rotation. Each ends when every host has confirmed it.
 *
 * - `begun`: no new secret is sent yet. Tokens that no agent uses are revoked.
 * - `offered`: hosts store their new tokens, and accept the new peer key as well as the old one.
 * - `used`: hosts use the new peer key, and the servers get the new password.
 * - `retired`: the old peer key is refused, and sessions that began with the old password are terminated.
 */
export const ROTATION_STAGES = ["begun", "offered", "used", "retired"] as const;
export type RotationStage = (typeof ROTATION_STAGES)[number];

/** The CAs of a self-hosted coordinator that hosts are to trust. */
export interface TrustedCas {
  /** As PEM. */
  ca: string;
  /** The fingerprints of the CAs that these replace. */
  replaces: string[];
}

/** The password of the replication account that setup created. */
export interface PasswordOrder {
  wanted: string;
  /** The old password; present while the servers are to change from it to `wanted`. */
  former?: string | undefined;
  /** Set if open sessions are to be terminated, because they may have logged in with an earlier password. */
  endsSessions?: true | undefined;
  /** Absent while there is no primary. */
  primary?: { host: string; port: number } | undefined;
}

/** The secrets that a host is to store. */
export interface SecretsOrder {
  /** Identifies this set of secrets. The agent returns it in `SecretsReport`. */
  revision: string;
  /** Replaces the token with which the host has polled. */
  token?: string | undefined;
  /** Keys to accept from peers in addition to `Reply.peerKey`. */
  peerKeys: string[];
  trust?: TrustedCas | undefined;
  password?: PasswordOrder | undefined;
  /** Changes whenever the CA that signs the connectors' certificates changes. */
  connectorCa?: string | undefined;
}

export const MAX_SECRETS_WAIT_CHARS = 300;

export interface SecretsReport {
  /** The revision of the last `SecretsOrder` that the agent has received. */
  revision: string;
  /** What is not done yet, for people. */
  waits?: string | undefined;
  /** The server replicates with an account that the operator manages. A rotation does not change its password. */
  hasOwnLogin?: true | undefined;
}
