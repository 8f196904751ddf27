/** The messages about a server's configuration: the document of `rex config`, and the profile by which members are compared. */
import * as z from "zod";
import type { LoginRule } from "../login-rules.ts";
import { zCount, zId, zText } from "./common.ts";
import { MAX_CONFIG, MAX_PROFILE } from "./limits.ts";

export const zSettingName = zText(MAX_CONFIG.name);
export const zSettingValue = zText(MAX_CONFIG.value);

export type ConfigContent = z.infer<typeof zConfigContent>;
export const zConfigContent = z.object({
  /** Names are in lower case. A value is text as the operator typed it, without the quotes of any file's syntax. */
  settings: z.record(zSettingName, zSettingValue),
  /** The lines of the managed block in pg_hba.conf, including comments. Empty on MariaDB and MySQL. */
  hba: z.array(zText(MAX_CONFIG.hbaLine)).max(MAX_CONFIG.hbaLines),
});

/** Identifies a document. It includes the time, because a restored coordinator may reuse a number. */
export type ConfigVersion = z.infer<typeof zVersion>;
const zVersion = z.strictObject({ number: zCount, wallMs: zCount });

export type ConfigDocument = z.infer<typeof zDocument>;
const zDocument = zVersion
  .extend(zConfigContent.shape)
  .refine(({ settings, hba }) => JSON.stringify({ settings, hba }).length <= MAX_CONFIG.json, "is too large");

/** A setting whose value the server takes from another source. `by` names that source, and the command that fixes it. */
export type OverriddenSetting = z.infer<typeof zOverridden>;
const zOverridden = z.strictObject({ name: zSettingName, by: zText(MAX_CONFIG.by) });

/** The result of trying or applying a document. */
export type ConfigOutcome = z.infer<typeof zOutcome>;
const zOutcome = z.union([
  z.strictObject({
    ok: z.literal(true),
    /** The settings that take effect, or would, only after a restart of the server. It includes removed settings. */
    awaitsRestart: z.array(zSettingName).max(2 * MAX_CONFIG.settings),
    overridden: z.array(zOverridden).max(MAX_CONFIG.named),
  }),
  /** The host keeps its previous document. */
  z.strictObject({ ok: z.literal(false), code: zText(MAX_CONFIG.code), detail: zText(MAX_CONFIG.detail) }),
]);

/** The agent carries out each id once, and only for as long as replies keep sending it. */
export type ConfigOrder = z.infer<typeof zConfigOrder>;
export const zConfigOrder = z.strictObject({
  id: zId,
  /** `tell` asks the agent to send the host's current document with its next poll. */
  action: z.enum(["try", "apply", "tell"]),
  /** Absent with `tell`, and once a poll has reported this order's id. */
  document: zDocument.optional(),
});

export type ConfigReport = z.infer<typeof zConfigReport>;
export const zConfigReport = zVersion.extend({
  /** The newest `ConfigOrder` that the agent has received. It has no `outcome` while it is still running. */
  run: z.strictObject({ id: zId, outcome: zOutcome.optional() }).optional(),
  /** Sent only in response to `tell`. */
  document: zDocument.optional(),
});

const zWord = zText(MAX_PROFILE.name);
const zValue = zText(MAX_PROFILE.value);
const zDigest = zText(64);

const zRule = z.strictObject({
  type: zWord,
  databases: z.array(zWord),
  users: z.array(zWord),
  address: zValue,
  method: zWord,
  options: z.array(zValue),
}) satisfies z.ZodType<LoginRule>;

export type ServerProfile = z.infer<typeof zServerProfile>;
export const zServerProfile = z.strictObject({
  version: zWord,
  /** Identifies the key with which the profile's hashes were computed. */
  key: zDigest,
  /**
   * The settings, by their names in lower case. Other entries have a prefix: `extension:`, `plugin:`, `component:`,
   * `collation:`, `library:`, or `ident:` for a line of `pg_ident.conf`.
   */
  values: z.record(zWord, zValue),
  /** The names whose values an operator has set. The others have defaults, which may differ between server versions. */
  chosen: z.array(zWord),
  /** The authentication plugins that accounts use. */
  needed: z.array(zWord),
  /** The rules of pg_hba.conf, except the agent's own. */
  rules: z
    .array(zRule)
    .refine(
      (rules) => rules.reduce((sum, rule) => sum + rule.databases.length * rule.users.length, 0) <= MAX_PROFILE.logins,
      `pg_hba.conf has rules for more than ${MAX_PROFILE.logins} pairs of a database and a user`,
    ),
});

/** A collation that PostgreSQL indexes use, and whose version on this host may differ from the one that built them. */
export type IndexCollation = z.infer<typeof zIndexCollation>;
const zIndexCollation = z.strictObject({
  /** Both are quoted for SQL. `collation` is empty for the database's default. */
  database: zValue,
  collation: zValue,
  locale: zValue,
  /** The version that PostgreSQL has recorded; null if it has recorded none, as for a database before version 15. */
  built: zValue.nullable(),
  actual: zValue,
});

/** The agent reads the profile at once when `id` is new. `digest` is that of the coordinator's copy, or empty. */
export type ProfileOrder = z.infer<typeof zProfileOrder>;
export const zProfileOrder = z.object({ id: zCount, digest: zDigest });

export type ProfileReport = z.infer<typeof zProfileReport>;
export const zProfileReport = z.strictObject({
  /** The id of the newest `ProfileOrder` that the agent had when it last began to read the profile; 0 before the first. */
  id: zCount,
  /** Empty if the profile has never been read successfully. */
  digest: zDigest,
  /** Why the last read failed. */
  failure: zText(MAX_PROFILE.failure).optional(),
  /** How many clients were connected, on MariaDB and MySQL. */
  sessions: zCount.optional(),
  /** These are sent with every poll, so that a restarted coordinator routes no reader to an affected member. */
  collations: z.array(zIndexCollation).max(MAX_PROFILE.collations).optional(),
  profile: zServerProfile.optional(),
});
