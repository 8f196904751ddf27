/** Members with known defects: who is elected, which switch is refused, and where readers go. */
import { describe, expect, test } from "vitest";
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import { NO_PROBLEM_CONTEXT, buildProblemList } from "#shared/core/cluster/problems/problem-list.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import { profileOrder } from "#shared/core/cluster/members/profiles.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { newJobRun } from "#shared/domain/jobs.ts";
import {
  UNKNOWN_HEALTH,
  type ProblemReport,
  type IndexCollation,
  type ServerProfile,
} from "#shared/domain/messages.ts";
import {
  ask,
  type Cluster,
  MEMBERS,
  nextPoll,
  poll,
  position,
  REPLICAS,
  ROUTER,
  runningCluster,
  send,
  setDurable,
} from "./builders.ts";
import { endOf, listen, reasonsOf } from "./listening.ts";
import { killServer, live, liveUntil, restartCoordinator, say, serverOf } from "./living.ts";
import { nameSites } from "./placed.ts";

const trouble = (code: ProblemCode, ...names: string[]): ProblemReport => ({
  code,
  detail: "1062 Duplicate entry",
  names,
});
const EXPIRED = trouble("certificate-ends", "expired");
const STOPPED_AT_ERROR = trouble("replay-failed");
const MISMATCH: IndexCollation = { database: "shop", collation: "", locale: "en_US", built: "2.27", actual: "2.36" };

interface Defective {
  troubles?: ProblemReport[];
  collations?: IndexCollation[];
  values?: ServerProfile["values"];
}
type Servers = Record<string, Defective>;

/** For a second the agents report these defects, and answer the orders for their profiles. */
function report(cluster: Cluster, servers: Servers): void {
  for (let turn = 0; turn < 20; turn += 1) {
    for (const host of MEMBERS) {
      const { troubles = [], collations, values: own } = servers[host] ?? {};
      const values = { tx_read_only: "off", ssl: "on", ...own };
      const profile = { version: "18", key: "k", values, chosen: [], needed: [], rules: [] };
      const { id = 0 } = profileOrder(cluster.state, nextPoll(cluster, host)).profile ?? {};
      const health = { ...UNKNOWN_HEALTH, troubles };
      say(cluster, host, { server: { health }, profile: { id, digest: JSON.stringify(values), profile, collations } });
    }
    live(cluster, 50);
  }
}

function having(servers: Servers): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  report(cluster, servers);
  return cluster;
}

const everyReplica = (defective: Defective): Servers => Object.fromEntries(REPLICAS.map((name) => [name, defective]));

// Spec: DEFECT-1, DEFECT-2
describe("a failover", () => {
  function elect(cluster: Cluster): string | undefined {
    const told = listen(cluster);
    killServer(cluster, "db1");
    liveUntil(cluster, () => reasonsOf(told, "candidate-chosen").length > 0);
    return reasonsOf(told, "candidate-chosen")[0]?.member;
  }

  test.each<[string, Defective]>([
    ["has an expired certificate", { troubles: [EXPIRED] }],
    ["has a full disk", { troubles: [trouble("disk-full")] }],
    ["has a nearly full disk", { troubles: [trouble("disk-low")] }],
    ["has no free connection", { troubles: [trouble("no-connection-free")] }],
    ["would let commits wait for nobody", { troubles: [trouble("own-standby-names", "stranger")] }],
    ["has indexes that another version of a collation has built", { collations: [MISMATCH] }],
    ["would refuse writes", { troubles: [trouble("read-only-default")] }],
    ["has replicated with a filter", { troubles: [trouble("was-filtered")] }],
  ])("skips an equally advanced replica that %s, as the readiness report predicted", (why, db2) => {
    const cluster = having({ db2 });
    const { successor, members } = evaluateReadiness(cluster.state);
    expect(members[1]?.detail).toBe(`db2 can take over. db3 comes first: db2 ${why}.`);
    expect([successor, elect(cluster)]).toEqual(["db3", "db3"]);
  });

  test("elects the replica with the mildest defects if all have some", () => {
    const both = { troubles: [EXPIRED], values: { ssl: "off" } };
    expect(elect(having({ db2: { collations: [MISMATCH] }, db3: both, db4: { troubles: [EXPIRED] } }))).toBe("db4");
    expect(elect(having(everyReplica({ collations: [MISMATCH] })))).toBe("db2");
  });

  test("is predicted in the readiness report together with the successor's serious defect, such as a full disk", () => {
    expect(evaluateReadiness(having(everyReplica({ troubles: [trouble("disk-full")] })).state).detail).toBe(
      "If db1 fails now, db2 takes over, although it has a full disk. With async, the newest commits can be lost with db1's host.",
    );
  });

  test("prefers a defective replica with more log to a healthy one", () => {
    const cluster = having({ db2: { troubles: [EXPIRED], collations: [MISMATCH] } });
    say(cluster, "db2", { server: { position: position("0/3000700"), receiver: { state: "none" } } });
    expect(elect(cluster)).toBe("db2");
  });

  test("skips an equally advanced replica with a long apply lag, even if its server no longer reports the lag", () => {
    const cluster = having({});
    const { applied } = serverOf(cluster, "db2");
    const further = position("0/3000700");
    say(cluster, "db1", { server: { position: further } });
    say(cluster, "db2", { server: { position: further, applied, latencyMs: null, receiver: { state: "none" } } });
    live(cluster, 2_500, { obey: () => ({}) });
    expect(elect(cluster)).toBe("db3");
  });

  test("reports how much log the new primary still has to apply", () => {
    const cluster = having({});
    killServer(cluster, "db1");
    const slow = { obey: (_: string, { kind }: { kind: string }) => (kind === "promote" ? {} : undefined) };
    liveUntil(cluster, () => cluster.state.durable.epoch === 2, slow);
    poll(cluster, "db2", { server: { applied: (serverOf(cluster, "db2").applied ?? 0) - 500, latencyMs: 12_000 } });
    expect(buildProblemList(cluster.state, [], NO_PROBLEM_CONTEXT).listed[0]?.detail).toBe(
      "db2 is becoming the primary. db2 still has to apply 500 bytes, and is 12 s behind. Waiting for db2 to apply its log, for up to 1 h 0 min more.",
    );
  });
});

// Spec: DEFECT-3
describe("a switch", () => {
  interface How {
    to?: string | null;
    force?: boolean;
    /** The defects after the command, if they have changed. */
    later?: Servers;
    prepare?: (cluster: Cluster) => void;
  }

  function switched(servers: Servers, { to = "db2", force = false, later = servers, prepare }: How = {}) {
    const cluster = having(servers);
    prepare?.(cluster);
    const told = listen(cluster);
    ask(cluster, { kind: "switch", to }, { force });
    report(cluster, later);
    liveUntil(cluster, () => endOf(told, "switch") !== "running");
    return {
      end: reasonsOf(told, "switch-completed")[0]?.member ?? endOf(told, "switch"),
      steps: reasonsOf(told, "switch-rolled-back").map(({ step }) => step),
      said: reasonsOf(told, "target-has-defects")
        .flatMap(({ defects }) => defects)
        .join(" "),
    };
  }

  test.each([false, true])(
    "to a target that has stopped applying is refused before clients are held (force: %s)",
    (force) => {
      expect(switched({ db2: { troubles: [STOPPED_AT_ERROR] } }, { force })).toEqual({
        end: "target-not-applying",
        steps: ["preparing"],
        said: expect.stringMatching(/1062 Duplicate entry.*`datasource db2 provision`/),
      });
    },
  );

  test("is rolled back at once if its target stops applying log while clients are being held", () => {
    const cluster = runningCluster();
    live(cluster, 2_000);
    const told = listen(cluster);
    ask(cluster, { kind: "switch", to: "db2" });
    liveUntil(cluster, () => cluster.state.durable.plan?.step.kind === "holding", { neverHolds: true });
    poll(cluster, "db2", { server: { health: { ...UNKNOWN_HEALTH, troubles: [STOPPED_AT_ERROR] } } });
    expect(reasonsOf(told, "switch-rolled-back")).toMatchObject([{ step: "holding", code: "target-not-applying" }]);
  });

  test.each<[string, Defective]>([
    ["has expired", { troubles: [EXPIRED] }],
    ["REINDEX DATABASE shop", { collations: [MISMATCH] }],
    ["tx_read_only", { values: { tx_read_only: "on" } }],
  ])("to a defective target needs force, and the refusal mentions '%s'", (text, db2) => {
    const said = expect.stringContaining(text);
    expect(switched({ db2 })).toEqual({ end: "target-unfit", steps: ["preparing"], said });
    expect(switched({ db2 }, { force: true })).toEqual({ end: "db2", steps: [], said });
    expect(switched({ db2 }, { to: null }).end).toBe("db3");
    expect(switched({ db2 }, { later: {} }).end).toBe("db2");
  });

  test("is not refused because of a failed host check on its target, since that result may be out of date", () => {
    const failingFor = (...subjects: string[]): How => ({
      prepare: (cluster) => {
        send(cluster, { kind: "job", request: { kind: "check", gapMs: 0 }, by: "anna" });
        live(cluster, 100);
        const line = {
          code: "streaming-to",
          name: "streaming",
          level: "fail",
          found: "no rule",
          remedy: "add one",
        } as const;
        const results = subjects.map((subject) => Object.assign({ subject }, line));
        poll(cluster, "db2", {
          jobs: { check: { ...newJobRun(cluster.state.live.checks["db2"]?.running?.id ?? ""), results } },
        });
      },
    });
    expect(switched({}, failingFor("db1", "db3", "db4")).end).toBe("db2");
    expect(switched({}, failingFor("db3")).end).toBe("db2");
  });

  test("is not refused for a defect of its target that the primary has too, or that the promotion would remove", () => {
    expect(switched({ db1: { troubles: [EXPIRED] }, db2: { troubles: [EXPIRED] } }).end).toBe("db2");
    expect(switched({ db2: { troubles: [trouble("no-connection-free"), trouble("certificate-ends")] } }).end).toBe(
      "db2",
    );
  });

  test("needs no force if the target has the same collation version as the primary", () => {
    const servers = { db1: { collations: [MISMATCH] }, ...everyReplica({ collations: [MISMATCH] }) };
    expect(switched(servers).end).toBe("db2");
  });

  test("needs force if the target's collation version matches neither the primary nor the indexes, unless the primary's host shuts down", () => {
    const servers = {
      db1: { collations: [MISMATCH] },
      ...everyReplica({ collations: [{ ...MISMATCH, actual: "9" }] }),
    };
    expect(switched(servers).end).toBe("target-unfit");
    expect(switched(servers, { prepare: (cluster) => say(cluster, "db1", { hostOrder: "stop" }) }).end).toBe("db2");
  });
});

// Spec: DEFECT-4, DEFECT-5
describe("read-only connections", () => {
  /** The replicas on the router's list, those that it tries last, and those that a load balancer may use. */
  function routed(cluster: Cluster) {
    const replyTo = (host: string) => {
      const { answer } = poll(cluster, host);
      return answer.kind === "reply" ? answer.reply : undefined;
    };
    const { routes = [], connector } = replyTo(ROUTER) ?? {};
    return {
      listed: routes.flatMap((route) =>
        route.service === "read-only" ? route.targets.map(({ member }) => member) : [],
      ),
      last: connector?.remote ?? [],
      balanced: REPLICAS.filter((host) => replyTo(host)?.datasource?.isReadable),
    };
  }

  test.each([EXPIRED, STOPPED_AT_ERROR])("avoid a replica with $code, unless no other is left", (found) => {
    const defective = { troubles: [found] };
    expect(routed(having({ db2: defective }))).toEqual({ listed: REPLICAS, last: ["db2"], balanced: ["db3", "db4"] });
    expect(routed(having(everyReplica(defective)))).toMatchObject({ listed: REPLICAS, balanced: REPLICAS });
  });

  test("still use a replica whose defect matters only on a primary", () => {
    const db2 = {
      troubles: [trouble("own-standby-names", "stranger")],
      values: { tx_read_only: "on" },
    };
    expect(routed(having({ db2 }))).toEqual({ listed: REPLICAS, last: [], balanced: REPLICAS });
  });

  test("go to another site rather than to a defective replica in their own", () => {
    const cluster = having({ db3: { troubles: [EXPIRED] } });
    nameSites(cluster);
    expect(routed(cluster).last).toEqual(["db1", "db2", "db3"]);
    report(cluster, { db3: { troubles: [EXPIRED] }, db4: { troubles: [EXPIRED] } });
    expect(routed(cluster).last).toEqual(["db3", "db4"]);
  });

  test("are never routed to a replica with a collation mismatch, even after a restart of the coordinator or agent", () => {
    const cluster = having(everyReplica({ collations: [MISMATCH] }));
    const NOBODY = { listed: [], last: [], balanced: [] };
    expect(routed(cluster)).toEqual(NOBODY);
    restartCoordinator(cluster);
    live(cluster, 50);
    expect(routed(cluster)).toEqual(NOBODY);
    poll(cluster, "db2", { profile: { id: 0, digest: "" } });
    expect(routed(cluster)).toEqual(NOBODY);
    send(cluster, { kind: "settings", change: { allowedDifferences: ["collation:en_US@db3"] }, by: "anna" });
    expect(routed(cluster).listed).toEqual(["db3"]);
  });

  test("may use a replica whose collation version matches the indexes, even if the primary's version does not", () => {
    const cluster = having({ db1: { collations: [MISMATCH] } });
    expect(routed(cluster).listed).toEqual(REPLICAS);
    expect(buildProblemList(cluster.state, [], NO_PROBLEM_CONTEXT).listed).toMatchObject([
      { member: "db1", code: "collation-mismatch", remedy: expect.stringMatching(/^On db1, .*REINDEX/) },
    ]);
  });

  test("may use a replica whose collation versions match the primary's, even if the indexes were built with another version", () => {
    const other = { ...MISMATCH, database: "other" };
    const cluster = having({
      db1: { collations: [MISMATCH, other] },
      ...everyReplica({ collations: [MISMATCH, other] }),
      db2: { collations: [MISMATCH, { ...other, actual: "9" }] },
    });
    expect(routed(cluster).listed).toEqual(["db3", "db4"]);
    restartCoordinator(cluster);
    live(cluster, 50);
    expect(routed(cluster).listed).toEqual(["db3", "db4"]);
  });

  test("use only replicas with the primary's collation version, if the indexes' version is not recorded", () => {
    const withVersion = (actual: string): Defective => ({ collations: [{ ...MISMATCH, built: null, actual }] });
    const cluster = having({
      db1: withVersion("2.27"),
      ...everyReplica(withVersion("2.27")),
      db2: withVersion("2.36"),
    });
    expect(routed(cluster).listed).toEqual(["db3", "db4"]);
  });
});

test.each([
  ["42501 permission denied for function pg_ls_dir", "must be a superuser"],
  ["58030 could not read block 0", "error log"],
])("if PostgreSQL refuses its agent's query with %s, the remedy fits that error", (detail, remedy) => {
  const cluster = having({ db2: { troubles: [{ code: "question-refused", detail }] } });
  expect(listProblems(cluster.state).find(({ code }) => code === "question-refused")?.remedy).toContain(remedy);
});

test("a replica whose files were deleted and that has stopped replicating gets one remedy, which is a clone", () => {
  const cluster = having({ db2: { troubles: [{ code: "data-deleted", detail: "" }] } });
  const { members } = cluster.state.durable;
  const db2 = { ...members["db2"]!, state: "failed", reason: { kind: "not-replicating" } } as const;
  setDurable(cluster, { members: { ...members, db2 } });
  const own = listProblems(cluster.state).filter(({ member }) => member === "db2");
  expect(own).toMatchObject([{ code: "data-deleted", commands: ["datasource db2 provision"] }]);
});
