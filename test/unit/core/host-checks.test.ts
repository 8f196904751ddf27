/** When hosts check themselves, and what `validate` makes of their reports. */
import { describe, expect, test } from "vitest";
import { newContext, type StepContext } from "#shared/core/cluster/state/context.ts";
import {
  CHECK_EVERY_MS,
  CHECK_SETTLE_MS,
  CHECKS,
  recordCheck,
  requestChecks,
} from "#shared/core/cluster/jobs/checks.ts";
import { NO_PROBLEM_CONTEXT, buildProblemList } from "#shared/core/cluster/problems/problem-list.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import { CHECK_TIMEOUT_MS, type HostChecks } from "#shared/domain/host-check.ts";
import { newJobRun } from "#shared/domain/jobs.ts";
import type { Poll, CheckResult } from "#shared/domain/messages.ts";
import { ask, clocksAt, MEMBERS, ROUTER, runningCluster } from "./builders.ts";
import { killServer, live, liveUntil } from "./living.ts";
import { NO_RESPONSE_CODES } from "#shared/domain/host-check.ts";

const HOSTS = [...MEMBERS, ROUTER];
const FSYNC: CheckResult = { code: "fsync-off", name: "fsync", level: "fail", found: "off", remedy: "turn it on" };
const UNLOGGED: CheckResult = {
  code: "unlogged-tables",
  name: "unlogged tables",
  level: "warning",
  found: "2",
  remedy: "",
};

const failure = (name: string, code: string, more: Partial<CheckResult>): CheckResult => ({
  ...FSYNC,
  name,
  code,
  ...more,
});
const NO_ANSWER = failure("server answers", "server-answers", { sameAs: NO_RESPONSE_CODES });

/** A healthy dataservice, for whose checks hours can pass at once. */
class Checked {
  readonly cluster = runningCluster();
  checks: HostChecks = {};
  /** Time that has passed without any change. */
  #skippedMs = 0;

  constructor() {
    live(this.cluster, 2_000);
    this.poll();
  }

  get state(): ClusterState {
    const { state, atMs } = this.cluster;
    const hosts = Object.entries(state.live.hosts).map(([name, host]) => [
      name,
      {
        ...host,
        handledAt: host.handledAt + this.#skippedMs,
      },
    ]);
    const times = { at: state.live.at + this.#skippedMs, wallMs: clocksAt(atMs).wallMs };
    return { ...state, live: { ...state.live, ...times, checks: this.checks, hosts: Object.fromEntries(hosts) } };
  }

  step(change: (ctx: StepContext) => void): void {
    const ctx = newContext(this.state);
    change(ctx);
    this.checks = ctx.live.checks;
  }

  /** Every host polls; returns those whose replies ask for a check. */
  poll(afterMs = 0): string[] {
    this.#skippedMs += afterMs;
    for (const host of HOSTS) this.step((ctx) => CHECKS.order(ctx, this.cluster.polls[host]!));
    return Object.entries(this.checks)
      .filter(([, { running }]) => running !== null)
      .map(([host]) => host);
  }

  request(gapMs = 0): void {
    this.step((ctx) => requestChecks(ctx, gapMs));
  }

  report(results: Record<string, CheckResult[]> = {}): void {
    for (const [host, { running }] of Object.entries(this.checks)) {
      if (running)
        this.step((ctx) => recordCheck(ctx, host, { ...newJobRun(running.id), results: results[host] ?? [] }));
    }
  }

  validate(results?: Record<string, CheckResult[]>) {
    this.request();
    this.poll(1);
    this.report(results);
    return this.readiness;
  }

  get readiness() {
    return evaluateReadiness(this.state);
  }

  change(host: string, change: (poll: Poll) => Poll): void {
    const { state } = this.cluster;
    const known = state.live.hosts[host]!;
    const hosts = { ...state.live.hosts, [host]: { ...known, poll: change(known.poll) } };
    this.cluster.state = { ...state, live: { ...state.live, hosts } };
  }
}

// Spec: VALIDATE-1
describe("a host check", () => {
  test("runs after startup, one host at a time, and then every four hours", () => {
    const it = new Checked();
    expect(it.poll(CHECK_SETTLE_MS - 1)).toEqual([]);
    for (const host of HOSTS) {
      expect(it.poll(1)).toEqual([host]);
      it.report();
    }
    expect(it.poll(CHECK_EVERY_MS - 1_000)).toEqual([]);
    expect(it.poll(1_000)).toEqual(["db1"]);
  });

  test("runs again after the agent restarts, and until then the last result is reported as outdated", () => {
    const it = new Checked();
    expect(it.validate()).toMatchObject({ ready: true, warnings: [] });
    it.change("db2", (poll) => ({ ...poll, startCount: poll.startCount + 1 }));
    expect(it.poll(CHECK_SETTLE_MS)).toEqual([]);
    expect(it.readiness).toMatchObject({ ready: true, warnings: [{ member: "db2", code: "check-old" }] });
    expect(it.poll(CHECK_SETTLE_MS)).toEqual(["db2"]);
  });

  test("that was already running when an operator requested a check does not satisfy the request, so another one runs", () => {
    const it = new Checked();
    it.poll(CHECK_SETTLE_MS);
    it.request();
    it.poll(1);
    it.report();
    expect(it.readiness.checks.filter(({ isPending }) => isPending)).toMatchObject([{ host: "db1" }]);
    expect(it.poll(1)).toEqual(["db1"]);
  });

  test("that is requested with a minimum interval does not start until that interval has passed since the previous check", () => {
    const it = new Checked();
    it.validate();
    it.request(10_000);
    expect(it.poll(9_000)).toEqual([]);
    expect(it.readiness.checks[0]?.isPending).toBe(true);
    expect(it.poll(1_000)).toContain("db1");
  });

  test.each([
    ["failover", (it: Checked) => killServer(it.cluster, "db1")],
    ["switch", (it: Checked) => ask(it.cluster, { kind: "switch", to: "db2" })],
  ])("is cancelled by a %s, and no new check begins meanwhile", (_, begin) => {
    const it = new Checked();
    it.request();
    expect(it.poll()).toContain("db3");
    const id = it.checks["db3"]?.running?.id ?? "";
    begin(it);
    liveUntil(it.cluster, () => it.cluster.state.durable.operation !== null);
    it.request();
    expect(it.poll()).toEqual([]);
    it.step((ctx) => recordCheck(ctx, "db3", { ...newJobRun(id), results: [] }));
    expect(it.checks["db3"]?.last).toBeNull();
    expect(it.readiness.checks.filter(({ isPending }) => isPending)).toEqual([]);
    expect(it.readiness.warnings.at(-1)?.detail).toContain("no check runs during a failover");
  });
});

// Spec: VALIDATE-2
describe("the readiness report", () => {
  test("fails on a failed check but not on a warning, and merges identical findings of several hosts", () => {
    const it = new Checked();
    expect(it.validate({ db1: [UNLOGGED], db2: [FSYNC, UNLOGGED] })).toMatchObject({
      ready: false,
      findings: [
        { member: "db2", code: "host-check", check: "fsync", detail: "db2: check 'fsync': off", remedy: "turn it on" },
      ],
      warnings: [{ member: null, detail: "db1 and db2: check 'unlogged tables': 2" }],
    });
    expect(it.validate({ db1: [UNLOGGED] })).toMatchObject({ ready: true, warnings: [{ member: "db1" }] });
  });

  test("omits a host check's finding that repeats a listed problem, or another host's finding about the same connection", () => {
    const it = new Checked();
    const troubles = [{ code: "login-refused" as const, detail: "no entry" }];
    it.change("db2", (poll) => ({
      ...poll,
      server: { ...poll.server!, health: { ...poll.server!.health, troubles } },
    }));
    const { findings } = it.validate({
      db1: [failure("db3 may stream from here", "streaming-to", { subject: "db3", sameAs: ["streaming-from"] })],
      db2: [NO_ANSWER],
      db3: [failure("streaming from db1", "streaming-from", { subject: "db1", sameAs: ["replication-refused"] })],
      db4: [NO_ANSWER],
    });
    expect(findings.map(({ member, check, code }) => [member, check ?? code])).toEqual([
      ["db2", "login-refused"],
      ["db3", "streaming from db1"],
      ["db4", "server answers"],
    ]);
  });

  test("recognises a duplicate finding by its code, not by its name", () => {
    const it = new Checked();
    const troubles = [{ code: "fsync-off" as const, detail: "fsync is off" }];
    it.change("db2", (poll) => ({
      ...poll,
      server: { ...poll.server!, health: { ...poll.server!.health, troubles } },
    }));
    const { findings } = it.validate({
      db1: [{ ...FSYNC, code: "streaming-from", subject: "db2", sameAs: ["fsync-off"] }],
      db2: [
        { ...FSYNC, name: "renamed" },
        { ...FSYNC, code: "limit", subject: "a setting", sameAs: ["fsync-off"] },
      ],
      db3: [FSYNC],
    });
    expect(findings.map(({ member, code }) => `${member} ${code}`)).toEqual(["db2 fsync-off", "db3 host-check"]);
  });

  test("fails if a requested check times out", () => {
    const it = new Checked();
    expect(it.readiness).toMatchObject({ ready: true, warnings: [{ code: "check-missing" }] });
    it.request();
    it.poll();
    expect(it.poll(CHECK_TIMEOUT_MS)).toEqual([]);
    expect(it.readiness).toMatchObject({ ready: false, findings: [{ code: "check-timed-out" }] });
    expect(it.validate().ready).toBe(true);
  });

  // Spec: PROBLEM-5
  test("leads to the problem check-timed-out if a host's check times out twice in a row, until a check completes", () => {
    const it = new Checked();
    const listed = () => buildProblemList(it.state, [], NO_PROBLEM_CONTEXT).listed;
    for (const expected of [[], [{ code: "check-timed-out" }]]) {
      it.request();
      it.poll();
      it.poll(CHECK_TIMEOUT_MS);
      expect(listed()).toMatchObject(expected);
    }
    it.validate();
    expect(listed()).toEqual([]);
  });
});
