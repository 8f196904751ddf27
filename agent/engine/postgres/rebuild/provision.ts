/**
 * Replaces a data directory, whatever it contains, with a copy of another server. An operator has requested this, so
 * the host's `rebuild` setting need not allow it. The old directory is kept next to the new one, unless the operator has
 * asked to delete its data.
 */
import { existsSync, readdirSync } from "node:fs";
import { join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { CopyOptions } from "../../engine.ts";
import { getErrorCode } from "../connection/connection.ts";
import { emptyDirectory } from "../../../os/files.ts";
import { assertOk, Refusal } from "../../refusal.ts";
import { findConfigPaths } from "../config/files.ts";
import type { Control } from "../connection/control.ts";
import { configuredSetting, writeSetting } from "../files/configuration.ts";
import { findPackagedCluster } from "../files/packaging.ts";
import { findSettingValue, readSettingsFiles } from "../files/setting-files.ts";
import type { PostgresOptions } from "../options.ts";
import { clone, isWithoutData, assertCanClone, type Clone } from "./clone.ts";
import { CLONE_COMMAND } from "./clone-command.ts";
import { clearRewindMarker, unfinishedRewind } from "./unfinished-rewind.ts";
import { carryConfiguration, keepConfiguration, restoreConfiguration } from "./files.ts";
import { savedConfigurationPath } from "./keep-wal.ts";
import { assertNoWriters } from "./rebuild.ts";
import { readSourceTimeline } from "./source.ts";
import { stopServer } from "./trial.ts";
import { readMajorVersion } from "../server/version.ts";

export interface Provisioning extends Control, CopyOptions, Pick<Clone, "onExit"> {
  upstream: Endpoint;
}

/** Returns a description for the operator of how it was done. Throws a Refusal, as `clone` does. Spec: PROVISION-1 */
export async function provision(control: Provisioning): Promise<string> {
  const { options } = control;
  const { dataDirectory, cloneCommand: command = CLONE_COMMAND } = options;
  const unfinished = unfinishedRewind(options.keepDirectory, dataDirectory);
  try {
    await assertNoWriters(control);
  } catch (error) {
    throw new Refusal("clone-failed", `${getErrorCode(error)} ${(error as Error).message}`.trim());
  }
  assertCanClone(control);
  const isNew = isWithoutData(dataDirectory);
  if (control.inPlace) await discardData(control);
  const configure = async (fresh: string) => {
    control.editCopy?.(fresh);
    if (!isNew && existsSync(findConfigPaths(options).main)) return carryConfiguration(dataDirectory, fresh);
    if (unfinished !== null) return restoreConfiguration(savedConfigurationPath(unfinished), fresh);
    // If this host's configuration was deleted, the source's files fill the gaps, as they do on a new host.
    if (!isNew) await keepConfiguration(dataDirectory, fresh);
    fixListenAddresses(fresh, options);
  };
  const method = await clone({ ...control, command, oldAs: "replaced", configure });
  if (unfinished === null) return method;
  clearRewindMarker(unfinished);
  return `${method}; the WAL from before the failed rewind is kept in ${unfinished}`;
}

/** Deletes the tables and the WAL, and keeps the configuration for the clone. Spec: RECOVER-6 */
async function discardData(control: Provisioning): Promise<void> {
  const { options, upstream, deadline } = control;
  // The source must let this host in before anything is deleted.
  if ((await readSourceTimeline(upstream, options)) === null)
    throw new Refusal("clone-failed", "the source does not answer, or refuses this host: nothing was deleted");
  await stopServer(control, "clone-failed");
  await assertOk(control.mayReplace());
  const inData = (name: string): string => join(options.dataDirectory, name);
  const tablespaces = existsSync(inData("pg_tblspc")) ? readdirSync(inData("pg_tblspc")) : [];
  for (const name of ["global", "base", "pg_wal"]) await emptyDirectory(inData(name)).finally(() => deadline.restart());
  // Another major version can have its files in the same location.
  const own = `PG_${readMajorVersion(options.dataDirectory)}_`;
  for (const name of tablespaces) await emptyDirectory(inData(`pg_tblspc/${name}`), (each) => !each.startsWith(own));
}

/**
 * Makes the copy listen on this host's address. A new host inherits the source server's configuration, if that is in
 * the data directory. Its `listen_addresses` are then the other host's, and a server that can bind none of its
 * addresses does not start.
 */
function fixListenAddresses(fresh: string, { dataDirectory, configFile, listenHost }: PostgresOptions): void {
  const file = configFile ?? findPackagedCluster(dataDirectory)?.configFile ?? join(fresh, "postgresql.conf");
  if (!existsSync(file)) return;
  const name = "listen_addresses";
  const value = configuredSetting(fresh, name) ?? findSettingValue(readSettingsFiles(file), name);
  const addresses = (value ?? "localhost").split(",").map((each) => each.trim());
  if (addresses.some((each) => ["*", "0.0.0.0", "::", listenHost].includes(each))) return;
  writeSetting(fresh, { name, value: `localhost, ${listenHost}` });
}
