/** The HTTP API's forms for backups. */
import * as z from "zod";
import { zName } from "./wire.ts";

/** `POST /v1/dataservices/{s}/backups` */
export const zBackupSpec = z.strictObject({
  member: zName.optional().describe("without it a replica, or the primary where the tool needs that"),
});

export const zBackup = z.strictObject({
  id: z.int(),
  member: zName,
  epoch: z.int(),
  tool: z.string(),
  by: z.string().describe("who asked for it, or `schedule`"),
  state: z.enum(["running", "done", "failed"]),
  startedWallMs: z.number(),
  endedWallMs: z.number().nullable(),
  bytes: z.int().nullable(),
  totalBytes: z.int().nullable().describe("an estimate, while it runs"),
  label: z.string().describe("the tool's name for it, or its path"),
  code: z.string().describe("why it has failed"),
  detail: z.string(),
  warnings: z.array(z.string()).optional().describe("what its tool has warned of"),
});

const zArchive = z
  .strictObject({
    windows: z
      .array(z.strictObject({ fromWallMs: z.number(), toWallMs: z.number() }))
      .describe("every moment in them can be recovered; oldest first"),
    member: zName.describe("the primary that has observed them"),
    ageMs: z.number().describe("since it did"),
    isCurrent: z.boolean().describe("whether it is still the primary, is heard, and has observed them lately"),
    gap: z.string().nullable().describe("what is missing after the newest backup"),
    failingOn: z.array(zName),
  })
  .optional()
  .describe("absent until a primary has reported on its archive");

/** Newest first. */
export const zBackups = z.strictObject({ backups: z.array(zBackup), archive: zArchive });

export const zBackupSummary = z.strictObject({
  ageMs: z.number().nullable().describe("since the last good backup began"),
  maxAgeMs: z.number(),
  runningOn: zName.nullable(),
  hasFailed: z.boolean(),
  archive: zArchive,
});

export type Backup = z.infer<typeof zBackup>;
export type BackupList = z.infer<typeof zBackups>;
