/** A change of the servers' configuration, member by member. The simulator attacks it with failures; these are its rules. */
import { assert, describe, expect, test } from "vitest";
import { configView } from "#shared/core/cluster/config/view.ts";
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { OperationRecord, OperatorRequest } from "#shared/core/cluster/state/state.ts";
import { step } from "#shared/core/cluster/step.ts";
import type { ConfigEdit } from "#shared/domain/config-rules.ts";
import { NO_CONFIG } from "#shared/domain/server-config.ts";
import { renderTranscript } from "#shared/protocol/transcript.ts";
import { ask, healthyPoll, MEMBERS, poll, runningCluster, setDurable } from "./builders.ts";
import { type Fault, killServer, live, restartCoordinator, say } from "./living.ts";
import type { ConfigDocument, ConfigOrder, ConfigOutcome } from "#shared/domain/messages.ts";

const WELL = { ok: true as const, awaitsRestart: [], overridden: [] };
const FAILED: ConfigOutcome = { ok: false, code: "login-refused", detail: "nobody can log in" };

/** Agents that carry out each order at once. `shared_buffers` is read only at a start. */
class Rig {
  readonly cluster = runningCluster();
  readonly held: Record<string, ConfigDocument> = {};
  /** Each document that was applied or tried, and each restart, as `db2 apply 1`. Repetitions are left out. */
  readonly deeds: string[] = [];
  readonly events: LogEvent[] = [];
  answer: (host: string, order: ConfigOrder) => ConfigOutcome | undefined = () => undefined;
  silent: string[] = [];
  readonly #started: Record<string, string | undefined> = {};
  readonly #operations = new Map<number, OperationRecord>();
  readonly #transcripts = new Map<number, LogEvent[]>();

  constructor() {
    this.cluster.stepWith = (state, event) => {
      const result = step(state, event);
      this.events.push(...result.events);
      for (const effect of result.effects) {
        if (effect.kind === "operation") this.#operations.set(effect.record.op, effect.record);
        else this.#transcripts.set(effect.op, [...(this.#transcripts.get(effect.op) ?? []), effect.entry]);
      }
      return result;
    };
    this.run(1_000);
  }

  get change() {
    return this.cluster.state.durable.config?.change ?? null;
  }

  get numbers(): number[] {
    return MEMBERS.map((name) => this.held[name]?.number ?? 0);
  }

  begin(edit: ConfigEdit, restart = false): number {
    const { answer } = ask(this.cluster, { kind: "config", ...edit, restart });
    if (answer.kind !== "accepted") throw new Error(JSON.stringify(answer));
    return answer.op;
  }

  refusalOf(request: OperatorRequest) {
    const { answer } = ask(this.cluster, request);
    return answer.kind === "refused" ? answer.refusal : null;
  }

  end(op: number) {
    this.until(() => this.change === null);
    const context = { dataservice: "alpha", coordinator: "c", operation: "config" };
    return { ...this.#operations.get(op), lines: renderTranscript(this.#transcripts.get(op) ?? [], context) };
  }

  set(settings: ConfigEdit["settings"], restart = false) {
    return this.end(this.begin({ settings }, restart));
  }

  until(isSo: () => boolean): void {
    for (let turns = 0; !isSo(); turns += 1) {
      if (turns > 4_000) throw new Error(`it never came to that: ${JSON.stringify(this.change)}`);
      this.run(50);
    }
  }

  run(ms: number): void {
    const obey: Fault["obey"] = (host, { kind }) => {
      if (kind !== "restart" && kind !== "start") return undefined;
      this.#started[host] = this.held[host]?.settings["shared_buffers"];
      this.#note(`${host} ${kind}`);
      return undefined;
    };
    for (let ranMs = 0; ranMs < ms; ranMs += 50) {
      live(this.cluster, 50, { silent: this.silent, obey });
      for (const host of MEMBERS) if (!this.silent.includes(host)) this.#obey(host);
    }
  }

  #note(deed: string): void {
    if (this.deeds.at(-1) !== deed) this.deeds.push(deed);
  }

  #obey(host: string): void {
    const order = this.cluster.state.live.hosts[host]?.reply?.config;
    if (order && !order.document && order.action !== "tell") return;
    const { document } = order ?? {};
    const pending = document?.settings["shared_buffers"] === this.#started[host] ? [] : ["shared_buffers"];
    const outcome = order && (this.answer(host, order) ?? { ...WELL, awaitsRestart: pending });
    if (order && document) this.#note(`${host} ${order.action} ${document.number}`);
    if (order?.action === "apply" && document && outcome?.ok) this.held[host] = document;
    const held = this.held[host] ?? NO_CONFIG;
    const told = order?.action === "tell" && { document: held };
    const run = order && { run: { id: order.id, outcome } };
    say(this.cluster, host, { config: { number: held.number, wallMs: held.wallMs, ...run, ...told } });
  }
}

const changes = ({ deeds }: Rig): string[] => deeds.filter((deed) => !deed.includes(" try "));

// Spec: CONFIG-2, CONFIG-3
describe("a configuration change", () => {
  test("is validated on all members, and then applied one at a time, the primary last", () => {
    const rig = new Rig();
    const { state, lines } = rig.set({ Work_Mem: "64mb" });
    expect(rig.deeds.slice(0, 4).toSorted()).toEqual(MEMBERS.map((name) => `${name} try 1`));
    expect(changes(rig)).toEqual(["db4 apply 1", "db3 apply 1", "db2 apply 1", "db1 apply 1"]);
    expect([state, lines.at(-1)]).toEqual(["succeeded", "CHANGE TO VERSION 1 WAS SUCCESSFUL"]);
    expect(configView(rig.cluster.state)).toMatchObject({ number: 1, settings: { work_mem: "64MB" } });
  });

  test("is not applied, and ends with restart-needed, if it needs a server restart that the operator has not allowed", () => {
    const rig = new Rig();
    expect(rig.set({ shared_buffers: "1GB" })).toMatchObject({ state: "failed", code: "restart-needed" });
    expect(changes(rig)).toEqual([]);
  });

  test("that needs a restart restarts the replicas first, and then the primary with a switch", () => {
    const rig = new Rig();
    expect(rig.set({ shared_buffers: "1GB" }, true)).toMatchObject({ state: "succeeded" });
    const turn = (name: string, how: string) => [`${name} apply 1`, `${name} ${how}`, `${name} apply 1`];
    expect(changes(rig)).toEqual([
      ...["db4", "db3", "db2"].flatMap((name) => turn(name, "restart")),
      ...turn("db1", "start"),
    ]);
    expect(rig.cluster.state.durable.epoch).toBe(2);
  });

  test("that needs a restart ends with a switch, although the restarted replicas differ from the primary in the changed setting", () => {
    const rig = new Rig();
    for (const host of MEMBERS) {
      const values = { skip_name_resolve: host === "db1" ? "OFF" : "ON" };
      const profile = { version: "1", key: "k", values, chosen: [], needed: [], rules: [] };
      say(rig.cluster, host, { profile: { id: 0, digest: values.skip_name_resolve, profile } });
    }
    expect(rig.set({ shared_buffers: "1GB", skip_name_resolve: "ON" }, true)).toMatchObject({ state: "succeeded" });
  });

  test("keeps the version number if it sets the current value again, whereas an undo creates a new version", () => {
    const rig = new Rig();
    for (const value of ["1MB", "2MB", "2MB"]) rig.set({ work_mem: value });
    expect(rig.numbers).toEqual([2, 2, 2, 2]);
    expect(rig.refusalOf({ kind: "config-undo", restart: false })).toBeNull();
    rig.until(() => rig.change === null);
    expect(rig.held["db1"]).toMatchObject({ number: 3, settings: { work_mem: "1MB" } });
  });

  test("continues after a restart of the coordinator", () => {
    const rig = new Rig();
    const op = rig.begin({ settings: { shared_buffers: "1GB" } }, true);
    for (let serial = 0; rig.change; serial += 1) {
      restartCoordinator(rig.cluster);
      rig.until(() => (rig.change?.serial ?? Infinity) > serial);
    }
    expect(rig.end(op)).toMatchObject({ state: "succeeded" });
    expect(rig.numbers).toEqual([1, 1, 1, 1]);
  });
});

// Spec: CONFIG-4
describe("a failed configuration change", () => {
  test("is applied nowhere if any host rejects it in the dry run that comes first", () => {
    const rig = new Rig();
    rig.answer = (host) => (host === "db1" ? FAILED : undefined);
    const { code, lines } = rig.set({ work_mem: "1MB" });
    expect([code, ...lines.slice(1)]).toEqual([
      "config-rejected",
      "VERSION 1 FAILED ON 'db1@alpha': nobody can log in",
      "NOTHING WAS CHANGED",
    ]);
    expect(changes(rig)).toEqual([]);
  });

  test.each([
    ["refuses logins", FAILED],
    ["takes the value from elsewhere", { ...WELL, overridden: [{ name: "work_mem", by: "ALTER SYSTEM" }] }],
  ])("is rolled back, and never reaches the primary, if a replica %s", (_, outcome) => {
    const rig = new Rig();
    rig.answer = (host, { action, document }) =>
      host === "db3" && action === "apply" && document?.number === 1 ? outcome : undefined;
    const { code, unconfirmed, lines } = rig.set({ work_mem: "1MB" });
    expect([code, unconfirmed, lines.at(-1)]).toEqual([
      "config-failed",
      undefined,
      "THE CHANGE IS UNDONE: VERSION 0 IS IN FORCE",
    ]);
    expect(rig.numbers).toEqual([0, 0, 0, 0]);
    expect(rig.deeds).not.toContain("db1 apply 1");
  });

  test("that was cancelled is rolled back, and replicas that had restarted for it are restarted again", () => {
    const rig = new Rig();
    const op = rig.begin({ settings: { shared_buffers: "1GB" } }, true);
    rig.until(() => rig.change?.proved.length === 1);
    expect(rig.refusalOf({ kind: "switch", to: null })?.detail).toContain("or `cancel` it");
    expect(rig.refusalOf({ kind: "cancel" })).toBeNull();
    expect(rig.end(op)).toMatchObject({ code: "cancelled" });
    expect(changes(rig).slice(-3)).toEqual(["db4 apply 0", "db4 restart", "db4 apply 0"]);
    expect(rig.numbers).toEqual([0, 0, 0, 0]);
  });

  test("does not delay a failover that interrupts it, and the election prefers a replica without the new setting", () => {
    const failOver = (prepare: (rig: Rig) => void) => {
      const rig = new Rig();
      prepare(rig);
      const fromMs = rig.cluster.atMs;
      killServer(rig.cluster, "db1");
      rig.until(() => rig.events.some(({ kind }) => kind === "failover-completed"));
      return { rig, tookMs: rig.cluster.atMs - fromMs, winner: rig.cluster.state.durable.reigns.at(-1)?.member };
    };
    const plain = failOver(() => {});
    const { rig, tookMs, winner } = failOver((each) => {
      each.begin({ settings: { work_mem: "1MB" } });
      each.until(() => each.change?.reached.includes("db2") === true);
    });
    expect([plain.winner, tookMs]).toEqual(["db2", plain.tookMs]);
    expect(winner).not.toBe("db2");
    rig.until(() => rig.change === null);
    expect(rig.numbers).toEqual([0, 0, 0, 0]);
  });

  test("does not block a switch when the primary's host shuts down, and the switch avoids the replica that has the new setting", () => {
    const rig = new Rig();
    for (const host of ["db2", "db3"]) say(rig.cluster, host, { server: { applied: 1, latencyMs: 10 } });
    rig.begin({ settings: { work_mem: "1MB" } });
    rig.until(() => rig.change?.reached.includes("db4") === true);
    say(rig.cluster, "db1", { hostOrder: "stop" });
    poll(rig.cluster, "db1");
    expect(rig.cluster.state.durable.plan).toMatchObject({ kind: "switch", target: "db2" });
    for (const host of ["db2", "db3"]) say(rig.cluster, host, { server: healthyPoll(host).server ?? {} });
    rig.until(() => rig.change === null && rig.events.some(({ kind }) => kind === "switch-completed"));
    expect(rig.numbers).toEqual([0, 0, 0, 0]);
  });
});

// Spec: CONFIG-5
describe("a member that missed a configuration change", () => {
  function withoutDb4(): Rig {
    const rig = new Rig();
    rig.silent = ["db4"];
    rig.run(15_000);
    expect(rig.set({ work_mem: "1MB" })).toMatchObject({ state: "succeeded", unconfirmed: ["db4"] });
    rig.silent = [];
    return rig;
  }

  test("is named as unconfirmed in the command's result, and gets the change when its agent reports again", () => {
    const rig = withoutDb4();
    rig.run(500);
    expect(rig.numbers).toEqual([1, 1, 1, 1]);
  });

  test("is listed as a problem while it fails to apply the change, and tries again until it succeeds", () => {
    const rig = withoutDb4();
    const codes = () => listProblems(rig.cluster.state).map(({ code }) => code);
    rig.answer = () => FAILED;
    rig.run(2_000);
    expect(codes()).toContain("config-not-applied");
    rig.answer = () => undefined;
    rig.until(() => rig.held["db4"]?.number === 1);
    rig.run(100);
    expect(codes()).not.toContain("config-not-applied");
  });
});

// Spec: CONFIG-6
test("a coordinator that has lost the newest configuration version adopts it from the primary, and reverts no member", () => {
  const rig = new Rig();
  rig.set({ work_mem: "1MB" });
  const { config } = rig.cluster.state.durable;
  rig.set({ timezone: "UTC" });
  if (config) setDurable(rig.cluster, { config });
  restartCoordinator(rig.cluster);
  rig.run(1_000);
  expect(rig.numbers).toEqual([2, 2, 2, 2]);
  expect(configView(rig.cluster.state)).toMatchObject({ number: 2, settings: { timezone: "UTC", work_mem: "1MB" } });
});

// Spec: CONFIG-1
test("secrets appear neither in the configuration view nor in events", () => {
  const rig = new Rig();
  const hba = [
    'host all all all ldap ldapbindpasswd="open sesame" ldapport=389',
    "host all all all radius radiussecrets=sesame",
  ];
  rig.end(rig.begin({ settings: { "app.key": "sesame" }, hba }));
  expect(rig.held["db1"]).toMatchObject({ settings: { "app.key": "sesame" }, hba });
  expect(JSON.stringify([configView(rig.cluster.state), rig.events])).not.toContain("sesame");
  expect(configView(rig.cluster.state).hba[0]).toBe("host all all all ldap ldapbindpasswd=*** ldapport=389");
});

test("MySQL's secrets stay masked while only a host without a server has reported", () => {
  const { cluster } = new Rig();
  const current = { ...NO_CONFIG, number: 1, settings: { init_connect: "sesame" } };
  setDurable(cluster, { config: { current, previous: null, issued: 1, change: null } });
  const { state } = cluster;
  const heard = state.live.hosts["db4"];
  assert(heard);
  const hosts = { app1: { ...heard, poll: { ...heard.poll, server: null } } };
  expect(configView({ ...state, live: { ...state.live, hosts } }).settings).toEqual({ init_connect: "***" });
});

// Spec: CONFIG-3
test.each([
  [2_000, "succeeded"],
  [61_000, "failed"],
])(
  "if the primary's server is unresponsive for %i ms during a configuration change, the change ends as %s",
  (ms, state) => {
    const rig = new Rig();
    const op = rig.begin({ settings: { work_mem: "64MB" } });
    const { report } = rig.cluster.polls["db1"]!.server!;
    rig.until(() => rig.held["db1"] !== undefined);
    say(rig.cluster, "db1", { server: { report: { state: "unresponsive" } } });
    rig.run(ms);
    say(rig.cluster, "db1", { server: { report } });
    expect(rig.end(op).state).toBe(state);
  },
);
