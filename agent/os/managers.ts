/**
 * Finds other failover managers, such as Patroni, that control a server on this host. Two managers of one server undo
 * each other's decisions.
 */
import { existsSync, readdirSync, readFileSync, realpathSync, statSync } from "node:fs";
import { isAbsolute, join } from "node:path";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { namesIn, namesSeenIn } from "./files.ts";
import { titleOf, unitOf } from "./processes.ts";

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
const PATRONIS_FILE = "patroni.dynamic.json";

export const PATRONI: Manager = {
  title: "Patroni",
  program: "patroni",
  service: "patroni",
  files: [PATRONIS_FILE, "postgresql.base.conf"],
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

export interface Presence {
  manager: Manager;
  /**
   * `isNamed`: the process's configuration names this data directory. `unit` is null if no service runs the process.
   */
  processes: { pid: number; unit: string | null; isNamed: boolean }[];
  /** Its services that start at boot. */
  enabled: string[];
}

const UNITS = "/etc/systemd/system";

export interface Place {
  dataDirectory: string;
  /** The directory of systemd's units. */
  units?: string | undefined;
}

/** Whether a unit belongs to a manager. Servers that the manager started stay in its control group after it exits. */
export function isManagersUnit(unit: string): boolean {
  return MANAGERS.some(({ service }) => unit.startsWith(service));
}

export function hasLeftFiles({ files }: Manager, dataDirectory: string): boolean {
  return files.some((file) => existsSync(join(dataDirectory, file)));
}

/** Ignores instances whose configuration names another data directory. */
export function presenceOf(manager: Manager, place: Place, running = programsRunning()): Presence {
  const processes = processesOf(manager.program, running).flatMap(({ pid, title }) => {
    const isNamed = namesDirectory(title.split(" ").slice(1), place.dataDirectory);
    return isNamed === false ? [] : [{ pid, unit: unitOf(pid), isNamed: isNamed === true }];
  });
  return { manager, processes, enabled: [...unitsThatStart(manager, place), ...scriptsThatStart(manager, place)] };
}

/** Returns the PostgreSQL server's manager that is running or starts at boot, or null if there is none. */
export function findManager(place: Place, running = programsRunning()): Presence | null {
  const isOfServer = ({ manager, processes, enabled }: Presence): boolean =>
    processes.some(({ isNamed }) => isNamed) ||
    (processes.length + enabled.length > 0 &&
      (manager.files.length === 0 || hasLeftFiles(manager, place.dataDirectory)));
  return MANAGERS.map((manager) => presenceOf(manager, place, running)).find(isOfServer) ?? null;
}

export function remedyFor({ manager, processes, enabled }: Presence): string {
  const units = new Set([...processes.flatMap(({ unit }) => (unit && isManagersUnit(unit) ? unit : [])), ...enabled]);
  if (units.size === 0 && manager.remedyByHand !== undefined)
    return manager.remedyByHand.replace("PID", processes.map(({ pid }) => pid).join(" "));
  return manager.remedy.replace("UNIT", [...units].join(" ") || manager.service);
}

/** Returns an empty object if Patroni has left no such file, or is in the middle of writing it. */
export function patronisConfiguration(dataDirectory: string): Record<string, unknown> {
  return { ...(readJsonIfReadable(join(dataDirectory, PATRONIS_FILE)) as object | null) };
}

/** The names under /etc at which packages and manuals put the configuration of Patroni and repmgr. */
const USUAL_FILES = /^(?:patroni|repmgr)/;
const CONFIGURATION = /\.(ya?ml|json|conf)$/;

/**
 * Returns the managers' configuration files that name this data directory. It searches the arguments of running
 * managers, and the usual locations under `etc`.
 */
export function configurationsOf(dataDirectory: string, etc: string): { path: string; text: string }[] {
  const running = programsRunning();
  const given = MANAGERS.flatMap(({ program }) => processesOf(program, running))
    .flatMap(({ title }) => title.split(/[ =]/))
    .filter((word) => isAbsolute(word) && (CONFIGURATION.test(word) || namesSeenIn(word).length > 0));
  const usual = namesSeenIn(etc).flatMap((name) => (USUAL_FILES.test(name) ? join(etc, name) : []));
  return [...new Set([...given, ...usual])].flatMap((path) => {
    const files = filesAt(path, 2).filter((file) => CONFIGURATION.test(file));
    const named = files.map((file) => namesDirectory([file], dataDirectory));
    // Patroni can merge all files of a directory, but on Debian the directory has one file for each server.
    const isMerged = given.includes(path) && named.includes(true);
    return files
      .filter((_, index) => named[index] ?? isMerged)
      .map((file) => ({ path: file, text: textIn(file) ?? "" }));
  });
}

function filesAt(path: string, depth: number): string[] {
  const names = depth === 0 ? [] : namesSeenIn(path).toSorted();
  return names.length === 0 ? [path] : names.flatMap((name) => filesAt(join(path, name), depth - 1));
}

/** Only Patroni shows on its host whether it is paused. */
export function isPaused({ manager }: Presence, dataDirectory: string): boolean {
  return manager === PATRONI && patronisConfiguration(dataDirectory)["pause"] === true;
}

export interface Running {
  pid: number;
  title: string;
}

/**
 * Processes are filtered by name first. The name can always be read at once, but reading the command line blocks while
 * the process waits for a disk.
 */
const MAY_MANAGE = /^(python|perl|patroni|pg_autoctl|repmgrd|orchestrator|maxscale|masterha|pacemakerd)/;

/** Lists the processes that might belong to a manager. */
export function programsRunning(): Running[] {
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => Number.isInteger(pid) && MAY_MANAGE.test(textIn(`/proc/${pid}/comm`) ?? ""))
    .flatMap((pid) => {
      try {
        return { pid, title: titleOf(pid) };
      } catch {
        // This account may not inspect the process.
        return [];
      }
    });
}

/** The command line of a script starts with its interpreter. */
export function processesOf(program: string, running: readonly Running[]): Running[] {
  const words = new RegExp(`^(?:\\S*(?:python|perl)\\S* (?:-\\S+ )*)?(?:\\S*/)?${program}(?:\\.py)?(?: |$)`);
  return running.filter(({ title }) => words.test(title));
}

/**
 * Whether the configuration file among a program's arguments names this data directory. Returns null if it names no
 * data directory at all.
 */
function namesDirectory(words: readonly string[], dataDirectory: string): boolean | null {
  const texts = words.filter((word) => isAbsolute(word) && CONFIGURATION.test(word)).map(textIn);
  const named = /^(?:[^#\n]*[\s"])?data_dir(?:ectory)?"?\s*[:=]\s*["']?(\/[^\s"',]+)/m.exec(texts.join("\n"))?.[1];
  return named === undefined ? null : pathOf(named) === pathOf(dataDirectory);
}

/** Enabled services are symlinks in systemd's directory. */
function unitsThatStart({ service }: Manager, { dataDirectory, units = UNITS }: Place): string[] {
  const links = namesIn(units)
    .filter((name) => name.endsWith(".wants"))
    .flatMap((wants) => namesIn(join(units, wants)).map((unit) => ({ unit, link: join(units, wants, unit) })));
  const startsIt = ({ unit, link }: { unit: string; link: string }): boolean => {
    // Drop-ins may override the unit file, so assume that the unit starts the manager.
    if ([unit, unit.replace(/@.*\./, "@.")].some((name) => existsSync(join(units, `${name}.d`)))) return true;
    const text = (textIn(link) ?? "").replaceAll("%i", /@(.*)\./.exec(unit)?.[1] ?? "");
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
function scriptsThatStart({ program }: Manager, { dataDirectory, units = UNITS }: Place): string[] {
  const etc = join(units, "../..");
  const defaults = textIn(join(etc, "default", program)) ?? "";
  const valueOf = (name: string): string =>
    [...defaults.matchAll(new RegExp(`^\\s*${program}_${name}=["']?([^\\s"']*)`, "gim"))].at(-1)?.[1] ?? "";
  if (!/^y/i.test(valueOf("ENABLED")) || namesDirectory([valueOf("CONF")], dataDirectory) === false) return [];
  const isLinked = namesSeenIn(join(etc, "rc2.d")).some((name) => name.replace(/^S\d+/, "") === program);
  return isLinked ? [`${program}.service`] : [];
}

function pathOf(directory: string): string {
  try {
    return realpathSync(directory);
  } catch {
    return join(directory, ".");
  }
}

const MAX_FILE_BYTES = 1_048_576;

function textIn(path: string): string | null {
  try {
    const stats = statSync(path);
    return stats.isFile() && stats.size <= MAX_FILE_BYTES ? readFileSync(path, "utf8") : null;
  } catch {
    return null;
  }
}
