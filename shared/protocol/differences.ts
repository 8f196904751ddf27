/** `GET /v1/dataservices/{s}/differences`: how the configuration of each member's server differs from the primary's. */
import * as z from "zod";
import { DIFFERENCE_EFFECTS } from "../domain/differences.ts";
import { zName } from "../domain/wire/common.ts";

const zDifference = z.strictObject({
  name: z.string().describe("a setting, pg_hba.conf, pg_ident.conf, or a name such as extension:postgis"),
  effect: z
    .enum(DIFFERENCE_EFFECTS)
    .describe(
      "logins: it would turn away logins that the primary admits; results: results may differ; minor: a warning",
    ),
  onPrimary: z.string().nullable(),
  onMember: z.string().nullable(),
  isAllowed: z.boolean().describe("an operator has declared it as meant"),
  isPassing: z.boolean().describe("a change of the configuration is under way, or the setting awaits a restart"),
});

export const zDifferences = z.strictObject({
  dataservice: zName,
  primary: zName.describe("the member with which the others are compared: the primary, or the last one"),
  allowed: z.array(z.string()).describe("the setting allowedDifferences"),
  members: z.array(
    z.strictObject({
      member: zName,
      neverPrimary: z.boolean(),
      isPending: z.boolean().describe("its agent is about to report its configuration again"),
      unread: z.string().describe("why its configuration is unknown or out of date; empty if it is neither"),
      differences: z.array(zDifference).nullable().describe("null for the primary, and if it cannot be compared"),
    }),
  ),
});

export type Differences = z.infer<typeof zDifferences>;
