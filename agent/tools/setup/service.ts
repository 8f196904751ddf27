/**
 * `rex agent service start | stop | reload`: the commands that the server's systemd unit runs once the agent is in
 * charge.
 */
import type { HostOrder } from "#shared/domain/messages.ts";
import { Deadline } from "../../os/deadline.ts";
import { DiskProgress } from "../../os/disks.ts";
import { serverProcesses, signal } from "../../os/processes.ts";
import { OrderFiles } from "../../member/service/order.ts";
import { engineIn, readConfigured } from "./config-files.ts";
import { agentPid } from "./guards.ts";
import { agentFile, type Host } from "./host.ts";
import type { Software } from "./server.ts";
import { softwareOf } from "./software.ts";
import { pause, until } from "../../os/wait.ts";
import { SetupError } from "../../os/file-changes.ts";

export type ServiceVerb = HostOrder | "reload";

const LOOK_EVERY_MS = 20;
const TELL_EVERY_MS = 10_000;
const PATIENCE_MS = {
  switch: 90_000,
  process: 30_000,
  launch: 10_000,
  recovery: 900_000,
  stop: 3_600_000,
  report: 1_000,
};

interface Service {
  host: Host;
  member: string;
  software: Software;
  dataDirectory: string;
  files: OrderFiles;
  hasAgent: () => boolean;
  hasProcess: () => boolean;
  switchMs: number;
}

/** Throws a SetupError that says which command to run instead. `switchMs` is how long a stop waits for a switch. */
export async function serve(host: Host, verb: ServiceVerb, switchMs = PATIENCE_MS.switch): Promise<void> {
  const configured = readConfigured(host);
  const [engine, directory] = [engineIn(configured), configured?.tables["server"]?.["data_directory"]];
  if (!configured || !engine) throw new SetupError([`${agentFile(host)} names no database server`]);
  const [stateDirectory, dataDirectory] = [String(configured.top["state_directory"]), String(directory)];
  await { start, stop, reload }[verb]({
    host,
    member: String(configured.top["host"]),
    software: softwareOf({ engine }),
    dataDirectory,
    files: new OrderFiles(stateDirectory),
    hasAgent: () => agentPid(stateDirectory) !== null,
    hasProcess: () => serverProcesses(dataDirectory).length > 0,
    switchMs,
  });
}

/**
 * Asks the agent for a switch first, but stops the server whatever the agent or the coordinator does. Spec: SERVICE-1
 */
async function stop(service: Service): Promise<void> {
  const { host, files, software, dataDirectory, hasAgent, hasProcess } = service;
  try {
    files.give("stop");
    if (hasAgent()) {
      const isFree = () => files.isAnswered("stop");
      await awaitAloud(host, "the coordinator, which switches away from a primary first", service.switchMs, isFree);
    }
  } catch (error) {
    host.complain(`the agent cannot be told (${String(error)}): stopping without a switch\n`);
  }
  if (!hasProcess()) return;
  let signalled: number | null = null;
  const hasEnded = await awaitAloud(host, `the end of ${software.title}`, PATIENCE_MS.stop, () => {
    const main = software.mainProcess(dataDirectory);
    if (main !== null && main !== signalled) signal(main, `SIG${software.stopSignal}`);
    signalled = main;
    return !hasProcess();
  });
  if (!hasEnded) throw new SetupError([`${software.title} does not end: its error log may say why`]);
  // In a shutdown the agent is stopped next. Give it time to report the server's clean stop first.
  await pause(PATIENCE_MS.report);
}

/** Has the agent start the server, and waits until it answers. Spec: SERVICE-3 */
async function start({ host, member, files, software, dataDirectory, hasProcess }: Service): Promise<void> {
  const { stdout } = await host.run("systemctl", ["is-system-running"]);
  const isBoot = ["initializing", "starting"].includes(stdout.trim());
  const isStarted = () => files.isAnswered("start");
  // After a crash the policy decides whether the server starts, because the end of a dead primary's log may still be
  // needed.
  if (isBoot && !files.wasStopped) return files.withdraw();
  files.give("start");
  try {
    const hasBegun = await awaitAloud(
      host,
      `the agent to start ${software.title}`,
      PATIENCE_MS.process,
      () => isStarted() || hasProcess(),
    );
    // The first process may be `postgres -C`, with which the agent reads a setting before it starts the server.
    const launch = new Deadline(hasBegun ? PATIENCE_MS.launch : 0);
    const isOver = () => isStarted() || (launch.isOver && !hasProcess());
    const recovery = new DiskProgress(() => serverProcesses(dataDirectory));
    const patience = new Deadline(isBoot ? PATIENCE_MS.process : PATIENCE_MS.recovery);
    await awaitAloud(host, `${software.title} to answer`, Infinity, () => {
      if (!isBoot && recovery.hasAdvanced()) patience.beginAgain();
      return isOver() || patience.isOver;
    });
    // At boot this succeeds even if the server has not started, because a failed unit would not hand the primary over
    // when it is stopped.
    if (isStarted() || isBoot) return;
  } finally {
    files.withdraw();
  }
  throw new SetupError([
    `the agent has not started ${software.title}: the coordinator does not answer, or the server does not start. \`journalctl --unit interrex-agent\` says which`,
    `in AUTOMATIC it keeps trying; otherwise run \`rex datasource ${member} recover\` at a console`,
  ]);
}

function reload({ software, dataDirectory }: Service): void {
  const main = software.mainProcess(dataDirectory);
  if (main === null) throw new SetupError([`${software.title} is down: it reads its files at its next start`]);
  signal(main, "SIGHUP");
}

/** Waits until `isDone`, and prints what it is waiting for. Returns undefined on a timeout. */
async function awaitAloud(host: Host, what: string, ms: number, isSo: () => boolean): Promise<true | undefined> {
  let next = new Deadline(1_000);
  return until<true>({ everyMs: LOOK_EVERY_MS, deadline: new Deadline(ms) }, () => {
    if (isSo()) return true;
    if (!next.isOver) return false;
    host.write(`waiting for ${what}\n`);
    next = new Deadline(TELL_EVERY_MS);
    return false;
  });
}
