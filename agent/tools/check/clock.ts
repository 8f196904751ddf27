/**
 * Compares this host's clock with another host's. Leases do not need the clocks to agree. But a difference falsifies
 * the measured age of a replica's data, and affects certificates and the comparison of logs after a failover.
 */
import { type CheckFinding, warning, passing } from "../../engine/requirements.ts";

/** An HTTP `Date` header has a resolution of only one second. */
const TOLERANCE_MS = 2_000;

/**
 * The other host read its clock (`theirsMs`) at some moment between `sentMs` and `receivedMs`, which are from this
 * host's clock.
 */
export interface ClockReadings {
  sentMs: number;
  theirsMs: number;
  receivedMs: number;
}

export function checkClock({ sentMs, theirsMs, receivedMs }: ClockReadings): CheckFinding {
  const aheadMs = Math.max(sentMs - theirsMs, Math.min(0, receivedMs - theirsMs));
  if (Number.isNaN(aheadMs)) return passing("not known: the answer has no time");
  if (Math.abs(aheadMs) <= TOLERANCE_MS)
    return passing(`the same within ${Math.floor((TOLERANCE_MS + receivedMs - sentMs) / 1_000)} s`);
  const seconds = Math.round(Math.abs(aheadMs) / 1_000);
  const found = `this host's is ${seconds} s ${aheadMs > 0 ? "ahead" : "behind"}: the age of replicas' data is measured wrongly`;
  return warning(found, "timedatectl set-ntp true, on the host that is wrong");
}
