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
