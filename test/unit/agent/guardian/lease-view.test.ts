/** What the guardian concludes from what it knows. */
import { describe, expect, test } from "vitest";
import type { Clocks } from "#shared/domain/clocks.ts";
import {
  decideGuardianAction,
  mergeLeaseViews,
  SILENCE_MS,
  type AgentStatus,
  type LeaseView,
} from "../../../../agent/guardian/lease-view.ts";
import { fc } from "../../../tools/fuzz/property.ts";

const BOOT = "boot";
const FENCE_MS = 1_500;
const BASE: Clocks = { monoMs: 1_000, bootMs: 2_000, wallMs: 3_000 };
const TTL_MS = 5_000;

function held(patch: Partial<LeaseView> = {}): LeaseView {
  const lease = { epoch: 3, ttlMs: TTL_MS, base: BASE, bootId: BOOT, hasLeaseDoor: false };
  return { attempted: 3, released: 2, policy: "automatic", policyVersion: 1, lease, ...patch };
}

function after(ms: number, clock?: keyof Clocks): Clocks {
  if (clock) return { ...BASE, [clock]: BASE[clock] + ms };
  return { monoMs: BASE.monoMs + ms, bootMs: BASE.bootMs + ms, wallMs: BASE.wallMs + ms };
}

function verdict(known: LeaseView, agentStatus: AgentStatus, clocks: Clocks) {
  return decideGuardianAction(known, { agentStatus, fenceMs: FENCE_MS }, { bootId: BOOT, clocks });
}

describe("the guardian's decision when the lease expires:", () => {
  test.each([
    ["gone", 0],
    ["silent", SILENCE_MS],
    ["fencing", 900],
  ] as const)("an agent that is %s gets a grace period of %i ms", (attendance, patienceMs) => {
    const endMs = TTL_MS + patienceMs;
    expect(verdict(held(), attendance, after(endMs - 1))).toEqual({ kind: "wait", forMs: 1, isOver: patienceMs > 0 });
    expect(verdict(held(), attendance, after(endMs))).toEqual({ kind: "kill" });
  });

  test.each(["monoMs", "bootMs", "wallMs"] as const)(
    "the server is killed even if only the clock %s shows the expiry",
    (clock) => {
      expect(verdict(held(), "gone", after(TTL_MS, clock))).toEqual({ kind: "kill" });
    },
  );

  // Spec: GUARD-1
  test("a guardian that wakes up late gives no further grace period", () => {
    for (const attendance of ["gone", "silent", "fencing"] as const) {
      expect(verdict(held(), attendance, after(TTL_MS + FENCE_MS))).toEqual({ kind: "kill" });
    }
  });

  test.each([
    ["no lease", { lease: null }],
    ["the lease of another epoch", { attempted: 4 }],
    [
      "a lease of another boot",
      { lease: { epoch: 3, ttlMs: TTL_MS, base: BASE, bootId: "another", hasLeaseDoor: false } },
    ],
    ["maintenance, but no lease", { policy: "maintenance", lease: null }],
  ] as [string, Partial<LeaseView>][])("the server is killed at once with %s", (_, patch) => {
    expect(verdict(held(patch), "gone", after(0))).toEqual({ kind: "kill" });
  });

  // Spec: POLICY-2, GUARD-3
  test("the server is not killed in MAINTENANCE, or if every attempted epoch is released", () => {
    expect(verdict(held({ policy: "maintenance" }), "gone", after(1_000_000))).toEqual({ kind: "rest" });
    expect(verdict(held({ released: 3 }), "gone", after(1_000_000))).toEqual({ kind: "rest" });
  });
});

// Spec: GUARD-2
describe("when the guardian merges two reports of the lease,", () => {
  const later = { epoch: 3, ttlMs: TTL_MS, base: after(10), bootId: BOOT, hasLeaseDoor: false };

  test("the later lease wins whichever report comes first, and a lease from another boot of the host never wins", () => {
    expect(mergeLeaseViews(held(), held({ lease: later }), BOOT).lease).toEqual(later);
    expect(mergeLeaseViews(held({ lease: later }), held(), BOOT).lease).toEqual(later);
    const foreign = { ...later, bootId: "another", epoch: 9 };
    expect(mergeLeaseViews(held(), held({ lease: foreign }), BOOT).lease).toEqual(held().lease);
    expect(mergeLeaseViews(held({ lease: foreign }), held(), BOOT).lease).toEqual(held().lease);
    expect(mergeLeaseViews(held(), held({ lease: null }), BOOT).lease).toEqual(held().lease);
  });

  test("the newly reported lease replaces the known one if it either ends later or began later", () => {
    const long = { ...later, base: BASE, ttlMs: 30_000 };
    expect(mergeLeaseViews(held({ lease: later }), held({ lease: long }), BOOT).lease).toEqual(long);
    expect(mergeLeaseViews(held({ lease: long }), held({ lease: later }), BOOT).lease).toEqual(later);
  });

  test("the policy with the higher version (such as MAINTENANCE) wins, and the attempted and released epochs never decrease", async () => {
    const count = fc.nat({ max: 5 });
    const arbitrary = fc.record({ attempted: count, released: count, policyVersion: count });
    await fc.assert(
      fc.property(arbitrary, arbitrary, (a, b) => {
        const [one, other] = [held({ ...a, policy: "manual" }), held({ ...b, policy: "maintenance" })];
        const joined = mergeLeaseViews(one, other, BOOT);
        expect(joined.attempted).toBe(Math.max(a.attempted, b.attempted));
        expect(joined.released).toBe(Math.max(a.released, b.released));
        expect(joined.policy).toBe(b.policyVersion > a.policyVersion ? "maintenance" : "manual");
      }),
    );
  });
});
