/**
 * Compares this host's clock with another's. No lease depends on it, but the measured age of a replica's data does, and
 * so do certificates and the comparison of logs after a failover.
 */
import type { EngineCheck } from "../engine/engine.ts";
import { warning, well } from "../engine/check-result.ts";

/** A `Date` header has whole seconds, and an answer takes time. */
const TOLERANCE_MS = 2_000;

export function checkClock(whose: string, clocks: { theirsMs: number; oursMs: number }): EngineCheck {
  const name = `clock against ${whose}`;
  const aheadMs = clocks.oursMs - clocks.theirsMs;
  if (Number.isNaN(aheadMs)) return well(name, "not known: the answer has no time");
  if (Math.abs(aheadMs) <= TOLERANCE_MS) return well(name, `the same within ${TOLERANCE_MS / 1_000} s`);
  const seconds = Math.round(Math.abs(aheadMs) / 1_000);
  return warning(
    name,
    `this host's is ${seconds} s ${aheadMs > 0 ? "ahead" : "behind"}: the age of replicas' data is measured wrongly`,
    "timedatectl set-ntp true, on the host that is wrong",
  );
}
