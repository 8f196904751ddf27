/**
 * Reads a server's configuration files in the server's order: an included file takes the place of its include
 * directive.
 */
import { dirname, join, resolve } from "node:path";
import { readIfReadable } from "#shared/io/read-file.ts";
import { listIfReadable } from "../../../os/files.ts";
import { parseSettings, type Setting } from "./configuration.ts";

/** The server follows includes no deeper than this. */
const MAX_INCLUDE_DEPTH = 10;

export interface SettingsFile {
  path: string;
  settings: Setting[];
}

/**
 * `path` and all files that it includes, in the order in which their settings apply. Skips files that cannot be read.
 */
export function readSettingsFiles(path: string, depth = 0): SettingsFile[] {
  const text = readIfReadable(path);
  if (text === null || depth > MAX_INCLUDE_DEPTH) return [];
  const files: SettingsFile[] = [];
  let own: Setting[] = [];
  for (const setting of parseSettings(text)) {
    const included = listIncludedFiles(setting, dirname(path));
    if (included === null) {
      own.push(setting);
      continue;
    }
    files.push({ path, settings: own }, ...included.flatMap((each) => readSettingsFiles(each, depth + 1)));
    own = [];
  }
  return [...files, { path, settings: own }];
}

/** Returns the effective value, or null if the files do not set it. The files do not include `postgresql.auto.conf`. */
export function findSettingValue(files: readonly SettingsFile[], wanted: string): string | null {
  return files.flatMap(({ settings }) => settings).findLast(({ name }) => name === wanted)?.value ?? null;
}

/** Returns the files that a line includes, or null if the line is an ordinary setting. */
function listIncludedFiles({ name, value }: Setting, base: string): string[] | null {
  const path = resolve(base, value);
  switch (name) {
    case "include":
    case "include_if_exists":
      return [path];
    case "include_dir":
      return listIfReadable(path)
        .filter((each) => each.endsWith(".conf") && !each.startsWith("."))
        .toSorted()
        .map((each) => join(path, each));
    default:
      return null;
  }
}
