/**
 * Works out the options of a recovered server. That server reads none of the host's option files, because they name the
 * member's own files, port and plugins. Only the options needed to read the data are copied from them.
 *
 * An allowlist selects these options. If it misses one, the recovery fails, and the operator can add the option. If a
 * denylist missed one, the recovered server could overwrite a member's file.
 */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { RecoveryFailure, type RecoverySource } from "../../recovery/driver.ts";
import {
  parsePrintedOptions,
  PROGRAM_DIRECTORIES,
  DEFAULT_DATA_DIRECTORY,
} from "../../../engine/binlog/server/defaults.ts";
import type { RecoveryDialect, ServerInstallation } from "./dialect.ts";
import type { Job } from "../../../os/job.ts";
import { type Option, selectNeededOptions } from "../../../engine/binlog/server/needed-options.ts";
import { quoteOptionValue } from "../../../engine/binlog/connection/option-file.ts";

const GROUP_SUFFIX = "-recovery";
export const RECOVERY_GROUP = `[mysqld${GROUP_SUFFIX}]`;
export const IGNORE_TABLE_HINT = `to do without a table, write replicate-ignore-table = DATABASE.TABLE into the group ${RECOVERY_GROUP} of the option file`;

/**
 * Finds the installed server and reads its options. `recorded` are the options in the backup's manifest. Fails with
 * `not-installed` or `invalid-configuration`.
 */
export async function findInstallation(
  dialect: RecoveryDialect,
  source: RecoverySource,
  job: Job,
  recorded: readonly string[],
): Promise<ServerInstallation> {
  const { server } = dialect.programs;
  const directories = source.binDirectory === undefined ? PROGRAM_DIRECTORIES : [source.binDirectory];
  const binDirectory = directories.find((directory) => existsSync(join(directory, server)));
  if (binDirectory === undefined)
    throw new RecoveryFailure(
      "not-installed",
      `${server} is not in ${directories.join(", ")}`,
      "install the server, or name its directory with --bin-directory",
    );
  const program = join(binDirectory, server);
  const optionFile = source.serverConfig ?? source.member?.config_file;
  const file = optionFile === undefined ? [] : [`--defaults-file=${optionFile}`];
  const read = (...more: string[]) =>
    job.run([program, ...file, ...more, "--print-defaults"]).then(parsePrintedOptions, (error: Error) => {
      job.signal.throwIfAborted();
      throw new RecoveryFailure("invalid-configuration", error.message, "name the option file with --server-config");
    });
  const [own, withGroup, versionOutput] = await Promise.all([
    read(),
    read(`--defaults-group-suffix=${GROUP_SUFFIX}`),
    job.run([program, "--no-defaults", "--version"]),
  ]);
  const homeDirectory = source.member?.data_directory ?? new Map(own).get("datadir") ?? DEFAULT_DATA_DIRECTORY;
  const persisted = Object.entries(source.member ? (dialect.persisted?.(homeDirectory) ?? {}) : {});
  const hostOptions = [...own, ...persisted.map(([name, value]): Option => [name.replaceAll("_", "-"), value])];
  return {
    binDirectory,
    version: /Ver (\S+)/.exec(versionOutput)?.[1] ?? "",
    homeDirectory,
    needed: selectNeededOptions(parsePrintedOptions(recorded.join("\n")), hostOptions, homeDirectory),
    overrides: subtractOptions(withGroup, own),
  };
}

function subtractOptions(all: readonly Option[], known: readonly Option[]): Option[] {
  const rest = [...all];
  for (const [name, value] of known) {
    const at = rest.findIndex((option) => option[0] === name && option[1] === value);
    if (at !== -1) rest.splice(at, 1);
  }
  return rest;
}

/**
 * Adds the `loose-` prefix, with which the server only warns about an unknown option. It is for options that depend on
 * the server's version or plugins.
 */
export function loose(options: readonly Option[]): Option[] {
  return options.map(([name, value]) => [`loose-${name}`, value]);
}

export function formatOptionGroup(name: string, options: readonly Option[]): string {
  return `[${name}]\n${options.map(([option, value]) => `${option} = ${quoteOptionValue(value)}\n`).join("")}`;
}
