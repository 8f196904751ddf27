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

/** Newest first. */
export const zBackups = z.strictObject({ backups: z.array(zBackup) });

export const zBackupSummary = z.strictObject({
  ageMs: z.number().nullable().describe("since the last good backup began"),
  maxAgeMs: z.number(),
  runningOn: zName.nullable(),
  hasFailed: z.boolean(),
});

export type Backup = z.infer<typeof zBackup>;
