/**
 * Stops the failover manager, such as Patroni, from which a host is taken over, and records how to bring it back.
 * Spec: FOUND-14
 */
import { existsSync, mkdirSync, statSync, chownSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import {
  findManager,
  isManagerUnit,
  isPaused,
  PATRONI,
  formatManagerRemedy,
  type ManagerPresence,
} from "../../os/managers.ts";
import { readSystemdUnit } from "../../os/processes.ts";
import { systemctl } from "./changes.ts";
import type { Host } from "./host.ts";
import type { LocalServer } from "./server.ts";
import { getSoftware } from "./software.ts";
import { putFile, SetupError, readIfExistsForSetup, type Change } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";

export const formerManagerFile = (host: Host): string => join(host.configuration, "former-manager.json");

const zFormer = z.object({ units: z.array(z.string()) });

/**
 * Plans to stop a paused Patroni, the only manager whose server keeps running without it. For any other manager, throws
 * a SetupError that says how to stop it.
 */
export function planStopManager(host: Host, server: LocalServer): Change[] {
  const find = (): ManagerPresence | null =>
    server.engine === "postgres" ? findManager({ dataDirectory: server.dataDirectory, units: host.units }) : null;
  const units = findUnitsToStop(host, server, find());
  if (units.length === 0) return [];
  const apply = async (): Promise<void> => {
    // Check again, because Patroni may have been resumed since the plan was made. This throws if so.
    findUnitsToStop(host, server, find());
    putFile({ path: formerManagerFile(host), content: `${JSON.stringify({ units })}\n`, mode: 0o600 });
    const restore = await keepRuntimeDirectories(host, units);
    await systemctl(host, "disable", "--now", ...units);
    restore();
    const remaining = find();
    if (remaining !== null)
      throw new SetupError([`${remaining.manager.title} is still there: ${formatManagerRemedy(remaining)}`]);
    if (getSoftware(server).mainProcess(server.dataDirectory) !== server.mainProcess)
      throw new SetupError([`the server has ended with Patroni: run \`systemctl enable --now ${units.join(" ")}\``]);
  };
  return [{ what: `stop and disable ${units.join(" and ")}: the server continues`, details: [], apply }];
}

function findUnitsToStop(host: Host, server: LocalServer, found: ManagerPresence | null): string[] {
  if (found === null) return [];
  const { manager, processes, enabled } = found;
  const refuse = (state: string, remedy: string): never => {
    throw new SetupError([`${manager.title} manages this server, and ${state}. Nothing was changed.`, remedy]);
  };
  if (manager !== PATRONI || !host.hasSystemd) {
    const paused = "Run `patronictl pause --wait`, and end Patroni on this host so that it does not start again.";
    refuse(
      processes.length > 0 ? "runs" : "starts with this host",
      manager === PATRONI ? paused : formatManagerRemedy(found),
    );
  }
  if (!isPaused(found, server.dataDirectory))
    refuse(
      "is not paused",
      "Run `patronictl pause --wait`, then this command again. There is no failover until `rex adopt`.",
    );
  const serverUnit = server.mainProcess === null ? null : readSystemdUnit(server.mainProcess);
  // Stop only units that certainly belong to this server. The Patroni of another server may not be paused, and would
  // take that server down with it.
  const running = processes.map(({ pid, unit, isNamed }) =>
    unit !== null && isManagerUnit(unit) && (isNamed || unit === serverUnit)
      ? unit
      : refuse(
          `process ${pid} may belong to it`,
          "End it so that it does not start again, then run this command again.",
        ),
  );
  return [...new Set([...running, ...enabled])];
}

/**
 * Notes the runtime directories of `units`, and returns a function that recreates them. systemd deletes them when a
 * unit stops, but PostgreSQL 13 and 14 keep their statistics there. Throws if stopping the units would kill the server.
 */
async function keepRuntimeDirectories(host: Host, units: string[]): Promise<() => void> {
  const settings = await systemctl(host, "show", "--property=KillMode,RuntimeDirectory", ...units);
  if (/^KillMode=(?!process|none)/m.test(settings)) {
    throw new SetupError([
      `systemd would end the server with ${units.join(" and ")}: run \`systemctl edit ${units.join(" ")}\`, and add the lines [Service] and KillMode=process`,
    ]);
  }
  const names = [...settings.matchAll(/^RuntimeDirectory=(.+)/gm)].flatMap(([, list = ""]) => list.split(" "));
  const kept = names.map((name) => join("/run", name)).filter((path) => existsSync(path));
  const before = kept.map((path) => ({ path, stats: statSync(path) }));
  return () => {
    for (const { path, stats } of before) {
      mkdirSync(path, { recursive: true, mode: stats.mode & 0o7777 });
      chownSync(path, stats.uid, stats.gid);
    }
  };
}

/** Tells the operator how to bring the former manager back after a removal. Empty if setup has not stopped one. */
export function formerManagerTasks(host: Host): Task[] {
  let units: string[];
  try {
    ({ units } = zFormer.parse(JSON.parse(readIfExistsForSetup(formerManagerFile(host)) ?? "")));
  } catch {
    return [];
  }
  const why =
    "To go back to Patroni, first remove the agents of all members. Then start it on the primary, wait until it is the leader, and start it on the replicas";
  return [{ why, lines: [`systemctl enable --now ${units.join(" ")}`] }];
}
