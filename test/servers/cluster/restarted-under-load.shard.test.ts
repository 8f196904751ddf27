/**
 * The primary's agent is killed and started again, on a host where everybody wants the processor: it is there again long
 * before its lease ends, so nobody notices.
 */
import { spawn, type ChildProcess } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, onTestFinished } from "vitest";
import { DEFAULT_SETTINGS, expiryWaitMs } from "#shared/domain/settings.ts";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { setHighestPriority } from "../../../agent/os/priority.ts";
import { thisHost } from "../../../agent/tools/setup/host.ts";
import { keepLease, leaseLeftMs } from "../../../agent/tools/setup/keep-lease.ts";
import {
  type Actors,
  finishRun,
  now,
  type Baseline,
  untilSteady,
  untilWritesSince,
} from "../../support/harness/scenarios/actors.ts";
import { WritingClients } from "../../support/harness/clients.ts";
import { type CreateOptions, DATASERVICE, HOLD_TIMEOUT_MS } from "../../support/harness/cluster.ts";
import { Probe } from "../../support/harness/probe.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { moveToGroup } from "../../support/servers/control-groups.ts";
import { test } from "../../support/servers/fixtures.ts";

/** `test/tools/bench/agent-start.ts` measures how long a start takes on busier hosts. */
const SPINNERS = 2;
const RESTARTS = 3;
const DEADLINE_MS = 60_000;

/** Longer than the wait for a lease with the default settings. */
const AWAY_MS = expiryWaitMs(DEFAULT_SETTINGS, DEFAULT_SETTINGS) + 1_000;

let spinners: ChildProcess[] = [];
let writing: Actors | null = null;

afterEach(async () => {
  for (const spinner of spinners) spinner.kill("SIGKILL");
  await Promise.all([writing?.clients.abandon(), writing?.probe?.stop()]);
});

/** Each in a session of its own: where the kernel shares the processor out by session, they would count as one. */
function spin(): ChildProcess {
  return spawn(process.execPath, ["-e", "for (;;);"], { stdio: "ignore", detached: true });
}

/** Clients and a probe write to a new dataservice until the test ends. */
async function startWriting(stage: Stage, create: CreateOptions = {}) {
  const cluster = await stage.cluster({ create });
  const { primary } = await cluster.untilOnline();
  const clients = new WritingClients({ connectorPort: cluster.connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS });
  const probe = new Probe(cluster.servers);
  const actors = { cluster, clients, probe };
  writing = actors;
  await clients.start();
  await probe.start(primary ?? "");
  const quiet = await untilSteady(actors);
  return { actors, cluster, quiet, host: cluster.host(quiet.primary) };
}

/** Waits until the coordinator has heard of so many starts of an agent, and writes continue. */
async function untilRestarted(actors: Actors, quiet: Baseline, starts: number): Promise<void> {
  await until("the coordinator hears of the start", { deadlineMs: DEADLINE_MS, everyMs: 50 }, async () => {
    const { events } = await actors.cluster.client.events(DATASERVICE, quiet.lastEvent);
    const heard = events.filter(({ kind }) => kind === "agent-started").length;
    return heard === starts || notYet(`it has heard of ${heard}`);
  });
  await untilWritesSince(actors, now().atMs);
}

// Spec: FENCE-5
test("killing and restarting the agent on a busy host cuts no session, fences no server and keeps the epoch", async ({
  ownStage,
}) => {
  const { actors, cluster, quiet, host } = await startWriting(ownStage);
  const postmasterNow = () => findRunningPostmaster(host.plan.server?.member.dataDirectory ?? "")?.pid ?? null;
  const postmaster = postmasterNow();
  // It is on another host as a rule, and does not share this one's processors.
  setHighestPriority(cluster.coordinator.pid ?? 0);
  spinners = Array.from({ length: SPINNERS }, spin);
  const began = now();
  for (let restart = 1; restart <= RESTARTS; restart += 1) {
    // Every other time the guardian goes too, as when a service manager ends all that a service has started.
    if (restart % 2 === 0) host.killAgents();
    else host.killAgent();
    await host.startAgent();
    await untilRestarted(actors, quiet, restart);
  }
  for (const spinner of spinners) spinner.kill("SIGKILL");
  const { figures, events, errors } = await finishRun(actors, quiet, began);
  const kinds = events.map(({ kind }) => kind);
  expect(kinds.join()).toBe(Array.from({ length: RESTARTS }, () => "agent-started").join());
  expect(errors.join()).toBe("");
  expect(figures).toMatchObject({ clientErrors: 0, lost: 0, dualWriters: 0 });
  expect(await cluster.status()).toMatchObject({ primary: quiet.primary, epoch: quiet.before.epoch });
  expect(postmaster).not.toBeNull();
  expect(postmasterNow()).toBe(postmaster);
});

// Spec: LEASE-11
test("if setup announces an agent restart, a synchronous primary keeps writing although its agent is away for longer than a lease", async ({
  ownStage,
}) => {
  const { actors, cluster, quiet, host } = await startWriting(ownStage, { durability: "sync" });
  const state = host.stateDirectory;
  const said: string[] = [];
  const setup = { ...thisHost(""), configuration: host.plan.directory, writeError: (text: string) => said.push(text) };
  const began = now();
  await keepLease(setup, state);
  await host.endAgent();
  const overMs = (leaseLeftMs(state) ?? 0) - AWAY_MS;
  await until(
    "the end of an ordinary lease",
    { deadlineMs: DEADLINE_MS, everyMs: 100 },
    () => (leaseLeftMs(state) ?? 0) <= overMs,
  );
  await host.startAgent();
  await untilRestarted(actors, quiet, 1);
  const { figures, events } = await finishRun(actors, quiet, began);
  expect(events.map(({ kind }) => kind)).not.toContain("primary-suspected");
  expect([figures, said]).toMatchObject([{ clientErrors: 0, lost: 0, dualWriters: 0 }, []]);
  expect(await cluster.status()).toMatchObject({ primary: quiet.primary, epoch: quiet.before.epoch });

  await cluster.coordinator.end();
  await expect(keepLease(setup, state)).rejects.toThrow("the agent was not restarted");
});

// Spec: LEASE-11
test(
  "an exiting agent obtains a longer lease if systemd is restarting its unit, but not if systemd is stopping it",
  { skip: process.getuid?.() !== 0 },
  async ({ ownStage }) => {
    const cluster = await ownStage.cluster({ count: 2 });
    await cluster.untilOnline();
    const host = cluster.host("db1");
    const { PATH } = process.env;
    onTestFinished(() => void (process.env["PATH"] = PATH));
    process.env["PATH"] = `${host.plan.directory}:${PATH}`;
    await host.upgradeAgent();
    const leaseAfter = async (job: string): Promise<number> => {
      const unit = `interrex-test-${process.pid}-${job}.service`;
      // This machine has no systemd. The script prints what `systemctl list-jobs` does during that job.
      writeFileSync(join(host.plan.directory, "systemctl"), `#!/bin/sh\necho "7 ${unit} ${job} running"\n`, {
        mode: 0o755,
      });
      await until("the agent's start", { deadlineMs: DEADLINE_MS, everyMs: 20 }, () => {
        const starts = readFileSync(join(host.plan.directory, "agent.log"), "utf8").split("agent started").length - 1;
        return starts === (job === "stop" ? 2 : 3) || notYet(`${starts} starts`);
      });
      const pid = host.agentPid;
      if (pid === null) throw new Error("no agent");
      moveToGroup(pid, unit);
      process.kill(pid, "SIGTERM");
      await until("its end", { deadlineMs: DEADLINE_MS, everyMs: 20 }, () => !host.isAgentRunning);
      const leftMs = leaseLeftMs(host.stateDirectory) ?? 0;
      await host.startAgent();
      return leftMs;
    };
    expect(await leaseAfter("stop")).toBeLessThanOrEqual(DEFAULT_SETTINGS.ttlMs);
    expect(await leaseAfter("restart")).toBeGreaterThan(DEFAULT_SETTINGS.ttlMs);
    expect(await cluster.untilOnline()).toMatchObject({ primary: "db1", epoch: 1 });
  },
);
