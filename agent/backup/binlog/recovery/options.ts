/**
 * The options of a recovered server. It reads none of the host's option files: they name the member's files, port and
 * plugins. Only what the data needs is taken from them.
 */
import { existsSync } from "node:fs";
import { basename, join, resolve } from "node:path";
import type { Job } from "../../driver.ts";
import { RecoveryFailure, type RecoverySource } from "../../recovery/driver.ts";
import { optionsIn, PROGRAM_DIRECTORIES, USUAL_DATA_DIRECTORY } from "../../../engine/binlog/server/defaults.ts";
import type { RecoveryDialect } from "./dialect.ts";

/** The name has dashes, and no `loose-`. */
export type Option = readonly [name: string, value: string];

/** The server that is installed on this host. */
export interface Software {
  binDirectory: string;
  version: string;
  /** Where the host's own server has its data. Relative paths in its options begin there. */
  homeDirectory: string;
  /** What the data needs, by the backup and by the host's option files. */
  needed: Option[];
  /** The operator's group for recoveries. It outweighs all else. */
  overrides: Option[];
}

const GROUP_SUFFIX = "-recovery";
export const OWN_GROUP = `[mysqld${GROUP_SUFFIX}]`;
export const DO_WITHOUT = `to do without a table, write replicate-ignore-table = DATABASE.TABLE into the group ${OWN_GROUP} of the option file`;

/** These were fixed when the data directory was made, so the backup knows them better than the host. */
const FORMAT = /^(?:lower-case-table-names|aria-block-size|innodb-(?:page-size|data-file-path|undo-tablespaces))$/;
/** None of these makes the server write outside its directories, or listen. */
const NEEDED = [
  FORMAT,
  /^(?:basedir|plugin-(?:dir|maturity|load|load-add)|early-plugin-load|lc-messages-dir|character-sets-dir|thread-stack)$/,
  // Keys
  /^(?:keyring|file-key-management|hashicorp-key-management|aws-key-management)-/,
  /^(?:innodb-(?:encrypt-(?:tables|log)|default-encryption-key-id|(?:redo|undo)-log-encrypt)|aria-encrypt-tables)$/,
  // What a replayed statement makes depends on these.
  /^(?:character-set-(?:server|collations)|collation-server|default-(?:time-zone|storage-engine|table-encryption))$/,
  /^innodb-(?:strict-mode|file-per-table|default-row-format|compression-(?:algorithm|default)|checksum-algorithm)$/,
  /^(?:explicit-defaults-for-timestamp|old-mode|partial-revokes|max-heap-table-size|mysql56-temporal-format)$/,
  /^(?:ft-(?:min-word-len|max-word-len|stopword-file)|innodb-ft-(?:min|max)-token-size|ngram-token-size)$/,
  /^(?:innodb-ft-(?:enable-stopword|server-stopword-table)|mecab-rc-file|provider-\w+)$/,
];
const KEY_FILE = /^(?:file-key-management-filename|keyring-(?:encrypted-)?file-data)$/;
/** Plugins that talk to other hosts, or keep a log. */
const OUTWARD =
  /semisync|group_replication|wsrep|audit|errlog|handlersocket|feedback|spider|federated|sphinx|ha_connect|ha_s3/;

/** `recorded`: the options that the backup names. Fails with `not-installed`, `invalid-configuration`. */
export async function findSoftware(
  dialect: RecoveryDialect,
  source: RecoverySource,
  job: Job,
  recorded: readonly string[],
): Promise<Software> {
  const { server } = dialect.programs;
  const places = source.binDirectory === undefined ? PROGRAM_DIRECTORIES : [source.binDirectory];
  const binDirectory = places.find((place) => existsSync(join(place, server)));
  if (binDirectory === undefined)
    throw new RecoveryFailure(
      "not-installed",
      `${server} is not in ${places.join(", ")}`,
      "install the server, or name its directory with --bin-directory",
    );
  const program = join(binDirectory, server);
  const optionFile = source.serverConfig ?? source.member?.config_file;
  const file = optionFile === undefined ? [] : [`--defaults-file=${optionFile}`];
  const read = (...more: string[]) =>
    job.run([program, ...file, ...more, "--print-defaults"]).then(optionsIn, (error: Error) => {
      job.signal.throwIfAborted();
      throw new RecoveryFailure("invalid-configuration", error.message, "name the option file with --server-config");
    });
  const [own, withGroup, said] = await Promise.all([
    read(),
    read(`--defaults-group-suffix=${GROUP_SUFFIX}`),
    job.run([program, "--no-defaults", "--version"]),
  ]);
  const homeDirectory = source.member?.data_directory ?? new Map(own).get("datadir") ?? USUAL_DATA_DIRECTORY;
  const persisted = Object.entries(source.member ? (dialect.persisted?.(homeDirectory) ?? {}) : {});
  const hosts = [...own, ...persisted.map(([name, value]): Option => [name.replaceAll("_", "-"), value])];
  return {
    binDirectory,
    version: /Ver (\S+)/.exec(said)?.[1] ?? "",
    homeDirectory,
    needed: neededOf(optionsIn(recorded.join("\n")), hosts, homeDirectory),
    overrides: added(withGroup, own),
  };
}

/** The host says where programs and keys are, and the backup which format the data has. */
export function neededOf(backups: readonly Option[], hosts: readonly Option[], homeDirectory: string): Option[] {
  const all = [...backups, ...hosts, ...backups.filter(([name]) => FORMAT.test(name))].filter(([name]) =>
    NEEDED.some((pattern) => pattern.test(name)),
  );
  const isLoad = ([name]: Option) => name.startsWith("plugin-load");
  const plugins = all.filter(isLoad).flatMap(([, list]) => list.split(";"));
  // One that is named twice is refused the second time.
  const byLibrary = new Map(plugins.map((plugin) => [basename(plugin.replace(/.*=/, ""), ".so"), plugin]));
  const inPlace = ([name, value]: Option): Option => {
    if (name === "innodb-data-file-path") return [name, value.replaceAll(/[^;:]*\//g, "")];
    return [name, KEY_FILE.test(name) ? resolve(homeDirectory, value) : value];
  };
  return [
    ...[...new Map(all.filter((option) => !isLoad(option)))].map(inPlace),
    ...[...byLibrary]
      .filter(([library]) => library !== "" && !OUTWARD.test(library))
      .map(([, plugin]): Option => ["plugin-load-add", plugin]),
  ];
}

function added(all: readonly Option[], known: readonly Option[]): Option[] {
  const rest = [...all];
  for (const [name, value] of known) {
    const at = rest.findIndex((option) => option[0] === name && option[1] === value);
    if (at !== -1) rest.splice(at, 1);
  }
  return rest;
}

/** For options that depend on the server's version or plugins: it only warns of one that it does not know. */
export function loose(options: readonly Option[]): Option[] {
  return options.map(([name, value]) => [`loose-${name}`, value]);
}

export function groupOf(name: string, options: readonly Option[]): string {
  const escaped = (value: string) => value.replaceAll(/["\\]/g, String.raw`\$&`).replaceAll("\n", String.raw`\n`);
  return `[${name}]\n${options.map(([option, value]) => `${option} = "${escaped(value)}"\n`).join("")}`;
}
