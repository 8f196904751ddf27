/**
 * `rex agent service start | stop | reload`: the commands that the server's systemd unit runs once the agent is in
 * charge.
 */
import type { HostOrder } from "#shared/domain/messages.ts";
import { Deadline } from "../../os/deadline.ts";
import { DiskProgress } from "../../os/disks.ts";
import { serverProcesses, signal } from "../../os/processes.ts";
import { OrderFiles } from "../../member/service/order.ts";
import { getConfiguredEngine, readConfigured } from "./config-files.ts";
import { agentPid } from "./guards.ts";
import { agentFile, type Host } from "./host.ts";
import type { Software } from "./server.ts";
import { getSoftware } from "./software.ts";
import { pause, until } from "../../os/wait.ts";
import { SetupError } from "../../os/file-changes.ts";

export type ServiceVerb = HostOrder | "reload";

const POLL_INTERVAL_MS = 20;
const PROGRESS_INTERVAL_MS = 10_000;
const TIMEOUTS_MS = {
  switch: 90_000,
  process: 30_000,
  launch: 10_000,
  recovery: 900_000,
  stop: 3_600_000,
  report: 1_000,
};

interface ServiceContext {
  host: Host;
  member: string;
  software: Software;
  dataDirectory: string;
  files: OrderFiles;
  hasAgent: () => boolean;
  hasProcess: () => boolean;
  switchMs: number;
}

/**
 * Starts, stops or reloads the server. If that fails, throws a SetupError that says what the operator can do.
 * `switchMs` is how long a stop waits for a switch.
 */
export async function runServiceCommand(host: Host, verb: ServiceVerb, switchMs = TIMEOUTS_MS.switch): Promise<void> {
  const configured = readConfigured(host);
  const [engine, directory] = [getConfiguredEngine(configured), configured?.tables["server"]?.["data_directory"]];
  if (!configured || !engine) throw new SetupError([`${agentFile(host)} names no database server`]);
  const [stateDirectory, dataDirectory] = [String(configured.top["state_directory"]), String(directory)];
  await { start, stop, reload }[verb]({
    host,
    member: String(configured.top["host"]),
    software: getSoftware({ engine }),
    dataDirectory,
    files: new OrderFiles(stateDirectory),
    hasAgent: () => agentPid(stateDirectory) !== null,
    hasProcess: () => serverProcesses(dataDirectory).length > 0,
    switchMs,
  });
}

/**
 * Stops the server. It first asks the agent to have the primary switched to another member, but goes on after a timeout
 * even if the agent or the coordinator does not respond. Spec: SERVICE-1
 */
async function stop(service: ServiceContext): Promise<void> {
  const { host, files, software, dataDirectory, hasAgent, hasProcess } = service;
  try {
    files.give("stop");
    if (hasAgent()) {
      const mayStop = () => files.isAnswered("stop");
      await waitWithProgress(
        host,
        "the coordinator, which switches away from a primary first",
        service.switchMs,
        mayStop,
      );
    }
  } catch (error) {
    host.writeError(`the agent cannot be told (${String(error)}): stopping without a switch\n`);
  }
  if (!hasProcess()) return;
  let signalled: number | null = null;
  const hasEnded = await waitWithProgress(host, `the end of ${software.title}`, TIMEOUTS_MS.stop, () => {
    const main = software.mainProcess(dataDirectory);
    if (main !== null && main !== signalled) signal(main, `SIG${software.stopSignal}`);
    signalled = main;
    return !hasProcess();
  });
  if (!hasEnded) throw new SetupError([`${software.title} does not end: its error log may say why`]);
  // In a shutdown the agent is stopped next. Give it time to report the server's clean stop first.
  await pause(TIMEOUTS_MS.report);
}

/** Has the agent start the server, and waits until it answers. Spec: SERVICE-3 */
async function start({ host, member, files, software, dataDirectory, hasProcess }: ServiceContext): Promise<void> {
  const { stdout } = await host.run("systemctl", ["is-system-running"]);
  const isBoot = ["initializing", "starting"].includes(stdout.trim());
  const isStarted = () => files.isAnswered("start");
  // At a boot after a crash, do not ask for a start. The policy decides whether the server starts, because the end of a
  // dead primary's log may still be needed.
  if (isBoot && !files.wasStopped) return files.withdraw();
  files.give("start");
  try {
    const hasBegun = await waitWithProgress(
      host,
      `the agent to start ${software.title}`,
      TIMEOUTS_MS.process,
      () => isStarted() || hasProcess(),
    );
    // The first process may be only the short-lived `postgres -C`, with which the agent reads a setting before it
    // starts the server. So for a while, the absence of a process does not mean that the start has failed.
    const launch = new Deadline(hasBegun ? TIMEOUTS_MS.launch : 0);
    const isOver = () => isStarted() || (launch.isExpired && !hasProcess());
    const recovery = new DiskProgress(() => serverProcesses(dataDirectory));
    const deadline = new Deadline(isBoot ? TIMEOUTS_MS.process : TIMEOUTS_MS.recovery);
    await waitWithProgress(host, `${software.title} to answer`, Infinity, () => {
      if (!isBoot && recovery.hasAdvanced()) deadline.restart();
      return isOver() || deadline.isExpired;
    });
    // At boot, report success even if the server has not started. Otherwise the unit would be in the state `failed`,
    // and stopping it later would not switch the primary to another member.
    if (isStarted() || isBoot) return;
  } finally {
    files.withdraw();
  }
  throw new SetupError([
    `the agent has not started ${software.title}: the server does not start, or a failover has to end first. \`journalctl --unit interrex-agent\` says which`,
    `in AUTOMATIC it keeps trying; otherwise run \`rex datasource ${member} recover\` at a console`,
  ]);
}

function reload({ software, dataDirectory }: ServiceContext): void {
  const main = software.mainProcess(dataDirectory);
  if (main === null) throw new SetupError([`${software.title} is down: it reads its files at its next start`]);
  signal(main, "SIGHUP");
}

/** Waits until `isDone`, and prints what it is waiting for. Returns undefined on a timeout. */
async function waitWithProgress(
  host: Host,
  what: string,
  timeoutMs: number,
  isDone: () => boolean,
): Promise<true | undefined> {
  let next = new Deadline(1_000);
  return until<true>({ everyMs: POLL_INTERVAL_MS, deadline: new Deadline(timeoutMs) }, () => {
    if (isDone()) return true;
    if (!next.isExpired) return false;
    host.write(`waiting for ${what}\n`);
    next = new Deadline(PROGRESS_INTERVAL_MS);
    return false;
  });
}
