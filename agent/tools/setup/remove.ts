/**
 * `rex agent remove`: removes the agent. The server keeps running, and is controlled by its package and its
 * administrators again.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { MemberDurable } from "#shared/core/member/state.ts";
import { firewallTable } from "../../member/firewall/ruleset.ts";
import { beforeFile, networksFile, originalStarter, readOriginalState, socketNoteFile } from "./before.ts";
import { systemctl, queryUnitState, type Plan } from "./changes.ts";
import { getConfiguredEngine, readConfigured } from "./config-files.ts";
import type { ConfigValues } from "./config-text.ts";
import { backupTimerChanges } from "./backup-timer.ts";
import { planStopAgent, planStopGuardian, planRemoveFirewall, planStopConnectors } from "./stop-agent.ts";
import { formerManagerFile, formerManagerTasks } from "./former-manager.ts";
import { isWatching } from "./watch.ts";
import { readState } from "./guards.ts";
import { agentFile, caFile, passwordsFile, proxyFile, rcloneFile, tokenFile, type Host } from "./host.ts";
import { deleteKeys, deleteState, listKeptFiles, checkSafeToPurge, removeIfEmpty } from "./purge.ts";
import type { FoundServer, RemovalContext } from "./server.ts";
import { findServers, serverAt, getSoftware } from "./software.ts";
import { socketChanges } from "./socket-unit.ts";
import { planStartByPackage } from "./starter.ts";
import { readSystemdUnit } from "../../os/processes.ts";
import { deleteFile, SetupError, readIfExistsForSetup, type Change } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";
import * as units from "./units.ts";

/**
 * Inspects the host and plans the removal. Changes nothing. Throws a SetupError if another member would take over from
 * this server. Spec: FOUND-9
 */
export async function planRemoval(host: Host, { isPurged = false, isForced = false }): Promise<Plan> {
  const configured = readConfigured(host);
  if (configured === null)
    return { found: [`No agent is set up on this host: there is no ${agentFile(host)}.`], changes: [], tasks: [] };
  const stateDirectory = String(configured.top["state_directory"]);
  const state = readState(configured);
  // An agent that has only watched has not changed the server, so there is nothing to restore.
  const found = isWatching(configured) ? null : await findConfiguredServer(host, configured);
  assertNotActivePrimary(configured, state, found);
  const isPrimary = found?.facts.role === "primary";
  const isLast = isPurged && found !== null && (await checkSafeToPurge(host, state, { isPrimary, isForced }));
  const member = String(configured.top["host"]);
  const leaving = { member, before: readOriginalState(host), isBootstrapped: state?.founded === true, isLast };
  const changes = [
    ...(await stopUnits(host, [units.TAKEOVER_PATH, units.TAKEOVER_UNIT])),
    // After this change the package starts the server again, so the server comes back even if the host reboots during
    // the remaining changes.
    ...(found ? await planStartByPackage(host, found.server.starter, leaving.before?.wasEnabled ?? true) : []),
    ...backupTimerChanges(host, null),
    ...(await socketChanges(host, [])),
    ...(await stopUnits(host, [units.SHUTDOWN_UNIT, units.AGENT_UNIT])),
    ...planStopAgent(stateDirectory),
    ...planStopGuardian(stateDirectory),
    ...(await planStopConnectors(stateDirectory)),
    ...(found ? await planRemoveFirewall(getFirewallTable(configured, found), stateDirectory) : []),
    ...(found ? await getSoftware(found.server).restore(host, found, leaving) : []),
    ...unitFiles(host),
    ...(isPurged ? [...deleteState(stateDirectory), ...deleteFile(passwordsFile(host))] : deleteKeys(stateDirectory)),
    ...(isPurged ? deleteFile(rcloneFile(host)) : []),
    ...[
      tokenFile(host),
      caFile(host),
      proxyFile(host),
      beforeFile(host),
      networksFile(host),
      socketNoteFile(host),
      formerManagerFile(host),
      agentFile(host),
    ].flatMap(deleteFile),
  ];
  const former = formerManagerTasks(host);
  const tasks = [
    ...former,
    ...tasksAfter(state, found, { ...leaving, hasManager: former.length > 0 }),
    ...stateTasks(stateDirectory, isPurged),
  ];
  const finish = async (): Promise<void> => (isPurged ? removeIfEmpty(host.configuration) : undefined);
  return { found: describeRemoval(configured, found), changes, tasks, finish };
}

async function findConfiguredServer(host: Host, configured: ConfigValues): Promise<FoundServer | null> {
  const dataDirectory = configured.tables["server"]?.["data_directory"];
  if (dataDirectory === undefined) return null;
  const at = { directory: String(dataDirectory), engine: getConfiguredEngine(configured) };
  const server = serverAt(host, await findServers(host), at);
  if (server === null) return null;
  const starter = originalStarter(host, server.starter);
  return { server: { ...server, starter }, facts: await getSoftware(server).facts(host, server) };
}

/**
 * Throws if this server is the primary, unless the policy is MAINTENANCE. Once its agent is gone, another member would
 * take over within seconds, and the guardian would kill this server.
 */
function assertNotActivePrimary({ top }: ConfigValues, state: MemberDurable | null, found: FoundServer | null): void {
  if (!state?.founded || found?.facts.role !== "primary" || state.policy === "maintenance") return;
  throw new SetupError([
    `${top["host"]} is the primary of ${top["dataservice"]}: without its agent another member would take over, and this server would be ended`,
    "  rex switch                    moves the primary to another host first",
    "  rex set policy maintenance    leaves it here: no member takes over",
  ]);
}

function getFirewallTable({ top }: ConfigValues, { facts }: FoundServer): string {
  return firewallTable({ dataservice: String(top["dataservice"]), host: String(top["host"]), port: facts.port });
}

const OWN_UNITS = [units.TAKEOVER_PATH, units.TAKEOVER_UNIT, units.SHUTDOWN_UNIT, units.AGENT_UNIT];

async function stopUnits(host: Host, names: string[]): Promise<Change[]> {
  if (!host.hasSystemd) return [];
  const changes: Change[] = [];
  for (const unit of names) {
    if (readIfExistsForSetup(join(host.units, unit)) === null) continue;
    // The shutdown unit is only disabled, because stopping it would stop the server.
    const mayStop = unit !== units.SHUTDOWN_UNIT;
    const isActive = mayStop && (await queryUnitState(host, "is-active", unit)) === "active";
    if (!isActive && (await queryUnitState(host, "is-enabled", unit)) !== "enabled") continue;
    const args = mayStop ? ["disable", "--now", unit] : ["disable", unit];
    changes.push({
      what: `${mayStop ? "stop and disable" : "disable"} ${unit}`,
      details: [],
      apply: async () => void (await systemctl(host, ...args)),
    });
  }
  return changes;
}

function unitFiles(host: Host): Change[] {
  const changes = OWN_UNITS.flatMap((unit) => deleteFile(join(host.units, unit)));
  if (changes.length === 0 || !host.hasSystemd) return changes;
  const apply = async (): Promise<void> => void (await systemctl(host, "daemon-reload"));
  return [...changes, { what: "reload systemd's units", details: [], apply }];
}

function describeRemoval({ top, tables }: ConfigValues, found: FoundServer | null): string[] {
  const identity = `This host is ${top["host"]} of ${top["dataservice"]}.`;
  const effects = [
    ...(tables["connector"]
      ? ["Its connector ends, with all sessions: point its applications at the primary first."]
      : []),
    ...(tables["server"]?.["backup_tool"] ? ["It makes no more backups. Those that exist stay."] : []),
  ];
  if (isWatching({ top, tables }))
    return [identity, "Its agent has only watched: the server is not touched.", ...effects];
  if (found === null) return [identity, ...effects];
  const { server, facts } = found;
  const state =
    facts.role === "down"
      ? "is down, and stays so"
      : `is a ${facts.role}. It keeps running, and its sessions are not affected`;
  return [identity, `Its ${getSoftware(server).title} ${server.name} ${state}.`, ...effects];
}

function tasksAfter(
  state: MemberDurable | null,
  found: FoundServer | null,
  leaving: RemovalContext & { hasManager: boolean },
): Task[] {
  const software = found && getSoftware(found.server);
  const all = (found && software?.tasksAfter(found, leaving.isBootstrapped, leaving.isLast)) ?? [];
  // Leave out the advice on running the server unmanaged if its former manager, such as Patroni, is to take it back.
  const tasks = all.filter(({ isAdvice }) => !(leaving.hasManager && isAdvice === true));
  if (
    found &&
    !leaving.hasManager &&
    found.server.mainProcess !== null &&
    readSystemdUnit(found.server.mainProcess) === units.AGENT_UNIT
  ) {
    const { starter, mainProcess } = found.server;
    const why =
      "The server still runs as the agent started it. To put it back under its own service, restart it when that suits you";
    const lines =
      starter.kind === "debian"
        ? [`pg_ctlcluster ${starter.version} ${starter.cluster} stop`, `systemctl start ${starter.unit}`]
        : [
            `kill -${software?.stopSignal} ${mainProcess}`,
            ...(starter.kind === "unit" ? [`systemctl start ${starter.unit}`] : []),
          ];
    tasks.push({ why, lines });
  }
  if (state?.founded && found?.facts.role === "replica" && found.facts.upstream === null)
    tasks.push({
      why: "The server is read-only, and follows no primary: make it a replica by hand, or stop it",
      lines: [],
    });
  if (state?.founded && found && !leaving.isLast) tasks.push(membershipTask(state, found.facts.role === "primary"));
  return tasks;
}

function stateTasks(stateDirectory: string, isPurged: boolean): Task[] {
  const kept = isPurged ? listKeptFiles(stateDirectory) : ["the agent's state, its logs, and what rebuilds have saved"];
  if (!existsSync(stateDirectory) || kept.length === 0) return [];
  const why = `${stateDirectory} stays: ${kept.join(", ")}. When nobody needs them`;
  return [{ why, lines: [`rm -r ${stateDirectory}`] }];
}

function membershipTask({ dataservice, host }: MemberDurable, isPrimary: boolean): Task {
  const why = `${dataservice} still counts ${host} among its members`;
  if (!isPrimary) return { why: `If ${why}, and it is not to come back`, lines: [`rex member remove ${host}`] };
  return {
    why: `${why}: keep the policy MAINTENANCE, and do not run \`failover --force\`, while this server accepts writes. Otherwise there would be two primaries`,
    lines: [],
  };
}
