/**
 * The remedies of the coordinator's problems that are commands of the console: a problem is provoked, its command is read by the
 * real console as it is printed, the coordinator accepts what that sends, and the problem ends.
 * Spec: STATE-6
 */
import { afterEach, expect, test, vi } from "vitest";
import { livingPrimary } from "#shared/core/cluster/datasources.ts";
import type { HostChange } from "#shared/core/cluster/hosts.ts";
import { problemsOf } from "#shared/core/cluster/problems.ts";
import type { FailedRecovery } from "#shared/core/cluster/problems/recovery.ts";
import { readinessOf } from "#shared/core/cluster/readiness.ts";
import { freshLive, type ClusterStep, type OperatorRequest } from "#shared/core/cluster/state.ts";
import { statusOf } from "#shared/core/cluster/status.ts";
import { step } from "#shared/core/cluster/step.ts";
import { NOTHING_SAID, type Command } from "#shared/domain/messages.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { zOperatorCommand } from "#shared/protocol/api.ts";
import { runWords } from "../../cli/run.ts";
import { freshState, type Screen } from "../../cli/session.ts";
import {
  ask,
  begunPatch,
  expiredCluster,
  frozenPatch,
  IN_RECOVERY,
  MEMBERS,
  nextPoll,
  pass,
  poll,
  position,
  releasedPatch,
  REPLICAS,
  ROUTER,
  runningCluster,
  secondReign,
  send,
  setDurable,
  STOPPED,
  type Cluster,
} from "../core/builders.ts";
import { failing, further, killServer, live, liveUntil, say, serverOf, type Fault } from "../core/living.ts";
import { round, synchronous } from "../core/synchronous.ts";

afterEach(() => vi.unstubAllGlobals());

/** A dataservice, what goes on being wrong with it, and what its records of operations say. */
interface Scene {
  cluster: Cluster;
  fault: Fault;
  failures: FailedRecovery[];
}

/** The problems of `ls`, and what `why` says of each member. */
function remedyOf({ cluster, failures }: Scene, code: string): string | undefined {
  const { members } = readinessOf(cluster.state, failures);
  return [...problemsOf(cluster.state, failures), ...members].find((each) => each.code === code)?.remedy;
}

function changeHosts(cluster: Cluster, change: HostChange): ClusterStep {
  const { atMs } = cluster;
  const result = step(cluster.state, { kind: "hosts", at: atMs, wallMs: atMs, change, by: "operator" });
  cluster.state = result.state;
  return result;
}

/** The request that the console makes of a line. */
async function requestOf(cluster: Cluster, line: string): Promise<{ path: string; body: object }> {
  const sent: { path: string; body: object }[] = [];
  vi.stubGlobal("fetch", async ({ pathname: path }: URL, { method, body }: { method: string; body: string }) => {
    if (method === "GET") return Response.json(statusOf(cluster.state, "coordinator"));
    sent.push({ path, body: JSON.parse(body) as object });
    throw new Error("the test hands it on");
  });
  let said = "";
  const print = (text: string) => (said += text);
  const screen = { write: print, note: print, width: () => 100, ask: null } as unknown as Screen;
  const environment = { REX_URL: "http://127.0.0.1:1", REX_TOKEN: "token", REX_SERVICE: "alpha", HOME: "/nonexistent" };
  const console = { screen, state: freshState(), environment, flags: { yes: true as const } };
  await runWords(console, line.split(" "), { input: "script", signal: new AbortController().signal });
  if (!sent[0]) throw new Error(`\`${line}\` sends nothing: ${said}`);
  return sent[0];
}

async function type({ cluster, fault }: Scene, line: string): Promise<void> {
  const { path, body } = await requestOf(cluster, line);
  const [, list, name] = /\/(members|routers)\/(\w+)$/.exec(path) ?? [];
  let answer: ClusterStep["answer"];
  if (list === undefined) {
    const command = zOperatorCommand.parse(body);
    const request = { to: null, from: null, sync: null, ...command, kind: command.command } as OperatorRequest;
    ({ answer } = ask(cluster, request, { force: "force" in command && command.force }));
  } else {
    const kind = list === "members" ? "set-member" : "order-connector";
    ({ answer } = changeHosts(cluster, { kind, name, ...body } as HostChange));
  }
  if (answer.kind === "refused") throw new Error(`\`${line}\` is refused: ${answer.refusal.detail}`);
  const hasEnded = (): boolean => {
    takeSyncSets(cluster);
    return cluster.state.durable.operation === null;
  };
  liveUntil(cluster, hasEnded, fault);
}

function takeSyncSets(cluster: Cluster): void {
  for (const host of MEMBERS) {
    const sync = cluster.state.live.hosts[host]?.reply?.sync;
    if (sync) say(cluster, host, { syncSeen: sync.version, server: { sync } });
  }
}

/** A forced command is refused for some seconds while a lease may run, and says so. */
const waitForLease = ({ cluster, fault }: Scene): void => live(cluster, 10_000, fault);

const policy = (cluster: Cluster, to: "manual" | "maintenance") => {
  ask(cluster, { kind: "set-policy", policy: to });
  live(cluster, 2_000);
};
const trouble = (cluster: Cluster, host: string, code: string | null, detail = "") =>
  say(cluster, host, { server: { health: { ...NOTHING_SAID, troubles: code === null ? [] : [{ code, detail }] } } });

/** The host's server has written `bytes` that nobody has received, and dies. */
function dieAhead({ cluster }: Scene, bytes: number): void {
  for (const host of REPLICAS) say(cluster, host, { server: { receiver: { state: "ended", upstream: "db1" } } });
  say(cluster, "db1", { server: { position: position(further("0/3000000", bytes)) } });
  killServer(cluster, "db1");
}

/** Commands of this kind fail until the remedy is typed. */
function failAll(scene: Scene, kind: Command["kind"], code?: string): void {
  scene.fault = { obey: (_, command) => (command.kind === kind ? failing(command, code) : undefined) };
}

/** A server's trouble ends when it is stopped. */
const endsWithRestart = (scene: Scene): void => {
  scene.fault = {
    obey: (host, { kind }) =>
      void (["restart", "fence", "provision", "rebuild"].includes(kind) && trouble(scene.cluster, host, null)),
  };
};

const heal = (scene: Scene): void => void (scene.fault = {});

function stoppedIn(mode: "manual" | "maintenance"): (scene: Scene) => void {
  return ({ cluster }) => {
    policy(cluster, mode);
    killServer(cluster, "db1");
  };
}

function allShunned({ cluster }: Scene): void {
  for (const member of REPLICAS) ask(cluster, { kind: "datasource-shun", member });
  policy(cluster, "manual");
  killServer(cluster, "db1");
  live(cluster, 1_000);
  ask(cluster, { kind: "failover", to: null });
}

function allFailed(scene: Scene): void {
  const { cluster } = scene;
  for (const member of REPLICAS) ask(cluster, { kind: "datasource-fail", member });
  killServer(cluster, "db1");
  scene.fault = { obey: () => ({}) };
}

function forked({ cluster }: Scene): void {
  pass(cluster, 300);
  send(cluster, { kind: "poll", poll: nextPoll(cluster, "db3", { seq: cluster.polls["db3"]?.seq ?? 0 }) });
}

/** The copy is shut down, and the member's agent is started again. */
function copyGone({ cluster }: Scene): void {
  live(cluster, 10_000, { silent: ["db3"] });
  say(cluster, "db3", begunPatch(2));
}

function restoredBeforeFailover(scene: Scene): void {
  const past = runningCluster().state;
  const cluster = secondReign();
  pass(cluster, 5_000);
  cluster.state = { ...past, live: freshLive(1, cluster.atMs) };
  cluster.atMs = 0;
  Object.assign(scene, { cluster, fault: { silent: ["db1"] } });
}

interface Case {
  code: string;
  /** The commands of its remedy, as they are printed. `MEMBER` is a blank there. */
  typed: string[];
  provoke: (scene: Scene) => unknown;
  /** What the remedy says to do by hand first, or what the servers do once the commands reach them. */
  first?: (scene: Scene) => unknown;
  member?: string;
  /** How soon the problem must end: so soon that the command has ended it, and not the time. */
  withinMs?: number;
}

const CASES: Case[] = [
  {
    code: "manually-failed",
    typed: ["datasource db3 recover"],
    provoke: ({ cluster }) => ask(cluster, { kind: "datasource-fail", member: "db3" }),
  },
  {
    code: "manually-shunned",
    typed: ["datasource db3 recover"],
    provoke: ({ cluster }) => ask(cluster, { kind: "datasource-shun", member: "db3" }),
  },
  {
    code: "offline",
    typed: ["datasource db3 online"],
    provoke: ({ cluster }) => {
      policy(cluster, "manual");
      ask(cluster, { kind: "datasource-offline", member: "db3" });
    },
  },
  {
    code: "never-primary",
    typed: ["member set db3 never-primary off"],
    provoke: ({ cluster }) => changeHosts(cluster, { kind: "set-member", name: "db3", neverPrimary: true }),
  },
  {
    code: "connector-offline",
    typed: ["router app1 online"],
    provoke: ({ cluster }) => changeHosts(cluster, { kind: "order-connector", name: "app1", order: "offline" }),
  },
  ...(["manual", "maintenance"] as const).map((mode) => ({
    code: "dataserver-stopped",
    typed: ["datasource db3 recover"],
    provoke: ({ cluster }: Scene) => {
      policy(cluster, mode);
      killServer(cluster, "db3");
    },
  })),
  {
    code: "manager-stopped",
    typed: ["datasource db3 recover"],
    provoke: ({ cluster }) => {
      policy(cluster, "manual");
      live(cluster, 30_000, { silent: ["db3"] });
      live(cluster, 100);
    },
  },
  {
    code: "not-replicating",
    typed: ["datasource db3 recover"],
    provoke: (scene) => {
      say(scene.cluster, "db3", { server: { receiver: { state: "none" } } });
      scene.fault = { obey: () => ({}) };
    },
    first: heal,
  },
  { code: "failed-over-to", typed: ["datasource db1 recover"], provoke: ({ cluster }) => killServer(cluster, "db1") },
  { code: "failed-over-to", typed: ["datasource db1 recover"], provoke: (scene) => dieAhead(scene, 0x1000) },
  {
    code: "recovery-failed",
    typed: ["datasource db1 recover"],
    provoke: (scene) => {
      const { cluster } = scene;
      dieAhead(scene, 0x1000);
      liveUntil(cluster, () => livingPrimary(cluster.state) === "db2" && cluster.state.durable.operation === null);
      failAll(scene, "rebuild", "rebuild-not-allowed");
      ask(cluster, { kind: "datasource-recover", member: "db1" });
      liveUntil(cluster, () => cluster.state.durable.operation === null, scene.fault);
      const detail = "rebuild-not-allowed";
      scene.failures = [{ member: "db1", code: "rebuild-refused", detail, endedWallMs: cluster.atMs }];
    },
    first: heal,
  },
  {
    code: "needs-provision",
    typed: ["datasource db3 provision"],
    provoke: ({ cluster }) => say(cluster, "db3", { server: { report: STOPPED, isDamaged: true } }),
  },
  {
    code: "provisioning",
    typed: ["cancel"],
    provoke: (scene) => {
      ask(scene.cluster, { kind: "datasource-shun", member: "db3" });
      ask(scene.cluster, { kind: "datasource-provision", member: "db3", from: null });
      scene.fault = { obey: (_, { kind }) => (kind === "provision" ? {} : undefined) };
    },
  },
  { code: "forked-identity", typed: ["datasource db3 recover --force"], provoke: forked, first: copyGone },
  {
    code: "wrong-incarnation",
    // A refusal is shown until the agent has not been refused for some seconds.
    withinMs: 6_000,
    typed: ["datasource db3 recover --force"],
    provoke: ({ cluster }) => {
      live(cluster, 10_000, { silent: ["db3"] });
      say(cluster, "db3", { ...begunPatch(2), incarnation: "new", version: 0, mac: "", epochSeen: 0, opSeen: 0 });
    },
  },
  {
    code: "restart-pending",
    typed: ["restart --rolling --pending"],
    provoke: ({ cluster }) => MEMBERS.map((host) => trouble(cluster, host, "restart-pending", "shared_buffers")),
    first: endsWithRestart,
  },
  {
    code: "server-id-reset",
    typed: ["switch"],
    provoke: ({ cluster }) => trouble(cluster, "db1", "server-id-reset"),
    first: endsWithRestart,
  },
  {
    code: "commit-stalled",
    typed: ["datasource db1 fail", "failover"],
    provoke: ({ cluster }) => {
      policy(cluster, "manual");
      say(cluster, "db1", { server: { health: { ...NOTHING_SAID, commitWaitMs: 5_000 } } });
    },
  },
  {
    code: "commits-wait",
    typed: ["set durability async"],
    provoke: (scene) => {
      const cluster = synchronous();
      round(cluster);
      Object.assign(scene, { cluster, fault: { silent: REPLICAS } });
    },
  },
  {
    code: "primary-silent",
    typed: ["failover --force"],
    provoke: (scene) => {
      // No time ends this lease.
      policy(scene.cluster, "maintenance");
      live(scene.cluster, 10_000);
      scene.fault = { silent: ["db1"] };
    },
    first: waitForLease,
  },
  { code: "not-automatic", typed: ["failover"], provoke: stoppedIn("manual") },
  { code: "not-automatic", typed: ["datasource db1 recover"], provoke: stoppedIn("manual") },
  { code: "not-automatic", typed: ["datasource db1 fail", "failover"], provoke: stoppedIn("maintenance") },
  ...["failover", "datasource db1 recover"].flatMap((line): Case[] => [
    {
      code: "operators-word",
      typed: [line],
      provoke: ({ cluster }) => ask(cluster, { kind: "datasource-shun", member: "db1" }, { force: true }),
    },
    {
      code: "loss-exceeds-limit",
      typed: [line],
      provoke: (scene) => dieAhead(scene, 2 * DEFAULT_SETTINGS.maxLossBytes),
    },
  ]),
  { code: "no-candidate", typed: ["datasource db1 recover"], provoke: allFailed, first: heal },
  {
    code: "no-candidate",
    typed: ["datasource MEMBER shun", "datasource MEMBER welcome --force"],
    member: "db2",
    provoke: allFailed,
    first: (scene) => (scene.fault = { obey: (host) => (host === "db1" ? {} : undefined) }),
  },
  {
    code: "no-candidate",
    typed: ["recover"],
    provoke: (scene) => {
      allShunned(scene);
      liveUntil(scene.cluster, () => scene.cluster.state.durable.operation === null);
      ask(scene.cluster, { kind: "datasource-welcome", member: "db2" }, { force: true });
    },
  },
  {
    code: "candidates-diverged",
    typed: ["datasource MEMBER shun", "failover"],
    member: "db2",
    provoke: (scene) => {
      const cluster = expiredCluster();
      for (const host of REPLICAS) poll(cluster, host);
      for (const host of ["db3", "db4", "db2"]) poll(cluster, host, frozenPatch(cluster));
      const written = { report: IN_RECOVERY, position: position("0/3000500", 2, [[1, "0/3000000"]]) };
      say(cluster, "db2", { ...releasedPatch(2), server: written });
      say(cluster, "db3", { server: { position: position("0/3000800") } });
      Object.assign(scene, { cluster, fault: { silent: ["db1"] } });
    },
  },
  {
    code: "upstream-writable",
    typed: ["failover --force"],
    provoke: (scene) => {
      scene.fault = {
        silent: ["db1"],
        obey: (_, { kind, id, op }) =>
          kind === "ask-upstream"
            ? { results: [{ id, op, outcome: "done", code: "", value: "writable", detail: "" }] }
            : undefined,
      };
    },
    first: (scene) => (scene.fault = { silent: ["db1"] }),
  },
  {
    code: "members-awaited",
    typed: ["failover"],
    provoke: (scene) => {
      pass(scene.cluster, 30_000);
      send(scene.cluster, { kind: "tick" });
      say(scene.cluster, "db2", { ...begunPatch(2), place: "boot-2 of db2", server: { report: IN_RECOVERY } });
      scene.fault = { silent: ["db1", "db3", "db4"] };
    },
  },
  {
    code: "read-quorum-missing",
    typed: ["failover --force"],
    provoke: (scene) => {
      const cluster = synchronous();
      for (let turn = 0; turn < 3; turn += 1) round(cluster);
      Object.assign(scene, { cluster, fault: { silent: ["db1", "db3", "db4"] } });
    },
  },
  {
    code: "failover-under-way",
    typed: ["failover"],
    provoke: (scene) => {
      setDurable(scene.cluster, { failoversWallMs: Array.from({ length: DEFAULT_SETTINGS.budget + 5 }, () => 0) });
      killServer(scene.cluster, "db1");
      scene.fault = { obey: (host) => (host === "db1" ? {} : undefined) };
    },
  },
  { code: "coordinator-restoring", typed: ["restored --force"], provoke: restoredBeforeFailover, first: waitForLease },
  {
    code: "coordinator-restored",
    typed: ["set policy automatic"],
    provoke: ({ cluster }) => ask(cluster, { kind: "coordinator-restored" }),
  },
];

test.each(CASES)("$code: $typed", async ({ code, typed, provoke, first, member = "", withinMs = 2_000 }) => {
  const scene: Scene = { cluster: runningCluster(), fault: {}, failures: [] };
  for (const host of [...MEMBERS, ROUTER]) say(scene.cluster, host, { protocol: 2 });
  live(scene.cluster, 3_000);
  provoke(scene);
  const { cluster } = scene;
  const isPrinted = () => typed.every((line) => remedyOf(scene, code)?.includes(`\`${line}\``));
  liveUntil(cluster, isPrinted, scene.fault);
  first?.(scene);
  for (const line of typed) await type(scene, line.replace("MEMBER", member));
  live(cluster, withinMs, scene.fault);
  expect(remedyOf(scene, code)).toBeUndefined();
  const primary = livingPrimary(cluster.state);
  expect(primary && serverOf(cluster, primary).report).toMatchObject({ writable: true });
});
