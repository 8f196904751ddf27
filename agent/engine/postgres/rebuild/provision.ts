/**
 * Replaces a data directory, whatever it contains, with a copy of another server. An operator has requested this, so
 * the host's `rebuild` setting need not allow it. No data is lost, because the old directory is kept next to the new
 * one.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { Copying } from "../../engine.ts";
import { codeOf } from "../connection/connection.ts";
import { Refusal } from "../../refusal.ts";
import type { Control } from "../connection/control.ts";
import { configuredSetting, writeSetting } from "../files/configuration.ts";
import { packagedCluster } from "../files/packaging.ts";
import { settingIn, settingsFiles } from "../files/setting-files.ts";
import type { PostgresOptions } from "../options.ts";
import { clone, isWithoutData, mayClone, type Clone } from "./clone.ts";
import { CLONE_COMMAND } from "./clone-command.ts";
import { markEnded, unfinishedRewind } from "./damage.ts";
import { carryConfiguration, restoreConfiguration } from "./files.ts";
import { configurationOf } from "./log.ts";
import { mustBeAtRest } from "./rebuild.ts";

export interface Provisioning extends Control, Copying, Pick<Clone, "onExit"> {
  upstream: Endpoint;
}

/** Returns a description for the operator of how it was done. Throws a Refusal, as `clone` does. Spec: PROVISION-1 */
export async function provision(control: Provisioning): Promise<string> {
  const { options } = control;
  const { dataDirectory, cloneCommand: command = CLONE_COMMAND } = options;
  const unfinished = unfinishedRewind(options.keepDirectory, dataDirectory);
  try {
    await mustBeAtRest(control);
  } catch (error) {
    throw new Refusal("clone-failed", `${codeOf(error)} ${(error as Error).message}`.trim());
  }
  mayClone(control);
  const isNew = isWithoutData(dataDirectory);
  const configure = async (fresh: string) => {
    control.inCopy?.(fresh);
    if (!isNew) return carryConfiguration(dataDirectory, fresh);
    return unfinished === null ? listenHere(fresh, options) : restoreConfiguration(configurationOf(unfinished), fresh);
  };
  const how = await clone({ ...control, command, oldAs: "replaced", configure });
  if (unfinished === null) return how;
  markEnded(unfinished);
  return `${how}; the WAL from before the failed rewind is kept in ${unfinished}`;
}

/**
 * A new host inherits the source server's configuration, if that is in the data directory. Its `listen_addresses` are
 * then the other host's, and a server that can bind none of its addresses does not start.
 */
function listenHere(fresh: string, { dataDirectory, configFile, listenHost }: PostgresOptions): void {
  const file = configFile ?? packagedCluster(dataDirectory)?.configFile ?? join(fresh, "postgresql.conf");
  if (!existsSync(file)) return;
  const name = "listen_addresses";
  const value = configuredSetting(fresh, name) ?? settingIn(settingsFiles(file), name);
  const addresses = (value ?? "localhost").split(",").map((each) => each.trim());
  if (addresses.some((each) => ["*", "0.0.0.0", "::", listenHost].includes(each))) return;
  writeSetting(fresh, { name, value: `localhost, ${listenHost}` });
}
