/** How many standbys a value of PostgreSQL's `synchronous_standby_names` waits for. */
export function parseSyncStandbyCount(names: string): number {
  return names.trim() === "" ? 0 : Number(/^\s*(?:any|first)?\s*(\d+)\s*\(/i.exec(names)?.[1] ?? 1);
}
