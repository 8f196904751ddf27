/**
 * The remedies of the coordinator's problems that are commands of the console: a problem is provoked, its command is read by the
 * real console as it is printed, the coordinator accepts what that sends, and the problem ends.
 * Spec: STATE-6
 */
import { afterEach, expect, test, vi } from "vitest";
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import type { HostChange } from "#shared/domain/host-change.ts";
import { listProblems } from "#shared/core/cluster/problems/problems.ts";
import type { FailedRecovery } from "#shared/core/cluster/problems/member.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import {
  newLiveState,
  type ClusterStep,
  type OperatorRequest,
  type PhaseOf,
} from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { step } from "#shared/core/cluster/step.ts";
import { UNKNOWN_HEALTH, type Command } from "#shared/domain/messages.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import * as way from "#shared/net/http-target.ts";
import { zOperatorCommand } from "#shared/protocol/api.ts";
import { runArgs } from "../../../cli/run.ts";
import { createSessionState, type Screen } from "../../../cli/session.ts";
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
import { EAST, nameSites, setSite, WEST } from "../core/placed.ts";

afterEach(() => vi.restoreAllMocks());

/** A dataservice, what continues being wrong with it, and what its records of operations say. */
interface Scene {
  cluster: Cluster;
  fault: Fault;
  failures: FailedRecovery[];
}

/** Unless the case says otherwise: from the problems of `ls`, and what `why` says of each member. */
function remedyOf({ cluster, failures }: Scene, { code, by }: Case): string | undefined {
  const { members, findings } = evaluateReadiness(cluster.state, failures);
  const shown = by ? { validate: findings, why: members }[by] : [...listProblems(cluster.state, failures), ...members];
  return shown.find((each) => each.code === code)?.remedy;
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
  vi.spyOn(way, "fetchFrom").mockImplementation(async (_, path, { method, body }) => {
    if (method === "GET") return Response.json(buildStatus(cluster.state, "coordinator"));
    sent.push({ path, body: JSON.parse(body ?? "") as object });
    throw new Error("the test hands it on");
  });
  let said = "";
  const print = (text: string) => (said += text);
  const screen = { write: print, note: print, width: () => 100, ask: null } as unknown as Screen;
  const environment = { REX_URL: "http://127.0.0.1:1", REX_TOKEN: "token", REX_SERVICE: "alpha", HOME: "/nonexistent" };
  const console = { screen, state: createSessionState(), environment, flags: { yes: true as const } };
  await runArgs(console, line.split(" "), { input: "script", signal: new AbortController().signal });
  if (!sent[0]) throw new Error(`\`${line}\` sends nothing: ${said}`);
  return sent[0];
}

async function type({ cluster, fault }: Scene, line: string): Promise<void> {
  const { path, body } = await requestOf(cluster, line);
  const [, list, name] = /\/(members|routers)\/(\w+)$/.exec(path) ?? [];
  let answer: ClusterStep["answer"];
  if (path.endsWith("/settings")) {
    ({ answer } = send(cluster, { kind: "settings", change: body, by: "operator" }));
  } else if (list === undefined) {
    const command = zOperatorCommand.parse(body);
    const usual = { to: null, from: null, sync: null, random: 0.5 };
    const request = { ...usual, ...command, kind: command.command } as OperatorRequest;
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
const trouble = (cluster: Cluster, host: string, code: ProblemCode | null, detail = "", names: string[] = []) =>
  say(cluster, host, {
    server: { health: { ...UNKNOWN_HEALTH, troubles: code === null ? [] : [{ code, detail, names }] } },
  });

/** The primary's host is lost before any replica has acknowledged a commit. */
function loneCommitsLost(scene: Scene): void {
  ask(scene.cluster, { kind: "set-durability", sync: { k: 1, onLoss: "degrade", isDefault: true } });
  scene.fault = { silent: ["db1"], usesSyncSets: true };
}

/** The host's server has written `bytes` that nobody has received, and dies. The failover does not try to save them. */
function dieAhead({ cluster }: Scene, bytes: number): void {
  setDurable(cluster, { settings: { ...cluster.state.durable.settings, salvageMs: 0 } });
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
  cluster.state = { ...past, live: newLiveState(1, cluster.atMs) };
  cluster.atMs = 0;
  Object.assign(scene, { cluster, fault: { silent: ["db1"] } });
}

/** A restored coordinator finds the last primary read-only, and an operator gives db4 up. */
function restoredWithoutPrimary(scene: Scene): void {
  const { cluster } = scene;
  ask(cluster, { kind: "coordinator-restored" });
  say(cluster, "db1", { ...releasedPatch(1), server: { phase: "closed", report: IN_RECOVERY } });
  scene.fault = { silent: ["db4"] };
  waitForLease(scene);
  ask(cluster, { kind: "coordinator-restored" }, { force: true });
  ask(cluster, { kind: "set-policy", policy: "automatic" });
}

function diverged(scene: Scene): void {
  const cluster = expiredCluster();
  for (const host of REPLICAS) poll(cluster, host);
  for (const host of ["db3", "db4", "db2"]) poll(cluster, host, frozenPatch(cluster));
  const written = { report: IN_RECOVERY, position: position("0/3000500", 2, [[1, "0/3000000"]]) };
  say(cluster, "db2", { ...releasedPatch(2), server: written });
  say(cluster, "db3", { server: { position: position("0/3000800") } });
  Object.assign(scene, { cluster, fault: { silent: ["db1"] } });
}

/** Every agent has heard the number of this installation. */
function installed({ cluster }: Scene): void {
  send(cluster, { kind: "placed", place: "here", random: 0 });
  for (const host of [...MEMBERS, ROUTER]) say(cluster, host, { protocol: PROTOCOL_VERSION });
  live(cluster, 1_000);
}

/** The same storage, started in another place. The same agents poll either of the two. */
function copyOf({ state, atMs, polls }: Cluster): Cluster {
  const copy = { state: { ...state, live: newLiveState(2, atMs) }, atMs, polls };
  send(copy, { kind: "placed", place: "there", random: 0.5 });
  return copy;
}

/** In MANUAL db1 has stopped, and nobody has taken over. */
function vacated(scene: Scene): void {
  stoppedIn("manual")(scene);
  live(scene.cluster, 2_000);
}

/** An operator's failover has ended without a primary. */
function abortedWith(code: PhaseOf<"vacant">["code"]): (scene: Scene) => void {
  return (scene) => {
    vacated(scene);
    setDurable(scene.cluster, { phase: { ...(scene.cluster.state.durable.phase as PhaseOf<"vacant">), code } });
  };
}

/** The members that may hold acknowledged writes fall silent with the primary. */
function quorumLost(scene: Scene): void {
  const cluster = synchronous();
  for (let turn = 0; turn < 3; turn += 1) round(cluster);
  Object.assign(scene, { cluster, fault: { silent: ["db1", "db3", "db4"] } });
}

interface Case {
  code: string;
  /** The command that prints this remedy. */
  by?: "validate" | "why";
  /** The commands of its remedy, as they are printed. `MEMBER` is a blank there. */
  typed: string[];
  provoke: (scene: Scene) => unknown;
  /** What the remedy says to do by hand first, or what the servers do once the commands reach them. */
  first?: (scene: Scene) => unknown;
  /** What is typed for the problem that is left when this one has ended. */
  last?: string;
  member?: string;
  /** How soon the problem must end: so soon that the command has ended it, and not the time. */
  withinMs?: number;
}

async function syncAcrossSites(scene: Scene): Promise<void> {
  nameSites(scene.cluster);
  await type(scene, "set sync_site remote");
  await type(scene, "set durability sync");
}

const CASES: Case[] = [
  {
    code: "no-candidate-in-site",
    typed: ["failover to site west"],
    provoke: async (scene) => {
      await syncAcrossSites(scene);
      scene.fault = { silent: EAST };
    },
  },
  {
    code: "commits-wait",
    typed: ["set sync_site local"],
    provoke: async (scene) => {
      await syncAcrossSites(scene);
      scene.fault = { silent: WEST };
    },
  },
  {
    code: "no-candidate-in-site",
    by: "validate",
    typed: ["set site_failover automatic"],
    provoke: ({ cluster }) => {
      nameSites(cluster);
      setSite(cluster, "west", ["db2"]);
    },
  },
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
    code: "replicator-offline",
    typed: ["replicator db3 online"],
    provoke: ({ cluster }) => ask(cluster, { kind: "replicator-offline", member: "db3" }),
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
      liveUntil(cluster, () => activePrimary(cluster.state) === "db2" && cluster.state.durable.operation === null);
      failAll(scene, "rebuild", "rebuild-not-allowed");
      ask(cluster, { kind: "datasource-recover", member: "db1" });
      liveUntil(cluster, () => cluster.state.durable.operation === null, scene.fault);
      const detail = "rebuild-not-allowed";
      scene.failures = [
        { member: "db1", code: "rebuild-refused", detail, agentCode: detail, endedWallMs: cluster.atMs },
      ];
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
      say(cluster, "db1", { server: { health: { ...UNKNOWN_HEALTH, commitWaitMs: 5_000 } } });
    },
  },
  {
    code: "commits-wait",
    typed: ["set durability sync 1 degrade"],
    provoke: (scene) => {
      const cluster = synchronous();
      round(cluster);
      Object.assign(scene, { cluster, fault: { silent: REPLICAS, usesSyncSets: true } });
      live(cluster, cluster.state.durable.settings.silentMs, scene.fault);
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
    provoke: diverged,
  },
  {
    code: "candidates-diverged",
    by: "why",
    typed: ["datasource MEMBER shun"],
    member: "db2",
    provoke: diverged,
    first: ({ cluster, fault }) => liveUntil(cluster, () => cluster.state.durable.operation === null, fault),
    last: "failover",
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
    typed: ["failover --accept-loss"],
    provoke: quorumLost,
  },
  { code: "commits-missing", typed: ["failover --accept-loss"], provoke: loneCommitsLost },
  {
    code: "not-automatic",
    typed: ["failover --accept-loss"],
    provoke: (scene) => {
      policy(scene.cluster, "manual");
      loneCommitsLost(scene);
    },
  },
  {
    code: "failover-under-way",
    typed: ["failover --force"],
    provoke: quorumLost,
    first: ({ cluster, fault }) => liveUntil(cluster, () => cluster.state.durable.operation === null, fault),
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
  ...["failover to MEMBER", "datasource db1 recover"].map((line) => ({
    code: "coordinator-restored",
    typed: [line],
    member: "db3",
    provoke: restoredWithoutPrimary,
  })),
  {
    code: "of-another-life",
    typed: ["restored"],
    provoke: ({ cluster }) => say(cluster, "db3", { opSeen: cluster.state.durable.op + 5 }),
  },
  {
    code: "promotion-failed",
    typed: ["datasource db2 shun"],
    provoke: (scene) => {
      trouble(scene.cluster, "db2", "replay-failed", "1032 Can't find record");
      dieAhead(scene, 0x100);
      say(scene.cluster, "db2", { server: { position: position(further("0/3000000", 0x100)) } });
      scene.fault = { obey: (host) => (host === "db1" ? {} : undefined) };
    },
  },
  {
    code: "primary-silent",
    typed: ["failover --force"],
    provoke: (scene) => {
      say(scene.cluster, "db3", { promises: [{ holder: "db1", epoch: 1, remainingMs: 170_000 }] });
      scene.fault = { silent: ["db1"] };
    },
    first: waitForLease,
  },
  // Only earlier versions have stored the last code.
  ...(["promotion-failed", "target-behind"] as const).map((code) => ({
    code,
    typed: ["failover"],
    provoke: abortedWith(code),
  })),
  {
    code: "not-automatic",
    by: "validate",
    typed: ["set policy automatic"],
    provoke: ({ cluster }) => policy(cluster, "manual"),
  },
  { code: "server-down", typed: ["datasource db1 recover"], provoke: vacated },
  {
    code: "offline",
    typed: ["datasource db1 online"],
    provoke: ({ cluster }) => {
      policy(cluster, "manual");
      ask(cluster, { kind: "datasource-offline", member: "db1" }, { force: true });
    },
  },
  {
    code: "offline",
    typed: ["failover to db3"],
    provoke: (scene) => {
      policy(scene.cluster, "manual");
      ask(scene.cluster, { kind: "datasource-offline", member: "db3" });
      vacated(scene);
    },
  },
  {
    code: "not-on-lineage",
    typed: ["datasource db3 recover"],
    provoke: (scene) => {
      vacated(scene);
      say(scene.cluster, "db3", { server: { position: position("0/3000500", 7, [[1, "0/2000000"]]) } });
    },
    first: (scene) => type(scene, "failover"),
  },
  {
    code: "log-lost",
    typed: ["datasource db3 recover"],
    provoke: ({ cluster }) => {
      policy(cluster, "manual");
      say(cluster, "db1", { server: { position: position("0/3000A28") } });
      live(cluster, 1_000);
      say(cluster, "db3", { server: { position: position("0/3000128"), receiver: { state: "none" } } });
    },
  },
  {
    code: "wrong-system",
    typed: ["datasource db1 upgraded"],
    withinMs: 6_000,
    provoke: (scene) => {
      stoppedIn("maintenance")(scene);
      live(scene.cluster, 2_000);
      const systemId = "7400000000000000001";
      say(scene.cluster, "db1", { server: { systemId, position: { ...position("0/5000000"), systemId } } });
      // Their turn comes afterwards.
      scene.fault = { silent: REPLICAS };
    },
  },
  {
    code: "replay-failed",
    typed: ["datasource db3 provision"],
    provoke: ({ cluster }) => trouble(cluster, "db3", "replay-failed"),
    first: endsWithRestart,
  },
  {
    code: "was-filtered",
    typed: ["datasource db3 provision"],
    provoke: ({ cluster }) => trouble(cluster, "db3", "was-filtered"),
    first: endsWithRestart,
  },
  {
    code: "own-standby-names",
    typed: ["set durability sync 1"],
    provoke: ({ cluster }) => trouble(cluster, "db1", "own-standby-names", "replica1", ["replica1"]),
  },
  {
    code: "own-semi-sync",
    typed: ["set durability sync 1"],
    provoke: ({ cluster }) => trouble(cluster, "db1", "own-semi-sync"),
  },
  {
    code: "archive-foreign-timeline",
    typed: ["switch"],
    provoke: ({ cluster }) => trouble(cluster, "db1", "archive-foreign-timeline", "2"),
    first: endsWithRestart,
  },
  {
    code: "slot-let-go",
    typed: ["recover"],
    provoke: (scene) => {
      const { cluster } = scene;
      policy(cluster, "manual");
      killServer(cluster, "db3");
      const logStart = "0/9000000";
      const troubles = [{ code: "slot-let-go" as const, detail: "" }];
      say(cluster, "db1", {
        server: { position: position("0/A000000"), health: { ...UNKNOWN_HEALTH, logStart, troubles } },
      });
      say(cluster, "db3", { server: { receiver: { state: "none" } } });
      live(cluster, 2_000);
      // No stream begins before the rebuild, and then the primary keeps its log again.
      scene.fault = {
        obey: (host, { kind }) => {
          if (kind === "rebuild") trouble(cluster, "db1", null);
          return kind === "follow" && serverOf(cluster, host).position?.lsn === "0/3000000" ? {} : undefined;
        },
      };
    },
  },
  {
    code: "coordinator-superseded",
    typed: ["takeover"],
    withinMs: 6_000,
    provoke: (scene) => {
      installed(scene);
      live(copyOf(scene.cluster), 200);
    },
  },
  {
    code: "coordinator-superseded",
    typed: ["takeover"],
    withinMs: 6_000,
    provoke: (scene) => {
      installed(scene);
      // This coordinator cannot verify the other's signature.
      const { cluster } = scene;
      say(cluster, "db3", { installation: { electorate: [], number: 1, mac: "" } });
      cluster.stepWith = (state, event) => step(state, event.kind === "poll" ? { ...event, installation: 0 } : event);
    },
  },
  {
    code: "writes-lost",
    typed: ["datasource db3 acknowledge"],
    provoke: ({ cluster }) => {
      const { members } = cluster.state.durable;
      const lostWrites = [{ incarnation: "earlier", amount: { bytes: 96 }, wallMs: 0 }];
      setDurable(cluster, { members: { ...members, db3: { ...members["db3"]!, lostWrites } } });
    },
  },
  {
    code: "coordinator-taking-over",
    typed: ["takeover --force"],
    provoke: (scene) => {
      installed(scene);
      Object.assign(scene, { cluster: copyOf(scene.cluster), fault: { silent: ["db4"] } });
    },
  },
  {
    code: "standby-waits",
    typed: ["takeover --force"],
    provoke: (scene) => {
      installed(scene);
      const address = { url: "https://mon", ca: null };
      const pair = { id: 1, own: address, other: address, isEnded: false };
      send(scene.cluster, { kind: "paired", pair, other: { role: "deciding", number: 1, version: 1 } });
      scene.fault = { silent: ["db4"] };
      say(scene.cluster, "db2", { unansweredMs: 60_000 });
    },
  },
];

test.each(CASES)("the problem $code is resolved by its printed remedy $typed", async (one) => {
  const { typed, provoke, first, last, member = "", withinMs = 2_000 } = one;
  const scene: Scene = { cluster: runningCluster(), fault: {}, failures: [] };
  live(scene.cluster, 3_000);
  await provoke(scene);
  const { cluster } = scene;
  const isPrinted = () => typed.every((line) => remedyOf(scene, one)?.includes(`\`${line}\``));
  liveUntil(cluster, isPrinted, scene.fault);
  await first?.(scene);
  for (const line of typed) await type(scene, line.replace("MEMBER", member));
  live(cluster, withinMs, scene.fault);
  expect(remedyOf(scene, one)).toBeUndefined();
  if (last !== undefined) await type(scene, last);
  const primary = activePrimary(cluster.state);
  expect(primary && serverOf(cluster, primary).report).toMatchObject({ writable: true });
});
