/** The HTTP API's schemas for backups. */
import * as z from "zod";
import type { ListedJobKind } from "../domain/jobs.ts";
import { zName } from "../domain/wire/common.ts";

/** For each kind of job, the last segment of its path, which is also the name of the list in the response. */
export const JOB_LISTS = { backup: "backups", verify: "verifications" } as const satisfies Record<
  ListedJobKind,
  string
>;

/** `POST /v1/dataservices/{s}/backups`, and `/verifications` */
export const zBackupSpec = z.strictObject({
  member: zName.optional().describe("without it a replica, or the primary where the tool needs that"),
});

/** A backup, or the verification of one. */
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
  label: z.string().describe("the tool's name for the backup, or its path"),
  code: z.string().describe("why it has failed"),
  detail: z.string(),
  verified: z.enum(["passed", "failed"]).optional().describe("of a backup: what its newest verification has found"),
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

export const zVerifications = z.strictObject({ verifications: z.array(zBackup) });

export const zBackupSummary = z.strictObject({
  ageMs: z.number().nullable().describe("since the last good backup began"),
  maxAgeMs: z.number(),
  runningOn: zName.nullable(),
  hasFailed: z.boolean(),
  verification: z
    .strictObject({
      proved: z
        .strictObject({ label: z.string(), member: zName, ageMs: z.number(), tookMs: z.number() })
        .nullable()
        .describe("the last verification that has passed, and its backup"),
      runningOn: zName.nullable(),
      hasFailed: z.boolean(),
    })
    .optional(),
  archive: zArchive,
});

export type Backup = z.infer<typeof zBackup>;
export type BackupList = z.infer<typeof zBackups>;
