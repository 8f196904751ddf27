/**
 * How long a host may take to fence its server is its own word, and what is waited for when its lease has to be over.
 * Spec: LEASE-10
 */
import { expect, test } from "vitest";
import { begin } from "#shared/core/member/step.ts";
import { expiryWaitMs } from "#shared/domain/settings.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { clocksAt, IN_RECOVERY, openPatch, passWithout, poll, runningCluster, WRITABLE } from "../builders.ts";
import { closedDurable, give, liveOf, observed, type Member } from "../member-events.ts";

const { fenceMs: settingMs, ttlMs } = MEDIUM_SETTINGS;
/** What nobody polls for is noticed with the next poll. */
const SLACK_MS = 1_000;

test.each([
  ["longer than the setting says", settingMs + 4_000, settingMs + 4_000],
  ["shorter than the setting says", 100, settingMs],
])(
  "if the primary's host declares a fencing time %s, the coordinator waits for the longer of the two before a failover",
  (_, fenceMs, waitedForMs) => {
    const cluster = runningCluster();
    poll(cluster, "db1", { ...openPatch(1), fenceMs });
    expect(cluster.state.lease).toMatchObject({ member: "db1", fenceMs: waitedForMs });
    const waitMs = expiryWaitMs({ ttlMs, fenceMs: waitedForMs, hasLeaseDoor: false }, MEDIUM_SETTINGS);
    passWithout(cluster, waitMs - SLACK_MS, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 1 });
    passWithout(cluster, 3 * SLACK_MS, ["db1"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "collecting", epoch: 1, proof: "expired" });
  },
);

test("an agent that fences its server uses the fencing time that it declared to the coordinator as the deadline", () => {
  const declaredMs = 2_345;
  const live = { ...liveOf(IN_RECOVERY), fenceMs: declaredMs };
  const member: Member = { state: begin(closedDurable({ epoch: 3, op: 30 }), live, clocksAt(0)).state, atMs: 0 };
  const { effects } = give(member, observed(member, WRITABLE));
  const tasks = effects.flatMap((effect) => (effect.kind === "run" ? [effect.task] : []));
  expect(tasks).toMatchObject([{ kind: "fence", deadlineMs: declaredMs }]);
});
