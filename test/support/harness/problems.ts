/** Identifies the problems that last too long for a test to wait until they clear. */
import { SITE_PROBLEMS } from "#shared/domain/problems/disasters.ts";

/**
 * These clear only minutes after the repair: when the failover budget's window has passed, or with a host's next check
 * or the next backup.
 */
const SLOW_TO_CLEAR = new Set(["failover-held-back", "host-check", "check-timed-out", "backup-failed"]);

/**
 * Whether a problem may still be reported after every member is healthy again. That includes problems with the hosts'
 * placement in sites, which a repair does not change.
 */
export function outlastsRepair(code: string): boolean {
  return SLOW_TO_CLEAR.has(code) || (Object.hasOwn(SITE_PROBLEMS, code) && code !== "sync-site-unmet");
}
