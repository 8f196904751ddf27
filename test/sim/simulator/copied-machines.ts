/**
 * The world of copied machines. A copy of a member's disk, or of its memory too, starts to run beside the original, and
 * polls under its name. No agent is cut off from the coordinator for long, because the coordinator cannot detect a copy
 * of an original that it does not hear (Spec: ID-13). No write waits for a replica, because a copied replica would
 * acknowledge in its name.
 */
import { FAIR_WEATHER } from "./network.ts";
import type { Scenario } from "./scenario.ts";

export const COPIED_MACHINES: Partial<Scenario> = {
  weather: FAIR_WEATHER,
  durability: "async",
  chaosFromMs: 3_000,
  chaosUntilMs: 45_000,
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
  faults: ["agent-cloned", "agent-cloned", "server-crash", "agent-crash", "machine-reboot", "coordinator-eviction"],
  faultEveryMs: 2_500,
  hasGuardian: true,
  hasLeaseFirewall: false,
  isUntimely: false,
  answersUpstream: false,
  reignStays: null,
};
