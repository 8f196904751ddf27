/** Support for the container images `mariadb` and `mysql`. */
import { rmSync } from "node:fs";
import { basename, join } from "node:path";
import { toVariableName } from "#shared/domain/host-settings.ts";
import { formatOptionLine } from "../../engine/binlog/config/files.ts";
import { DEFAULT_DATA_DIRECTORY } from "../../engine/binlog/server/defaults.ts";
import { ManagedOptionFile } from "../../engine/binlog/config/own-options.ts";
import { withBlock } from "../../os/file-blocks.ts";
import { passwordsFile, type Host } from "../setup/host.ts";
import type { Image } from "./image.ts";
import type { Volume } from "./volume.ts";
import { putFile, SetupError, readIfExistsForSetup } from "../../os/file-changes.ts";

const SOCKET_DIRECTORY = "/run/mysqld";
/**
 * The option file that holds the options from the container's command. The server reads option files in the order of
 * their names. This name sorts after the files copied from the primary, and before the agent's files.
 */
const COMMAND_FILE = "yy-command.cnf";

interface ImageContext {
  host: Host;
  volume: Volume;
  command: string[];
}

export function binlogImage(
  engine: "mariadb" | "mysql",
  program: string,
  { host, volume, command }: ImageContext,
): Image {
  const options = parseCommandOptions(command);
  const pidFile = join(SOCKET_DIRECTORY, "mysqld.pid");
  return {
    engine,
    program,
    defaultDataDirectory: DEFAULT_DATA_DIRECTORY,
    socketDirectory: SOCKET_DIRECTORY,
    marks: { data: "ibdata1", running: "ibtmp1" },
    initialising: { args: [basename(program), `--datadir=${volume.data}`, "--skip-networking"], env: {} },
    // The agent uses the same pid file when it starts the server, and MariaDB derives the names of its logs from it.
    startArgs: () => [`--datadir=${volume.data}`, `--pid-file=${pidFile}`],
    ownSettings: options.map(([name]) => toVariableName(name)),
    keys: {},
    assertCompatible: () => {
      if (
        new ManagedOptionFile(host, null, { file: COMMAND_FILE, title: "" }).path === join(volume.options, COMMAND_FILE)
      )
        return;
      throw new SetupError([
        `the server would not read ${volume.options}, because its my.cnf was replaced. Nothing was changed.`,
        `Mount your options into /etc/mysql/conf.d, or end your my.cnf with the line: !includedir ${volume.options}`,
      ]);
    },
    beforeStart: () => {
      for (const name of ["mysqld.pid", "mysqld.sock.lock", "mysqlx.sock.lock"])
        rmSync(join(SOCKET_DIRECTORY, name), { force: true });
      const lines = [
        "# The container's command. This file is written again at each start.",
        "[mysqld]",
        // By default MySQL names the relay log after the host, and a new container may have another host name.
        ...(engine === "mysql" ? ["relay-log = mysqld-relay-bin"] : []),
        ...options.map(([name, value]) => (value === null ? name : formatOptionLine([name, value]))),
        formatOptionLine(["datadir", volume.data]),
      ];
      putFile({ path: join(volume.options, COMMAND_FILE), content: `${lines.join("\n")}\n`, mode: 0o600 });
    },
    allowAgentLogin: async () => {
      const path = passwordsFile(host);
      const lines = ["[root]", formatOptionLine(["password", rootPassword(engine, process.env)])];
      const content = withBlock(readIfExistsForSetup(path) ?? "", { title: "the agent's login", lines, place: "last" });
      putFile({ path, content, mode: 0o600 });
    },
  };
}

/** Parses server options of the forms `--name=value`, `--name value` and `--name`. */
export function parseCommandOptions(command: readonly string[]): [name: string, value: string | null][] {
  const options: [string, string | null][] = [];
  for (const arg of command) {
    const [, name, value = null] = /^--(?!(?:no-)?defaults)([\w.-]+)(?:=(.*))?$/s.exec(arg) ?? [];
    const last = options.at(-1);
    if (name !== undefined) options.push([name, value]);
    else if (last?.[1] === null && !arg.startsWith("-")) last[1] = arg;
    else
      throw new SetupError([
        `the container's command has ${arg.split("=")[0]?.replace(/^(-\w).+/s, "$1")}, which no option file can hold`,
        "Write options as --name=value, and mount option files into /etc/mysql/conf.d.",
      ]);
  }
  return options;
}

/**
 * Reads root's password from the environment, as the base image does. A replica has the primary's accounts, so it needs
 * the same password.
 */
export function rootPassword(engine: "mariadb" | "mysql", env: NodeJS.ProcessEnv): string {
  const names = [...(engine === "mariadb" ? ["MARIADB_ROOT_PASSWORD"] : []), "MYSQL_ROOT_PASSWORD"];
  const isSet = (pattern: RegExp): boolean => Object.keys(env).some((name) => pattern.test(name) && env[name]);
  const given = names
    .map((name) => env[name] || readIfExistsForSetup(env[`${name}_FILE`] ?? "")?.replace(/\n+$/, ""))
    .find(Boolean);
  if (!isSet(/^(?:MARIADB|MYSQL)_RANDOM_ROOT_PASSWORD$/)) {
    if (given !== undefined) return given;
    if (isSet(/^(?:MARIADB_ALLOW_EMPTY_ROOT|MYSQL_ALLOW_EMPTY)_PASSWORD$/)) return "";
  }
  throw new SetupError([
    `the agent logs in as root, and does not know its password: set ${names[0]} or ${names[0]}_FILE, the same on every member`,
    "A random password or a hash will not do.",
  ]);
}
