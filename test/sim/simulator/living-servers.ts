/**
 * Worlds in which servers have problems but stay alive. These problems do not end a reign, or only if another member
 * can take over. Problems that need a rebuild, and promotions by hand, are included.
 */
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { FAIR_WEATHER } from "./network.ts";
import type { Scenario } from "./scenario.ts";

const CALM: Partial<Scenario> = {
  weather: FAIR_WEATHER,
  settings: { ...MEDIUM_SETTINGS, pollInOperationMs: 50, budget: 1_000 },
  members: [1, 2, 3].map((number) => ({ name: `db${number}`, priority: 0 })),
  chaosFromMs: 8_000,
  chaosUntilMs: 50_000,
  faultEveryMs: 2_000,
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
  hasGuardian: true,
  isUntimely: false,
  reignStays: null,
};

export const LIVING_SERVERS = {
  // Every server is healthy, even if its agent cannot see that. No server is fenced, and no reign ends.
  "healthy-servers": {
    ...CALM,
    durability: "async",
    reignStays: { fromMs: 8_000, rule: "healthy" },
    faults: ["agent-refused", "agent-refused", "agent-slow-start", "replay-held", "log-removed", "log-file-ended"],
  },
  // The log that a replica needs next is removed while the replica is away.
  "removed-logs": {
    ...CALM,
    settings: { ...MEDIUM_SETTINGS, pollInOperationMs: 50, budget: 1_000, silentMs: 4_000 },
    faults: ["log-removed", "log-removed", "server-crash", "server-partition", "machine-reboot", "operator-recover"],
  },
  // Disks hang, for a moment or for longer than `stallMs`.
  "standing-disks": {
    ...CALM,
    settings: { ...MEDIUM_SETTINGS, pollInOperationMs: 50, budget: 1_000, stallMs: 3_000 },
    faultEveryMs: 4_000,
    faults: ["disk-stuck", "disk-stuck", "disk-stuck", "agent-partition", "operator-recover"],
  },
  // Sessions and streams continue, and no new connection is answered.
  "stopped-postmasters": {
    ...CALM,
    settings: { ...MEDIUM_SETTINGS, pollInOperationMs: 50, budget: 1_000, stallMs: 3_000 },
    faultEveryMs: 3_000,
    faults: ["postmaster-stopped", "postmaster-stopped", "agent-partition", "operator-switch", "operator-recover"],
  },
  // The primary is heard, and its commits fail or wait: its disk is full, or no replica reaches it.
  "blocked-commits": {
    ...CALM,
    settings: { ...MEDIUM_SETTINGS, pollInOperationMs: 50, budget: 1_000, stallMs: 3_000, autoRebuild: true },
    faultEveryMs: 4_000,
    faults: ["disk-full", "cut-from-members", "cut-from-members", "coordinator-crash", "operator-recover"],
  },
  // Commits stop waiting for replicas behind the agent's back, shortly before their primary fails.
  "reset-settings": {
    ...CALM,
    durability: "sync",
    syncPolicy: { k: 1, onLoss: "block" },
    faultEveryMs: 1_500,
    faults: [
      "sync-reset",
      "sync-reset",
      "server-crash",
      "machine-reboot",
      "agent-partition",
      "coordinator-crash",
      "operator-switch",
      "operator-recover",
    ],
  },
  // Packages are upgraded: servers are stopped in good order and started again by hand, and agents are restarted.
  upgrades: {
    ...CALM,
    faults: ["server-restart", "server-restart", "agent-slow-start", "operator-switch", "operator-recover"],
  },
  // Replicas receive log without replaying it, and one of them has to take over.
  "held-replay": {
    ...CALM,
    faults: ["replay-held", "replay-held", "log-file-ended", "server-crash", "operator-switch", "operator-recover"],
  },
  // All hosts lose their power at once, and boot one after another.
  "power-losses": {
    ...CALM,
    settings: { ...MEDIUM_SETTINGS, pollInOperationMs: 50, budget: 1_000, bootWaitMs: 30_000 },
    faultEveryMs: 8_000,
    streamsTakeMs: 300,
    faults: ["power-loss", "coordinator-crash", "coordinator-eviction", "log-file-ended"],
  },
  // Replicas are promoted by hand while failovers happen.
  "promoted-by-hand": {
    ...CALM,
    faults: [
      "promoted-by-hand",
      "promoted-by-hand",
      "server-crash",
      "agent-partition",
      "coordinator-crash",
      "operator-recover",
    ],
  },
} satisfies Record<string, Partial<Scenario>>;
