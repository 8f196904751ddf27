/** What stands against a bootstrap: each is told once, and nothing is minted while it stands. Spec: FOUND-2 */
import { describe, expect, test } from "vitest";
import { UNKNOWN_HEALTH, type ServerHealth } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  createdCluster,
  epochOf,
  IN_RECOVERY,
  pass,
  phaseOf,
  poll,
  position,
  REPLICAS,
  STOPPED,
  WRITABLE,
  type Cluster,
  type PollPatch,
  ask,
} from "../builders.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { listen, reasonsOf } from "../listening.ts";

const SERVING = { server: { phase: "observing", report: WRITABLE } } as const;
const OTHER_SYSTEM = "7399999999999999999";

function withNames(detail: string): ServerHealth {
  return {
    ...UNKNOWN_HEALTH,
    troubles: [{ code: "own-standby-names", detail, names: detail.match(/[\w*.-]+/g) ?? [] }],
  };
}

const VARIABLE = "rpl_semi_sync_source_enabled";
const SEMI_SYNC = {
  ...UNKNOWN_HEALTH,
  troubles: [{ code: "own-semi-sync" as const, detail: `${VARIABLE} is 1`, names: [VARIABLE, "2"] }],
};

/** Everybody reports, in good order but for what is patched; the first primary serves. */
function reported(patches: Record<string, PollPatch> = {}): Cluster {
  const cluster = createdCluster();
  for (const host of REPLICAS) poll(cluster, host, patches[host]);
  poll(cluster, "db1", patches["db1"] ?? SERVING);
  return cluster;
}

test("synchronous_standby_names that lists members or * does not block the bootstrap", () => {
  for (const names of ["ANY 1 (db2, db3)", "*"]) {
    const cluster = reported({ db2: { server: { health: withNames(names) } } });
    expect(phaseOf(cluster).kind).toBe("reigning");
  }
});

// Spec: FOUND-10
test("synchronous_standby_names that only some members have blocks the bootstrap until sync durability is set", () => {
  const health = withNames("ANY 1 (db1, db2, db3)");
  const db1 = { server: { ...SERVING.server, health } };
  const cluster = reported({ db1, db2: { server: { health } } });
  expect(buildStatus(cluster.state, "").founding?.detail).toMatch(/names of db1 .*`set durability sync 1`/);
  ask(cluster, { kind: "set-durability", sync: { k: 1, onLoss: "block" } });
  poll(cluster, "db1");
  expect(cluster.state.durable).toMatchObject({ phase: { kind: "reigning" }, durability: "sync" });

  const everywhere = Object.fromEntries(REPLICAS.map((name) => [name, { server: { health } }]));
  expect(phaseOf(reported({ ...everywhere, db1 })).kind).toBe("reigning");
});

// Spec: FOUND-10
test("semi-synchronous replication on the primary blocks the bootstrap until sync durability is set", () => {
  const cluster = reported({ db1: { server: { ...SERVING.server, health: SEMI_SYNC } } });
  expect(buildStatus(cluster.state, "").founding?.detail).toMatch(
    /`set durability sync 2`.*`SET GLOBAL rpl_semi_sync_source_enabled = 0`/,
  );
  ask(cluster, { kind: "set-durability", sync: { k: 2, onLoss: "block" } });
  poll(cluster, "db1");
  expect(cluster.state.durable).toMatchObject({
    phase: { kind: "reigning" },
    durability: "sync",
    syncPolicy: { k: 2 },
  });
});

test("if a member polls without a log position and so blocks the bootstrap, the list of problems says why it has none", () => {
  const health = {
    ...UNKNOWN_HEALTH,
    troubles: [{ code: "several-domains" as const, detail: "it has GTID domains 0 and 7" }],
  };
  const [problem] = buildStatus(reported({ db2: { server: { position: null, health } } }).state, "").problems;
  expect(problem).toMatchObject({ detail: expect.stringContaining("db2 has no position (it has GTID"), remedy: "" });
});

test("the bootstrap starts the first epoch on the named primary if all members are in order", () => {
  const cluster = reported();
  expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db1", how: "adopt", epoch: 1 });
});

describe("a new dataservice does not start its first epoch", () => {
  test.each([
    [
      "if the servers have different system identifiers",
      { db3: { server: { systemId: OTHER_SYSTEM, position: { ...position("0/3000000"), systemId: OTHER_SYSTEM } } } },
      { why: "several-systems", members: ["db1", "db2", "db3", "db4"] },
    ],
    [
      "if a member has already seen an epoch, which means that the coordinator must be restored",
      { db2: { epochSeen: 4 } },
      { why: "member-has-an-epoch", members: ["db2"] },
    ],
    [
      "if a member has already attempted a promotion",
      { db2: { epochSeen: 4, attempted: 4 }, db4: { opSeen: 9 } },
      { why: "member-has-an-epoch", members: ["db2", "db4"] },
    ],
    [
      "if a server does not respond, because it may be writable",
      { db3: { server: { report: { state: "unresponsive" } } } },
      { why: "another-member-is-unclear", members: ["db3"] },
    ],
    ["if another server is writable", { db4: SERVING }, { why: "another-member-is-writable", members: ["db4"] }],
    [
      "while the named primary's server is down",
      { db1: { server: { phase: "observing", report: STOPPED } } },
      { why: "primary-not-running", members: ["db1"] },
    ],
    [
      "while a server's synchronous_standby_names lists only names that are not members",
      { db2: { server: { health: withNames('FIRST 1 ("replica1", replica2)') } } },
      { why: "commits-would-wait", members: ["db2"] },
    ],
    [
      "while a server's synchronous_standby_names lists only that server",
      { db2: { server: { health: withNames("db2") } } },
      { why: "commits-would-wait", members: ["db2"] },
    ],
    [
      "while a server waits for semi-synchronous replicas",
      { db3: { server: { health: SEMI_SYNC } } },
      { why: "commits-would-wait", members: ["db3"] },
    ],
    [
      "if the named primary has less log than another member",
      { db1: { server: { phase: "observing" } }, db3: { server: { position: position("0/3000100") } } },
      { why: "another-member-is-ahead", members: ["db3"] },
    ],
    [
      "if the named primary is on an older timeline",
      {
        db1: { server: { phase: "observing", position: position("0/3000900") } },
        db2: { server: { position: position("0/3000800", 2, [[1, "0/3000400"]]) } },
      },
      { why: "another-member-is-ahead", members: ["db2"] },
    ],
  ] as [string, Record<string, PollPatch>, object][])("%s", (_, patches, told) => {
    const cluster = createdCluster();
    const heard = listen(cluster);
    for (let turn = 0; turn < 3; turn += 1) {
      pass(cluster, 500);
      for (const host of REPLICAS) poll(cluster, host, patches[host]);
      poll(cluster, "db1", patches["db1"] ?? SERVING);
    }
    expect(phaseOf(cluster).kind).toBe("founding");
    expect(epochOf(cluster)).toBe(0);
    expect(reasonsOf(heard, "founding-blocked")).toMatchObject([told]);
    expect(heard.commands).toEqual([]);
  });

  test("with more than one acknowledgement on MariaDB", () => {
    const [engine, k] = ["mariadb", 2] as const;
    const cluster = createdCluster();
    const syncPolicy = { k, onLoss: "block" } as const;
    cluster.state.durable = { ...cluster.state.durable, durability: "sync", syncPolicy };
    const heard = listen(cluster);
    for (const host of REPLICAS) poll(cluster, host, { server: { engine } });
    poll(cluster, "db1", { server: { ...SERVING.server, engine } });
    expect(heard.events).toContainEqual(expect.objectContaining({ why: "not-synchronous" }));
    expect(phaseOf(cluster).kind).toBe("founding");
  });

  test("while the primary writes under the server_id meant for replicas, and starts it once that primary is made read-only", () => {
    const troubles = [{ code: "server-id-reset" as const, detail: "it writes under server_id 1" }];
    const cluster = createdCluster();
    const heard = listen(cluster);
    for (const host of REPLICAS) poll(cluster, host);
    poll(cluster, "db1", { server: { ...SERVING.server, health: { ...UNKNOWN_HEALTH, troubles } } });
    expect(reasonsOf(heard, "founding-blocked")).toMatchObject([{ why: "server-id-reset", members: ["db1"] }]);
    expect(buildStatus(cluster.state, "test").founding?.detail).toContain("SET GLOBAL read_only = 1");
    poll(cluster, "db1", { server: { report: IN_RECOVERY, health: UNKNOWN_HEALTH } });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db1", how: "promote" });
  });

  test("from outdated reports, because another server may be writable by now", () => {
    const cluster = createdCluster();
    for (const host of REPLICAS) poll(cluster, host);
    pass(cluster, 3 * MEDIUM_SETTINGS.pollMs + 1);
    for (const host of ["db2", "db3"]) poll(cluster, host);
    poll(cluster, "db1", SERVING);
    expect(phaseOf(cluster).kind).toBe("founding");
    poll(cluster, "db4");
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", epoch: 1 });
  });
});

// Spec: FOUND-8
describe("before a new dataservice has started its first epoch,", () => {
  const AHEAD = { server: { position: position("0/3000100") } };
  const UNFIT: Record<string, PollPatch> = { db1: { server: { phase: "observing" } }, db3: AHEAD };

  test("`failover to` chooses another first primary, which is then promoted", () => {
    const cluster = reported(UNFIT);
    expect(buildStatus(cluster.state, "test").founding).toMatchObject({
      obstacle: "another-member-is-ahead",
      members: ["db3"],
      detail: expect.stringContaining("failover to MEMBER") as string,
    });
    expect(ask(cluster, { kind: "failover", to: "db3" }).answer.kind).toBe("accepted");
    expect(buildStatus(cluster.state, "test").datasources.map(({ member, role }) => `${member} ${role}`)).toEqual([
      "db1 replica",
      "db2 replica",
      "db3 primary",
      "db4 replica",
    ]);
    poll(cluster, "db3", AHEAD);
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db3", how: "promote", epoch: 1 });
    expect(buildStatus(cluster.state, "test").founding).toBeNull();
  });

  test("a member that lacks log becomes the first primary only if `failover --force` names that member, not another", () => {
    const cluster = createdCluster();
    for (const host of ["db1", "db2", "db3"]) poll(cluster, host, UNFIT[host]);
    ask(cluster, { kind: "failover", to: "db2" }, { force: true });
    ask(cluster, { kind: "failover", to: "db1" });
    poll(cluster, "db4");
    expect(phaseOf(cluster).kind).toBe("founding");
    ask(cluster, { kind: "failover", to: "db1" }, { force: true });
    expect(phaseOf(cluster)).toMatchObject({ kind: "reigning", primary: "db1", epoch: 1 });
  });

  test("an agent that has lost its state is readmitted only by force", () => {
    const cluster = createdCluster();
    for (const host of ["db2", "db3"]) poll(cluster, host);
    const forgetful = { incarnation: "another", startCount: 7, server: { systemId: "7299999999999999999" } };
    expect(poll(cluster, "db3", forgetful).answer).toMatchObject({ refusal: { code: "wrong-incarnation" } });
    const request = { kind: "datasource-recover", member: "db3" } as const;
    expect(ask(cluster, request).answer).toMatchObject({ refusal: { code: "not-founded" } });
    expect(ask(cluster, request, { force: true }).answer.kind).toBe("accepted");
    expect(buildStatus(cluster.state, "test").founding?.waitsFor).toContain("db3");
    expect(poll(cluster, "db3", forgetful).answer.kind).toBe("reply");
  });

  test("choosing another first primary needs force if the server of the one chosen so far is stopped, unresponsive or writable", () => {
    for (const report of [STOPPED, { state: "unresponsive" } as const, WRITABLE]) {
      const cluster = createdCluster();
      poll(cluster, "db1", { server: { phase: "observing", report } });
      const request = { kind: "failover", to: "db2" } as const;
      expect(ask(cluster, request).answer).toMatchObject({ refusal: { code: "needs-force" } });
      expect(phaseOf(cluster)).toMatchObject({ primary: "db1" });
      expect(ask(cluster, request, { force: true }).answer.kind).toBe("accepted");
    }
  });

  test("`failover` without a target is refused, and names the members that have not reported yet", () => {
    const cluster = createdCluster();
    poll(cluster, "db2");
    expect(ask(cluster, { kind: "failover", to: null }).answer).toMatchObject({
      refusal: { code: "not-founded", detail: expect.stringContaining("db1, db3, db4") as string },
    });
  });
});
