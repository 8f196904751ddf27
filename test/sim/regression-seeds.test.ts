/**
 * Stories that were once wrong. Each runs the whole of its seed again, and nothing may be broken in it.
 * Spec: OPEN-3, PROOF-4, SYNC-1
 */
import { expect, test } from "vitest";
import { faultsOfSeed } from "../sim/sound.ts";

const STORIES: [seed: number, story: string][] = [
  [179, "a primary that failed in MAINTENANCE is no longer ONLINE after another member is elected"],
  [211, "a primary that failed in MAINTENANCE is no longer ONLINE after another member is elected"],
  [314, "an automatic election stops when the operator leaves AUTOMATIC"],
  [356, "an automatic election stops when the operator leaves AUTOMATIC"],
  [390, "a primary that failed in MAINTENANCE is no longer ONLINE after another member is elected"],
  [644, "a failed reopening of the primary in MAINTENANCE promotes no other member"],
  [707, "an automatic election stops when the operator leaves AUTOMATIC"],
  [10363, "recovering several members in one step overrides no operator command"],
  [10807, "recovering several members in one step overrides no operator command"],
  [10986, "a recovery during many faults overrides no operator command"],
  [256, "commits that replicas acknowledged still need a read quorum after the primary degraded to async"],
  [692, "a fence releases an epoch whose promotion never arrived, when no lease can expire"],
  [904, "a member that is bootstrapped and fenced by the same reply violates no invariant"],
  [1680, "the lease of a primary that ran on promises and polls again does not count as expired"],
  [2088, "a restarted coordinator does not suspect a primary that still polls the previous instance"],
  [2499, "an agent that dies after a rebuild and is told to rebuild again is still recognised"],
  [18028, "a cancelled switch names a primary that is lost before it confirms the cancellation"],
  [36891, "a cancelled recovery waits for a restart that an abandoned operation has begun"],
  [313609, "a member whose promotion has failed stays stopped, and gives the end of its log to the next candidate"],
  [5001655, "a replica that receives nothing is not ONLINE because its primary was suspected in between"],
  [41025358, "a delayed poll of the primary does not hide a power failure of all hosts"],
];

test.each(STORIES)("seed %i: %s", { timeout: 0 }, (seed) => {
  expect(faultsOfSeed(seed)).toEqual([]);
});
