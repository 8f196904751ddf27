/** Other managers of a PostgreSQL server. Two managers of one server undo each other's decisions. */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { failing, type Requirement, type Verdict, well } from "../../requirements.ts";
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

/** `units`: systemd's directory. */
export const OTHER_MANAGER: Requirement<{ dataDirectory: string; units?: string }> = {
  code: "other-manager",
  line: "no other manager",
  must: "no Patroni or pg_auto_failover that has managed the data directory runs, or starts with the host",
  setup: "stops",
  judge: ({ dataDirectory, units }) =>
    judgeManager(({ files }) => files.some((file) => existsSync(join(dataDirectory, file))), units),
};

export const MANAGERS_LIBRARY: Requirement<{ settings: Readonly<Record<string, string>>; units?: string }> = {
  code: "other-managers-library",
  line: "no other manager's library",
  must: "no repmgr or pg_auto_failover whose library the server has loaded runs, or starts with the host",
  setup: "stops",
  judge: ({ settings: { shared_preload_libraries: loaded = "" }, units }) =>
    judgeManager(({ library }) => library !== null && loaded.includes(library), units),
};

/** Whether a service is a manager's. The servers that it has started stay in its control group when it ends. */
export function isManagersUnit(unit: string): boolean {
  return MANAGERS.some(({ service }) => unit.startsWith(service));
}

/** A manager that has ended, and does not start with the host, leaves its files and its library behind. */
function judgeManager(hasManaged: (manager: Manager) => boolean, units = "/etc/systemd/system"): Verdict {
  const manager = MANAGERS.find(hasManaged);
  if (manager === undefined) return well("no trace of one");
  const { title, program, service, remedy } = manager;
  const running = processOf(program);
  const starting = unitThatStarts(service, units);
  const state = running !== null ? "runs" : starting !== null ? "starts with this host" : null;
  if (state === null) return well(`${title} has managed this server, and does not run any more`);
  const unit = starting ?? (running === null ? null : unitOf(running)) ?? service;
  return failing(`${title} manages this server, and ${state}`, remedy.replace("UNIT", unit));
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
