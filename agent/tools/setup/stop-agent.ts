/** Stops the agent of a state directory, its guardian and its connector. The database server keeps running. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { listFirewalls, removeFirewall } from "../../member/firewall/lease-firewall.ts";
import { FirewallRecord } from "../../member/firewall/record.ts";
import { claimTable } from "../../member/firewall/ruleset.ts";
import { isAlive, signal, readProcessTitle } from "../../os/processes.ts";
import { agentPid } from "./guards.ts";
import { until } from "../../os/wait.ts";
import { Deadline } from "../../os/deadline.ts";
import { SetupError, type Change } from "../../os/file-changes.ts";
import { listRunningConnectors } from "../../process/connector-sockets.ts";

const TIMEOUT_MS = 15_000;
const POLL_EVERY_MS = 20;

export function planStopAgent(stateDirectory: string): Change[] {
  const pid = agentPid(stateDirectory);
  if (pid === null) return [];
  const apply = async (): Promise<void> => {
    // Stopping the agent's unit may have stopped the process already.
    if (agentPid(stateDirectory) === pid) await terminate(pid, "the agent");
  };
  return [{ what: `end the agent (process ${pid}): the server continues`, details: [], apply }];
}

/** The guardian must be stopped too: with no agent, it would stop the server when the lease expires. */
export function planStopGuardian(stateDirectory: string): Change[] {
  const pid = findGuardianPid(stateDirectory);
  if (pid === null) return [];
  const apply = async (): Promise<void> => {
    // The agent may have started another guardian since.
    const currentPid = findGuardianPid(stateDirectory);
    if (currentPid !== null) await terminate(currentPid, "the guardian");
  };
  return [{ what: `end the guardian (process ${pid})`, details: [], apply }];
}

export async function planStopConnectors(stateDirectory: string): Promise<Change[]> {
  const apply = async (): Promise<void> => {
    for (const pid of await listRunningConnectors(stateDirectory)) await terminate(pid, "the connector");
  };
  const isRunning = (await listRunningConnectors(stateDirectory)).length > 0;
  return isRunning ? [{ what: "end the connector: its sessions are cut", details: [], apply }] : [];
}

function findGuardianPid(stateDirectory: string): number | null {
  try {
    const pid = Number(readFileSync(join(stateDirectory, "guardian.pid"), "utf8"));
    const isGuardian = readProcessTitle(pid).includes("guardian") && readProcessTitle(pid).includes(stateDirectory);
    return isGuardian && isAlive(pid) ? pid : null;
  } catch {
    return null;
  }
}

async function terminate(pid: number, label: string): Promise<void> {
  signal(pid, "SIGTERM");
  if (!(await until({ everyMs: POLL_EVERY_MS, deadline: new Deadline(TIMEOUT_MS) }, () => !isAlive(pid))))
    throw new SetupError([`${label} (process ${pid}) does not end: kill -9 ${pid}, then try again`]);
}

/** Removes the lease firewall, which would otherwise block the server's port when the lease expires. */
export async function planRemoveFirewall(table: string, stateDirectory: string): Promise<Change[]> {
  const firewalls = await listFirewalls();
  if (!firewalls.includes(table) && !firewalls.includes(claimTable(table))) return [];
  const apply = async (): Promise<void> => {
    const outcome = await removeFirewall(table);
    if (!outcome.ok) throw new SetupError([`nft does not remove table inet ${table}: ${outcome.detail}`]);
    new FirewallRecord(stateDirectory, table).clear();
  };
  return [{ what: `remove the kernel's rules for the server's port (table inet ${table})`, details: [], apply }];
}
