/** What a failover that nobody asked for may cost: bytes of the log, and how often. Spec: CHOOSE-6 */
import { describe, expect, test } from "vitest";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { type Padding, UNKNOWN_HEALTH, type Command } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  IN_RECOVERY,
  openPatch,
  phaseOf,
  poll,
  position,
  releasedPatch,
  runningCluster,
  secondReign,
  setDurable,
  type Cluster,
} from "../builders.ts";
import { listen, reasonsOf, refusalOf, type Told } from "../listening.ts";
import { failing, further, killServer, live, liveUntil, restartCoordinator } from "../living.ts";
import { endStreams, round, synchronous } from "../synchronous.ts";

const { maxLossBytes, budgetWindowMs } = MEDIUM_SETTINGS;
const AT = "0/3000000";

/** db1 had written so many bytes more than anybody received when it died. Nothing is done to save them. */
function lacking(
  bytes: number,
  cluster = runningCluster(),
  padding: Padding = { paddingBytes: 0 },
): { cluster: Cluster; told: Told } {
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, salvageMs: 0 } });
  const server = { position: position(further(AT, bytes)), health: { ...UNKNOWN_HEALTH, ...padding } };
  poll(cluster, "db1", { ...openPatch(1), server: { ...openPatch(1).server, ...server } });
  const told = listen(cluster);
  poll(cluster, "db1", releasedPatch(1));
  endStreams(cluster);
  return { cluster, told };
}

describe("in a failover, a possible loss of data", () => {
  test("up to the limit does not block the failover, and is reported", () => {
    const { cluster, told } = lacking(maxLossBytes);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
    expect(reasonsOf(told, "possible-loss")).toMatchObject([{ bytes: maxLossBytes }]);
  });

  test("beyond the limit blocks the automatic failover until an operator runs `failover`", () => {
    const { cluster, told } = lacking(maxLossBytes + 1);
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "loss-exceeds-limit" });
    live(cluster, 5_000, { silent: ["db1"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "loss-exceeds-limit" });
    expect(refusalOf(ask(cluster, { kind: "failover", to: null }))).toBe("accepted");
    live(cluster, 2_000, { silent: ["db1"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, opened: true });
    expect(reasonsOf(told, "possible-loss")).toContainEqual(expect.objectContaining({ bytes: maxLossBytes + 1 }));
  });

  test("does not include the padding after an early WAL segment switch", () => {
    const paddingBytes = 8 * maxLossBytes;
    const { cluster, told } = lacking(paddingBytes + 0x80, runningCluster(), { paddingBytes });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
    expect(reasonsOf(told, "possible-loss")).toMatchObject([{ bytes: 0x80 }]);
  });

  test.each([
    ["before", 8 * maxLossBytes + 0x80, 0x180],
    ["inside", 4 * maxLossBytes, 0x100],
    ["after", -0x80, 0x80],
  ])(
    "is reported in bytes without the empty padding in the lost WAL, when the successor's log ends %s that padding",
    (_, toItsEnd, bytes) => {
      const padding = { paddingBytes: 8 * maxLossBytes, paddingEnd: further(AT, toItsEnd) };
      const { told } = lacking(toItsEnd + 0x100, runningCluster(), padding);
      expect(reasonsOf(told, "possible-loss")).toMatchObject([{ bytes }]);
    },
  );

  test("beyond the limit still blocks the failover after a coordinator restart", () => {
    const { cluster } = lacking(maxLossBytes + 1);
    restartCoordinator(cluster);
    live(cluster, 20_000, { silent: ["db1"] });
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "loss-exceeds-limit" });
  });

  test("beyond the limit triggers restarts of the old primary's server, with pauses between them", () => {
    const { cluster, told } = lacking(maxLossBytes + 1);
    live(cluster, 60_000, { obey: (_, command) => (command.kind === "start" ? failing(command) : undefined) });
    const starts = reasonsOf(told, "command-issued").filter(({ command }) => command === "start");
    expect(starts.length).toBeGreaterThan(2);
    expect(starts.length).toBeLessThan(10);
  });

  test("beyond the limit blocks the failover until the old primary's server has restarted and becomes the primary again", () => {
    const { cluster } = lacking(maxLossBytes + 1);
    expect(phaseOf(cluster)).toMatchObject({ kind: "vacant", code: "loss-exceeds-limit" });
    live(cluster, 3_000);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db1", opened: true });
  });

  test("beyond the limit does not block the failover under sync durability, because the lost commits were never acknowledged", () => {
    const cluster = synchronous();
    round(cluster);
    lacking(maxLossBytes + 1, cluster);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2 });
  });
});

test("if `welcome --force` makes a diverged member the primary, the log that it lacks is reported as a possible loss", () => {
  const cluster = secondReign();
  ask(cluster, { kind: "set-policy", policy: "manual" });
  // The former primary holds what db2's reign does not, and nothing of db2's reign.
  const server = { phase: "closed", report: IN_RECOVERY, position: position("0/3000080") } as const;
  poll(cluster, "db1", { released: 1, attempted: 1, ownEpoch: 1, server });
  poll(cluster, "db2", releasedPatch(2));
  for (const host of ["db3", "db4"]) poll(cluster, host, { server: { receiver: { state: "ended", upstream: "db2" } } });
  ask(cluster, { kind: "datasource-welcome", member: "db1" }, { force: true });
  const told = listen(cluster);
  ask(cluster, { kind: "set-policy", policy: "automatic" });
  live(cluster, 1_000, { silent: ["db2"] });
  expect(cluster.state.durable.reigns.at(-1)).toMatchObject({ epoch: 3, member: "db1", parent: 1 });
  // Both logs have all up to 0/3000000 in common; db3's reaches 0/3000100.
  expect(reasonsOf(told, "possible-loss")).toMatchObject([{ member: "db1", bytes: 0x100 }]);
});

// Spec: CHOOSE-7
describe("the limit on automatic failovers within a time window", () => {
  /** One failover is what there is, and it is spent: db2 has succeeded db1, and its server dies as well. */
  function spent(): Cluster {
    const cluster = runningCluster();
    const { durable } = cluster.state;
    setDurable(cluster, { settings: { ...durable.settings, budget: 1 } });
    killServer(cluster, "db1");
    live(cluster, 2_000);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 2, primary: "db2", opened: true });
    killServer(cluster, "db2");
    return cluster;
  }

  test("once reached, makes the coordinator restart a crashed primary and keep it as the primary, instead of failing over", () => {
    const cluster = spent();
    live(cluster, 500);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 3, primary: "db2", opened: true });
  });

  test("once reached, delays the promotion of a replica, longer each time", () => {
    const cluster = spent();
    const told = listen(cluster);
    const never = { obey: (host: string, command: Command) => (host === "db2" ? failing(command) : undefined) };
    const beganMs = cluster.atMs;
    live(cluster, 100, never);
    liveUntil(cluster, () => phaseOf(cluster).kind === "reigning", never);
    expect(phaseOf(cluster)).toMatchObject({ epoch: 3, primary: expect.stringMatching(/db[34]/) as string });
    expect(cluster.atMs - beganMs).toBeGreaterThanOrEqual(900);
    liveUntil(cluster, () => activePrimary(cluster.state) !== null, never);
    killServer(cluster, activePrimary(cluster.state) ?? "");
    live(cluster, 100, never);
    expect(reasonsOf(told, "failover-held-back")).toMatchObject([{ forMs: 1_000 }, { forMs: 2_000 }]);
  });

  test("once reached, does not delay a manual failover", () => {
    const cluster = spent();
    const never = { obey: (host: string, command: Command) => (host === "db2" ? failing(command) : undefined) };
    live(cluster, 100, never);
    expect(phaseOf(cluster)).toMatchObject({ kind: "collecting" });
    expect(refusalOf(ask(cluster, { kind: "failover", to: null }))).toBe("accepted");
    live(cluster, 500, never);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 3 });
  });

  test("allows failovers again when its time window has passed", () => {
    const cluster = spent();
    live(cluster, budgetWindowMs + 1_000);
    const told = listen(cluster);
    killServer(cluster, activePrimary(cluster.state) ?? "");
    live(cluster, 500);
    expect(reasonsOf(told, "failover-held-back")).toEqual([]);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning" });
  });
});
