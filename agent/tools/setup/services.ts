/** Plans the systemd units that start the agent at boot, and stop the server when the host shuts down. */
import { statSync } from "node:fs";
import { join } from "node:path";
import { backupTimerChanges } from "./backup-timer.ts";
import { agentPid, runsOldCode, SAME_MOMENT_MS, startedMs } from "./guards.ts";
import { systemctl, queryUnitState } from "./changes.ts";
import type { ConfigValues } from "./config-text.ts";
import { agentFile, tokenFile, type Host } from "./host.ts";
import { keepLease, leaseLeftMs } from "./keep-lease.ts";
import type { FoundServer } from "./server.ts";
import { signal, readSystemdUnit } from "../../os/processes.ts";
import { socketAddresses, socketChanges } from "./socket-unit.ts";
import * as units from "./units.ts";
import { until } from "../../os/wait.ts";
import { Deadline } from "../../os/deadline.ts";
import { hasLoaded, IN_EFFECT_TIMEOUT_MS, isInEffect } from "../../member/state/loaded.ts";
import { routerAccount } from "./router-account.ts";
import { SetupError, writeFile, type Change } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";
import { listRunningConnectors } from "../../process/connector-sockets.ts";

export interface ChangesAndTasks {
  changes: Change[];
  tasks: Task[];
}

export async function planServices(
  host: Host,
  { values, found, isChanged }: { values: ConfigValues; found: FoundServer | null; isChanged: boolean },
): Promise<ChangesAndTasks> {
  if (host.container) return { changes: await restartInContainer(host, values, isChanged), tasks: [] };
  const account = await routerAccount(host, values);
  const watchesOnly = values.tables["server"]?.["watch_only"] === true;
  const facts = { ...unitFacts(values, found), confinement: account.lines, watchesOnly };
  const addresses = socketAddresses(values);
  const texts = [
    { name: units.AGENT_UNIT, content: units.agentUnit(host, facts, addresses.length > 0) },
    ...(found && !watchesOnly ? [{ name: units.SHUTDOWN_UNIT, content: units.shutdownUnit(host, facts) }] : []),
  ];
  const files = texts.flatMap(({ name, content }) => unitFile(host, name, content));
  const socket = await socketChanges(host, addresses);
  const endsConnector = addresses.length > 0 && socket.length > 0;
  files.push(...socket);
  const hasBackups = values.tables["server"]?.["backup_tool"] !== undefined;
  files.push(...backupTimerChanges(host, hasBackups ? facts.stateDirectory : null));
  const isOutdated = isChanged || (host.hasSystemd && files.length > 0) || isAgentStale(host, facts.stateDirectory);
  await assertNoForeignAgent(host, facts.stateDirectory);
  const agent = {
    stateDirectory: facts.stateDirectory,
    isChanged: isOutdated,
    endsConnector,
    effect: await effectOfRestart(values, endsConnector),
  };
  if (!host.hasSystemd) return { changes: files, tasks: manualStartTasks(host, agent) };
  return {
    changes: [...account.changes, ...files, ...(await planEnableUnits(host, texts, agent))],
    tasks: account.tasks,
  };
}

interface AgentRestart {
  stateDirectory: string;
  isChanged: boolean;
  /**
   * Whether the connector must be stopped too. That is so if the socket unit is new or changed, because systemd cannot
   * bind a port on which the connector listens.
   */
  endsConnector: boolean;
  /** Describes how the agent's restart affects clients. */
  effect: string;
}

async function effectOfRestart({ top, tables }: ConfigValues, endsConnector = false): Promise<string> {
  const isRunning = (await listRunningConnectors(String(top["state_directory"]))).length > 0;
  const isCut = tables["connector"] === undefined ? isRunning : endsConnector || !isRunning;
  const sessions = `sessions through this host's connector ${isCut ? "are cut" : "continue"}`;
  if (tables["server"] === undefined) return sessions;
  return isCut ? `the server continues, but ${sessions}` : "the server and its sessions continue";
}

const MAINTENANCE = "rex set policy maintenance";
const POLL_EVERY_MS = 50;

/** Whether the agent was started before its files or libraries were changed, by an operator, an upgrade or an interrupted setup. */
function isAgentStale(host: Host, stateDirectory: string): boolean {
  const pid = agentPid(stateDirectory);
  if (pid === null) return false;
  const isLoaded = hasLoaded(stateDirectory, pid, agentFile(host));
  if (isLoaded === false || runsOldCode(host, pid)) return true;
  const files = [join(host.units, units.AGENT_UNIT), ...(isLoaded ? [] : [agentFile(host), tokenFile(host)])];
  const changedMs = Math.max(...files.map((path) => statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0));
  return changedMs > startedMs(pid) + SAME_MOMENT_MS;
}

/**
 * Throws if an agent already runs outside Interrex's unit. The unit would start a second agent, which would wait for
 * the first to exit.
 */
async function assertNoForeignAgent(host: Host, stateDirectory: string): Promise<void> {
  const pid = host.hasSystemd ? agentPid(stateDirectory) : null;
  if (pid === null || (await queryUnitState(host, "is-active", units.AGENT_UNIT)) === "active") return;
  const unit = readSystemdUnit(pid);
  if (unit === units.AGENT_UNIT) return;
  if (unit === null)
    throw new SetupError([`an agent was started by hand: end it first (kill ${pid}), the server continues`]);
  throw new SetupError([
    `${unit} already runs an agent on this host, and must be disabled first. The server may stop with that unit, so:`,
    `1. run \`systemctl show -p KillMode ${unit}\`. Unless it prints KillMode=process, run \`systemctl edit ${unit}\` and add the lines [Service] and KillMode=process`,
    `2. run \`systemctl disable --now ${unit}\`, then this command again`,
  ]);
}

/** This only stops the agent. The container's entry point starts the next one. */
async function restartInContainer(host: Host, values: ConfigValues, isChanged: boolean): Promise<Change[]> {
  const stateDirectory = String(values.top["state_directory"]);
  const pid = agentPid(stateDirectory);
  if (pid === null || !(isChanged || isAgentStale(host, stateDirectory))) return [];
  const apply = async (): Promise<void> => {
    await keepLease(host, stateDirectory);
    signal(pid, "SIGTERM");
    const pollOptions = { everyMs: POLL_EVERY_MS, deadline: new Deadline(host.startTimeoutMs) };
    if (!(await until(pollOptions, () => ![null, pid].includes(agentPid(stateDirectory)))))
      throw new SetupError(["the agent does not come up: the container's log says why"]);
    await waitUntilConfigInEffect(host, stateDirectory);
  };
  return [{ what: `restart the agent: ${await effectOfRestart(values)}`, details: [], apply }];
}

/** Without systemd, the operator's own service manager must start the agent. */
function manualStartTasks(host: Host, { stateDirectory, isChanged, effect }: AgentRestart): Task[] {
  const pid = agentPid(stateDirectory);
  if (pid === null) {
    const why = "No systemd runs here. Have this started with the host, and started again whenever it ends";
    return [{ why, lines: [`${host.node} ${host.rex} agent --config ${agentFile(host)}`] }];
  }
  if (!isChanged) return [];
  const why = `Restart the agent (process ${pid}), so that it uses the changed file: ${effect}`;
  if (leaseLeftMs(stateDirectory) === null) return [{ why, lines: [] }];
  return [{ why: `${why}. So that the primary's lease cannot expire meanwhile, first run`, lines: [MAINTENANCE] }];
}

/**
 * Plans to enable and start the units, and to restart the agent if its files have changed. The agent's unit is enabled
 * first and then started. Both happen before the job of starting the server passes to the agent.
 */
async function planEnableUnits(
  host: Host,
  texts: { name: string }[],
  { stateDirectory, isChanged, endsConnector, effect }: AgentRestart,
): Promise<Change[]> {
  const changes: Change[] = [];
  for (const { name } of texts) {
    const isEnabled = (await queryUnitState(host, "is-enabled", name)) === "enabled";
    const isActive = (await queryUnitState(host, "is-active", name)) === "active";
    const mustRestart = isActive && isChanged && name === units.AGENT_UNIT;
    if (isEnabled && isActive && !mustRestart) continue;
    changes.push({
      what: mustRestart ? `restart ${name}: ${effect}` : `enable and start ${name}`,
      details: [],
      apply: async () => {
        await systemctl(host, "daemon-reload");
        await systemctl(host, "enable", name);
        if (mustRestart) await keepLease(host, stateDirectory);
        if (mustRestart && endsConnector) await systemctl(host, "stop", name);
        await systemctl(host, mustRestart ? "restart" : "start", name);
        if (name === units.AGENT_UNIT) await waitUntilAgentRuns(host, stateDirectory);
      },
    });
  }
  return changes;
}

/**
 * Waits until the agent runs, because systemd reports a service as started before the agent has read its configuration.
 */
async function waitUntilAgentRuns(host: Host, stateDirectory: string): Promise<void> {
  const pollOptions = { everyMs: POLL_EVERY_MS, deadline: new Deadline(host.startTimeoutMs) };
  if (host.startTimeoutMs > 0 && !(await until(pollOptions, () => agentPid(stateDirectory) !== null))) {
    throw new SetupError([`the agent does not come up: journalctl --unit ${units.AGENT_UNIT} says why`]);
  }
  await waitUntilConfigInEffect(host, stateDirectory);
}

/**
 * Waits until the agent has recorded in its state directory that its new configuration is in effect. Until then the old
 * connector serves new clients. A timeout is not an error, because the disk may be too full for the agent to write that
 * record.
 */
async function waitUntilConfigInEffect({ startTimeoutMs }: Host, stateDirectory: string): Promise<void> {
  const deadline = new Deadline(Math.min(startTimeoutMs, IN_EFFECT_TIMEOUT_MS));
  await until({ everyMs: POLL_EVERY_MS, deadline }, () => isInEffect(stateDirectory, agentPid(stateDirectory)));
}

export function unitFile(host: Host, name: string, content: string): Change[] {
  const path = join(host.units, name);
  return writeFile({ path, content, mode: 0o644 }, `write ${path}`);
}

export function unitFacts({ top }: ConfigValues, found: FoundServer | null): units.UnitFacts {
  return {
    dataservice: String(top["dataservice"]),
    host: String(top["host"]),
    stateDirectory: String(top["state_directory"]),
    dataDirectory: found?.server.dataDirectory ?? null,
  };
}
