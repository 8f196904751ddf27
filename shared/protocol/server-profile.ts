/**
 * The schemas of a server's profile, the configuration by which members are compared.
 */
import * as z from "zod";
import { MAX_PROFILE } from "../domain/server-profile.ts";

const zWord = z.string().max(MAX_PROFILE.name);
const zValue = z.string().max(MAX_PROFILE.value);
const zDigest = z.string().max(64);

const zRule = z.strictObject({
  type: zWord,
  databases: z.array(zWord),
  users: z.array(zWord),
  address: zValue,
  method: zWord,
  options: z.array(zValue),
});

export const zServerProfile = z.strictObject({
  version: zWord,
  key: zDigest,
  values: z.record(zWord, zValue),
  chosen: z.array(zWord),
  needed: z.array(zWord),
  rules: z
    .array(zRule)
    .refine(
      (rules) => rules.reduce((sum, rule) => sum + rule.databases.length * rule.users.length, 0) <= MAX_PROFILE.logins,
      {
        error: `pg_hba.conf has rules for more than ${MAX_PROFILE.logins} pairs of a database and a user`,
      },
    ),
});

const zIndexCollation = z.strictObject({
  database: zValue,
  collation: zValue,
  locale: zValue,
  built: zValue.nullable(),
  actual: zValue,
});

export const zProfileReport = z.strictObject({
  id: z.int().min(0),
  digest: zDigest,
  failure: z.string().max(MAX_PROFILE.failure).optional(),
  sessions: z.int().min(0).optional(),
  collations: z.array(zIndexCollation).max(MAX_PROFILE.collations).optional(),
  profile: zServerProfile.optional(),
});

export const zProfileOrder = z.strictObject({ id: z.int().min(0), digest: zDigest });
