/** Operators rebuild members, restart servers, cancel that, and take a dataservice through `pg_upgrade`. */
import { describe, expect, test } from "vitest";
import {
  formatCopyProgress,
  encodeCopyProgress,
  estimateCopyRemainingMs,
  parseCopyProgress,
} from "#shared/domain/copy-progress.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { newJobRun } from "#shared/domain/jobs.ts";
import { backupSummary } from "#shared/core/cluster/problems/backups.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { ClusterStep, Identity, OperatorRequest } from "#shared/core/cluster/state/state.ts";
import { step } from "#shared/core/cluster/step.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import type { Command, CommandResult, MemberServerReport } from "#shared/domain/messages.ts";
import {
  ask,
  healthyServer,
  nextPoll,
  poll,
  position,
  runningCluster,
  send,
  setDurable,
  STOPPED,
  type Cluster,
  type PollPatch,
} from "../builders.ts";
import { live, liveUntil, restartCoordinator, say, serverOf } from "../living.ts";
import { round, synchronous } from "../synchronous.ts";

const MEMBERS = ["db1", "db2", "db3", "db4"];
const GIB = 1_073_741_824;

/** db1 reigns, and all agents know the newer commands. */
function healthy(): Cluster {
  const cluster = runningCluster();
  for (const host of MEMBERS) say(cluster, host, { protocol: PROTOCOL_VERSION });
  live(cluster, 2_000);
  return cluster;
}

function provision(cluster: Cluster, member: string, from: string | null = null, force = false): ClusterStep["answer"] {
  return ask(cluster, { kind: "datasource-provision", member, from }, { force }).answer;
}

function codeOf(answer: ClusterStep["answer"]): string {
  return answer.kind === "refused" ? answer.refusal.code : answer.kind;
}

function operationOf({ state }: Cluster) {
  return state.durable.operation;
}

/** What a member reports while it is at work. */
function atWork({ id, op }: Command, value = ""): PollPatch {
  const result: CommandResult = { id, op, outcome: "accepted", code: "", value, detail: "" };
  return { results: [result] };
}

describe("a provision (a member's data is replaced by a clone)", () => {
  // Spec: PROVISION-1
  test("clones the replica with the fewest clients, and ends when the new copy replicates", () => {
    const cluster = healthy();
    const { connector } = cluster.polls["app1"] ?? {};
    if (!connector) throw new Error("the router host has a connector");
    const targets = ["db2", "db3"].map((member, index) => ({ member, created: 9, active: 2 - index }));
    say(cluster, "app1", { connector: { ...connector, targets } });
    live(cluster, 1_000);
    expect(codeOf(provision(cluster, "db4"))).toBe("accepted");
    expect(cluster.state.durable.plan).toMatchObject({ step: { kind: "provisioning", source: "db3" } });
    expect(cluster.state.durable.members["db4"]).toMatchObject({ state: "offline" });
    liveUntil(cluster, () => operationOf(cluster) === null);
    expect(cluster.state.durable.members["db4"]).toMatchObject({ state: "online" });
    expect(cluster.polls["db4"]?.incarnation).toContain("rebuilt");
  });

  test("clones the primary if the files of the other replicas were deleted", () => {
    const cluster = healthy();
    const health = { ...UNKNOWN_HEALTH, troubles: [{ code: "data-deleted" as const, detail: "" }] };
    for (const name of ["db2", "db3"]) poll(cluster, name, { server: { health } });
    expect(codeOf(provision(cluster, "db4"))).toBe("accepted");
    expect(cluster.state.durable.plan).toMatchObject({ step: { kind: "provisioning", source: "db1" } });
  });

  test("of MariaDB clones only the primary, never a replica", () => {
    const cluster = healthy();
    poll(cluster, "db1", { server: { engine: "mariadb" } });
    expect(codeOf(provision(cluster, "db4", "db2"))).toBe("target-not-eligible");
    expect(codeOf(provision(cluster, "db4"))).toBe("accepted");
    expect(cluster.state.durable.plan).toMatchObject({ step: { kind: "provisioning", source: "db1" } });
  });

  test("fills a member that has no usable data", () => {
    const cluster = healthy();
    say(cluster, "db4", { server: { report: STOPPED, isDamaged: true, position: null, receiver: { state: "none" } } });
    live(cluster, 3_000);
    expect(listProblems(cluster.state)).toMatchObject([
      { member: "db4", code: "needs-provision", remedy: expect.stringContaining("`datasource db4 provision`") },
    ]);
    provision(cluster, "db4", "db2");
    liveUntil(cluster, () => cluster.state.durable.members["db4"]?.state === "online");
  });

  test.each<[string, (cluster: Cluster) => ClusterStep["answer"], string]>([
    ["of the primary", (cluster) => provision(cluster, "db1"), "primary-is-live"],
    ["from the member itself", (cluster) => provision(cluster, "db4", "db4"), "target-not-eligible"],
    ["from an unknown member", (cluster) => provision(cluster, "db4", "db9"), "target-not-eligible"],
    [
      "of a member that is not reporting",
      (cluster) => {
        live(cluster, 5_000, { silent: ["db4"] });
        return provision(cluster, "db4");
      },
      "wrong-state",
    ],
  ])("%s is refused", (_, asked, code) => {
    const cluster = healthy();
    expect(codeOf(asked(cluster))).toBe(code);
    expect(operationOf(cluster)).toBeNull();
  });

  // Spec: PROVISION-2
  test("may outlast recoverMs while it makes progress, shows that progress, and is given up when it stalls", () => {
    const cluster = healthy();
    const { settings } = cluster.state.durable;
    setDurable(cluster, { settings: { ...settings, recoverMs: 10_000 } });
    provision(cluster, "db4", "db2");
    const copy: { command: Command | null } = { command: null };
    const obey = (_: string, command: Command) => ((copy.command = command), atWork(command));
    live(cluster, 1_000, { obey });
    for (let part = 1; part <= 4; part += 1) {
      const value = encodeCopyProgress({ copiedBytes: part * GIB, totalBytes: 8 * GIB, forMs: part * 3_600_000 });
      if (copy.command) say(cluster, "db4", atWork(copy.command, value));
      live(cluster, 8_000, { obey });
    }
    expect(buildStatus(cluster.state, "rome").operation).toMatchObject({
      step: "provisioning",
      copy: { member: "db4", copiedBytes: 4 * GIB, totalBytes: 8 * GIB, leftMs: 4 * 3_600_000 },
    });
    const detail = expect.stringContaining("4.3 of 8.6 GB, about 4.0 h left");
    expect(listProblems(cluster.state)).toMatchObject([{ member: "db4", detail }]);
    live(cluster, 3_000, { obey });
    expect(operationOf(cluster)).toBeNull();
  });

  // Spec: PROVISION-2
  test("does not time out while the agent keeps sending progress reports, even if the count of copied bytes no longer grows", () => {
    const cluster = healthy();
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, recoverMs: 10_000 } });
    provision(cluster, "db4", "db2");
    const copy: { command: Command | null } = { command: null };
    const obey = (_: string, command: Command) => ((copy.command = command), atWork(command));
    live(cluster, 1_000, { obey });
    for (let report = 1; report <= 4; report += 1) {
      const value = encodeCopyProgress({ copiedBytes: GIB, totalBytes: null, forMs: report * 8_000 });
      if (copy.command) say(cluster, "db4", atWork(copy.command, value));
      live(cluster, 8_000, { obey });
    }
    expect(buildStatus(cluster.state, "rome").operation).toMatchObject({ step: "provisioning" });
    live(cluster, 3_000, { obey });
    expect(operationOf(cluster)).toBeNull();
  });

  test("continues in a restarted coordinator", () => {
    const cluster = healthy();
    provision(cluster, "db4");
    restartCoordinator(cluster);
    liveUntil(cluster, () => operationOf(cluster) === null);
    expect(cluster.state.durable.members["db4"]).toMatchObject({ state: "online" });
  });

  // Spec: CANCEL-1
  test("that is cancelled stops the copy, and leaves the member ONLINE with its old data", () => {
    const cluster = healthy();
    provision(cluster, "db4");
    live(cluster, 1_000, { obey: (_, command) => atWork(command) });
    expect(codeOf(ask(cluster, { kind: "cancel" }).answer)).toBe("accepted");
    expect(cluster.state.durable.plan).toMatchObject({ step: { kind: "cancelling" } });
    liveUntil(cluster, () => operationOf(cluster) === null);
    expect(cluster.state.durable.members["db4"]).toMatchObject({ state: "online" });
    expect(cluster.polls["db4"]?.incarnation).toBe("incarnation-db4");
  });

  test("that was cancelled does not block a later automatic recovery", () => {
    const cluster = healthy();
    provision(cluster, "db4");
    ask(cluster, { kind: "cancel" });
    live(cluster, 60_000);
    expect(cluster.state.durable.members["db4"]).toMatchObject({ state: "online" });
    expect(operationOf(copying(cluster))).toMatchObject({ requestedBy: "automatic" });
  });
});

/** db4 needs log that db1 has removed, so it is recovered by itself, and its agent copies db1. */
function copying(cluster = healthy()): Cluster {
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
  const { health } = serverOf(cluster, "db1");
  say(cluster, "db4", { server: { receiver: { state: "none" } } });
  say(cluster, "db1", { server: { position: position("0/5000000"), health: { ...health, logStart: "0/4000000" } } });
  liveUntil(cluster, () => cluster.state.durable.plan?.step.kind === "rebuilding", { obey: copies });
  live(cluster, 1_000, { obey: copies });
  return cluster;
}

const COPIED = encodeCopyProgress({ copiedBytes: GIB, totalBytes: 4 * GIB, forMs: 3_600_000 });

/** An agent that copies until it is told to end that, and does nothing else meanwhile. */
function copies(host: string, command: Command): PollPatch | undefined {
  if (host !== "db4") return undefined;
  if (command.kind !== "rebuild") return command.kind === "cancel" ? undefined : {};
  return { ...atWork(command, COPIED), server: { report: STOPPED, isDamaged: true, position: null } };
}

// Spec: CANCEL-1, STATE-4
describe("a clone that still runs after an operator's command has interrupted its recovery", () => {
  const shown = { member: "db4", code: "provisioning", detail: expect.stringContaining("clone of db1: 1.1 of 4.3 GB") };

  function interrupted(): Cluster {
    const cluster = copying();
    expect(operationOf(cluster)).toMatchObject({ requestedBy: "automatic" });
    expect(codeOf(ask(cluster, { kind: "datasource-shun", member: "db3" }).answer)).toBe("accepted");
    live(cluster, 1_000, { obey: copies });
    expect(operationOf(cluster)).toBeNull();
    return cluster;
  }

  test("continues, and is listed with the command that stops it", () => {
    const cluster = interrupted();
    expect(listProblems(cluster.state)).toContainEqual(
      expect.objectContaining({ ...shown, remedy: "`cancel` stops the rebuild." }),
    );
    ask(cluster, { kind: "switch", to: "db2" });
    const remedy = expect.stringContaining("Once the operation under way is over");
    expect(listProblems(cluster.state)).toContainEqual(expect.objectContaining({ ...shown, remedy }));
  });

  // Spec: SETTING-4, HOSTS-1
  test.each([
    ["the lease", { kind: "settings", change: { ttlMs: 6_000 } }],
    ["the hosts", { kind: "hosts", change: { kind: "add-router", name: "app9" } }],
  ] as const)("continues if an operator has changed %s", (_, asked) => {
    const cluster = copying();
    const { answer, state } = step(cluster.state, { ...asked, by: "ann", at: cluster.atMs, wallMs: cluster.atMs });
    cluster.state = state;
    expect(answer).toEqual({ kind: "none" });
    expect(operationOf(cluster)).toBeNull();
    expect(listProblems(cluster.state)).toContainEqual(
      expect.objectContaining({ ...shown, remedy: "`cancel` stops the rebuild." }),
    );
  });

  test("is stopped by `cancel`, and is not restarted automatically for an hour", () => {
    const cluster = interrupted();
    expect(codeOf(ask(cluster, { kind: "cancel" }).answer)).toBe("accepted");
    const obey = (host: string, command: Command) =>
      command.kind === "cancel"
        ? {
            results: [{ id: command.id, op: command.op, outcome: "done", code: "", value: "", detail: "" } as const],
            server: { isDamaged: false, position: position("0/3000000") },
          }
        : copies(host, command);
    live(cluster, 60_000, { obey });
    expect(operationOf(cluster)).toBeNull();
    expect(listProblems(cluster.state).map(({ code }) => code)).not.toContain("provisioning");
    expect(codeOf(ask(cluster, { kind: "cancel" }).answer)).toBe("wrong-state");
  });

  test("is waited for by a new recovery, which starts no second copy", () => {
    const cluster = interrupted();
    expect(codeOf(provision(cluster, "db4"))).toBe("wrong-state");
    expect(codeOf(ask(cluster, { kind: "datasource-recover", member: "db4" }).answer)).toBe("accepted");
    const told: string[] = [];
    live(cluster, 60_000, {
      obey: (host, command) => (host === "db4" && told.push(command.kind), copies(host, command)),
    });
    expect(told).toEqual([]);
    expect(cluster.state.durable.plan).toMatchObject({ member: "db4", step: { kind: "verifying" } });
    ask(cluster, { kind: "cancel" });
    expect(cluster.state.durable.plan).toMatchObject({ step: { kind: "cancelling" } });
  });
});

describe("the command `cancel`", () => {
  test("rolls back a switch, and is refused if nothing is running or the primary is already stopping", () => {
    const cluster = healthy();
    expect(codeOf(ask(cluster, { kind: "cancel" }).answer)).toBe("wrong-state");
    ask(cluster, { kind: "switch", to: "db2" });
    expect(codeOf(ask(cluster, { kind: "cancel" }).answer)).toBe("accepted");
    liveUntil(cluster, () => operationOf(cluster) === null);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", primary: "db1", epoch: 1 });
    ask(cluster, { kind: "switch", to: "db2" });
    liveUntil(cluster, () => cluster.state.durable.plan?.step.kind === "stopping");
    expect(codeOf(ask(cluster, { kind: "cancel" }).answer)).toBe("operation-under-way");
  });
});

describe("a restart", () => {
  const RESTART_ALL: OperatorRequest = { kind: "restart", onlyPending: false };

  /** The members whose servers were restarted, in order. */
  function restartsOf(cluster: Cluster, fails: string | null = null): string[] {
    const restarted: string[] = [];
    const obey = (host: string, command: Command): PollPatch | undefined => {
      if (command.kind !== "restart") return undefined;
      // Everybody else is in service meanwhile.
      const others = Object.values(cluster.state.durable.members).filter(({ name }) => name !== host);
      expect(others.every(({ state }) => state === "online")).toBe(true);
      restarted.push(host);
      const { id, op } = command;
      return host === fails
        ? { results: [{ id, op, outcome: "failed", code: "exited", value: "", detail: "" }] }
        : undefined;
    };
    liveUntil(cluster, () => operationOf(cluster) === null, { obey });
    return restarted;
  }

  // Spec: RESTART-2
  test("of all members restarts one replica at a time, and ends with a switch", () => {
    const cluster = healthy();
    expect(codeOf(ask(cluster, RESTART_ALL).answer)).toBe("accepted");
    expect(restartsOf(cluster)).toEqual(["db2", "db3", "db4"]);
    expect(cluster.state.durable.phase).toMatchObject({ kind: "reigning", epoch: 2 });
    expect(cluster.state.durable.members["db1"]).toMatchObject({ state: "online", role: "replica" });
  });

  // Spec: SYNC-5
  test("of all members leaves the list of synchronous replicas unchanged while the replicas are being restarted", () => {
    const cluster = synchronous({ k: 2, onLoss: "degrade" });
    round(cluster);
    for (const host of MEMBERS) say(cluster, host, { protocol: PROTOCOL_VERSION });
    live(cluster, 2_000);
    const { syncSets } = cluster.state.durable;
    expect(codeOf(ask(cluster, RESTART_ALL).answer)).toBe("accepted");
    const obey = (_: string, { kind, id, op }: Command): PollPatch | undefined => {
      const results: CommandResult[] = [{ id, op, outcome: "done", code: "", value: "", detail: "" }];
      return kind === "restart" ? { results, server: { receiver: { state: "none" } } } : undefined;
    };
    liveUntil(cluster, () => cluster.state.durable.plan?.kind === "switch", { obey });
    expect(cluster.state.durable.syncSets).toEqual(syncSets);
  });

  test("of all members stops at the first server that does not come back", () => {
    const cluster = healthy();
    ask(cluster, RESTART_ALL);
    expect(restartsOf(cluster, "db3")).toEqual(["db2", "db3"]);
    expect(cluster.state.durable.phase).toMatchObject({ primary: "db1", epoch: 1 });
  });

  test("of only the members with pending settings skips the others, including the primary", () => {
    const cluster = healthy();
    const request: OperatorRequest = { kind: "restart", onlyPending: true };
    expect(codeOf(ask(cluster, request).answer)).toBe("wrong-state");
    const troubles = [{ code: "restart-pending" as const, detail: "shared_buffers" }];
    say(cluster, "db3", { server: { health: { ...serverOf(cluster, "db3").health, troubles } } });
    live(cluster, 1_000);
    expect(listProblems(cluster.state)).toMatchObject([{ member: "db3", code: "restart-pending" }]);
    ask(cluster, request);
    expect(restartsOf(cluster)).toEqual(["db3"]);
    expect(cluster.state.durable.phase).toMatchObject({ primary: "db1", epoch: 1 });
  });

  test("of a replica whose stream has ended is accepted at first, but refused once the stream stays down or the primary is silent", () => {
    const cluster = healthy();
    say(cluster, "db2", { server: { receiver: { state: "none" } } });
    const obey = (_: string, command: Command) => atWork(command);
    live(cluster, 1_000, { obey });
    const request: OperatorRequest = { kind: "datasource-restart", member: "db2" };
    const { state } = cluster;
    expect(codeOf(ask(cluster, request).answer)).toBe("accepted");
    cluster.state = state;
    live(cluster, 5_000, { obey, silent: ["db1"] });
    expect(codeOf(ask(cluster, request).answer)).toBe("wrong-state");
    cluster.state = state;
    live(cluster, state.durable.settings.silentMs + 1_000, { obey });
    expect(codeOf(ask(cluster, request).answer)).toBe("wrong-state");
  });

  // Spec: RESTART-1
  test("of one replica does not mark it FAILED, and a restart of the primary alone is refused", () => {
    const cluster = healthy();
    expect(codeOf(ask(cluster, { kind: "datasource-restart", member: "db1" }).answer)).toBe("primary-is-live");
    ask(cluster, { kind: "datasource-restart", member: "db2" });
    say(cluster, "db2", { server: { report: STOPPED, receiver: { state: "none" } } });
    live(cluster, 500, { obey: (_, command) => atWork(command) });
    expect(cluster.state.durable.members["db2"]).toMatchObject({ state: "online" });
  });

  // Spec: CANCEL-1
  test.each(["starting", "stopped"] as const)(
    "that timed out but still runs on the agent makes `cancel` of a later recovery wait for that agent (server %s)",
    (state) => {
      const cluster = healthy();
      ask(cluster, { kind: "datasource-restart", member: "db2" });
      const obey = (_: string, command: Command) => (command.kind === "restart" ? atWork(command) : {});
      live(cluster, 1_000, { obey });
      say(cluster, "db2", {
        server: { report: state === "stopped" ? STOPPED : { state }, receiver: { state: "none" } },
      });
      liveUntil(cluster, () => operationOf(cluster) === null, { silent: ["db2"] });
      live(cluster, 1_000, { obey });
      expect(codeOf(ask(cluster, { kind: "datasource-recover", member: "db2" }).answer)).toBe("accepted");
      live(cluster, 1_000, { obey });
      ask(cluster, { kind: "cancel" });
      expect(cluster.state.durable.plan).toMatchObject({ step: { kind: "cancelling" } });
      liveUntil(cluster, () => operationOf(cluster) === null);
    },
  );

  test("of a replica that turns out to have diverged leaves that replica FAILED, and starts no rebuild", () => {
    const cluster = healthy();
    ask(cluster, { kind: "datasource-restart", member: "db2" });
    const { identities } = cluster.state.durable;
    const db2 = { ...(identities["db2"] as Identity), isStray: true };
    setDurable(cluster, { identities: { ...identities, db2 } });
    const given = new Set<string>();
    const obey = (host: string, command: Command): undefined => void given.add(`${host} ${command.kind}`);
    liveUntil(cluster, () => operationOf(cluster) === null, { obey });
    expect([...given]).toEqual(["db2 restart"]);
    expect(cluster.state.durable.members["db2"]).toMatchObject({ state: "failed", reason: { kind: "diverged" } });
  });
});

describe("a primary on which pg_upgrade was run by hand", () => {
  const NEW_SYSTEM = "7400000000000000001";
  const UPGRADED: OperatorRequest = { kind: "datasource-upgraded", member: "db1" };

  /** In MAINTENANCE db1 was stopped, and its agent comes back beside the cluster that `pg_upgrade` has made. */
  function upgraded(more: Partial<MemberServerReport> = {}): Cluster {
    const cluster = healthy();
    ask(cluster, { kind: "set-policy", policy: "maintenance" });
    live(cluster, 2_000);
    say(cluster, "db1", { released: 1, releaseCause: "server-died", leaseRemainingMs: null });
    say(cluster, "db1", { server: { phase: "closed", report: STOPPED } });
    live(cluster, 2_000);
    const { position: old } = serverOf(cluster, "db1");
    const server = {
      systemId: NEW_SYSTEM,
      furthest: old,
      position: { ...position("0/5000000"), systemId: NEW_SYSTEM },
      ...more,
    };
    say(cluster, "db1", { server });
    return cluster;
  }

  // Spec: UPGRADE-1
  test("is refused until an operator confirms the upgrade, then becomes writable, and the replicas are cloned from it", () => {
    const cluster = upgraded();
    expect(codeOf(ask(cluster, UPGRADED).answer)).toBe("wrong-state");
    const refused = send(cluster, { kind: "poll", poll: nextPoll(cluster, "db1") });
    expect(codeOf(refused.answer)).toBe("wrong-system");
    expect(codeOf(ask(cluster, UPGRADED).answer)).toBe("accepted");
    const others = ["db2", "db3", "db4"];
    liveUntil(cluster, () => cluster.state.durable.phase.kind === "reigning", { silent: others });
    liveUntil(cluster, () => operationOf(cluster) === null, { silent: others });
    expect(cluster.state.durable.phase).toMatchObject({ primary: "db1", epoch: 2, opened: true });
    // The old replica's agent is heard, but its log counts for nothing.
    expect(codeOf(poll(cluster, "db2").answer)).toBe("reply");
    expect(cluster.state.live.hosts["db2"]).toMatchObject({
      poll: { server: { position: null } },
      otherCluster: { position: expect.anything() },
    });
    expect(cluster.state.durable.members["db2"]?.state).not.toBe("online");
    const empty = { systemId: null, position: null, report: STOPPED, isDamaged: true, furthest: null } as const;
    say(cluster, "db2", { server: { ...empty, receiver: { state: "none" } } });
    live(cluster, 1_000, { silent: ["db3", "db4"] });
    expect(codeOf(provision(cluster, "db2"))).toBe("accepted");
    liveUntil(cluster, () => operationOf(cluster) === null, { silent: ["db3", "db4"] });
    expect(cluster.state.durable.members["db2"]).toMatchObject({ state: "online" });
    expect(serverOf(cluster, "db2").position).toMatchObject({ systemId: NEW_SYSTEM });
  });

  test("is shown as having no good backup once the upgrade is confirmed, because earlier backups no longer count", () => {
    const cluster = upgraded();
    const times = { startedWallMs: 1, endedWallMs: 2 };
    const made = { ...newJobRun(""), ...times, id: 1, member: "db1", epoch: 1, tool: "pgbackrest", by: "admin" };
    setDurable(cluster, { backups: { records: [{ ...made, state: "done" }], due: {} } });
    send(cluster, { kind: "poll", poll: nextPoll(cluster, "db1") });
    expect(backupSummary(cluster.state)?.backups.ageMs).toBeGreaterThan(0);
    expect(codeOf(ask(cluster, UPGRADED).answer)).toBe("accepted");
    expect(backupSummary(cluster.state)?.backups.ageMs).toBeNull();
  });

  // Spec: UPGRADE-1
  test.each([
    ["before the old cluster's", { position: { ...position("0/1500000"), systemId: NEW_SYSTEM } }],
    ["it has WAL at 0/1000000", { health: { ...healthyServer("db1").health, logStart: "0/1000000" } }],
    ["cannot tell where", { position: null }],
    [
      "half-done",
      {
        health: {
          ...healthyServer("db1").health,
          troubles: [{ code: "upgrade-unfinished" as const, detail: "half-done" }],
        },
      },
    ],
  ])("is refused if pg_upgrade has failed, also by a restarted coordinator: %s", (words, server) => {
    const cluster = upgraded(server);
    restartCoordinator(cluster);
    send(cluster, { kind: "poll", poll: nextPoll(cluster, "db1") });
    const before = cluster.state.durable;
    expect(ask(cluster, UPGRADED).answer).toMatchObject({ refusal: { detail: expect.stringContaining(words) } });
    expect(cluster.state.durable).toBe(before);
  });

  test("is required for `datasource upgraded`: the command is refused for a replica, and for a primary that is serving normally", () => {
    const cluster = healthy();
    expect(codeOf(ask(cluster, UPGRADED).answer)).toBe("wrong-state");
    expect(codeOf(ask(upgraded(), { kind: "datasource-upgraded", member: "db2" }).answer)).toBe("wrong-state");
  });
});

describe("the progress of a clone", () => {
  test.each([
    [{ copiedBytes: 5_000_000, totalBytes: null, forMs: 9 }, "5.0 MB"],
    [{ copiedBytes: 0, totalBytes: 2e12, forMs: 0 }, "0.0 of 2.0 TB"],
    [{ copiedBytes: 20e9, totalBytes: 80e9, forMs: 60_000 }, "20.0 of 80.0 GB, about 3 min left"],
    [{ copiedBytes: 90e6, totalBytes: 100e6, forMs: 90_000 }, "90.0 of 100.0 MB, about 10 s left"],
  ])("%o is formatted as %s, and survives encoding", (progress, text) => {
    expect(formatCopyProgress({ ...progress, leftMs: estimateCopyRemainingMs(progress) })).toBe(text);
    expect(parseCopyProgress(encodeCopyProgress(progress))).toEqual(progress);
  });

  test("is parsed as null from text that is not a progress report", () => {
    expect(parseCopyProgress("writable")).toBeNull();
  });
});
