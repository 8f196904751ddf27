/** MySQL servers with encryption at rest. */
import { appendFileSync, copyFileSync, mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { mysqlDirectory } from "./binaries.ts";
import { optionFilePath } from "./mariadb.ts";
import type { RealMember } from "./postgres.ts";

/**
 * Creates a separate MySQL installation for the tests, and returns its `bin` directory. It is needed because the server
 * looks for its keyring component next to its executable.
 */
export function withKeyring(directory: string): string {
  const [installed, bin, lib] = [dirname(mysqlDirectory()), join(directory, "bin"), join(directory, "lib")];
  for (const made of [bin, join(lib, "plugin")]) mkdirSync(made, { recursive: true });
  for (const name of readdirSync(join(installed, "lib")).filter((each) => each !== "plugin"))
    symlinkSync(join(installed, "lib", name), join(lib, name));
  for (const file of ["bin/mysqld", "lib/plugin/component_keyring_file.so"])
    copyFileSync(join(installed, file), join(directory, file));
  for (const name of readdirSync(join(installed, "lib/plugin")).filter((each) => !each.includes("keyring")))
    symlinkSync(join(installed, "lib/plugin", name), join(lib, "plugin", name));
  writeFileSync(join(bin, "mysqld.my"), '{ "read_local_manifest": true }');
  writeFileSync(join(lib, "plugin/component_keyring_file.cnf"), '{ "read_local_config": true }');
  return bin;
}

/** Gives a member its own keyring. `installation` is the directory that was passed to `withKeyring`. */
export function giveKeyring(member: RealMember, installation: string): void {
  const keyring = { path: join(dirname(member.dataDirectory), "keyring"), read_only: false };
  writeFileSync(join(member.dataDirectory, "mysqld.my"), '{ "components": "file://component_keyring_file" }');
  writeFileSync(join(member.dataDirectory, "component_keyring_file.cnf"), JSON.stringify(keyring));
  appendFileSync(optionFilePath(member), `plugin-dir = ${join(installation, "lib/plugin")}\n`);
}
