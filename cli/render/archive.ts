/** Renders the time ranges to which a point-in-time recovery is possible. */
import { type ArchiveSummary, formatRecoveryWindow } from "#shared/domain/archive.ts";
import { formatDuration } from "#shared/domain/durations.ts";
import { sanitize } from "./text.ts";

export function renderArchive({ windows, member, ageMs, isCurrent, gap, failingOn }: ArchiveSummary): string {
  const lines = [
    ...windows.map((window) => `RECOVERABLE ${formatRecoveryWindow(window)}`),
    ...(windows.length === 0 ? ["NO MOMENT IS RECOVERABLE from a backup and the archive"] : []),
    `  as ${member} saw it ${formatDuration(ageMs)} ago${isCurrent ? "" : "; NOT CURRENT: no primary has read the archive since"}`,
    ...(gap === null ? [] : [`WARNING: the archive has a gap: ${gap}`]),
    ...(failingOn.length === 0 ? [] : [`WARNING: archiving fails on ${failingOn.join(", ")}: \`ls\` says why`]),
  ];
  return lines.map((line) => `${sanitize(line)}\n`).join("");
}
