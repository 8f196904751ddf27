/** What would stop or hurt a failover is in the one list: once, without flapping, and until it ends. Spec: PROBLEM-5 */
import { describe, expect, test, vi } from "vitest";
import { newContext } from "#shared/core/cluster/state/context.ts";
import { CHECK_SETTLE_MS, CHECKS, RECHECK_EVERY_MS, recordCheck } from "#shared/core/cluster/jobs/checks.ts";
import { type ProblemContext, buildProblemList } from "#shared/core/cluster/problems/problem-list.ts";
import { NONE_RAISED, reviewProblems } from "#shared/core/cluster/problems/raised.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import type { HostChecks } from "#shared/domain/host-check.ts";
import { newJobRun } from "#shared/domain/jobs.ts";
import { ask, REPLICAS, runningCluster, setDurable } from "./builders.ts";
import { killServer, live, say } from "./living.ts";
import type { CheckResult } from "#shared/domain/messages.ts";

// Each test plays minutes of polls.
vi.setConfig({ testTimeout: 120_000 });

const HBA: CheckResult = {
  code: "hba-valid",
  name: "streaming from db3",
  level: "fail",
  found: "no pg_hba.conf entry",
  remedy: "add one",
};

/** A dataservice with what its coordinator keeps beside it. */
class Watched implements ProblemContext {
  readonly cluster = runningCluster();
  checks: HostChecks = {};
  raised = NONE_RAISED;
  readonly coordinatorSite = null;
  /** What the checks of each host find. */
  results: Record<string, CheckResult[]> = {};
  /** How far the clock of db2 is ahead. */
  aheadMs = 0;
  silent: string[] = [];
  readonly story: string[] = [];
  /** Every code that was ever listed. */
  readonly seen = new Set<string>();

  constructor() {
    live(this.cluster, 20_000);
  }

  get state(): ClusterState {
    const { state } = this.cluster;
    const hosts = Object.entries(state.live.hosts).map(([name, host]) => {
      const wallMs = state.live.wallMs - (state.live.at - host.handledAt) + (name === "db2" ? this.aheadMs : 0);
      return [name, { ...host, poll: { ...host.poll, clocks: { ...host.poll.clocks, wallMs } } }];
    });
    return { ...state, live: { ...state.live, checks: this.checks, hosts: Object.fromEntries(hosts) } };
  }

  get listed(): string[] {
    return buildStatus(this.state, "mon1", [], this).problems.map(({ code, severity }) => `${code} ${severity}`);
  }

  /** The list after that time. `validate` has named each of its problems meanwhile. */
  after(ms: number): string[] {
    for (const endMs = this.cluster.atMs + ms; this.cluster.atMs < endMs;) {
      say(this.cluster, "db1", { electorateVersion: this.cluster.state.durable.electorate.version });
      live(this.cluster, 1_000, { silent: this.silent });
      this.#check();
      const { state } = this;
      const { listed, found, unlisted } = buildProblemList(state, [], this);
      const { raised, events } = reviewProblems(this.raised, state, found, unlisted);
      this.raised = raised;
      this.story.push(...events.map(({ kind, code }) => `${kind.slice("problem-".length)} ${code}`));
      const { findings, warnings } = evaluateReadiness(state);
      const named = new Set([...findings, ...warnings].map(({ code }) => code));
      for (const { code } of listed) {
        if (!named.has(code)) throw new Error(`validate does not name ${code}`);
        this.seen.add(code);
      }
    }
    return this.listed;
  }

  #check(): void {
    const ctx = newContext(this.state);
    for (const [host, { poll }] of Object.entries(ctx.live.hosts)) {
      const id = CHECKS.order(ctx, poll);
      if (id !== undefined) recordCheck(ctx, host, { ...newJobRun(id), results: this.results[host] ?? [] });
    }
    this.checks = ctx.live.checks;
  }

  allowPrimary(isAllowed: boolean, names: readonly string[] = REPLICAS): void {
    const members = { ...this.cluster.state.durable.members };
    for (const name of names) members[name] = { ...members[name]!, neverPrimary: !isAllowed };
    setDurable(this.cluster, { members });
  }
}

test("a healthy dataservice lists no problem about its readiness for a failover, even during a switch or a failover", () => {
  const it = new Watched();
  expect(it.after(70_000)).toEqual([]);
  ask(it.cluster, { kind: "switch", to: "db2" });
  expect(it.after(40_000)).toEqual([]);
  killServer(it.cluster, "db2");
  it.after(40_000);
  expect([...it.seen].filter((code) => /candidate|quorum|loss|promises|late|check/.test(code))).toEqual([]);
});

describe("the warning that no member could take over", () => {
  test("is listed at once if all replicas are never-primary, and resolved when one is allowed again", () => {
    const it = new Watched();
    it.allowPrimary(false);
    expect(it.listed).toEqual(["no-candidate warning"]);
    it.after(35_000);
    it.allowPrimary(true, ["db2"]);
    expect(it.after(10_000)).toEqual([]);
    expect(it.story).toEqual(["raised no-candidate", "resolved no-candidate"]);
  });

  test("is not listed in addition to the problem of a failed replica", () => {
    const it = new Watched();
    it.allowPrimary(false, REPLICAS.slice(1));
    it.silent = ["db2"];
    expect(it.after(60_000)).toEqual(["manager-stopped warning"]);
    expect(evaluateReadiness(it.state).code).toBe("no-candidate");
  });

  test("is listed when an operator shuns the last candidate, and stays if that member goes silent during its recovery", () => {
    const it = new Watched();
    it.allowPrimary(false, REPLICAS.slice(1));
    ask(it.cluster, { kind: "datasource-shun", member: "db2" });
    expect(it.after(10_000)).toEqual(["manually-shunned info"]);
    expect(it.after(25_000)).toEqual(["manually-shunned info", "no-candidate warning"]);
    ask(it.cluster, { kind: "datasource-recover", member: "db2" });
    it.silent = ["db2"];
    expect(it.after(60_000)).toEqual(["manager-stopped warning"]);
    expect(it.story).not.toContain("resolved no-candidate");
    it.silent = [];
    expect(it.after(20_000)).toEqual([]);
    expect(it.story).toContain("resolved no-candidate");
  });

  test("is listed in addition to the notice that the policy is not AUTOMATIC", () => {
    const it = new Watched();
    ask(it.cluster, { kind: "set-policy", policy: "manual" });
    expect(it.listed).toEqual(["not-automatic info"]);
    it.after(35_000);
    it.allowPrimary(false);
    expect(it.after(10_000)).toEqual(["no-candidate warning", "not-automatic info"]);
    it.allowPrimary(true);
    ask(it.cluster, { kind: "set-policy", policy: "automatic" });
    expect(it.after(10_000)).toEqual([]);
    expect(it.story).toEqual(["raised not-automatic", "resolved not-automatic"]);
  });
});

test("a host's clock difference is listed as a problem only if it persists, and stays listed while that host's agent is silent", () => {
  const it = new Watched();
  for (const aheadMs of [9_000, 0, 9_000]) {
    it.aheadMs = aheadMs;
    expect(it.after(20_000)).toEqual([]);
  }
  expect(it.after(15_000)).toEqual(["clock-differs warning"]);
  it.silent = ["db2"];
  it.after(25_000);
  expect(it.story).toEqual(["raised clock-differs"]);
  [it.silent, it.aheadMs] = [[], 0];
  expect(it.after(15_000)).toEqual([]);
  expect(it.story).toEqual(["raised clock-differs", "resolved clock-differs"]);
});

describe("the check of a host", () => {
  test("that fails once, or only warns, is not listed as a problem", () => {
    const it = new Watched();
    it.results = { db1: [HBA], db2: [{ ...HBA, level: "warning" }] };
    it.after(CHECK_SETTLE_MS + 10_000);
    expect(evaluateReadiness(it.state).ready).toBe(false);
    it.results["db1"] = [];
    it.after(CHECK_SETTLE_MS + 10_000);
    expect([[...it.seen], it.story]).toEqual([[], []]);
  });

  test("that fails twice on several hosts is listed as one problem, which stays until the check passes", () => {
    const it = new Watched();
    it.results = { db1: [HBA], db2: [HBA] };
    expect(it.after(2 * CHECK_SETTLE_MS + 40_000)).toEqual(["host-check warning"]);
    it.checks = {};
    expect(it.after(2 * CHECK_SETTLE_MS + 10_000)).toEqual(["host-check warning"]);
    expect(it.story).toEqual(["raised host-check"]);
    it.results = {};
    expect(it.after(RECHECK_EVERY_MS + 10_000)).toEqual([]);
    expect(it.story).toEqual(["raised host-check", "resolved host-check"]);
  });
});

test('if the primary\'s server dies in MAINTENANCE, the problem not-automatic is critical, and the primary is shown as "diminished"', () => {
  const it = new Watched();
  ask(it.cluster, { kind: "set-policy", policy: "maintenance" });
  it.after(3_000);
  killServer(it.cluster, "db1");
  expect(it.after(3_000)).toEqual(["not-automatic critical"]);
  expect(buildStatus(it.state, "mon1").datasources[0]).toMatchObject({ state: "online", status: "diminished" });
});
