/** The texts of listings that the console and the status page share. */
import { type ArchiveSummary, formatRecoveryWindow } from "../domain/archive.ts";
import { formatCopyProgress } from "../domain/copy-progress.ts";
import type { DifferenceEffect } from "../domain/differences.ts";
import { formatDuration } from "../domain/durations.ts";
import type { ShellCommand } from "../domain/production.ts";
import { sanitize } from "../domain/sanitize.ts";
import type { Backup } from "./backups.ts";
import type { Config } from "./config.ts";
import type { Differences } from "./differences.ts";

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

export const CONFIG_STATES: Record<Config["members"][number]["state"], string> = {
  current: "",
  changing: "is being changed",
  behind: "gets the current version next",
  failed: "cannot apply the current version",
  unknown: "its agent does not report",
};

type MemberDifferences = Differences["members"][number];

type Difference = NonNullable<MemberDifferences["differences"]>[number];

export function isFailingDifference(
  { neverPrimary }: MemberDifferences,
  { effect, isAllowed, isPassing }: Difference,
): boolean {
  return effect !== "minor" && !isAllowed && !isPassing && !neverPrimary;
}

export const EFFECT_TEXTS: Record<DifferenceEffect, string> = {
  logins: " (logins would be refused)",
  results: "",
  minor: "",
};

export function labelDifference(member: MemberDifferences, difference: Difference): string {
  if (difference.isAllowed) return "allowed";
  if (difference.isPassing) return "pending";
  return isFailingDifference(member, difference) ? "FAIL" : "WARN";
}

export function renderWarnings({ warnings = [] }: Backup, indent = ""): string {
  return warnings.map((text) => `${indent}WARNING: ${sanitize(text)}\n`).join("");
}

export function formatJobSize({ bytes, totalBytes }: Backup): string {
  return bytes === null ? "" : formatCopyProgress({ copiedBytes: bytes, totalBytes, leftMs: null });
}

/** The host is shown as a shell comment, so that the whole line can be pasted. */
export const shellLine = ({ host, line }: ShellCommand): string =>
  sanitize(host === null ? line : `${line}   # on ${host}`);
