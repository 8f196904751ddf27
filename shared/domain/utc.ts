/** Formats points in time for people, in UTC and to the second. */

/** `2026-03-14T02:10:04Z`. */
export function formatUtcIso(wallMs: number): string {
  return `${new Date(wallMs).toISOString().slice(0, 19)}Z`;
}

/** `2026-03-14 02:10:04`, for a sentence that names the zone. */
export function formatUtcDateTime(wallMs: number): string {
  return formatUtcIso(wallMs).slice(0, -1).replace("T", " ");
}
