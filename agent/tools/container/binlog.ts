/** Support for the container images `mariadb` and `mysql`. */
import { rmSync } from "node:fs";
import { basename, join } from "node:path";
import { variableOf } from "#shared/domain/host-settings.ts";
import { lineOf } from "../../engine/binlog/config/files.ts";
import { USUAL_DATA_DIRECTORY } from "../../engine/binlog/server/defaults.ts";
import { OwnOptions } from "../../engine/binlog/config/own-options.ts";
import { withBlock } from "../../os/file-blocks.ts";
import { passwordsFile, type Host } from "../setup/host.ts";
import type { Image } from "./image.ts";
import type { Volume } from "./volume.ts";
import { putFile, SetupError, readIfExistsForSetup } from "../../os/file-changes.ts";

const SOCKETS = "/run/mysqld";
/**
 * The name sorts after the option files copied from the primary and before the agent's files. The server reads them in
 * that order.
 */
const COMMAND_FILE = "yy-command.cnf";

interface Place {
  host: Host;
  volume: Volume;
  command: string[];
}

export function binlogImage(engine: "mariadb" | "mysql", program: string, { host, volume, command }: Place): Image {
  const options = optionsIn(command);
  const pidFile = join(SOCKETS, "mysqld.pid");
  return {
    engine,
    program,
    usualData: USUAL_DATA_DIRECTORY,
    socketDirectory: SOCKETS,
    marks: { data: "ibdata1", running: "ibtmp1" },
    initialising: { args: [basename(program), `--datadir=${volume.data}`, "--skip-networking"], env: {} },
    // The agent uses the same pid file when it starts the server, and MariaDB derives the names of its logs from it.
    startArgs: () => [`--datadir=${volume.data}`, `--pid-file=${pidFile}`],
    ownSettings: options.map(([name]) => variableOf(name)),
    keys: {},
    mustBeFit: () => {
      if (new OwnOptions(host, null, { file: COMMAND_FILE, title: "" }).path === join(volume.options, COMMAND_FILE))
        return;
      throw new SetupError([
        `the server would not read ${volume.options}, because its my.cnf was replaced. Nothing was changed.`,
        `Mount your options into /etc/mysql/conf.d, or end your my.cnf with the line: !includedir ${volume.options}`,
      ]);
    },
    beforeStart: () => {
      for (const name of ["mysqld.pid", "mysqld.sock.lock", "mysqlx.sock.lock"])
        rmSync(join(SOCKETS, name), { force: true });
      const lines = [
        "# The container's command. This file is written again at each start.",
        "[mysqld]",
        // By default MySQL names the relay log after the host, and a new container may have another host name.
        ...(engine === "mysql" ? ["relay-log = mysqld-relay-bin"] : []),
        ...options.map(([name, value]) => (value === null ? name : lineOf([name, value]))),
        lineOf(["datadir", volume.data]),
      ];
      putFile({ path: join(volume.options, COMMAND_FILE), content: `${lines.join("\n")}\n`, mode: 0o600 });
    },
    admitAgent: async () => {
      const path = passwordsFile(host);
      const lines = ["[root]", lineOf(["password", rootPassword(engine, process.env)])];
      const content = withBlock(readIfExistsForSetup(path) ?? "", { title: "the agent's login", lines, place: "last" });
      putFile({ path, content, mode: 0o600 });
    },
  };
}

/** Parses server options of the forms `--name=value`, `--name value` and `--name`. */
export function optionsIn(command: readonly string[]): [name: string, value: string | null][] {
  const options: [string, string | null][] = [];
  for (const word of command) {
    const [, name, value = null] = /^--(?!(?:no-)?defaults)([\w.-]+)(?:=(.*))?$/s.exec(word) ?? [];
    const last = options.at(-1);
    if (name !== undefined) options.push([name, value]);
    else if (last?.[1] === null && !word.startsWith("-")) last[1] = word;
    else
      throw new SetupError([
        `the container's command has ${word.split("=")[0]?.replace(/^(-\w).+/s, "$1")}, which no option file can hold`,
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
