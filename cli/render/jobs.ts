/** Renders backups and their verifications for `backups`. */
import { copyText } from "#shared/domain/copy-progress.ts";
import { formatSecondsWithMillis } from "#shared/domain/durations.ts";
import type { Backup } from "#shared/protocol/backups.ts";
import { logTime, plain } from "./text.ts";

const SHOWN_VERIFICATIONS = 5;

/** `3 db2 done 2025-01-27 13:51:23.042 UTC (41.200 s) epoch 2 pgbackrest 1.2 GB 20250127-135123F` */
export function renderBackup(backup: Backup): string {
  const { epoch, tool, verified } = backup;
  return lineOf(backup, [`epoch ${epoch}`, tool, sizeOf(backup), verified === "passed" ? "verified" : ""]);
}

/** `verifications` must be sorted newest first. */
export function renderVerifications(verifications: readonly Backup[]): string {
  if (verifications.length === 0) return "";
  const proved = verifications.find(({ state }) => state === "done");
  const verdict = proved
    ? `The last verification passed at ${logTime(proved.endedWallMs ?? 0)}, for backup ${plain(proved.label)}. It took ${tookOf(proved)}.`
    : "No restore has been proved yet.";
  const lines = verifications.slice(0, SHOWN_VERIFICATIONS).map((each) => `verification ${lineOf(each, [])}`);
  return `\n${verdict}\n${lines.join("")}`;
}

function lineOf(job: Backup, facts: readonly string[]): string {
  const { id, member, state, startedWallMs, endedWallMs, label, detail, verified } = job;
  const code = verified === "failed" ? "verification-failed" : job.code;
  const took = endedWallMs === null ? "" : `(${tookOf(job)})`;
  const words = [id, member, code ? `${state}(${code})` : state, logTime(startedWallMs), took, ...facts, label];
  return `${plain(words.filter(Boolean).join(" ") + (detail && `: ${detail}`))}\n${renderWarnings(job, "  ")}`;
}

export function renderWarnings({ warnings = [] }: Backup, indent = ""): string {
  return warnings.map((text) => `${indent}WARNING: ${plain(text)}\n`).join("");
}

export function sizeOf({ bytes, totalBytes }: Backup): string {
  return bytes === null ? "" : copyText({ copiedBytes: bytes, totalBytes, leftMs: null });
}

export function tookOf({ startedWallMs, endedWallMs }: Backup): string {
  return formatSecondsWithMillis((endedWallMs ?? startedWallMs) - startedWallMs);
}
