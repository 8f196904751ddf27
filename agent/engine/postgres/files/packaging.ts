/**
 * Finds the files that a distribution's packages keep outside the data directory. Debian and Ubuntu have a directory
 * for each cluster, `/etc/postgresql/VERSION/NAME`, with the configuration and the server's environment. Other packages
 * leave the configuration in the data directory.
 */
import { existsSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { listIfReadable } from "../../../os/files.ts";
import { findSettingValue, readSettingsFiles } from "./setting-files.ts";

/** Debian's directory of clusters, and the one with the defaults for clusters that have no file of their own. */
const DEBIAN = { clusters: "/etc/postgresql", common: "/etc/postgresql-common" };

export interface PackagedCluster {
  /** As in `pg_lsclusters` and in the service unit `postgresql@VERSION-NAME`. */
  version: string;
  name: string;
  configFile: string;
  /** Null if the cluster has no `environment` file. */
  environmentFile: string | null;
}

/** The packaged cluster whose data is in `dataDirectory`; null when there is none. Only reads files. */
export function findPackagedCluster(dataDirectory: string, directories = DEBIAN): PackagedCluster | null {
  for (const version of listIfReadable(directories.clusters)) {
    for (const name of listIfReadable(join(directories.clusters, version))) {
      const directory = join(directories.clusters, version, name);
      const configFile = join(directory, "postgresql.conf");
      const data = findSettingValue(readSettingsFiles(configFile), "data_directory");
      if (data === null || !isSameDirectory(data, dataDirectory)) continue;
      const environments = [directory, directories.common].map((each) => join(each, "environment"));
      return { version, name, configFile, environmentFile: environments.find((each) => existsSync(each)) ?? null };
    }
  }
  return null;
}

/**
 * The variables of an `environment` file: `NAME = value`, in quotes where the value has more than letters and numbers.
 */
export function readEnvironment(path: string): Record<string, string> {
  const variables: Record<string, string> = {};
  for (const line of readFileSync(path, "utf8").split("\n")) {
    const match = /^\s*([\w.-]+)\s*(?:=|\s)\s*(?:'((?:[^'\\]|''|\\.)*)'|([^\s#']+))\s*(?:#.*)?$/.exec(line);
    if (!match?.[1]) continue;
    variables[match[1]] = match[2]?.replaceAll("''", "'").replaceAll(/\\(.)/g, "$1") ?? match[3] ?? "";
  }
  return variables;
}

/** Whether two paths lead to one directory. */
export function isSameDirectory(a: string, b: string): boolean {
  try {
    const [one, other] = [statSync(a), statSync(b)];
    return one.ino === other.ino && one.dev === other.dev;
  } catch {
    return false;
  }
}
