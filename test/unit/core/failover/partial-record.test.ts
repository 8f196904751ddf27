/** A replica whose WAL continues beyond the new primary's fork. Spec: CHOOSE-9 */
import { expect, test } from "vitest";
import { hasDiverged, activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { runningCluster } from "../builders.ts";
import { further, killServer, live, say, serverOf } from "../living.ts";

test.each([
  ["only a part of a record", 8_192, false],
  ["a whole record, and a part of the next", 8_168, true],
  ["bytes that its agent does not describe", undefined, true],
])(
  "a replica whose log goes past the new primary's point of promotion has diverged, unless the excess is a partial record (excess: %s)",
  (_, partialBytes, isDiverged) => {
    const cluster = runningCluster();
    killServer(cluster, "db1");
    live(cluster, 5_000);
    expect(activePrimary(cluster.state)).toBe("db2");
    const fork = cluster.state.durable.reigns.at(-1)?.fork ?? null;
    const position = fork && { ...fork, lsn: further(fork.lsn, 8_192) };
    say(cluster, "db3", {
      server: {
        position,
        receiver: { state: "ended", upstream: "db1" },
        health: { ...serverOf(cluster, "db3").health, partialBytes },
      },
    });
    live(cluster, 1_000);
    expect(hasDiverged(cluster.state, "db3")).toBe(isDiverged);
    expect(cluster.state.durable.members["db3"]?.state).toBe(isDiverged ? "failed" : "online");
  },
);
