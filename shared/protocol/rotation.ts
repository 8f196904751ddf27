/** The schemas for the rotation of secrets, in the HTTP API. */
import * as z from "zod";
import { DATASERVICE_SECRETS, ROTATION_STAGES } from "../domain/secrets.ts";
import { zTrust } from "../domain/wire/secrets.ts";

const zSecrets = z.array(z.enum(DATASERVICE_SECRETS)).max(DATASERVICE_SECRETS.length);

/** `POST /v1/dataservices/{s}/rotation` */
export const zRotationRequest = z.strictObject({
  secrets: zSecrets.default([]),
  announceConnectorCa: z
    .boolean()
    .default(false)
    .describe("has `ca` also show the connectors' next CA. `connector-ca` in `secrets` needs that first"),
  trust: zTrust.optional().describe("the coordinator's CAs that the agents are to trust; for the administrator only"),
});
export type RotationRequest = z.output<typeof zRotationRequest>;

export const zRotation = z.object({
  stage: z.enum(ROTATION_STAGES).nullable().describe("null while no rotation is under way"),
  secrets: zSecrets.describe("those that are being replaced, or will be next"),
  waitsFor: z
    .array(
      z.object({
        host: z.string(),
        why: z.enum(["away", "working"]),
        detail: z.string().optional(),
      }),
    )
    .describe("the hosts that have not confirmed what they are to hold, or could not"),
  waitsForStandby: z.string().nullable().describe("the address of a standby whose copy lacks the last step"),
  ownLogins: z.array(z.string()).describe("the members that replicate with a login of yours, which is not changed"),
  isConnectorCaAnnounced: z.boolean(),
});
export type Rotation = z.infer<typeof zRotation>;

/** `PATCH /v1/dataservices/{s}/tokens/{id}` */
export const zTokenExpiry = z.strictObject({
  expiresInMs: z
    .int()
    .min(1)
    .max(3_650 * 86_400_000),
});

/** `PATCH /v1/secrets`: what is left out stays as it is. */
export const zOwnSecretsChange = z.strictObject({
  adminTokens: z
    .array(z.string().regex(/^[\x21-\x7e]{16,1024}$/))
    .min(1)
    .max(2)
    .optional()
    .describe("those that are accepted. The coordinator itself uses the first"),
  trusted: zTrust.shape.ca.optional().describe("the certificates for ca.pem"),
  authority: zTrust.shape.ca.optional().describe("the key and certificate of the CA that signs from now on"),
  isAlone: z.literal(true).optional().describe("it has no standby, and stops speaking to a former one"),
});
export type OwnSecretsChange = z.infer<typeof zOwnSecretsChange>;

export const zOwnSecrets = z.object({
  tokenFile: z.string().nullable().describe("holds the administrator's token; null if the environment gives it"),
  caFile: z.string().nullable().describe("null unless it serves TLS with a CA of its own"),
  ca: z.string().nullable().describe("the certificate of the CA that signs"),
});
export type OwnSecrets = z.infer<typeof zOwnSecrets>;
