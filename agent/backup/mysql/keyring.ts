/**
 * Gives a recovered server its own copy of the host's keyring file. That server adds keys, so with a shared file it
 * would overwrite the member's keys.
 */
import { join, resolve } from "node:path";
import { runScript, writePrivately } from "../../os/job.ts";
import { RecoveryFailure, type RecoveryWork } from "../recovery/driver.ts";
import type { Option } from "../../engine/binlog/server/needed-options.ts";
import type { ServerInstallation } from "../binlog/recovery/dialect.ts";

const KEYRING_FILE = /^keyring-(?:encrypted-)?file-data$/;
const MANIFEST = "mysqld.my";

/** Returns all options needed to read the data, with the keyring paths pointing to the copy. */
export async function withOwnKeyring(work: RecoveryWork, software: ServerInstallation): Promise<Option[]> {
  const options: Option[] = [];
  for (const [name, value] of software.needed)
    options.push([name, KEYRING_FILE.test(name) ? await copyKeyring(work, value) : value]);
  return [...options, ...(await componentOptions(work, software))];
}

/**
 * Sets up a keyring component for the recovered server. Components are configured by files, not by options: a manifest
 * next to `mysqld` names the component, and its settings file is next to its library. Either file may say that one of
 * the same name in the data directory applies instead.
 */
async function componentOptions(work: RecoveryWork, software: ServerInstallation): Promise<Option[]> {
  const { job, paths: place } = work;
  const { binDirectory, homeDirectory, needed } = software;
  const read = async (directory: string, name: string): Promise<Record<string, unknown>> => {
    const text = await runScript(job, 'test ! -e "$1" || cat "$1"', [join(directory, name)]);
    try {
      return JSON.parse(text.trim() || "{}") as Record<string, unknown>;
    } catch {
      // The parser's error is left out, because it may quote a password.
      throw new RecoveryFailure("invalid-configuration", `${join(directory, name)} is not JSON`, "correct it");
    }
  };
  let manifest = await read(binDirectory, MANIFEST);
  if (manifest["read_local_manifest"] === true) {
    manifest = await read(homeDirectory, MANIFEST);
    if (manifest["components"])
      await writePrivately(job, join(place.dataDirectory, MANIFEST), JSON.stringify(manifest));
  }
  const component = /component_keyring_\w+/.exec(String(manifest["components"]))?.[0];
  if (component === undefined) return [];
  const paths = needed.filter(([name]) => name === "basedir" || name === "plugin-dir");
  const args = ["--no-defaults", ...paths.map(([name, value]) => `--${name}=${value}`), `--datadir=${place.directory}`];
  const help = await job.run([join(binDirectory, "mysqld"), ...args, "--verbose", "--help"]);
  const pluginDirectory = /^plugin-dir +(.+)$/m.exec(help)?.[1] ?? "";
  const name = `${component}.cnf`;
  let settings = await read(pluginDirectory, name);
  if (settings["read_local_config"] === true) settings = await read(homeDirectory, name);
  if (typeof settings["path"] === "string")
    settings["path"] = await copyKeyring(work, resolve(homeDirectory, settings["path"]));
  const privatePluginDirectory = join(place.directory, "plugins");
  await runScript(job, 'mkdir "$2" && ln -s "$1"/* "$2" && rm -f "$2/$3"', [
    pluginDirectory,
    privatePluginDirectory,
    name,
  ]);
  await writePrivately(job, join(privatePluginDirectory, name), JSON.stringify(settings));
  return [["plugin-dir", privatePluginDirectory]];
}

/** Copies the keyring file. The copy is empty if the file does not exist yet, as on a host without encrypted tables. */
async function copyKeyring({ job, paths }: RecoveryWork, path: string): Promise<string> {
  const copy = join(paths.directory, "keyring");
  await runScript(job, 'umask 077; if test -e "$1"; then cat "$1"; fi >"$2"', [path, copy]);
  return copy;
}
