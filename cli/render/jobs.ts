/** Renders backups and their verifications for `backups`. */
import { formatSecondsWithMillis } from "#shared/domain/durations.ts";
import type { Backup } from "#shared/protocol/backups.ts";
import { formatLogTime } from "./text.ts";
import { renderWarnings, formatJobSize } from "#shared/protocol/listing-text.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

const SHOWN_VERIFICATIONS = 5;

/** `3 db2 done 2025-01-27 13:51:23.042 UTC (41.200 s) epoch 2 pgbackrest 1.2 GB 20250127-135123F` */
export function renderBackup(backup: Backup): string {
  const { epoch, tool, verified } = backup;
  return renderJobLine(backup, [
    `epoch ${epoch}`,
    tool,
    formatJobSize(backup),
    verified === "passed" ? "verified" : "",
  ]);
}

/**
 * Renders when a verification last passed, followed by the latest verifications. `verifications` must be sorted newest
 * first.
 */
export function renderVerifications(verifications: readonly Backup[]): string {
  if (verifications.length === 0) return "";
  const passed = verifications.find(({ state }) => state === "done");
  const verdict = passed
    ? `The last verification passed at ${formatLogTime(passed.endedWallMs ?? 0)}, for backup ${sanitize(passed.label)}. It took ${formatJobDuration(passed)}.`
    : "No restore has been proved yet.";
  const lines = verifications.slice(0, SHOWN_VERIFICATIONS).map((each) => `verification ${renderJobLine(each, [])}`);
  return `\n${verdict}\n${lines.join("")}`;
}

function renderJobLine(job: Backup, facts: readonly string[]): string {
  const { id, member, state, startedWallMs, endedWallMs, label, detail, verified } = job;
  const code = verified === "failed" ? "verification-failed" : job.code;
  const took = endedWallMs === null ? "" : `(${formatJobDuration(job)})`;
  const fields = [id, member, code ? `${state}(${code})` : state, formatLogTime(startedWallMs), took, ...facts, label];
  return `${sanitize(fields.filter(Boolean).join(" ") + (detail && `: ${detail}`))}\n${renderWarnings(job, "  ")}`;
}

export function formatJobDuration({ startedWallMs, endedWallMs }: Backup): string {
  return formatSecondsWithMillis((endedWallMs ?? startedWallMs) - startedWallMs);
}
