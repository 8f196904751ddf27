/**
 * Turns an unused server into a replica, by copying the primary with the engine's `provision`.
 *
 * A host's first copy is started by setup, never by the coordinator. The coordinator could not tell an empty data
 * directory from a disk that is not mounted.
 */
import { chmodSync, chownSync, mkdirSync, realpathSync, renameSync, statSync } from "node:fs";
import { dirname } from "node:path";
import { labelLike } from "../../os/selinux.ts";
import { pino } from "pino";
import { estimateCopyRemainingMs, formatCopyProgress, type CopyProgress } from "#shared/domain/copy-progress.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import { alwaysAllow, type Engine, type EngineOutcome } from "../../engine/engine.ts";
import { Deadline } from "../../os/deadline.ts";
import { serverProcesses, signal } from "../../os/processes.ts";
import { isEmptyDirectory } from "./unit-files.ts";
import type { AdoptionPlan } from "./adopt.ts";
import { systemctl, getServerUnit } from "./changes.ts";
import type { ConfigValues } from "./config-text.ts";
import type { Host } from "./host.ts";
import { beginStateWithCopy } from "./inherit.ts";
import type { FoundServer } from "./server.ts";
import { getSoftware } from "./software.ts";
import { withTrialFile } from "./trial.ts";
import { announce } from "../../member/coordinator/announce.ts";
import { type AgentConfig, readConfig } from "../../config/config.ts";
import { engineForCopy } from "./engine-for-copy.ts";
import { pollWhilePending, until } from "../../os/wait.ts";
import { SetupError, type Change } from "../../os/file-changes.ts";
import { KnownKeys } from "../../engine/known-keys.ts";
import { announceToMembers } from "../../member/peer/announce.ts";

/** The timeout for each step, and for a copy that makes no progress. */
const STEP_TIMEOUT_MS = 600_000;
const PROGRESS_INTERVAL_MS = 2_000;
const ANNOUNCE_EVERY_MS = 60_000;
const ANNOUNCE_TIMEOUT_MS = 10_000;
const ORDERLY_STOP = {
  fastMs: STEP_TIMEOUT_MS,
  killMs: STEP_TIMEOUT_MS + 10_000,
  deadlineMs: STEP_TIMEOUT_MS + 20_000,
};

interface CopyInput {
  found: FoundServer;
  values: () => ConfigValues;
  token: string;
  /**
   * The coordinator's view of the dataservice. It must already contain the addresses of the primary's agent and server.
   */
  view: HostView;
  /** Returns the view anew, with the present peer key. */
  readView: () => Promise<HostView>;
  adopted: AdoptionPlan;
}

export function copyPrimary(host: Host, { found, values, token, view, readView, adopted }: CopyInput): Change {
  const { dataDirectory } = found.server;
  const unit = getServerUnit(host, found.server);
  const software = getSoftware(found.server);
  const apply = async (): Promise<void> => {
    const config = await withTrialFile(host, values(), token, async (file) => readConfig(file));
    // Asks the coordinator to extend the validity of this host's join line, so that it does not expire during a long
    // copy. If it expires anyway, the copied data stays, and a new join line completes the setup. Spec: TOKEN-8
    const extendJoinLine = () => announce(config, "joining", ANNOUNCE_TIMEOUT_MS);
    await extendJoinLine();
    await pollWhilePending(copy(config), ANNOUNCE_EVERY_MS, extendJoinLine);
  };
  const copy = async (config: AgentConfig): Promise<void> => {
    const primary = view.members.find(({ member }) => member === view.primary)?.server;
    if (!primary) throw new SetupError(["the dataservice has no primary just now: run this command again"]);
    // Without systemd, the new replica writes its error log to the state directory, which no agent has created yet.
    mkdirSync(config.state_directory, { recursive: true, mode: 0o700 });
    const current = await readView();
    await announceToMembers(current);
    KnownKeys.of(config.state_directory).learn(
      current.members.flatMap(({ member, server, key }) => (server && key ? [{ member, ...server, ...key }] : [])),
    );
    const release = await software.holdLog(config, primary);
    await setAside(host, found, unit)
      .then(adopted.write)
      .catch(async (error: unknown) => {
        await release();
        throw error;
      });
    beginStateWithCopy(config, view);
    const engine = await engineForCopy(config, readView, pino({ level: "silent" }));
    const cancel = (): void => engine.cancelCopy();
    for (const name of EXIT_SIGNALS) process.on(name, cancel);
    try {
      await assertSucceeds(
        "the clone has failed",
        engine.provision(primary, STEP_TIMEOUT_MS, {
          mayReplace: alwaysAllow,
          onProgress: createProgressReporter(host),
          editCopy: adopted.editCopy,
        }),
      );
    } catch (error) {
      await Promise.all([release(), engine.close()]);
      throw error;
    } finally {
      for (const name of EXIT_SIGNALS) process.off(name, cancel);
    }
    for (const change of software.startReadOnly(host, found)) await change.apply();
    try {
      await follow(engine, primary, unit === null);
    } finally {
      await engine.close();
    }
    // Until the bootstrap the server runs under its package's unit.
    if (unit !== null) await systemctl(host, "start", unit);
  };
  const details = isEmptyDirectory(host, dataDirectory)
    ? []
    : [`the unused data directory is saved as ${dataDirectory}.unused-*, which you can delete`];
  return {
    what: `copy the primary into ${dataDirectory}, and start it as a replica`,
    details: [...details, ...adopted.details],
    apply,
  };
}

/**
 * Stops the unused server, renames its data directory, and creates an empty one. `provision` would refuse to overwrite
 * data with another system identifier. With an empty directory, an interrupted copy can also simply be repeated.
 */
async function setAside(host: Host, found: FoundServer, unit: string | null): Promise<void> {
  const { dataDirectory, mainProcess } = found.server;
  if (isEmptyDirectory(host, dataDirectory)) return;
  const software = getSoftware(found.server);
  // Check again, because the server may have been used while setup waited for the primary.
  if (!(await software.isUnused(host, found)))
    throw new SetupError([`${dataDirectory} is now in use, so it is not replaced`]);
  const directory = realpathSync(dataDirectory);
  const { uid, gid, mode, dev } = statSync(directory);
  if (dev !== statSync(dirname(directory)).dev)
    throw new SetupError([
      `${directory} is a mount point, and a clone replaces the directory itself: give the server a directory below it`,
    ]);
  if (unit !== null) await systemctl(host, "stop", unit);
  else if (mainProcess !== null) signal(mainProcess, `SIG${software.stopSignal}`);
  if (
    !(await until(
      { everyMs: 100, deadline: new Deadline(STEP_TIMEOUT_MS) },
      () => serverProcesses(directory).length === 0,
    ))
  )
    throw new SetupError([`the server of ${directory} does not stop: stop it, and empty the directory`]);
  const unused = `${directory}.unused-${new Date().toISOString().replaceAll(/[-:]|\.\d+/g, "")}`;
  renameSync(directory, unused);
  mkdirSync(directory);
  chownSync(directory, uid, gid);
  chmodSync(directory, mode);
  labelLike(directory, unused);
}

const EXIT_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

async function follow(engine: Engine, primary: Engine["endpoint"], staysUp: boolean): Promise<void> {
  await assertSucceeds("the clone does not start", engine.start(STEP_TIMEOUT_MS));
  await assertSucceeds("the clone does not follow the primary", engine.follow(primary, STEP_TIMEOUT_MS));
  if (!staysUp) await assertSucceeds("the clone does not stop", engine.fence(ORDERLY_STOP));
}

async function assertSucceeds(failure: string, work: Promise<EngineOutcome>): Promise<void> {
  const outcome = await work;
  if (!outcome.ok) throw new SetupError([`${failure} (${outcome.code}): ${outcome.detail}`]);
}

function createProgressReporter(host: Host): (progress: CopyProgress) => void {
  let next = new Deadline(PROGRESS_INTERVAL_MS / 2);
  return (progress) => {
    if (!next.isExpired) return;
    next = new Deadline(PROGRESS_INTERVAL_MS);
    host.writeError(`copying: ${formatCopyProgress({ ...progress, leftMs: estimateCopyRemainingMs(progress) })}\n`);
  };
}
