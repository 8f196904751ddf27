/** Finds the other managers of a server on this host. Two managers of one server undo each other's decisions. */
import { existsSync, readdirSync, readFileSync, realpathSync, statSync } from "node:fs";
import { isAbsolute, join } from "node:path";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { namesIn, namesSeenIn } from "./files.ts";
import { titleOf, unitOf } from "./processes.ts";

export interface Manager {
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
  /** The same where it was started without a service. `PID` stands for its process. */
  remedyByHand?: string;
}

/** Patroni's copy of the configuration in its store. It writes the file again with every change. */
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

/** Those of PostgreSQL, which run on the host of the server that they manage. */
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
  /** `isNamed`: its configuration names this data directory. `unit`: null if no service runs it. */
  processes: { pid: number; unit: string | null; isNamed: boolean }[];
  /** Its services that start with the host. */
  enabled: string[];
}

const UNITS = "/etc/systemd/system";

export interface Place {
  dataDirectory: string;
  /** systemd's directory. */
  units?: string | undefined;
}

/** Whether a service is a manager's. The servers that it has started stay in its control group when it ends. */
export function isManagersUnit(unit: string): boolean {
  return MANAGERS.some(({ service }) => unit.startsWith(service));
}

export function hasLeftFiles({ files }: Manager, dataDirectory: string): boolean {
  return files.some((file) => existsSync(join(dataDirectory, file)));
}

/** Leaves out the instances whose configuration names another data directory. */
export function presenceOf(manager: Manager, place: Place, running = programsRunning()): Presence {
  const processes = processesOf(manager.program, running).flatMap(({ pid, title }) => {
    const isNamed = namesDirectory(title.split(" ").slice(1), place.dataDirectory);
    return isNamed === false ? [] : [{ pid, unit: unitOf(pid), isNamed: isNamed === true }];
  });
  return { manager, processes, enabled: [...unitsThatStart(manager, place), ...scriptsThatStart(manager, place)] };
}

/** The manager of a PostgreSQL server that runs or starts with the host; null without one. */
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

/** Empty if Patroni has left no such file, or is just writing it. */
export function patronisConfiguration(dataDirectory: string): Record<string, unknown> {
  return { ...(readJsonIfReadable(join(dataDirectory, PATRONIS_FILE)) as object | null) };
}

/** Where packages and manuals put the configuration of Patroni and repmgr, below /etc. */
const USUAL_FILES = /^(?:patroni|repmgr)/;
const CONFIGURATION = /\.(ya?ml|json|conf)$/;

/** The managers' configuration files that name this data directory: of those that run, and in the usual places below `etc`. */
export function configurationsOf(dataDirectory: string, etc: string): { path: string; text: string }[] {
  const running = programsRunning();
  const given = MANAGERS.flatMap(({ program }) => processesOf(program, running))
    .flatMap(({ title }) => title.split(/[ =]/))
    .filter((word) => isAbsolute(word) && (CONFIGURATION.test(word) || namesSeenIn(word).length > 0));
  const usual = namesSeenIn(etc).flatMap((name) => (USUAL_FILES.test(name) ? join(etc, name) : []));
  return [...new Set([...given, ...usual])].flatMap((path) => {
    const files = filesAt(path, 2).filter((file) => CONFIGURATION.test(file));
    const named = files.map((file) => namesDirectory([file], dataDirectory));
    // Patroni can merge the files of a directory. Debian's has one file for each server.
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

/** Only Patroni shows that on its host. */
export function isPaused({ manager }: Presence, dataDirectory: string): boolean {
  return manager === PATRONI && patronisConfiguration(dataDirectory)["pause"] === true;
}

export interface Running {
  pid: number;
  title: string;
}

/** The name of a process can always be read at once. Its words cannot while it waits for a disk. */
const MAY_MANAGE = /^(python|perl|patroni|pg_autoctl|repmgrd|orchestrator|maxscale|masterha|pacemakerd)/;

/** The processes that may be a manager's. */
export function programsRunning(): Running[] {
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => Number.isInteger(pid) && MAY_MANAGE.test(textIn(`/proc/${pid}/comm`) ?? ""))
    .flatMap((pid) => {
      try {
        return { pid, title: titleOf(pid) };
      } catch {
        // This account may not examine it.
        return [];
      }
    });
}

/** A script has its interpreter before it. */
export function processesOf(program: string, running: readonly Running[]): Running[] {
  const words = new RegExp(`^(?:\\S*(?:python|perl)\\S* (?:-\\S+ )*)?(?:\\S*/)?${program}(?:\\.py)?(?: |$)`);
  return running.filter(({ title }) => words.test(title));
}

/** Whether the configuration file among a program's arguments names this data directory; null if none names any. */
function namesDirectory(words: readonly string[], dataDirectory: string): boolean | null {
  const texts = words.filter((word) => isAbsolute(word) && CONFIGURATION.test(word)).map(textIn);
  const named = /^(?:[^#\n]*[\s"])?data_dir(?:ectory)?"?\s*[:=]\s*["']?(\/[^\s"',]+)/m.exec(texts.join("\n"))?.[1];
  return named === undefined ? null : pathOf(named) === pathOf(dataDirectory);
}

/** Services that are enabled are links in systemd's directory. */
function unitsThatStart({ service }: Manager, { dataDirectory, units = UNITS }: Place): string[] {
  const links = namesIn(units)
    .filter((name) => name.endsWith(".wants"))
    .flatMap((wants) => namesIn(join(units, wants)).map((unit) => ({ unit, link: join(units, wants, unit) })));
  const startsIt = ({ unit, link }: { unit: string; link: string }): boolean => {
    // Its drop-ins may say otherwise than its file.
    if ([unit, unit.replace(/@.*\./, "@.")].some((name) => existsSync(join(units, `${name}.d`)))) return true;
    const text = (textIn(link) ?? "").replaceAll("%i", /@(.*)\./.exec(unit)?.[1] ?? "");
    // Debian enables patroni.service on every host, and that starts only with a file of its own.
    if (!existsSync(/^ConditionPathExists=(\/\S+)/m.exec(text)?.[1] ?? "/")) return false;
    return namesDirectory(/^ExecStart=(.*)/m.exec(text)?.[1]?.split(" ") ?? [], dataDirectory) !== false;
  };
  return [...new Set(links.filter((each) => each.unit.startsWith(service) && startsIt(each)).map(({ unit }) => unit))];
}

/** Debian starts repmgrd by an init script, which has no link among systemd's. It does so only if /etc/default/repmgrd says so. */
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
