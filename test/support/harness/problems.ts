/** Tells which problems a test cannot wait out. */
import { SITE_PROBLEMS } from "#shared/domain/problems/disasters.ts";

/** They end with the budget's window, a host's next check or the next backup, minutes after the repair. */
const SLOW = new Set(["failover-held-back", "host-check", "check-timed-out", "backup-failed"]);

/** Whether a problem may stand although every member is well again. Where the hosts are placed does not change either. */
export function outlastsRepair(code: string): boolean {
  return SLOW.has(code) || (Object.hasOwn(SITE_PROBLEMS, code) && code !== "sync-site-unmet");
}
