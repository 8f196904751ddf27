/** Reads the service units of this host, as packages and administrators have written them. */
import { existsSync, readdirSync, readFileSync, realpathSync, statSync } from "node:fs";
import { basename, join } from "node:path";
import { listIfReadable } from "../../os/files.ts";
import type { Host } from "./host.ts";
import { SetupError, hostPath } from "../../os/file-changes.ts";

export function unitNames(host: Host): string[] {
  return [...new Set(directories(host).flatMap(listIfReadable))];
}

/**
 * Returns a unit as systemd reads it: the administrator's file or else the package's, followed by its drop-ins. Empty
 * if there is no file.
 */
export function unitText(host: Host, unit: string): string {
  const file = unitFile(host, unit);
  const dropInDirectory = join(host.units, `${unit}.d`);
  const files = [
    ...(file ? [file] : []),
    ...listIfReadable(dropInDirectory)
      .toSorted()
      .map((name) => join(dropInDirectory, name)),
  ];
  return files.map((path) => readFileSync(path, "utf8")).join("\n");
}

function unitFile(host: Host, unit: string): string | undefined {
  const paths = directories(host).map((directory) => join(directory, unit));
  // A masked unit is a link to /dev/null. The package's file still says what it starts.
  return paths.find((path) => existsSync(path) && statSync(path).isFile());
}

/** Whether `unit` is only an alias of another unit. */
export function isAlias(host: Host, unit: string): boolean {
  const file = unitFile(host, unit);
  return file !== undefined && basename(realpathSync(file)) !== unit;
}

function directories(host: Host): string[] {
  return [host.units, ...host.packagedUnits.map((directory) => hostPath(host, directory))];
}

export function isOwnUnit(unit: string): boolean {
  return unit.startsWith("interrex-");
}

/** Whether a directory exists, and nothing is in it. Throws a SetupError if it cannot be read. */
export function isEmptyDirectory(host: Host, path: string): boolean {
  try {
    return readdirSync(hostPath(host, path)).length === 0;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ENOENT" || code === "ENOTDIR") return false;
    throw new SetupError([`${path} cannot be read (${code}), so it may hold data: check its disk and its permissions`]);
  }
}
