/** Other managers of a PostgreSQL server. Two managers of one server undo each other's decisions. */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import type { EngineCheck } from "../../engine.ts";
import { failing, well } from "../../check-result.ts";
import { titleOf, unitOf } from "../../../os/processes.ts";

interface Manager {
  title: string;
  program: string;
  /** How the names of its services begin. */
  service: string;
  /** What it leaves in the data directory. */
  files: readonly string[];
  /** Its library in `shared_preload_libraries`; null without one. */
  library: string | null;
  /** How it is ended for good. `UNIT` stands for its service. */
  remedy: string;
}

const MANAGERS: readonly Manager[] = [
  {
    title: "Patroni",
    program: "patroni",
    service: "patroni",
    files: ["patroni.dynamic.json", "postgresql.base.conf"],
    library: null,
    remedy:
      "`patronictl pause --wait`, then `systemctl disable --now UNIT` on every host: so the servers continue. Leave postgresql.base.conf where it is, because postgresql.conf includes it",
  },
  {
    title: "pg_auto_failover",
    program: "pg_autoctl",
    service: "pgautofailover",
    files: ["postgresql-auto-failover.conf"],
    library: "pgautofailover",
    remedy:
      "`systemctl disable --now UNIT` on every host, on the primary's last. The servers stop with it: start them again. Leave postgresql-auto-failover.conf where it is, because postgresql.conf includes it",
  },
  {
    title: "repmgr",
    program: "repmgrd",
    service: "repmgr",
    files: [],
    library: "repmgr",
    remedy: "`systemctl disable --now UNIT` on every host: the servers continue",
  },
];

const NAME = "no other manager";
const UNITS = "/etc/systemd/system";

/** By what a manager leaves in the data directory. `units` is systemd's directory. */
export function checkManagers(dataDirectory: string, units = UNITS): EngineCheck {
  return judge(({ files }) => files.some((file) => existsSync(join(dataDirectory, file))), units);
}

/** By the libraries that a running server has loaded. */
export function checkManagersLibrary(libraries: string, units = UNITS): EngineCheck {
  const check = judge(({ library }) => library !== null && libraries.includes(library), units);
  return { ...check, name: `${NAME}'s library` };
}

/** Whether a check says that another manager would interfere. */
export function findsManager({ name, ok }: EngineCheck): boolean {
  return !ok && name.startsWith(NAME);
}

/** Whether a service is a manager's. The servers that it has started stay in its control group when it ends. */
export function isManagersUnit(unit: string): boolean {
  return MANAGERS.some(({ service }) => unit.startsWith(service));
}

/** A manager that has ended, and does not start with the host, leaves its files and its library behind. */
function judge(hasManaged: (manager: Manager) => boolean, units: string): EngineCheck {
  const manager = MANAGERS.find(hasManaged);
  if (manager === undefined) return well(NAME, "no trace of one");
  const { title, program, service, remedy } = manager;
  const running = processOf(program);
  const starting = unitThatStarts(service, units);
  const state = running !== null ? "runs" : starting !== null ? "starts with this host" : null;
  if (state === null) return well(NAME, `${title} has managed this server, and does not run any more`);
  const unit = starting ?? (running === null ? null : unitOf(running)) ?? service;
  return failing(NAME, `${title} manages this server, and ${state}`, remedy.replace("UNIT", unit));
}

/** A program in Python has its interpreter before it. */
function processOf(program: string): number | null {
  const title = new RegExp(`^(?:\\S*python\\S* (?:-\\S+ )*)?(?:\\S*/)?${program}(?:\\.py)?(?: |$)`);
  const pids = readdirSync("/proc").map(Number).filter(Number.isInteger);
  return pids.find((pid) => title.test(titleSeen(pid))) ?? null;
}

/** Empty also for a process that this account may not examine. */
function titleSeen(pid: number): string {
  try {
    return titleOf(pid);
  } catch {
    return "";
  }
}

/** The manager's service that starts with the host; null without one. Services that are enabled are links here. */
function unitThatStarts(service: string, directory: string): string | null {
  const enabled = namesIn(directory).filter((name) => name.endsWith(".wants"));
  const units = enabled.flatMap((name) => namesIn(join(directory, name)));
  return units.find((unit) => unit.startsWith(service)) ?? null;
}

function namesIn(directory: string): string[] {
  return existsSync(directory) ? readdirSync(directory) : [];
}
