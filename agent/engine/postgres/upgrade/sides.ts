/** Moves a host between the two versions: its configuration files, its data directories and agent.toml. */
import {
  chmodSync,
  cpSync,
  existsSync,
  lchownSync,
  lstatSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
} from "node:fs";
import { rm, rmdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { parseConfig } from "../../../config/config.ts";
import { Deadline } from "../../../os/deadline.ts";
import { putFile } from "../../../os/file-changes.ts";
import { listIfReadable, writeDurably } from "../../../os/files.ts";
import { lockData } from "../../../os/lock.ts";
import { serverProcesses } from "../../../os/processes.ts";
import { until } from "../../../os/wait.ts";
import { ensureStandbySignal } from "../files/configuration.ts";
import { readControlFile } from "../files/control-file.ts";
import { carryConfiguration, configurationFiles } from "../rebuild/files.ts";
import { killProcessesIn, makeOwnDirectory, query, runTool, type UpgradeHost } from "./host.ts";
import {
  type Layout,
  layoutFile,
  readLayout,
  refuse,
  type Side,
  stagingDirectory,
  translate,
  VERSIONED_KEYS,
  workDirectory,
} from "./layout.ts";
import { linkOtherFiles } from "./other-files.ts";
import { copyUnit, removeUnit } from "./units.ts";

/** A replica's replay is waited for until it has made no progress for this long. */
const REPLAY_STALL_MS = 2_000;
const ARGUMENTS = "postmaster.opts";

export function convertedMarker(layout: Layout): string {
  return join(workDirectory(layout), "converted");
}

/** The agent starts a server with the arguments of its last start, and `pg_upgrade` starts the old one with its own. */
export function saveArguments(layout: Layout): void {
  writeDurably(join(workDirectory(layout), ARGUMENTS), readIfExists(join(layout.old.data, ARGUMENTS)) ?? "");
}

export function restoreArguments(layout: Layout): void {
  const saved = readIfExists(join(workDirectory(layout), ARGUMENTS));
  if (saved !== null) editFile(join(layout.old.data, ARGUMENTS), () => saved);
}

/** The job `enter`. Afterwards the agent knows nothing of the old directory, and so can never start it. Spec: UPGRADE-2 */
export async function enter(host: UpgradeHost, layout: Layout): Promise<void> {
  const { old, new: fresh } = layout;
  if (host.options.dataDirectory === fresh.data) return;
  if (serverProcesses(old.data).length > 0) await awaitReplay(host);
  await stopServer(host, old);
  makeOwnDirectory(host, fresh.data, statSync(old.data).mode & 0o777);
  if (old.configDirectory && fresh.configDirectory)
    copyConfigDirectory(host, layout, [old.configDirectory, fresh.configDirectory]);
  copyUnit(old, fresh);
  reconfigure(host, old, fresh);
}

/**
 * The job `leave`. Returns whether the old cluster can be started. It cannot once `pg_upgrade` has written to it, or a new
 * server to the files that both share.
 */
export async function leave(host: UpgradeHost, layout: Layout): Promise<boolean> {
  const { old, new: fresh } = layout;
  const isConverted = existsSync(convertedMarker(layout));
  await killProcessesIn([workDirectory(layout), ...(isConverted ? [old.data] : [])]);
  await stopServer(host, fresh);
  const [control, disabled] = [join(old.data, "global", "pg_control"), join(old.data, "global", "pg_control.old")];
  const hasRun = (readControlFile(fresh.data)?.state ?? "stopped") !== "stopped";
  if (isConverted) restoreArguments(layout);
  if (isConverted) disableCluster(old.data);
  else if (existsSync(disabled) && !hasRun) {
    disableCluster(fresh.data);
    renameSync(disabled, control);
  }
  // A later `leave` must not take the clone that replaces this cluster for the converted one.
  rmSync(convertedMarker(layout), { force: true });
  if (isConverted && existsSync(disabled)) renameSync(disabled, `${control}.converted`);
  ensureStandbySignal(old.data);
  if (host.options.dataDirectory === fresh.data) reconfigure(host, fresh, old);
  return existsSync(control);
}

/** Keeps a cluster from starting, as `pg_upgrade` does. */
export function disableCluster(data: string): void {
  const control = join(data, "global", "pg_control");
  if (!existsSync(control)) return;
  renameSync(control, `${control}.old`);
  syncDirectory(dirname(control));
}

async function awaitReplay(host: UpgradeHost): Promise<void> {
  const deadline = new Deadline(REPLAY_STALL_MS);
  let last = "";
  await until({ everyMs: 100, deadline, signal: host.signal }, async () => {
    const sql = "SELECT pg_last_wal_replay_lsn() WHERE pg_last_wal_replay_lsn() < pg_last_wal_receive_lsn()";
    const replayed = await query(host, sql).catch(() => "");
    if (replayed !== last) deadline.restart();
    return (last = replayed) === "";
  });
}

async function stopServer(host: UpgradeHost, { bin, data }: Side): Promise<void> {
  if (!existsSync(data) || serverProcesses(data).length === 0) return;
  await runTool(host, [join(bin, "pg_ctl"), "stop", "-D", data, "-m", "fast", "-t", "600"]).catch(() => {
    host.signal.throwIfAborted();
    return killProcessesIn([data]);
  });
}

/** Gives the complete new cluster this host's configuration, and makes it the data directory in one step. */
export async function placeCluster(host: UpgradeHost, layout: Layout): Promise<void> {
  const [{ old, new: fresh }, staging] = [layout, stagingDirectory(layout)];
  await carryConfiguration(old.data, staging);
  for (const path of configurationFiles(staging)) translateFile(join(staging, path), old, fresh);
  linkOtherFiles(old.data, staging, host.warn);
  ensureStandbySignal(staging);
  host.signal.throwIfAborted();
  chmodSync(staging, statSync(fresh.data).mode);
  // The agent may have put files of its own there.
  for (const name of readdirSync(fresh.data)) rmSync(join(fresh.data, name), { force: true });
  renameSync(staging, fresh.data);
  syncDirectory(dirname(fresh.data));
  lockData(fresh.data);
}

function copyConfigDirectory(host: UpgradeHost, { old, new: fresh }: Layout, [from, to]: [string, string]): void {
  makeOwnDirectory(host, to, statSync(from).mode & 0o777);
  cpSync(from, to, { recursive: true, verbatimSymlinks: true });
  for (const name of readdirSync(from, { recursive: true, encoding: "utf8" })) {
    const { uid, gid } = lstatSync(join(from, name));
    lchownSync(join(to, name), uid, gid);
    translateFile(join(to, name), old, fresh, { isNew: true });
  }
}

/** Replaces a file's text, and keeps its owner and mode. Latin-1 leaves the bytes of any encoding as they are. */
function editFile(path: string, edit: (text: string) => string, { isNew = false } = {}): void {
  const found = lstatSync(path, { throwIfNoEntry: false });
  if (!found?.isFile()) return;
  const [text, { uid, gid, mode }] = [readFileSync(path, "latin1"), found];
  if (isNew || edit(text) !== text)
    putFile({ path, content: Buffer.from(edit(text), "latin1"), mode: mode & 0o777, owner: { uid, gid } });
}

function translateFile(path: string, from: Side, to: Side, options = {}): void {
  editFile(path, (text) => translate(text, from, to), options);
}

/** agent.toml is written last, because the job counts as done once that names the other version. */
function reconfigure(host: UpgradeHost, from: Side, to: Side): void {
  const { configPath, server } = host;
  const directory = "/etc/pgbackrest/conf.d";
  const standard = [
    "/etc/pgbackrest/pgbackrest.conf",
    "/etc/pgbackrest.conf",
    ...listIfReadable(directory).map((name) => join(directory, name)),
  ];
  const files = server.backup_tool === "pgbackrest" ? [server.backup_config_file ?? standard].flat() : [];
  const inLines = (lines: RegExp) => (text: string) => text.replaceAll(lines, (line) => translate(line, from, to));
  for (const path of files) if (existsSync(path)) editFile(realpathSync(path), inLines(/^\s*pg1-path\s*=.*/gm));
  const edit = inLines(new RegExp(String.raw`^\s*(?:server\.)?(?:${VERSIONED_KEYS.join("|")})\s*=.*`, "gm"));
  const edited = parseConfig(configPath, edit(readFileSync(configPath, "utf8"))).server;
  if (edited?.data_directory !== to.data || edited.bin_directory !== to.bin)
    throw refuse(`${configPath} does not name server.data_directory and server.bin_directory as the agent uses them`);
  host.signal.throwIfAborted();
  editFile(realpathSync(configPath), edit);
  host.onReconfigured();
}

/** The jobs `discard` and `finish`. Returns what was deleted. */
export async function removeUnused(host: UpgradeHost, which: "old" | "new"): Promise<string> {
  const layout = readLayout(host.stateDirectory);
  if (!layout) return "";
  const { data, configDirectory } = layout[which];
  if (host.options.dataDirectory !== layout[which === "old" ? "new" : "old"].data)
    throw refuse(`${data} is in use, and stays`);
  const work = workDirectory(layout);
  await killProcessesIn([work, data]);
  const directories = [data, configDirectory ?? []].flat().filter((path) => existsSync(path));
  for (const path of [work, ...directories]) await rm(path, { recursive: true, force: true });
  // Only a directory that is named after the version, and is empty now, is removed.
  for (const path of [data, configDirectory ?? []].flat())
    if (dirname(path).endsWith(`/${layout[which].version}`)) await rmdir(dirname(path)).catch(() => {});
  if (layout.old.unit !== layout.new.unit) await removeUnit(layout[which]);
  rmSync(layoutFile(host.stateDirectory));
  return directories.length === 0 ? "" : `deleted ${directories.join(" and ")}`;
}
