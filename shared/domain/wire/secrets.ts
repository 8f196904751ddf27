/** The messages with which the coordinator and agents rotate secrets. */
import * as z from "zod";
import { zSet, zText } from "./common.ts";
import { MAX_REPLACED_CAS, MAX_SECRETS_WAIT_CHARS } from "./limits.ts";

/** Only hexadecimal digits are allowed, because passwords and keys are written into files and SQL without escaping. */
const zHex = z.string().regex(/^[\da-f]{16,64}$/);

/** The CAs of a self-hosted coordinator that hosts are to trust, as PEM, and the fingerprints of those that they replace. */
export type TrustedCas = z.infer<typeof zTrust>;
export const zTrust = z.strictObject({ ca: zText(65_536).min(1), replaces: z.array(zHex).max(MAX_REPLACED_CAS) });

/** The password of the replication account that setup created. */
export type PasswordOrder = z.infer<typeof zPasswordOrder>;
const zPasswordOrder = z.strictObject({
  wanted: zHex,
  /** The old password; present while the servers are to change from it to `wanted`. */
  former: zHex.optional(),
  /** Set if open sessions are to be terminated, because they may have logged in with an earlier password. */
  endsSessions: zSet,
  /** Absent while there is no primary. */
  primary: z.strictObject({ host: zText(255), port: z.int() }).optional(),
});

/** The secrets that a host is to store. */
export type SecretsOrder = z.infer<typeof zSecretsOrder>;
export const zSecretsOrder = z.strictObject({
  /** Identifies this set of secrets. The agent returns it in `SecretsReport`. */
  revision: zText(64),
  /** Replaces the token with which the host has polled. */
  token: z
    .string()
    .regex(/^[\w.-]{1,255}$/)
    .optional(),
  /** Keys to accept from peers in addition to `Reply.peerKey`. */
  peerKeys: z.array(zHex).max(2),
  trust: zTrust.optional(),
  password: zPasswordOrder.optional(),
  /** Changes whenever the CA that signs the connectors' certificates changes. */
  connectorCa: zHex.optional(),
});

export type SecretsReport = z.infer<typeof zSecretsReport>;
export const zSecretsReport = z.strictObject({
  /** The revision of the last `SecretsOrder` that the agent has received. */
  revision: zText(64),
  /** What is not done yet, for people. */
  waits: zText(MAX_SECRETS_WAIT_CHARS).optional(),
  /** The server replicates with an account that the operator manages. A rotation does not change its password. */
  hasOwnLogin: zSet,
});
