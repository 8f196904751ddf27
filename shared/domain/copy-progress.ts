/** The progress of a copy of a server's data, as the agent reports it while the copy runs. */
import { formatDuration } from "./durations.ts";

export interface CopyProgress {
  copiedBytes: number;
  /** The source server's estimate; null if the clone command does not report one. */
  totalBytes: number | null;
  /** How long the copy has taken so far. */
  forMs: number;
}

/** Encodes the progress for `CommandResult.value`: `1048576/8388608 1200`, or `1048576/? 1200`. */
export function encodeCopyProgress({ copiedBytes, totalBytes, forMs }: CopyProgress): string {
  return `${Math.floor(copiedBytes)}/${totalBytes === null ? "?" : Math.floor(totalBytes)} ${Math.floor(forMs)}`;
}

/** Parses the output of `encodeCopyProgress`. Returns null for any other text. */
export function parseCopyProgress(value: string): CopyProgress | null {
  const match = /^(\d{1,15})\/(\d{1,15}|\?) (\d{1,15})$/.exec(value);
  if (!match) return null;
  const [, copied, total, forMs] = match;
  return { copiedBytes: Number(copied), totalBytes: total === "?" ? null : Number(total), forMs: Number(forMs) };
}

/** For people: `12.3 of 80.0 GB, about 14 min left`. */
export function formatCopyProgress({
  copiedBytes,
  totalBytes,
  leftMs,
}: Pick<CopyProgress, "copiedBytes" | "totalBytes"> & { leftMs: number | null }): string {
  if (totalBytes === null) return formatSize(copiedBytes);
  const [unit, bytes] = chooseSizeUnit(totalBytes);
  const sizes = `${(copiedBytes / bytes).toFixed(1)} of ${(totalBytes / bytes).toFixed(1)} ${unit}`;
  return leftMs === null ? sizes : `${sizes}, about ${formatDuration(leftMs)} left`;
}

function formatSize(size: number): string {
  const [unit, bytes] = chooseSizeUnit(size);
  return `${(size / bytes).toFixed(1)} ${unit}`;
}

function chooseSizeUnit(size: number): [unit: string, bytes: number] {
  if (size >= 1e12) return ["TB", 1e12];
  return size >= 1e9 ? ["GB", 1e9] : ["MB", 1e6];
}

/** Estimates the remaining time at the average rate so far. Returns null if there is no estimate. */
export function estimateCopyRemainingMs({ copiedBytes, totalBytes, forMs }: CopyProgress): number | null {
  if (totalBytes === null || copiedBytes === 0 || forMs === 0) return null;
  return Math.round((Math.max(0, totalBytes - copiedBytes) * forMs) / copiedBytes);
}
