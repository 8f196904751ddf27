/** Members whose servers are not configured alike: what operators are told, which switch is refused, and who is elected. */
import { describe, expect, test } from "vitest";
import { NO_PROBLEM_CONTEXT, buildProblemList } from "#shared/core/cluster/problems/problem-list.ts";
import { profileOrder } from "#shared/core/cluster/members/profiles.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import type { LoginRule } from "#shared/domain/login-rules.ts";
import { UNKNOWN_HEALTH, type ServerProfile } from "#shared/domain/messages.ts";
import {
  ask,
  type Cluster,
  endedPatch,
  MEMBERS,
  nextPoll,
  phaseOf,
  poll,
  position,
  releasedPatch,
  REPLICAS,
  runningCluster,
  send,
} from "./builders.ts";
import { endOf, listen, reasonsOf } from "./listening.ts";
import { live, liveUntil, restartCoordinator, say } from "./living.ts";

const APP: LoginRule = {
  type: "host",
  databases: ["shop"],
  users: ["app"],
  address: "all",
  method: "md5",
  options: [],
};
const USUAL: ServerProfile = {
  version: "180000",
  key: "k",
  values: { timezone: "UTC", work_mem: "4MB", max_connections: "100" },
  chosen: [],
  needed: [],
  rules: [APP],
};
const having = (values: ServerProfile["values"]): ServerProfile => ({
  ...USUAL,
  values: { ...USUAL.values, ...values },
});
const ABROAD = having({ timezone: "Asia/Tokyo" });
const CLOSED = { ...USUAL, rules: [] };

/** Null: its agent does not answer the order. */
type Servers = Record<string, ServerProfile | null>;

/** For some turns the agents answer their orders. Those that are not named have the usual server. */
function answer(cluster: Cluster, servers: Servers = {}, turns = 6): void {
  for (let turn = 0; turn < turns; turn += 1) {
    for (const host of MEMBERS) {
      const profile = host in servers ? servers[host] : USUAL;
      if (!profile) continue;
      const { id = 0, digest: known = "" } = profileOrder(cluster.state, nextPoll(cluster, host)).profile ?? {};
      const digest = JSON.stringify(profile);
      say(cluster, host, { profile: { id, digest, ...(digest !== known && { profile }) } });
    }
    live(cluster, 50);
  }
}

function compared(servers: Servers = {}): Cluster {
  const cluster = runningCluster();
  live(cluster, 2_000);
  answer(cluster, servers);
  return cluster;
}

const OF_DIFFERENCES = /^(?:members-differ|not-compared|replica-older)/;
function said({ state }: Cluster) {
  const { findings, warnings } = evaluateReadiness(state);
  const codes = (problems: typeof findings) =>
    problems.filter(({ code }) => OF_DIFFERENCES.test(code)).map(({ member, code }) => `${member} ${code}`);
  return {
    ls: codes(buildProblemList(state, [], NO_PROBLEM_CONTEXT).listed),
    fails: codes(findings),
    warns: codes(warnings),
  };
}
const NOTHING = { ls: [], fails: [], warns: [] };

function allow(cluster: Cluster, ...allowedDifferences: string[]): void {
  send(cluster, { kind: "settings", change: { allowedDifferences }, by: "anna" });
}

// Spec: ALIKE-1, ALIKE-2
describe("a configuration difference between members", () => {
  test("is a problem if it changes query results, and a warning if it is only a memory size", () => {
    const cluster = compared({ db2: ABROAD, db3: having({ work_mem: "8MB" }) });
    const problem = ["db2 members-differ"];
    expect(said(cluster)).toEqual({ ls: problem, fails: problem, warns: ["db3 members-differ-slightly"] });
    expect(evaluateReadiness(cluster.state).findings.at(-1)?.detail).toContain(
      "timezone: 'Asia/Tokyo' on db2, 'UTC' on db1",
    );
    answer(cluster);
    expect(said(cluster)).toEqual(NOTHING);
  });

  test.each([
    ["11.8.9", "10.11.19", true],
    ["10.11.19", "10.6.4", true],
    ["8.4.2", "8.0.33", true],
    ["10.11.19", "11.8.9", false],
    ["11.8.9", "11.8.2", false],
    ["180006", "180001", false],
  ])(
    "in server version, with the primary on %s and a replica on %s, is listed as a problem: %s",
    (newer, version, isProblem) => {
      const same = { ...USUAL, version: newer };
      const cluster = compared({ db1: same, db2: { ...USUAL, version }, db3: same, db4: same });
      const problem = isProblem ? ["db2 replica-older"] : [];
      expect(said(cluster)).toEqual({ ls: problem, fails: problem, warns: [] });
    },
  );

  test("can be allowed for one member, or for all", () => {
    const cluster = compared({ db2: ABROAD, db3: ABROAD });
    allow(cluster, "timezone@db2");
    expect(said(cluster).fails).toEqual(["db3 members-differ"]);
    allow(cluster, "timezone");
    expect(said(cluster)).toEqual(NOTHING);
  });

  test("is reported if every server overrides a value set with `rex config`, until an operator allows that difference", () => {
    const cluster = compared();
    const troubles = [{ code: "config-overridden" as const, detail: "work_mem", names: ["work_mem"] }];
    for (const host of MEMBERS) say(cluster, host, { server: { health: { ...UNKNOWN_HEALTH, troubles } } });
    live(cluster, 50);
    const listed = () =>
      buildProblemList(cluster.state, [], NO_PROBLEM_CONTEXT).listed.filter(({ code }) => code === "config-overridden");
    expect(listed().map(({ member }) => member)).toEqual(MEMBERS);
    expect(listed()[0]?.remedy).toContain("`ALTER SYSTEM RESET work_mem`");
    allow(cluster, "work_mem");
    expect(listed()).toEqual([]);
  });

  test("is not reported if all servers got the same change and only one agent has noticed it so far", () => {
    const cluster = compared();
    answer(cluster, { db1: ABROAD, db2: null, db3: null, db4: null });
    expect(said(cluster)).toEqual(NOTHING);
    answer(cluster, { db1: ABROAD, db2: ABROAD, db3: ABROAD });
    expect(said(cluster).fails).toEqual(["db4 members-differ"]);
  });

  test("is not reported while the setting awaits a restart, or if the agents hashed their settings with different keys", () => {
    const cluster = compared({ db2: ABROAD, db3: { ...ABROAD, key: "another" } });
    const troubles = [{ code: "restart-pending" as const, detail: "TimeZone", names: ["TimeZone"] }];
    say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, troubles } } });
    answer(cluster, { db2: ABROAD, db3: { ...ABROAD, key: "another" } });
    expect(said(cluster)).toEqual(NOTHING);
  });

  test("is not checked for an agent that reports no settings profile", () => {
    const cluster = compared({ db2: null });
    expect(said(cluster)).toEqual(NOTHING);
    expect(poll(cluster, "db2").answer).not.toHaveProperty("reply.profile");
  });

  test("is checked afresh by `validate`, which waits for the members' new settings", () => {
    const cluster = compared();
    const pending = () =>
      evaluateReadiness(cluster.state).checks.filter(({ host, ageMs }) => host === "db2" && ageMs === null);
    send(cluster, { kind: "job", request: { kind: "check", gapMs: 0 }, by: "anna" });
    expect(pending()).toMatchObject([{ isPending: true }]);
    answer(cluster, { db2: ABROAD });
    expect(said(cluster).fails).toEqual(["db2 members-differ"]);
  });
});

// Spec: ALIKE-3
describe("a switch", () => {
  /** The servers have changed since they were last read. */
  function switched(servers: Servers, begin: (cluster: Cluster) => unknown) {
    const cluster = compared();
    const told = listen(cluster);
    begin(cluster);
    live(cluster, 1_200);
    expect(cluster.state.durable.plan?.step.kind).toBe("preparing");
    answer(cluster, servers);
    liveUntil(cluster, () => endOf(told, "switch") !== "running");
    const named = reasonsOf(told, "target-differs").flatMap(({ differences, isUnsure }) =>
      isUnsure ? ["unsure"] : differences.map(({ name }) => name),
    );
    const purged = reasonsOf(told, "sessions-purging").length > 0;
    return { end: endOf(told, "switch"), to: reasonsOf(told, "switch-completed")[0]?.member, named, purged };
  }
  const toDb2 = (cluster: Cluster, force = false) => ask(cluster, { kind: "switch", to: "db2" }, { force });
  const toAny = (cluster: Cluster) => ask(cluster, { kind: "switch", to: null });
  const byReboot = (cluster: Cluster) => say(cluster, "db1", { hostOrder: "stop" });
  const ALL_CLOSED = { db2: CLOSED, db3: CLOSED, db4: CLOSED };
  const REFUSED = { end: "target-refuses-logins", named: ["pg_hba.conf"], purged: false };

  test("lists the target's differing settings, and continues", () => {
    expect(switched({ db2: ABROAD }, toDb2)).toMatchObject({ to: "db2", named: ["timezone"] });
  });

  test("is refused before any session ends if the target would reject logins", () => {
    expect(switched({ db2: CLOSED }, toDb2)).toMatchObject(REFUSED);
    expect(switched(ALL_CLOSED, toAny)).toMatchObject(REFUSED);
  });

  test("to a target that would reject logins is also refused after a coordinator restart", () => {
    const begin = (cluster: Cluster) => {
      toDb2(cluster);
      restartCoordinator(cluster);
    };
    expect(switched({ db2: CLOSED }, begin)).toMatchObject(REFUSED);
  });

  test("to a target that would reject logins goes ahead with force, or if an operator has allowed the differing pg_hba.conf", () => {
    expect(switched({ db2: CLOSED }, (cluster) => toDb2(cluster, true))).toMatchObject({
      to: "db2",
      named: ["pg_hba.conf"],
    });
    const begin = (cluster: Cluster) => {
      allow(cluster, "pg_hba.conf");
      toDb2(cluster);
    };
    expect(switched({ db2: CLOSED }, begin)).toMatchObject({ to: "db2", named: [] });
  });

  test("continues if a setting differs only because the primary has not been restarted yet, as in a rolling restart", () => {
    const servers = { db1: having({ skip_name_resolve: "OFF" }), db2: having({ skip_name_resolve: "ON" }) };
    const awaiting = (host: string) => (cluster: Cluster) => {
      const troubles = [
        { code: "restart-pending" as const, detail: "skip_name_resolve", names: ["skip_name_resolve"] },
      ];
      say(cluster, host, { server: { health: { ...UNKNOWN_HEALTH, troubles } } });
      toDb2(cluster);
    };
    expect(switched(servers, awaiting("db1"))).toMatchObject({ to: "db2", named: ["skip_name_resolve"] });
    expect(switched(servers, awaiting("db2"))).toMatchObject({ end: "target-refuses-logins" });
  });

  test.each([toAny, byReboot])("without a named target picks the replica most like the primary (case %#)", (begin) => {
    expect(switched({ db2: CLOSED, db3: ABROAD }, begin)).toMatchObject({ to: "db4", named: [] });
  });

  test("is never refused for differences if the primary's host is shutting down", () => {
    expect(switched(ALL_CLOSED, byReboot)).toMatchObject({ to: "db2", named: ["pg_hba.conf"] });
  });

  test("goes ahead with a warning if the target has not reported its settings for comparison with the primary's", () => {
    expect(switched({ db2: null }, toDb2)).toMatchObject({ to: "db2", named: ["unsure"] });
  });
});

// Spec: ALIKE-4
describe("a failover", () => {
  function elect(cluster: Cluster) {
    const told = listen(cluster);
    const beganMs = cluster.atMs;
    poll(cluster, "db1", releasedPatch(1));
    for (const host of REPLICAS) say(cluster, host, endedPatch("db1"));
    liveUntil(cluster, () => phaseOf(cluster).kind !== "collecting");
    return { winner: reasonsOf(told, "candidate-chosen")[0]?.member, ms: cluster.atMs - beganMs };
  }

  test("breaks a tie in favour of the replica most like the primary, without extra delay", () => {
    const { ms } = elect(compared());
    expect(elect(compared({ db2: CLOSED, db3: ABROAD }))).toEqual({ winner: "db4", ms });
    expect(elect(compared({ db2: CLOSED, db3: ABROAD, db4: CLOSED }))).toEqual({ winner: "db3", ms });
    expect(elect(compared({ db2: having({ work_mem: "8MB" }) }))).toEqual({ winner: "db2", ms });
  });

  test("prefers more log to similar settings", () => {
    const cluster = compared({ db2: CLOSED });
    say(cluster, "db2", { server: { position: position("0/3000700") } });
    expect(elect(cluster).winner).toBe("db2");
  });
});
