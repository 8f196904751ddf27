/** Reads what the conditions of a server are judged from, beyond what the probe reads. */
import { statfsSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { textOf } from "../connection/connection.ts";
import type { Dialect } from "../dialect.ts";
import type { MariadbOptions } from "../options.ts";
import type { Ask, Survey } from "./facts.ts";

/** tmpfs and ramfs, as `statfs` names them. */
const IN_MEMORY = new Set([0x0102_1994, 0x8584_58f6]);

/** What only a restart of the server changes. */
export type Fixed = Pick<Survey, "logFilters" | "volatile">;

export async function readSettings(ask: Ask, { conditions }: Dialect): Promise<Survey["settings"]> {
  const [settings = {}] = await ask(
    `SELECT ${conditions.variables.map((name) => `@@global.${name} AS ${name}`).join()}`,
  );
  return settings;
}

/** May wait for a write to the binary log, so it is not for the probe's connection. */
export async function readFixed(ask: Ask, dialect: Dialect, { dataDirectory }: MariadbOptions): Promise<Fixed> {
  const [row = {}] = await ask(
    "SELECT @@version AS version, @@global.log_bin_basename AS log, @@global.relay_log_basename AS relay",
  );
  const [logFilters = {}] = await ask(dialect.logStatus(textOf(row["version"])));
  const names = [textOf(row["log"]), textOf(row["relay"])].filter((name) => name !== "");
  const directories = new Set(names.map((name) => dirname(resolve(dataDirectory, name))));
  return { logFilters, volatile: isInMemory(dataDirectory) ? [] : [...directories].filter(isInMemory) };
}

function isInMemory(directory: string): boolean {
  try {
    return IN_MEMORY.has(statfsSync(directory).type);
  } catch {
    return false;
  }
}
