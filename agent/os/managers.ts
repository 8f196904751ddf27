/**
 * Finds other failover managers, such as Patroni, that control a server on this host. Two managers of one server undo
 * each other's decisions.
 */
import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { isAbsolute, join } from "node:path";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { listIfExists, listIfReadable } from "./files.ts";
import { listPids, readProcessTitle, readSystemdUnit } from "./processes.ts";

export interface Manager {
  title: string;
  program: string;
  /** The prefix of its systemd units' names. */
  service: string;
  /** The files that it leaves in the data directory. */
  files: readonly string[];
  /** Its library in `shared_preload_libraries`, or null if it has none. */
  library: string | null;
  /** How to stop it permanently. `UNIT` stands for its systemd unit. */
  remedy: string;
  /** The remedy if it was started without a unit. `PID` stands for its process id. */
  remedyByHand?: string;
}

/** Patroni's local copy of the configuration in its distributed store. It rewrites the file on every change. */
const PATRONI_DYNAMIC_FILE = "patroni.dynamic.json";

export const PATRONI: Manager = {
  title: "Patroni",
  program: "patroni",
  service: "patroni",
  files: [PATRONI_DYNAMIC_FILE, "postgresql.base.conf"],
  library: null,
  remedy:
    "`patronictl pause --wait`, then `systemctl disable --now UNIT` on every host: so the servers continue. Leave postgresql.base.conf where it is, because postgresql.conf includes it",
};

/** The PostgreSQL managers, which run on the same host as the server that they manage. */
export const MANAGERS: readonly Manager[] = [
  PATRONI,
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
    remedyByHand: "`kill PID`, and end it on the other hosts too: the servers continue. Remove whatever starts it",
  },
];

export interface ManagerPresence {
  manager: Manager;
  /**
   * `isNamed`: the process's configuration names this data directory. `unit` is null if no service runs the process.
   */
  processes: { pid: number; unit: string | null; isNamed: boolean }[];
  /** Its services that start at boot. */
  enabled: string[];
}

const UNIT_DIRECTORY = "/etc/systemd/system";

export interface ManagerSearchPaths {
  dataDirectory: string;
  /** The directory of systemd's units. */
  units?: string | undefined;
}

/** Whether a unit belongs to a manager. Servers that the manager started stay in its control group after it exits. */
export function isManagerUnit(unit: string): boolean {
  return MANAGERS.some(({ service }) => unit.startsWith(service));
}

export function hasLeftFiles({ files }: Manager, dataDirectory: string): boolean {
  return files.some((file) => existsSync(join(dataDirectory, file)));
}

/** Ignores instances whose configuration names another data directory. */
export function findPresence(
  manager: Manager,
  paths: ManagerSearchPaths,
  running = listCandidateProcesses(),
): ManagerPresence {
  const processes = filterByProgram(manager.program, running).flatMap(({ pid, title }) => {
    const isNamed = namesDirectory(title.split(" ").slice(1), paths.dataDirectory);
    return isNamed === false ? [] : [{ pid, unit: readSystemdUnit(pid), isNamed: isNamed === true }];
  });
  return {
    manager,
    processes,
    enabled: [...findEnabledUnits(manager, paths), ...findEnabledInitScripts(manager, paths)],
  };
}

/** Returns the PostgreSQL server's manager that is running or starts at boot, or null if there is none. */
export function findManager(paths: ManagerSearchPaths, running = listCandidateProcesses()): ManagerPresence | null {
  const managesServer = ({ manager, processes, enabled }: ManagerPresence): boolean =>
    processes.some(({ isNamed }) => isNamed) ||
    (processes.length + enabled.length > 0 &&
      (manager.files.length === 0 || hasLeftFiles(manager, paths.dataDirectory)));
  return MANAGERS.map((manager) => findPresence(manager, paths, running)).find(managesServer) ?? null;
}

export function formatManagerRemedy({ manager, processes, enabled }: ManagerPresence): string {
  const units = new Set([...processes.flatMap(({ unit }) => (unit && isManagerUnit(unit) ? unit : [])), ...enabled]);
  if (units.size === 0 && manager.remedyByHand !== undefined)
    return manager.remedyByHand.replace("PID", processes.map(({ pid }) => pid).join(" "));
  return manager.remedy.replace("UNIT", [...units].join(" ") || manager.service);
}

/** Returns an empty object if Patroni has left no such file, or is in the middle of writing it. */
export function readPatroniConfiguration(dataDirectory: string): Record<string, unknown> {
  return { ...(readJsonIfReadable(join(dataDirectory, PATRONI_DYNAMIC_FILE)) as object | null) };
}

/** The names under /etc at which packages and manuals put the configuration of Patroni and repmgr. */
const USUAL_FILES = /^(?:patroni|repmgr)/;
const CONFIG_EXTENSION = /\.(ya?ml|json|conf)$/;

/**
 * Returns the managers' configuration files that name this data directory. It searches the arguments of running
 * managers, and the usual locations under `etc`.
 */
export function findManagerConfigurations(dataDirectory: string, etc: string): { path: string; text: string }[] {
  const running = listCandidateProcesses();
  const given = MANAGERS.flatMap(({ program }) => filterByProgram(program, running))
    .flatMap(({ title }) => title.split(/[ =]/))
    .filter((arg) => isAbsolute(arg) && (CONFIG_EXTENSION.test(arg) || listIfReadable(arg).length > 0));
  const usual = listIfReadable(etc).flatMap((name) => (USUAL_FILES.test(name) ? join(etc, name) : []));
  return [...new Set([...given, ...usual])].flatMap((path) => {
    const files = listFiles(path, 2).filter((file) => CONFIG_EXTENSION.test(file));
    const named = files.map((file) => namesDirectory([file], dataDirectory));
    // A file that names no data directory counts only if it is in a directory given to the manager, and another file
    // there names this data directory. Patroni can merge all files of a directory, but on Debian the directory has one
    // file for each server.
    const isMerged = given.includes(path) && named.includes(true);
    return files
      .filter((_, index) => named[index] ?? isMerged)
      .map((file) => ({ path: file, text: readSmallFile(file) ?? "" }));
  });
}

function listFiles(path: string, depth: number): string[] {
  const names = depth === 0 ? [] : listIfReadable(path).toSorted();
  return names.length === 0 ? [path] : names.flatMap((name) => listFiles(join(path, name), depth - 1));
}

/**
 * Whether the manager is paused. Only for Patroni can that be seen on the host, so this is false for the others.
 * Spec: FOUND-13
 */
export function isPaused({ manager }: ManagerPresence, dataDirectory: string): boolean {
  return manager === PATRONI && readPatroniConfiguration(dataDirectory)["pause"] === true;
}

export interface RunningProcess {
  pid: number;
  title: string;
}

/**
 * Processes are filtered by name first. The name can always be read at once, but reading the command line blocks while
 * the process waits for a disk.
 */
const CANDIDATE_NAMES = /^(python|perl|patroni|pg_autoctl|repmgrd|orchestrator|maxscale|masterha|pacemakerd)/;

/** Lists the processes that might belong to a manager. */
export function listCandidateProcesses(): RunningProcess[] {
  return listPids()
    .filter((pid) => CANDIDATE_NAMES.test(readSmallFile(`/proc/${pid}/comm`) ?? ""))
    .flatMap((pid) => {
      try {
        return { pid, title: readProcessTitle(pid) };
      } catch {
        // This account may not inspect the process.
        return [];
      }
    });
}

/** Returns the processes that run `program`. If it is a script, the command line starts with its interpreter. */
export function filterByProgram(program: string, running: readonly RunningProcess[]): RunningProcess[] {
  const pattern = new RegExp(`^(?:\\S*(?:python|perl)\\S* (?:-\\S+ )*)?(?:\\S*/)?${program}(?:\\.py)?(?: |$)`);
  return running.filter(({ title }) => pattern.test(title));
}

/**
 * Whether the configuration file among a program's arguments names this data directory. Returns null if it names no
 * data directory at all.
 */
function namesDirectory(args: readonly string[], dataDirectory: string): boolean | null {
  const texts = args.filter((arg) => isAbsolute(arg) && CONFIG_EXTENSION.test(arg)).map(readSmallFile);
  const named = /^(?:[^#\n]*[\s"])?data_dir(?:ectory)?"?\s*[:=]\s*["']?(\/[^\s"',]+)/m.exec(texts.join("\n"))?.[1];
  return named === undefined ? null : resolvePath(named) === resolvePath(dataDirectory);
}

/** Enabled services are symlinks in systemd's directory. */
function findEnabledUnits(
  { service }: Manager,
  { dataDirectory, units = UNIT_DIRECTORY }: ManagerSearchPaths,
): string[] {
  const links = listIfExists(units)
    .filter((name) => name.endsWith(".wants"))
    .flatMap((wants) => listIfExists(join(units, wants)).map((unit) => ({ unit, link: join(units, wants, unit) })));
  const startsIt = ({ unit, link }: { unit: string; link: string }): boolean => {
    // Drop-ins may override the unit file, so assume that the unit starts the manager.
    if ([unit, unit.replace(/@.*\./, "@.")].some((name) => existsSync(join(units, `${name}.d`)))) return true;
    const text = (readSmallFile(link) ?? "").replaceAll("%i", /@(.*)\./.exec(unit)?.[1] ?? "");
    // Debian enables patroni.service on every host, but it only starts if its configuration file exists.
    if (!existsSync(/^ConditionPathExists=(\/\S+)/m.exec(text)?.[1] ?? "/")) return false;
    return namesDirectory(/^ExecStart=(.*)/m.exec(text)?.[1]?.split(" ") ?? [], dataDirectory) !== false;
  };
  return [...new Set(links.filter((each) => each.unit.startsWith(service) && startsIt(each)).map(({ unit }) => unit))];
}

/**
 * Debian starts repmgrd with an init script, which has no symlink in systemd's directory, and only if
 * /etc/default/repmgrd enables it.
 */
function findEnabledInitScripts(
  { program }: Manager,
  { dataDirectory, units = UNIT_DIRECTORY }: ManagerSearchPaths,
): string[] {
  const etc = join(units, "../..");
  const defaults = readSmallFile(join(etc, "default", program)) ?? "";
  const readDefault = (name: string): string =>
    [...defaults.matchAll(new RegExp(`^\\s*${program}_${name}=["']?([^\\s"']*)`, "gim"))].at(-1)?.[1] ?? "";
  if (!/^y/i.test(readDefault("ENABLED")) || namesDirectory([readDefault("CONF")], dataDirectory) === false) return [];
  const isLinked = listIfReadable(join(etc, "rc2.d")).some((name) => name.replace(/^S\d+/, "") === program);
  return isLinked ? [`${program}.service`] : [];
}

function resolvePath(directory: string): string {
  try {
    return realpathSync(directory);
  } catch {
    return join(directory, ".");
  }
}

const MAX_FILE_BYTES = 1_048_576;

function readSmallFile(path: string): string | null {
  try {
    const stats = statSync(path);
    return stats.isFile() && stats.size <= MAX_FILE_BYTES ? readFileSync(path, "utf8") : null;
  } catch {
    return null;
  }
}
