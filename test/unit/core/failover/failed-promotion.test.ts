/** A member whose promotion has failed before it wrote anything, as on a full disk, follows the next primary. */
import { expect, test } from "vitest";
import { hasDiverged } from "#shared/core/cluster/members/datasources.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import type { Position } from "#shared/domain/position.ts";
import type { Reign } from "#shared/domain/reign.ts";
import { poll, position, secondReign } from "../builders.ts";

const AT_THE_FORK = position("0/3000000");

/** db3 has attempted epoch 2, and db2 reigns in epoch 3. `toldIn`: the epoch in which db3 was told to follow db2. */
function afterFailedPromotion(log: { position: Position; isWhole: boolean }, toldIn: number | null): ClusterState {
  const cluster = secondReign();
  poll(cluster, "db3", { server: log });
  const { durable } = cluster.state;
  const [first, second] = durable.reigns as [Reign, Reign];
  const reigns = [first, { ...second, member: "db3", opened: false }, { ...second, epoch: 3, timeline: 3 }];
  const upstream = { member: "db2", host: "127.0.0.1", port: 5432 };
  const follow = { kind: "follow", id: "1.db3.follow", op: durable.op, upstream, deadlineMs: 1_000 } as const;
  const commands = toldIn === null ? {} : { db3: { ...follow, epoch: toldIn } };
  const identities = { ...durable.identities, db3: { ...durable.identities["db3"], assumedEpoch: 2 } };
  return { ...cluster.state, durable: { ...durable, epoch: 3, reigns, commands, identities } } as ClusterState;
}

// Spec: CHOOSE-2
test.each([
  [
    "has read its whole log, which ends where the new primary's timeline begins",
    { position: AT_THE_FORK, isWhole: true },
    null,
    false,
  ],
  ["has not read its whole log", { position: AT_THE_FORK, isWhole: false }, null, true],
  [
    "follows the new primary, and has not reached its timeline yet",
    { position: AT_THE_FORK, isWhole: false },
    3,
    false,
  ],
  ["was told to follow in an earlier epoch", { position: AT_THE_FORK, isWhole: false }, 2, true],
  [
    "follows the new primary, but has log that the new primary lacks",
    { position: position("0/3000800"), isWhole: false },
    3,
    true,
  ],
])(
  "a member whose promotion failed counts as diverged unless the new primary is known to have all of its log (case: it %s)",
  (_, log, toldIn, isDiverged) => {
    expect(hasDiverged(afterFailedPromotion(log, toldIn), "db3")).toBe(isDiverged);
  },
);
