/** Worlds in which an operator makes leases and polls longer and shorter, while primaries fail and replies are lost. */
import { FAIR_WEATHER } from "./network.ts";
import type { Scenario } from "./scenario.ts";

const CHANGING: Partial<Scenario> = {
  chaosFromMs: 3_000,
  chaosUntilMs: 60_000,
  faultEveryMs: 2_500,
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
  hasLateReplies: true,
  isUntimely: false,
  reignStays: null,
};

/** Named after the faults that happen meanwhile. */
export const CHANGING_SETTINGS = {
  // Leases must be safe alone: replicas do not ask the old primary's server, and no guardian helps.
  "settings-at-the-end-of-leases": {
    ...CHANGING,
    faults: ["operator-settings", "operator-settings", "last-word", "agent-partition"],
    durability: "async",
    answersUpstream: false,
    hasGuardian: false,
  },
  // Long leases for an agent's restart come and go, and must be safe alone too.
  "announced-restarts": {
    ...CHANGING,
    faults: [
      "agent-restart-announced",
      "agent-restart-announced",
      "operator-settings",
      "operator-settings",
      "last-word",
      "agent-partition",
      "coordinator-crash",
      "operator-switch",
    ],
    answersUpstream: false,
    hasGuardian: false,
  },
  "settings-among-failures": {
    ...CHANGING,
    faults: [
      "operator-settings",
      "operator-settings",
      "operator-settings",
      "agent-partition",
      "server-crash",
      "coordinator-crash",
      "coordinator-eviction",
      "agent-crash",
      "operator-policy",
      "operator-switch",
      "operator-recover",
    ],
  },
  "settings-with-synchronous-commits": {
    ...CHANGING,
    durability: "sync",
    syncPolicy: { k: 1, onLoss: "block" },
    faults: ["operator-settings", "operator-settings", "agent-partition", "server-crash", "operator-recover"],
  },
  // A switch has a longer lease than `fast` gives, and is often undone.
  "timings-among-switches": {
    ...CHANGING,
    faults: [
      "operator-timing",
      "operator-timing",
      "operator-timing",
      "operator-switch",
      "operator-cancel",
      "last-word",
      "operator-recover",
    ],
    faultEveryMs: 1_200,
    taskFailureP: 0.1,
    answersUpstream: false,
  },
  "timings-of-a-healthy-dataservice": {
    ...CHANGING,
    faults: ["operator-timing"],
    weather: FAIR_WEATHER,
    chaosFromMs: 8_000,
    reignStays: { fromMs: 8_000, rule: "healthy" },
  },
  // Nothing fails. So no reign may end, whatever the operator sets.
  "settings-of-a-healthy-dataservice": {
    ...CHANGING,
    faults: ["operator-settings"],
    weather: FAIR_WEATHER,
    chaosFromMs: 8_000,
    reignStays: { fromMs: 8_000, rule: "healthy" },
  },
} satisfies Record<string, Partial<Scenario>>;
