/** What operators are told under `ls`: what is wrong, the most pressing first, and what to type. */
import { describe, expect, test } from "vitest";
import type { StateReason } from "#shared/domain/datasource.ts";
import { type MemberServerReport, UNKNOWN_HEALTH, type ServerHealth } from "#shared/domain/messages.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { FailedRecovery } from "#shared/core/cluster/problems/member.ts";
import type { AbortCode } from "#shared/core/cluster/state/events.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import {
  ask,
  createdCluster,
  MEMBERS,
  nextPoll,
  pass,
  poll,
  runningCluster,
  secondReign,
  send,
  setDurable,
  WAIT_MS,
  type Cluster,
  ROUTER,
} from "./builders.ts";
import { refusalOf, routeOf } from "./listening.ts";
import { further, killServer, live, say, serverOf } from "./living.ts";
import { talk } from "./synchronous.ts";

/** Everybody is well, and has been for a while. */
function healthy(): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  return cluster;
}

function told({ state }: Cluster, failures: FailedRecovery[] = []): string[] {
  return listProblems(state, failures).map(({ member, code }) => (member === null ? code : `${member} ${code}`));
}

function first(cluster: Cluster): { detail: string; remedy: string } {
  const [problem] = listProblems(cluster.state);
  if (!problem) throw new Error("nothing is wrong");
  return problem;
}

/** The agent of a host finds something about its server. */
function find(cluster: Cluster, host: string, health: Partial<ServerHealth>): void {
  say(cluster, host, { server: { health: { ...UNKNOWN_HEALTH, ...health } } });
  live(cluster, 100);
}

/** Puts a member where the machine would, for this reason. */
function setReason(cluster: Cluster, name: string, state: "failed" | "shunned", reason: StateReason): void {
  const { members } = cluster.state.durable;
  const record = members[name];
  if (!record) throw new Error(`no member ${name}`);
  setDurable(cluster, { members: { ...members, [name]: { ...record, state, reason } } });
}

// Spec: STATE-6
test("a healthy dataservice has no problems", () => {
  expect(listProblems(healthy().state)).toEqual([]);
});

test("before the bootstrap, the problem names the agents that have not reported", () => {
  const { detail, remedy } = first(createdCluster());
  expect(detail).toBe("alpha is not bootstrapped yet: waiting for reports of db1, db2, db3, db4.");
  expect(remedy).toContain("Start the agent of db1, db2, db3 and db4");
});

describe("the problems of a primary", () => {
  test("say when a silent primary will be replaced, and do not advise force", () => {
    const cluster = healthy();
    live(cluster, 4_000, { silent: ["db1"] });
    expect(told(cluster)).toEqual(["db1 primary-silent"]);
    expect(first(cluster).detail).toContain("If another member can take over, it does so once the lease has expired.");
    expect(first(cluster).remedy).toBe("Wait for that.");
    live(cluster, WAIT_MS, { silent: ["db1"] });
    expect(told(cluster)).toEqual(["db1 failed-over-to", "db1 writes-lost"]);
  });

  test("advise raising a setting such as max_connections on the replicas first, if the primary needs a restart for it", () => {
    const remedyFor = (member: string, detail: string) => {
      const cluster = healthy();
      find(cluster, member, { troubles: [{ code: "restart-pending", detail, names: detail.split(", ") }] });
      return first(cluster)?.remedy;
    };
    expect(remedyFor("db1", "max_connections, max_wal_senders, shared_buffers")).toMatch(
      /^If you raise max_connections and max_wal_senders, do so on every replica first.* Run `restart/,
    );
    expect(remedyFor("db1", "shared_buffers")).toMatch(/^Run `restart/);
    expect(remedyFor("db2", "max_connections")).toMatch(/^Run `restart/);
  });

  test("blame the disk for hanging commits, unless the commits wait for replicas", () => {
    const cluster = healthy();
    find(cluster, "db1", { commitWaitMs: 1_000 });
    expect(told(cluster)).toEqual([]);
    find(cluster, "db1", { commitWaitMs: 5_000 });
    expect(told(cluster)).toEqual(["db1 commit-stalled"]);
    say(cluster, "db2", { server: { receiver: { state: "none" } } });
    live(cluster, 50, { obey: () => ({}) });
    expect(told(cluster)).toEqual(["db1 commit-stalled"]);
    setDurable(cluster, { durability: "sync", syncTold: { db1: { version: 1, k: 2, members: ["db2", "db3"] } } });
    expect(told(cluster)).toEqual(["commits-wait"]);
    expect(first(cluster)).toEqual({
      severity: "critical",
      commands: ["set durability sync 1 degrade"],
      facts: {
        k: 2,
        wanted: 1,
        otherSyncSite: null,
        hanging: null,
        degradeMs: null,
        paused: [],
        backlogged: [],
        behind: [],
        members: ["db2", "db3"],
        streaming: ["db3"],
        missing: ["db2"],
      },
      member: null,
      code: "commits-wait",
      detail: "Each commit waits for 2 of db2 and db3, and only db3 is seen to replicate.",
      remedy:
        "Bring db2 back. To let writers continue unprotected while replicas are missing, run `set durability sync 1 degrade`.",
    });
  });

  test("do not claim that commits are waiting if the synchronous replica streams but has several GTID domains", () => {
    const cluster = healthy();
    const health = {
      ...UNKNOWN_HEALTH,
      troubles: [{ code: "several-domains" as const, detail: "it has GTID domains 0 and 5" }],
    };
    const toldWith = (receiver: MemberServerReport["receiver"]) => {
      poll(cluster, "db2", { server: { position: null, health, receiver } });
      setDurable(cluster, { durability: "sync", syncTold: { db1: { version: 1, k: 1, members: ["db2"] } } });
      return told(cluster);
    };
    expect(toldWith({ state: "streaming", upstream: "db1" })).toEqual(["db2 several-domains"]);
    expect(toldWith({ state: "none" })).toContain("commits-wait");
  });
});

describe("without a primary, the first problem says that nobody can write, why, and which command to run", () => {
  test("when the primary's server has died under the policy MANUAL or MAINTENANCE", () => {
    const cluster = healthy();
    ask(cluster, { kind: "set-policy", policy: "manual" });
    killServer(cluster, "db1");
    live(cluster, 1_000);
    expect(told(cluster)).toEqual(["not-automatic"]);
    expect(first(cluster).detail).toMatch(
      /^Nobody can write: alpha has no primary\. .* in MANUAL there is no automatic failover/,
    );
    expect(first(cluster).remedy).toMatch(/^Run `failover`/);
    const other = healthy();
    ask(other, { kind: "set-policy", policy: "maintenance" });
    killServer(other, "db1");
    live(other, 1_000);
    expect(first(other).remedy).toMatch(/^Run `datasource db1 fail`, then `failover`/);
  });

  test("when no member can be elected, with the reason for each member", () => {
    const cluster = healthy();
    for (const member of ["db2", "db3", "db4"]) ask(cluster, { kind: "datasource-shun", member });
    killServer(cluster, "db1");
    live(cluster, 32_000, { obey: () => ({}) });
    expect(first(cluster).detail).toContain("db1 (its server is stopped), db2 (SHUNNED), db3 (SHUNNED), db4 (SHUNNED)");
    expect(first(cluster).remedy).toContain("`datasource MEMBER welcome --force`");
  });

  test("but for a FAILED member, the suggested `welcome --force` is refused until an operator has run `shun`, as the refusal advises", () => {
    const cluster = healthy();
    for (const member of ["db2", "db3", "db4"]) ask(cluster, { kind: "datasource-fail", member });
    killServer(cluster, "db1");
    live(cluster, 32_000, { obey: () => ({}) });
    const welcome = () => ask(cluster, { kind: "datasource-welcome", member: "db2" }, { force: true }).answer;
    expect(welcome()).toMatchObject({
      refusal: { detail: expect.stringContaining("run `datasource db2 shun`") },
    });
    ask(cluster, { kind: "datasource-shun", member: "db2" });
    expect(welcome()).toMatchObject({ kind: "accepted" });
  });

  test.each<[AbortCode | "of-a-later-version", string]>([
    ["promotion-failed", "`failover`"],
    ["candidates-diverged", "`datasource MEMBER shun`"],
    ["loss-exceeds-limit", "`datasource db1 recover`"],
    ["target-behind", "`failover`"],
    ["upstream-writable", "`failover --force`"],
    ["coordinator-restored", "`failover to MEMBER`"],
    ["operators-word", "`failover`"],
    ["of-a-later-version", "`failover`"],
  ])("if the failover was aborted with the code %s", (code, remedy) => {
    const cluster = healthy();
    ask(cluster, { kind: "set-policy", policy: "manual" });
    killServer(cluster, "db1");
    live(cluster, 1_000);
    const { phase } = cluster.state.durable;
    if (phase.kind !== "vacant") throw new Error(phase.kind);
    setDurable(cluster, { phase: { ...phase, code: code as AbortCode } });
    expect(told(cluster)[0]).toBe(code);
    expect(first(cluster).remedy).toContain(remedy);
  });
});

describe("the problems of a member", () => {
  test.each<[StateReason, string, string?]>([
    [{ kind: "not-replicating" }, "receives no changes from db1"],
    [{ kind: "log-removed" }, "db1 has already deleted the WAL that db3 needs next."],
    [{ kind: "diverged" }, "has writes that db1 does not have"],
    [{ kind: "needs-provision" }, "db3 has no usable data", "provision"],
    [{ kind: "log-lost" }, "is an older copy"],
    [{ kind: "dataserver-stopped" }, "The server of db3 had stopped; it is running again"],
    [{ kind: "manually-failed" }, "An operator has marked db3 as FAILED."],
    [{ kind: "failsafe-shun" }, "its lease expired"],
  ])(
    "explain the cause, and name the command that repairs it, if the member is FAILED with the reason %o",
    (reason, cause, command = "recover") => {
      const cluster = healthy();
      setReason(cluster, "db3", "failed", reason);
      expect(told(cluster)).toEqual([`db3 ${reason.kind}`]);
      expect(first(cluster).detail).toContain(cause);
      expect(first(cluster).remedy).toContain(`\`datasource db3 ${command}\``);
    },
  );

  test("announce an automatic recovery for a member shunned by a failover, but advise `recover` for one that an operator shunned", () => {
    const cluster = healthy();
    setDurable(cluster, { settings: { ...cluster.state.durable.settings, autoRejoin: true } });
    setReason(cluster, "db3", "shunned", { kind: "failed-over-to", to: "db1" });
    expect(first(cluster).remedy).toMatch(/^It is recovered automatically/);
    setReason(cluster, "db3", "shunned", { kind: "manually-shunned" });
    expect(first(cluster).remedy).toBe("Run `datasource db3 recover` to bring it back.");
  });

  test("do not say that its stopped server will be restarted while it is shunned", () => {
    const cluster = healthy();
    ask(cluster, { kind: "datasource-shun", member: "db3" });
    killServer(cluster, "db3");
    live(cluster, 2_000);
    expect(listProblems(cluster.state)).toMatchObject([{ code: "manually-shunned", facts: { server: "stopped" } }]);
  });

  test("say why its last recovery failed, until its state changes", () => {
    const cluster = healthy();
    setReason(cluster, "db3", "failed", { kind: "diverged" });
    const { sinceWallMs = 0 } = cluster.state.durable.members["db3"] ?? {};
    const failure = { member: "db3", code: "rebuild-refused", detail: "rebuild-not-allowed" } as const;
    expect(told(cluster, [{ ...failure, endedWallMs: sinceWallMs }])).toEqual(["db3 diverged", "db3 recovery-failed"]);
    const remedyFor = (agentCode?: string) =>
      listProblems(cluster.state, [{ ...failure, agentCode, endedWallMs: sinceWallMs }]).at(-1)?.remedy;
    expect(remedyFor("rebuild-not-allowed")).toContain("/etc/interrex/agent.toml on db3");
    expect(remedyFor()).toBe("");
    expect(told(cluster, [{ ...failure, endedWallMs: sinceWallMs - 1 }])).toEqual(["db3 diverged"]);
  });

  test("never advise a rewind on MariaDB", () => {
    const cluster = healthy();
    setReason(cluster, "db3", "failed", { kind: "diverged" });
    expect(first(cluster).remedy).toContain('rebuild = "rewind" or "clone"');
    const hosts = Object.entries(cluster.state.live.hosts).map(([name, host]) => {
      const { server } = host.poll;
      return [name, { ...host, poll: { ...host.poll, server: server && { ...server, engine: "mariadb" as const } } }];
    });
    cluster.state = { ...cluster.state, live: { ...cluster.state.live, hosts: Object.fromEntries(hosts) } };
    expect(first(cluster).remedy).toContain('has rebuild = "clone".');
    expect(first(cluster).remedy).not.toContain("rewind");
    const full = { ...UNKNOWN_HEALTH, troubles: [{ code: "disk-full" as const, detail: "/var/lib/mysql" }] };
    say(cluster, "db2", { server: { engine: "mariadb", health: full } });
    live(cluster, 100);
    const said = listProblems(cluster.state).find(({ code }) => code === "disk-full");
    expect(said?.remedy).toContain("PURGE BINARY LOGS");
  });

  test("have Interrex's own remedy if the agent's problem code is known, and only the agent's text if it is unknown", () => {
    const cluster = healthy();
    const troubles = [
      { code: "login-refused" as const, detail: "no pg_hba.conf entry" },
      { code: "constructor" as "(unknown)", detail: "of a later version" },
    ];
    find(cluster, "db2", { troubles });
    expect(listProblems(cluster.state)).toMatchObject([
      {
        member: "db2",
        code: "login-refused",
        remedy: expect.stringContaining("Add a line that admits this role") as string,
      },
      { member: "db2", code: "constructor", detail: "db2: of a later version", remedy: "" },
    ]);
  });
});

// Spec: DOOR-1
test("while the primary's server is being stopped, connectors let new clients wait", () => {
  const cluster = healthy();
  expect(routeOf(cluster, "read-write")).toMatchObject({ hold: false, target: { member: "db1" } });
  find(cluster, "db1", { troubles: [{ code: "server-stopping", detail: "the database system is shutting down" }] });
  expect(routeOf(cluster, "read-write")).toMatchObject({ hold: true });
  expect(told(cluster)).toEqual(["db1 server-stopping"]);
});

describe("an agent whose polls are refused", () => {
  test("is listed while it keeps trying, and removed when it stops", () => {
    const cluster = healthy();
    const knock = () =>
      refusalOf(
        send(cluster, { kind: "poll", poll: nextPoll(cluster, "db2", { place: "a copy", startCount: 2, seq: 1 }) }),
      );
    expect(knock()).toBe("second-agent");
    expect(told(cluster)).toEqual(["db2 agent-restarted"]);
    live(cluster, 3_000);
    expect(knock()).toBe("second-agent");
    live(cluster, 4_000);
    expect(told(cluster)).toEqual(["db2 second-agent"]);
    live(cluster, 1_000);
    expect(told(cluster)).toEqual([]);
  });

  test("is not listed as a duplicate agent if only one delayed poll from before its restart was refused", () => {
    const cluster = healthy();
    const late = nextPoll(cluster, "db2", { startCount: 0 });
    expect(refusalOf(send(cluster, { kind: "poll", poll: late }))).toBe("second-agent");
    live(cluster, 1_000);
    expect(told(cluster)).toEqual([]);
  });

  test("is not remembered in the coordinator's state if its host does not belong to the dataservice", () => {
    const cluster = healthy();
    const stranger = { ...nextPoll(cluster, "db2"), host: "constructor" };
    expect(refusalOf(send(cluster, { kind: "poll", poll: stranger }))).toBe("unknown-member");
    expect(cluster.state.live.refused).toEqual({});
  });

  test("is listed once, with the command that resolves the problem, if it was refused as a copy of another agent", () => {
    const cluster = secondReign();
    live(cluster, 1_000, { silent: ["db1"] });
    pass(cluster, 300);
    const seq = cluster.polls["db3"]?.seq ?? 0;
    const copy = () => send(cluster, { kind: "poll", poll: nextPoll(cluster, "db3", { seq }) });
    expect(refusalOf(copy())).toBe("forked-identity");
    live(cluster, 2_000, { silent: ["db1"] });
    expect(told(cluster)).toEqual(["db3 forked-identity", "db1 failed-over-to", "db1 writes-lost"]);
    expect(first(cluster).remedy).toContain("`datasource db3 recover --force`");
  });
});

test.each([false, true])(
  "a silent connector-only host is listed as a problem until it reports (never heard by this coordinator: %s)",
  (isNew) => {
    const cluster = healthy();
    const { [ROUTER]: _, ...hosts } = cluster.state.live.hosts;
    if (isNew) cluster.state = { ...cluster.state, live: { ...cluster.state.live, hosts } };
    live(cluster, 12_000, { silent: [ROUTER] });
    expect(listProblems(cluster.state)).toMatchObject([
      { code: "router-missing", commands: [`router remove ${ROUTER}`] },
    ]);
    send(cluster, { kind: "poll", poll: nextPoll(cluster, ROUTER) });
    expect(told(cluster)).toEqual([]);
  },
);

test("a PostgreSQL replica that cannot stream while its replay is paused is only told to resume it", () => {
  const cluster = healthy();
  const troubles = [
    { code: "replay-paused", detail: "pg_wal_replay_pause() was called" },
    { code: "not-streaming", detail: "10.0.0.1:5432 would let it stream" },
  ] as const;
  say(cluster, "db2", { server: { receiver: { state: "ended", upstream: "db1" } } });
  find(cluster, "db2", { troubles: [...troubles] });
  const { members } = cluster.state.durable;
  const failed = { ...members["db2"]!, state: "failed", reason: { kind: "not-replicating" } } as const;
  setDurable(cluster, { members: { ...members, db2: failed } });
  expect(told(cluster)).toEqual(["db2 replay-paused"]);
  expect(first(cluster).remedy).toBe("Run `select pg_wal_replay_resume()` on db2.");
});

test("replicas that cannot stream for the same reason are listed as one problem of the primary", () => {
  const cluster = healthy();
  const cutOff = (host: string) => {
    say(cluster, host, { server: { receiver: { state: "ended", upstream: "db1" } } });
    find(cluster, host, { troubles: [{ code: "not-streaming", detail: "10.0.0.1:5432 does not answer" }] });
    const { members } = cluster.state.durable;
    const failed = { ...members[host]!, state: "failed", reason: { kind: "not-replicating" } } as const;
    setDurable(cluster, { members: { ...members, [host]: failed } });
  };
  cutOff("db2");
  expect(told(cluster)).toEqual(["db2 not-streaming"]);
  expect(first(cluster).remedy).toContain("`datasource db2 recover`");
  cutOff("db3");
  expect(told(cluster)).toEqual(["db1 primary-not-sending"]);
  expect(first(cluster).detail).toBe("db2 and db3 do not receive the WAL of db1: 10.0.0.1:5432 does not answer.");
  const { members } = cluster.state.durable;
  setDurable(cluster, { members: { ...members, db3: { ...members["db3"]!, reason: { kind: "log-removed" } } } });
  expect(told(cluster)).toEqual(["db3 log-removed", "db2 not-streaming"]);
});

test("a primary whose server is read-only in MAINTENANCE is listed as a critical problem", () => {
  const cluster = healthy();
  ask(cluster, { kind: "set-policy", policy: "maintenance" });
  live(cluster, 2_000);
  say(cluster, "db1", { server: { report: { state: "running", inRecovery: false, writable: false } } });
  live(cluster, 2_000);
  expect(listProblems(cluster.state)).toMatchObject([{ code: "primary-not-writable", severity: "critical" }]);
});

test("while no member polls, none is shown as ONLINE", () => {
  const cluster = healthy();
  pass(cluster, 60_000);
  send(cluster, { kind: "tick" });
  const { datasources } = buildStatus(cluster.state, "mon1");
  expect(datasources.filter(({ state, isUnknown }) => state === "online" && !isUnknown)).toEqual([]);
  expect(told(cluster)).toEqual(["no-member-heard"]);
});

test("a replica that receives log but does not apply it is listed as a problem after a minute, and `validate` only warns of it", () => {
  const cluster = healthy();
  const { position, applied } = serverOf(cluster, "db1");
  const ahead = position && { ...position, lsn: further(position.lsn, 0x1008) };
  const behindAfter = (seconds: number) => {
    for (let second = 0; second < seconds; second += 1) {
      pass(cluster, 1_000);
      talk(cluster, ROUTER);
      for (const host of MEMBERS) {
        const own = host === "db3" ? { applied, latencyMs: 87_000 } : { applied: (applied ?? 0) + 0x1008 };
        talk(cluster, host, { server: { position: ahead, ...own } });
      }
    }
    return listProblems(cluster.state);
  };
  expect(behindAfter(50)).toEqual([]);
  const problems = behindAfter(20);
  expect(problems).toMatchObject([{ code: "replica-behind", member: "db3", severity: "warning" }]);
  expect(evaluateReadiness(cluster.state).warnings).toEqual(expect.arrayContaining(problems));
});
