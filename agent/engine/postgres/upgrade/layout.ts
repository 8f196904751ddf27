/** Where a host keeps each of the two versions during a major upgrade. The agent decides that, not the coordinator. */
import { existsSync, readFileSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import type { ServerConfig } from "../../../config/config.ts";
import { writeDurably } from "../../../os/files.ts";
import { Refusal } from "../../refusal.ts";
import { findPackagedCluster } from "../files/packaging.ts";
import { formatMountUnits } from "../../../os/mount-units.ts";

/** The keys of `[server]` that differ between the versions. */
export const VERSIONED_KEYS = ["data_directory", "bin_directory", "config_file", "unit", "log_file"] as const;

export interface Side {
  version: number;
  data: string;
  bin: string;
  /** Null if the configuration is in the data directory. */
  configDirectory: string | null;
  /** Debian's name for the cluster, such as `main`; null on other systems. */
  cluster: string | null;
  unit: string | null;
}

export interface Layout {
  old: Side;
  new: Side;
  /** The options of the servers that `pg_upgrade` starts, and the role that owns the cluster. Set on the primary's host. */
  conversion?: { options: string[]; owner: string };
}

export const MANUAL = "docs/operate/upgrade-postgresql.md has the procedure by hand";

export function refuse(why: string): Refusal {
  return new Refusal("tool-failed", why);
}

/** Replaces the last mention of a version in a path or a unit's name. Returns null if there is none. */
function renumber(name: string, from: number, to: number): string | null {
  const changed = name.replace(new RegExp(`^(.*[/@a-z_-])${from}(?=$|[/.-])`), `$1${to}`);
  return changed === name ? null : changed;
}

function findNewPrograms(oldBin: string, from: number, to: number): string {
  const directories = new Set(
    [renumber(oldBin, from, to) ?? [], `/usr/lib/postgresql/${to}/bin`, `/usr/pgsql-${to}/bin`].flat(),
  );
  const found = [...directories].find((directory) => existsSync(join(directory, "pg_upgrade")));
  if (found) return found;
  throw refuse(`there is no pg_upgrade in ${[...directories].join(" or ")}: install PostgreSQL ${to} on this host`);
}

/** Follows the distribution's naming where that leaves both data directories on one file system, as hard links need. */
export function planLayout(server: ServerConfig, to: number): Layout {
  const { data_directory: data, bin_directory: bin, unit = null } = server;
  const from = Number(readFileSync(join(data, "PG_VERSION"), "utf8"));
  const packaged = findPackagedCluster(data);
  const configFile = server.config_file ?? packaged?.configFile;
  const configDirectory = configFile && !configFile.startsWith(`${data}/`) ? dirname(configFile) : null;
  const old = { version: from, data, bin, configDirectory, cluster: packaged?.name ?? null, unit };
  const newData = [renumber(data, from, to), `${data}-${to}`].find(
    (path) => path && deviceOf(dirname(path)) === deviceOf(data),
  );
  if (!newData) throw refuse(`${data} is a mount point, so no directory beside it can link to its files: ${MANUAL}`);
  const newConfig = configDirectory && renumber(configDirectory, from, to);
  if (configDirectory && !newConfig)
    throw refuse(`the configuration is in ${configDirectory}, whose name has no version: ${MANUAL}`);
  const newUnit = unit && (renumber(unit, from, to) ?? unit);
  const renewed = {
    version: to,
    data: newData,
    bin: findNewPrograms(bin, from, to),
    configDirectory: newConfig,
    unit: newUnit,
  };
  return { old, new: { ...old, ...renewed } };
}

function deviceOf(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.dev ?? deviceOf(dirname(path));
}

/** Rewrites the paths and names of one version in a text of the configuration. */
export function translate(text: string, from: Side, to: Side): string {
  const names = (side: Side): (string | null)[] => [
    side.data,
    formatMountUnits(side.data),
    side.configDirectory,
    side.bin,
    side.unit,
    ...["/", "-"].map((mark) => side.cluster && `${side.version}${mark}${side.cluster}`),
  ];
  const pairs = new Map(
    names(from).flatMap((name, index) => (name ? [[name, names(to)[index] ?? name] as const] : [])),
  );
  const escaped = [...pairs.keys()].map((name) => name.replaceAll(/[^\w/]/g, String.raw`\$&`));
  return text.replaceAll(
    new RegExp(String.raw`(?<!\d)(?:${escaped.join("|")})(?![\w-])`, "g"),
    (name) => pairs.get(name) ?? name,
  );
}

/** Holds the new cluster until it is complete, the sockets of `pg_upgrade`, and what the replicas fetch. */
export function workDirectory({ new: { data } }: Layout): string {
  return `${data}.upgrade`;
}

export function stagingDirectory(layout: Layout): string {
  return join(workDirectory(layout), "data");
}

export function catalogFile(layout: Layout): string {
  return join(workDirectory(layout), "catalog.tar");
}

export function layoutFile(stateDirectory: string): string {
  return join(stateDirectory, "upgrade-layout.json");
}

export function readLayout(stateDirectory: string): Layout | null {
  return (readJsonIfReadable(layoutFile(stateDirectory)) as Layout | undefined) ?? null;
}

export function storeLayout(stateDirectory: string, layout: Layout): void {
  writeDurably(layoutFile(stateDirectory), JSON.stringify(layout));
}
