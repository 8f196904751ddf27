/** Formats durations for people. Each function rounds differently, so replacing one by another changes what is printed. */

/** `10 s`, `1.3 s`, `0.65 s`: tenths of a second, but a multiple of 50 ms is exact, as timeouts usually are. */
export function formatSeconds(ms: number): string {
  return `${Number((ms / 1_000).toFixed(ms % 50 === 0 ? 2 : 1))} s`;
}

/** `10.000 s`, `3.042 s` */
export function formatSecondsWithMillis(ms: number): string {
  return `${(ms / 1_000).toFixed(3)} s`;
}

/** `89 s`, `89 min`, `1.5 h` */
export function formatDuration(ms: number): string {
  const seconds = Math.round(ms / 1_000);
  if (seconds < 90) return `${seconds} s`;
  const minutes = Math.round(seconds / 60);
  return minutes < 90 ? `${minutes} min` : `${(minutes / 60).toFixed(1)} h`;
}

/** `7.2 s`, `3 min 5 s`, `2 h 10 min` */
export function formatDurationInTwoUnits(ms: number): string {
  const seconds = Math.round(ms / 1_000);
  if (seconds < 60) return `${(ms / 1_000).toFixed(1)} s`;
  const minutes = Math.floor(seconds / 60);
  return minutes < 60 ? `${minutes} min ${seconds % 60} s` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** `183 ms`, `2.4 s`, `3 min`, `5 h`, `2 days` */
export function formatDurationInAnyUnit(ms: number): string {
  if (ms < 1_000) return `${Math.round(ms)} ms`;
  if (ms < 60_000) return `${(ms / 1_000).toFixed(ms < 10_000 ? 1 : 0)} s`;
  const minutes = Math.round(ms / 60_000);
  if (minutes < 120) return `${minutes} min`;
  const hours = Math.round(minutes / 60);
  return hours < 48 ? `${hours} h` : `${Math.round(hours / 24)} days`;
}
