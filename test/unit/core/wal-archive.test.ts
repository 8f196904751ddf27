/** What the coordinator makes of a member's findings in PostgreSQL's WAL archive. */
import { expect, test } from "vitest";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { TIMELINE_LEEWAY } from "#shared/domain/reign.ts";
import { runningCluster } from "./builders.ts";
import { killServer, live, liveUntil, say } from "./living.ts";

// Spec: OPEN-9
test.each([
  { archivedTimeline: 7, above: 7 },
  { archivedTimeline: 1_000_000, above: 1 + TIMELINE_LEEWAY },
])(
  "a failover starts on the first timeline above $above if a member has found timeline $archivedTimeline in the WAL archive",
  (found) => {
    const cluster = runningCluster();
    say(cluster, "db3", { server: { health: { ...UNKNOWN_HEALTH, archivedTimeline: found.archivedTimeline } } });
    live(cluster, 1_000);
    killServer(cluster, "db1");
    liveUntil(cluster, () => cluster.state.durable.epoch === 2);
    expect(cluster.state.durable.reigns.at(-1)?.timeline).toBe(found.above + 1);
  },
);

test("a missing WAL file in the archive is listed as a problem until a backup that started after its discovery succeeds", () => {
  const cluster = runningCluster();
  const troubles = [{ code: "archive-lacks-wal" as const, detail: "000000010000000000000007", names: ["5000"] }];
  say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, troubles } } });
  live(cluster, 1_000);
  const isListedAfter = (state: "done" | "failed", startedWallMs: number) => {
    const backups = { due: {}, records: [{ id: 1, member: "db1", state, startedWallMs, code: "", detail: "" }] };
    const durable = { ...cluster.state.durable, backups } as typeof cluster.state.durable;
    return listProblems({ ...cluster.state, durable }, []).some(({ code }) => code === "archive-lacks-wal");
  };
  expect([isListedAfter("done", 4_000), isListedAfter("failed", 6_000), isListedAfter("done", 6_000)]).toEqual([
    true,
    true,
    false,
  ]);
});
