/** Which failovers let connectors move sessions, and how the moved sessions are counted. Spec: KEEP-4 */
import { describe, expect, test } from "vitest";
import type { DurableState, PhaseOf } from "#shared/core/cluster/state/state.ts";
import { UNKNOWN_HEALTH, type SessionMoves } from "#shared/domain/messages.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import {
  ask,
  type Cluster,
  epochOf,
  IN_RECOVERY,
  pass,
  passWithout,
  phaseOf,
  poll,
  type PollPatch,
  position,
  releasedPatch,
  REPLICAS,
  ROUTER,
  runningCluster,
  secondReign,
  setDurable,
} from "../builders.ts";
import { listen, reasonsOf, routeOf } from "../listening.ts";
import { failing, type Fault, killServer, live, liveUntil, restartCoordinator, say } from "../living.ts";
import { endStreams, round, synchronous, talk } from "../synchronous.ts";

const STAYS_DOWN: Fault = { obey: (host, command) => (host === "db1" ? failing(command) : undefined) };

function settled(): Cluster {
  const cluster = synchronous();
  round(cluster);
  return cluster;
}

function untilOpened(cluster: Cluster, fault = STAYS_DOWN): void {
  const isOpened = (phase = phaseOf(cluster)) => phase.kind === "reigning" && phase.epoch > 1 && phase.opened;
  liveUntil(cluster, isOpened, fault);
}

function inherited(cluster: Cluster) {
  say(cluster, ROUTER, { protocol: PROTOCOL_VERSION });
  const route = routeOf(cluster, "read-write");
  expect(route.target).not.toBeNull();
  return route.inherits;
}

/** db1's agent reports its server's death. `meanwhile` runs before the replicas report, and so before the election. */
function failOver(cluster: Cluster, server: PollPatch["server"] = {}, meanwhile?: (cluster: Cluster) => void): Cluster {
  const released = releasedPatch(1);
  poll(cluster, "db1", { ...released, server: { ...released.server, ...server } });
  expect(phaseOf(cluster).kind).toBe("collecting");
  meanwhile?.(cluster);
  endStreams(cluster);
  untilOpened(cluster);
  return cluster;
}

const withPhase = (patch: Partial<PhaseOf<"collecting">>) => (cluster: Cluster) =>
  setDurable(cluster, { phase: { ...(phaseOf(cluster) as PhaseOf<"collecting">), ...patch } });
const withDurable = (change: (durable: DurableState) => Partial<DurableState>) => (cluster: Cluster) =>
  setDurable(cluster, change(cluster.state.durable));
const withReplicas = (server: PollPatch["server"]) => (cluster: Cluster) =>
  REPLICAS.forEach((host) => say(cluster, host, { server: { ...server } }));

describe("after a failover, connectors may move open sessions to the new primary", () => {
  test("with synchronous durability, even if it is unknown where the old primary's log ends", () => {
    expect(inherited(failOver(settled(), { isWhole: false }))).toBe(1);
  });

  test("with asynchronous durability, if the winner has the whole log", () => {
    expect(inherited(failOver(runningCluster()))).toBe(1);
  });

  test("if the same member becomes the primary again", () => {
    const cluster = runningCluster();
    setDurable(cluster, { policy: "manual" });
    killServer(cluster, "db1");
    say(cluster, "db1", { releaseCause: "lease-lost", server: { report: IN_RECOVERY } });
    untilOpened(cluster, {});
    expect(phaseOf(cluster)).toMatchObject({ primary: "db1" });
    expect(inherited(cluster)).toBe(1);
  });

  test("only until the old primary reports that some of its commits did not wait for a replica", () => {
    const cluster = failOver(settled(), { isWhole: false });
    const repairs = [
      { seq: 1, code: "standby-names-changed" as const, detail: "", breaks: ["G2" as const], gapMs: 800 },
    ];
    poll(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, repairs } } });
    expect(inherited(cluster)).toBeUndefined();
  });
});

describe("after a failover, connectors may not move open sessions to the new primary", () => {
  test("with asynchronous durability, if the old primary's host is lost", () => {
    expect(inherited(secondReign())).toBeUndefined();
  });

  test.each<[string, PollPatch["server"]]>([
    ["is longer than the winner's", { position: position("0/3000100") }],
    ["was not read to its end", { isWhole: false }],
    ["has no position", { position: null }],
    ["has diverged from the winner's", { position: position("0/3000100", 7, [[1, "0/2000000"]]) }],
  ])("with asynchronous durability, if the old primary's log %s", (_, server) => {
    expect(inherited(failOver(runningCluster(), server))).toBeUndefined();
  });

  const filtered = { ...UNKNOWN_HEALTH, troubles: [{ code: "replication-filters" as const, detail: "" }] };
  test.each<[string, (cluster: Cluster) => void]>([
    ["the election is forced", withPhase({ isForced: true })],
    ["an operator has accepted a loss", withPhase({ mayLose: true })],
    ["the old primary's death is only asserted", withPhase({ proof: "asserted" })],
    ["the old log may be incomplete", withDurable(() => ({ incompleteLog: { epoch: 1, cause: "fsync was off" } }))],
    [
      "commits did not wait under `degrade`",
      withDurable(({ syncSets }) => ({ syncSets: [...syncSets, { ...syncSets[0]!, k: 0, members: [], from: null }] })),
    ],
    ["the coordinator's restore is unconfirmed", withDurable(() => ({ restoration: { kind: "unconfirmed" } }))],
    [
      "the epoch was reconstructed after a restore",
      withDurable(({ reigns }) => ({ reigns: reigns.map((each) => ({ ...each, proof: "restated" })) })),
    ],
    [
      "the old primary had a duplicate agent",
      withDurable(({ identities }) => ({
        identities: { ...identities, db1: { ...identities["db1"]!, forkedEpoch: 1 } },
      })),
    ],
    ["the winner has replication filters", withReplicas({ health: filtered })],
  ])("with synchronous durability, if %s", (_, meanwhile) => {
    const withConsent = (cluster: Cluster) =>
      [meanwhile, withPhase({ isLossAccepted: true })].forEach((set) => set(cluster));
    expect(inherited(failOver(settled(), { isWhole: false }, withConsent))).toBeUndefined();
  });

  test("if it is unknown whether the last commits waited for a replica", () => {
    const cluster = settled();
    for (let second = 0; second < 3; second += 1) {
      pass(cluster, 1_000);
      poll(cluster, "db1", { server: { report: { state: "unresponsive" } } });
      for (const host of REPLICAS) talk(cluster, host);
    }
    expect(inherited(failOver(cluster, { isWhole: false }))).toBeUndefined();
  });

  test("if the first promotion failed, and a second one was needed", () => {
    const cluster = settled();
    killServer(cluster, "db1");
    untilOpened(cluster, {
      obey: (host, command) =>
        command.kind === "promote" && command.epoch === 2
          ? { ...failing(command), released: 2, releaseCause: "promotion-failed" }
          : STAYS_DOWN.obey?.(host, command),
    });
    expect([epochOf(cluster), inherited(cluster)]).toEqual([3, undefined]);
  });
});

test.each([
  ["confirmed", 1],
  ["forced", undefined],
] as const)(
  "connectors may move open sessions in a failover unless the coordinator took over by force (takeover: %s, sessions of epoch: %s)",
  (standing, expected) => {
    const cluster = settled();
    restartCoordinator(cluster);
    setDurable(cluster, { installation: { ...cluster.state.durable.installation, standing } });
    live(cluster, 10_000, { silent: ["db1"] });
    ask(cluster, { kind: "failover", to: null, acceptLoss: true });
    untilOpened(cluster, { silent: ["db1"] });
    expect(inherited(cluster)).toBe(expected);
  },
);

describe("the event that counts the client sessions which connectors moved to the new primary in a failover", () => {
  function report(cluster: Cluster, moves: Partial<SessionMoves>): void {
    const sessions = { epoch: 1, leaving: 0, parked: 0, moved: 0, cut: [], ...moves };
    const forecast = { keepsSessions: true, wouldCut: [] };
    const connector = { pid: 7, state: "online" as const, created: 0, active: 0, targets: [], forecast, sessions };
    say(cluster, ROUTER, { connector });
  }

  function failedOver(moves: Partial<SessionMoves>) {
    const cluster = runningCluster();
    const told = listen(cluster);
    report(cluster, moves);
    failOver(cluster);
    const [{ op } = { op: 0 }] = reasonsOf(told, "failover-completed");
    return { cluster, op, counted: () => reasonsOf(told, "sessions-moved") };
  }

  test("is logged once, after the failover has ended and no session is still waiting", () => {
    const { cluster, op, counted } = failedOver({ parked: 3 });
    expect(cluster.state.durable.operation).toBeNull();
    live(cluster, 200, STAYS_DOWN);
    expect(counted()).toEqual([]);
    const cut = [{ reason: "busy", count: 1 }];
    report(cluster, { moved: 2, cut });
    live(cluster, 100, STAYS_DOWN);
    expect(counted()).toEqual([{ kind: "sessions-moved", op, moved: 2, parked: 0, cut }]);
    passWithout(cluster, 11_000, []);
    expect(counted()).toHaveLength(1);
  });

  test("ignores figures that a connector sent before it knew the new primary", () => {
    const { cluster, counted } = failedOver({ moved: 9 });
    report(cluster, { moved: 2 });
    live(cluster, 200, STAYS_DOWN);
    expect(counted()).toMatchObject([{ moved: 2 }]);
  });

  test("is logged after a timeout if some sessions are still waiting to be moved", () => {
    const { cluster, counted } = failedOver({ parked: 3 });
    passWithout(cluster, 11_000, []);
    expect(counted()).toMatchObject([{ moved: 0, parked: 3 }]);
  });

  test("is logged early if a switch begins, because the switch would overwrite the connectors' figures", () => {
    const { cluster, op, counted } = failedOver({ parked: 3 });
    live(cluster, 500, STAYS_DOWN);
    ask(cluster, { kind: "switch", to: "db3" });
    live(cluster, 100, STAYS_DOWN);
    expect(counted()).toMatchObject([{ op, parked: 3 }]);
  });

  test.each<[string, Partial<SessionMoves>]>([
    ["there were none", {}],
    ["the report is about another epoch", { epoch: 0, moved: 2 }],
  ])("is not logged if %s", (_, moves) => {
    const { cluster, counted } = failedOver(moves);
    passWithout(cluster, 11_000, []);
    expect([counted(), cluster.state.live.awaitedMoves]).toEqual([[], null]);
  });
});
