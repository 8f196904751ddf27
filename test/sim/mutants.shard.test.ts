/** The power of the checkers: whatever lacks a rule is caught, and by which of them is said here. */
import { describe, expect, test } from "vitest";
import { LIVING_SERVERS } from "./simulator/living-servers.ts";
import { FAIR_WEATHER } from "./simulator/network.ts";
import type { Alterations } from "./simulator/run.ts";
import type { Scenario } from "./simulator/scenario.ts";
import { MUTANTS } from "./mutants.ts";
import { firstBroken } from "./sound.ts";

interface Hunt {
  /** Where the hunt begins: some mutants fall rarely. */
  from: number;
  /** The checkers that may be the first to see it. */
  by: string[];
  scenario?: Partial<Scenario>;
}

/** Within so many seeds every mutant must fall. */
const SEEDS = 700;

/** Operators that change their minds, and agents that do not hear of it for a while. */
const POLICIES: Partial<Scenario> = {
  weather: FAIR_WEATHER,
  faults: ["operator-policy", "operator-policy", "agent-partition", "agent-partition"],
  faultEveryMs: 2_500,
  chaosFromMs: 2_000,
  chaosUntilMs: 60_000,
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
  // The question to the upstream is a second net under this rule.
  answersUpstream: false,
};

/** Leases that run out, again and again, with nobody to promise anything and no second net under them. */
const AT_THE_END: Partial<Scenario> = {
  weather: FAIR_WEATHER,
  durability: "async",
  reignStays: null,
  faults: ["last-word"],
  faultEveryMs: 6_000,
  chaosFromMs: 3_000,
  chaosUntilMs: 45_000,
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
  answersUpstream: false,
  hasGuardian: false,
  hasTunnel: false,
  hasLateReplies: true,
};

/** The same under a coordinator whose clock is set forward and back. */
const UNDER_WRONG_CLOCK: Partial<Scenario> = {
  ...AT_THE_END,
  faults: ["last-word", "coordinator-wall-step"],
  faultEveryMs: 3_000,
};

/** Nobody but the kernel ends the right to write of a host whose agent is dead or hangs. */
const BEHIND_FIREWALLS: Partial<Scenario> = {
  hasLeaseFirewall: true,
  hasGuardian: false,
  reignStays: null,
  durability: "async",
  faults: ["agent-partition", "agent-crash", "agent-pause", "last-word"],
  faultEveryMs: 2_000,
  taskFailureP: 0,
};

/** Operations follow each other quickly, so that a reply of an earlier one can arrive during the next. */
const LATE_REPLIES: Partial<Scenario> = {
  hasLateReplies: true,
  reignStays: null,
  faults: ["operator-switch", "server-crash", "agent-partition", "operator-recover", "agent-pause"],
  faultEveryMs: 1_000,
};

/** Servers and agents crash under changing policies, and many of the tasks that would reopen a primary fail. */
const FAILED_REOPENINGS: Partial<Scenario> = {
  weather: FAIR_WEATHER,
  reignStays: null,
  faults: ["operator-policy", "server-crash", "agent-crash"],
  faultEveryMs: 2_500,
  taskFailureP: 0.3,
};

const HUNTS: Record<keyof typeof MUTANTS, Hunt> = {
  "the coordinator believes its own clock alone": { from: 1, by: ["G1"], scenario: UNDER_WRONG_CLOCK },
  "the coordinator waits for the lease, not for the fence": { from: 1, by: ["G1"], scenario: AT_THE_END },
  "the holder counts its lease from the receipt of the reply": { from: 1, by: ["G1"], scenario: AT_THE_END },
  "the holder takes the smallest of its clocks": { from: 1, by: ["G1", "L1"] },
  "a member obeys late replies and lower operations": { from: 160, by: ["G3", "L1", "switch"], scenario: LATE_REPLIES },
  "what a member vouched for is not synced": { from: 1, by: ["G3"] },
  "an epoch is called released as soon as its fence begins": { from: 1, by: ["G3"] },
  "a switch elects its target without a look at what the old primary wrote last": { from: 1, by: ["switch"] },
  "a lease without an end has one as soon as MAINTENANCE is over": { from: 1, by: ["G1"], scenario: POLICIES },
  "a reopening in MAINTENANCE that fails hands over": { from: 1, by: ["policy"], scenario: FAILED_REOPENINGS },
  "nobody's log is compared with the line that reigns": {
    from: 1100,
    by: ["G5", "L1"],
    scenario: LIVING_SERVERS["promoted-by-hand"],
  },
  "a member says that it has a firewall, and there is none": { from: 1, by: ["G1"], scenario: BEHIND_FIREWALLS },
  "a firewall is set for a whole lease from when it is set": { from: 60, by: ["G1"], scenario: BEHIND_FIREWALLS },
};

describe("state machines with one safety rule removed", () => {
  test("are each listed with the invariants that the simulator should find violated", () => {
    expect(Object.keys(HUNTS)).toEqual(Object.keys(MUTANTS));
  });

  for (const [name, machines] of Object.entries(MUTANTS)) {
    test(`violate an invariant: ${name}`, { timeout: 0 }, () => {
      const { from, by, scenario = {} } = HUNTS[name] ?? { from: 1, by: [] };
      // Behind a firewall in the kernel less can go wrong: who lacks a rule must be caught where there is none.
      const alterations: Alterations = { machines, scenario: { hasLeaseFirewall: false, ...scenario } };
      expect(by).toContain(firstBroken({ from, seeds: SEEDS }, alterations)?.rule);
    });
  }

  test(
    "are compared with the unmodified state machines, which violate no invariant in the same scenarios",
    { timeout: 0 },
    () => {
      expect(firstBroken({ from: 1, seeds: 40 }, { scenario: POLICIES })).toBeNull();
      expect(firstBroken({ from: 1, seeds: 40 }, { scenario: AT_THE_END })).toBeNull();
      expect(firstBroken({ from: 1, seeds: 40 }, { scenario: FAILED_REOPENINGS })).toBeNull();
      expect(firstBroken({ from: 1, seeds: 100 }, { scenario: UNDER_WRONG_CLOCK })).toBeNull();
      expect(firstBroken({ from: 1, seeds: 100 }, { scenario: BEHIND_FIREWALLS })).toBeNull();
    },
  );
});

describe("a simulation with one safeguard removed", () => {
  // Spec: OPEN-9
  test(
    "violates an invariant if a promotion may reuse the timeline number of an earlier promotion",
    { timeout: 0 },
    () => {
      const broken = firstBroken(
        { from: 300, seeds: SEEDS },
        { scenario: { reservesTimelines: false, hasLeaseFirewall: false } },
      );
      expect(["G5", "L1"]).toContain(broken?.rule);
    },
  );
});
