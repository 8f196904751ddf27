/** The engine-independent parts of adopting the primary's configuration on a host that joins. Spec: PEER-6 */
import { existsSync } from "node:fs";
import { canHoldSecret } from "#shared/domain/host-settings.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { readHostFacts, type Configuration } from "../../engine/configuration.ts";
import { detectPackageManager, type Host } from "./host.ts";
import type { Task } from "./tasks.ts";

const MAX_SHOWN_CHARS = 100;
/** The largest share of memory that the buffer pool may take. The rest is for sessions and the operating system. */
const MAX_BUFFER_SHARE = 0.85;

export interface AdoptionInput {
  primary: Configuration;
  /** Whether `--own-settings` tells this host to keep its own value of a setting. */
  keeps: (name: string) => boolean;
  /** With `--own-settings all` the host's files stay as they are, and the host is only checked. */
  keepsAll: boolean;
}

export interface Adoption {
  /** The requirements that this host does not meet: the copy would not start, or applications would fail on it. */
  blockers: Task[];
  tasks: Task[];
  /** Describes what is adopted, for the printed plan. */
  details: string[];
  /** Writes this host's configuration files. Its server must be down. */
  write: () => Promise<void> | void;
  /** Changes the files that have come with the copy, before its first start. */
  editCopy?: (directory: string) => void;
}

/** Formats a setting as a line of the printed plan, without secrets. */
export function formatSetting(engine: EngineName, name: string, value: string | null): string {
  if (value === null) return name;
  const text = canHoldSecret(engine, name) ? "(not shown)" : redactPasswords(value.replaceAll(/\p{Cc}/gu, " "));
  return `${name} = ${text.length > MAX_SHOWN_CHARS ? `${text.slice(0, MAX_SHOWN_CHARS)}...` : text}`;
}

export function checkVersionSeries({ primary }: AdoptionInput, series: string | undefined): Task[] {
  if (series === undefined || series === primary.series) return [];
  const why = `The primary runs version ${primary.series}, and this host has ${series}. Install ${primary.series} in its place`;
  return [{ why, lines: [] }];
}

export function checkLibraries(host: Host, { primary }: AdoptionInput, isInstalled: (name: string) => boolean): Task[] {
  const missing = primary.libraries.filter(({ name }) => !isInstalled(name));
  if (missing.length === 0) return [];
  // The operator pastes this line into a root shell, so only well-formed package names are included.
  const packages = new Set(missing.flatMap((each) => /^[a-z0-9][a-z0-9+.-]*$/.exec(each.package ?? "") ?? []));
  const why = `The primary uses ${missing.map(({ name }) => name).join(", ")}, which this host lacks. Install what is missing`;
  // The names come from dpkg on the primary, so they are of no use to dnf.
  const isUsable = packages.size > 0 && detectPackageManager(host) === "apt-get";
  return [{ why, lines: isUsable ? [`apt-get install ${[...packages].join(" ")}`] : [] }];
}

/**
 * Returns a task for the operator if the primary's buffer pool is too large for this host's memory. `name` is the
 * setting that sizes the pool. A host with as much memory as the primary always passes.
 */
export function checkMemory({ primary, keeps }: AdoptionInput, name: string): Task[] {
  const { memoryBytes } = readHostFacts();
  const isEnough = primary.bufferBytes <= memoryBytes * MAX_BUFFER_SHARE || memoryBytes >= primary.memoryBytes * 0.98;
  if (isEnough || keeps(name)) return [];
  const [buffers, memory] = [primary.bufferBytes, memoryBytes].map((bytes) => `${Math.round(bytes / 2 ** 20)} MiB`);
  const why = `The primary's ${name} is ${buffers}, and this host has ${memory} of memory. Give it more, or set a smaller value in this host's own file and add`;
  return [{ why, lines: [`--own-settings ${name}`] }];
}

/**
 * Decides which key and certificate files this host's settings name. The files themselves are never copied between
 * hosts. If a file exists here at the primary's path, that path is used. Otherwise this host keeps its own file, and if
 * it has none, setup is blocked. `named` holds the primary's paths by setting, and `own` returns this host's path for a
 * setting.
 */
export function chooseKeyFiles(
  { keeps }: AdoptionInput,
  named: readonly (readonly [string, string])[],
  own: (name: string) => string | undefined,
): { taken: [string, string][]; tasks: Task[]; blockers: Task[] } {
  const found = { taken: [] as [string, string][], tasks: [] as Task[], blockers: [] as Task[] };
  for (const [name, path] of named) {
    if (keeps(name) || path === "") continue;
    const why = `The primary's ${name} is ${path}, which this host lacks`;
    if (existsSync(path)) found.taken.push([name, path]);
    else if (existsSync(own(name) ?? ""))
      found.tasks.push({ why: `${why}. It keeps ${own(name)}: check that clients accept this`, lines: [] });
    else
      found.blockers.push({
        why: `${why}. Put such a file there, or name another in this host's own file and add`,
        lines: [`--own-settings ${name}`],
      });
  }
  return found;
}
