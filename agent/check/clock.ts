/**
 * Compares this host's clock with another's. No lease depends on it, but the measured age of a replica's data does, and
 * so do certificates and the comparison of logs after a failover.
 */
import { type Verdict, warning, well } from "../engine/requirements.ts";

/** A `Date` header has whole seconds, and an answer takes time. */
const TOLERANCE_MS = 2_000;

export function judgeClock({ theirsMs, oursMs }: { theirsMs: number; oursMs: number }): Verdict {
  const aheadMs = oursMs - theirsMs;
  if (Number.isNaN(aheadMs)) return well("not known: the answer has no time");
  if (Math.abs(aheadMs) <= TOLERANCE_MS) return well(`the same within ${TOLERANCE_MS / 1_000} s`);
  const seconds = Math.round(Math.abs(aheadMs) / 1_000);
  const found = `this host's is ${seconds} s ${aheadMs > 0 ? "ahead" : "behind"}: the age of replicas' data is measured wrongly`;
  return warning(found, "timedatectl set-ntp true, on the host that is wrong");
}
