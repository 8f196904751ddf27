/** Decides when the agent takes over starting the server from its package, and installs the units that trigger this. */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { systemctl, queryUnitState } from "./changes.ts";
import type { ConfigValues } from "./config-text.ts";
import { readState } from "./guards.ts";
import type { Host } from "./host.ts";
import { unitFacts, unitFile, type ChangesAndTasks } from "./services.ts";
import type { FoundServer } from "./server.ts";
import { getSoftware } from "./software.ts";
import { planStartByAgent } from "./starter.ts";
import { isEmptyDirectory } from "./unit-files.ts";
import { readIfExistsForSetup, type Change } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";
import type { Starter } from "./before.ts";
import * as units from "./units.ts";

/**
 * Plans to pass the job of starting the server from its package to the agent. No agent starts a server before the
 * dataservice is bootstrapped, so until then this only installs a systemd path unit. That unit runs setup again after
 * the bootstrap, which completes the handover. Spec: FOUND-9
 */
export async function planStartHandover(
  host: Host,
  { found, values, isBootstrapped }: { found: FoundServer | null; values: ConfigValues; isBootstrapped: boolean },
): Promise<ChangesAndTasks> {
  if (found === null || host.container) return { changes: [], tasks: [] };
  const { starter } = found.server;
  const [path, unit] = [units.TAKEOVER_PATH, units.TAKEOVER_UNIT];
  const handover = [...getSoftware(found.server).startReadOnly(host, found), ...(await planStartByAgent(host, found))];
  if (isBootstrapped || handover.length === 0) {
    const isWaiting = readIfExistsForSetup(join(host.units, path)) !== null;
    const removePathUnit: Change = {
      what: `take ${path} away: its work is done`,
      details: [],
      apply: async () => {
        // Ignore an error if the path unit is gone. The setup that this unit triggers may have removed it already.
        const unlessGone = (error: unknown): void => {
          if (readIfExistsForSetup(join(host.units, path)) !== null) throw error;
        };
        if (host.hasSystemd) await systemctl(host, "disable", "--now", path).catch(unlessGone);
        for (const name of [path, unit]) rmSync(join(host.units, name), { force: true });
        if (host.hasSystemd) await systemctl(host, "daemon-reload");
      },
    };
    return { changes: [...(isBootstrapped ? handover : []), ...(isWaiting ? [removePathUnit] : [])], tasks: [] };
  }
  const dataservice = String(values.top["dataservice"]);
  // Do not ask the operator to start a server whose data directory is still empty. It is started once it has data.
  const isDown = found.server.mainProcess === null && !isEmptyDirectory(host, found.server.dataDirectory);
  const tasks = isDown ? [startServerTask(starter, dataservice)] : [];
  if (!host.hasSystemd) {
    const why = `Until ${dataservice} is bootstrapped the server is started as before. When \`rex ls\` shows its members, leave the start to the agent`;
    return { changes: [], tasks: [...tasks, { why, lines: ["rex agent setup --apply"] }] };
  }
  const files = [
    ...unitFile(host, unit, units.takeoverUnit(host)),
    ...unitFile(host, path, units.takeoverPath(unitFacts(values, found))),
  ];
  const isActive = (await queryUnitState(host, "is-active", path)) === "active";
  const enablePathUnit: Change = {
    what: `enable ${path}: once ${dataservice} controls this server, only the agent starts it`,
    details: [],
    apply: async () => {
      await systemctl(host, "daemon-reload");
      await systemctl(host, "enable", "--now", path);
    },
  };
  return { changes: [...files, ...(isActive && files.length === 0 ? [] : [enablePathUnit])], tasks };
}

/**
 * Triggers the handover if the bootstrap happened while setup was running. The path unit that normally triggers it
 * misses a bootstrap that happens before the unit is enabled, or while its service is running. `wasBootstrapped` is the
 * state when setup made its plan.
 */
export async function takeOverAfterBootstrap(
  host: Host,
  values: ConfigValues,
  wasBootstrapped: boolean,
): Promise<void> {
  if (wasBootstrapped || !host.hasSystemd || readIfExistsForSetup(join(host.units, units.TAKEOVER_UNIT)) === null)
    return;
  // This process may itself be running in that unit. The restart then ends it, and runs setup again.
  if (readState(values)?.founded === true) await systemctl(host, "restart", "--no-block", units.TAKEOVER_UNIT);
}

function startServerTask(starter: Starter, dataservice: string): Task {
  const why = `The server must run for ${dataservice} to be bootstrapped, and no agent starts it before`;
  const line = starter.kind === "debian" ? `pg_ctlcluster ${starter.version} ${starter.cluster} start` : null;
  return { why, lines: line !== null ? [line] : starter.kind === "unit" ? [`systemctl start ${starter.unit}`] : [] };
}
