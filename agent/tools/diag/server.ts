/**
 * Reads the configuration of this host's server, and finds its logs and programs. Everything comes from files, because
 * the server may be down.
 */
import { existsSync, readdirSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { hostname } from "node:os";
import { dirname, extname, join, resolve } from "node:path";
import { canHoldSecret } from "#shared/domain/host-settings.ts";
import { redactPasswords, redactSecrets } from "#shared/domain/secret-text.ts";
import type { ServerConfig } from "../../config/config.ts";
import { parsePrintedOptions } from "../../engine/binlog/server/defaults.ts";
import { readPersisted } from "../../engine/mysql/start.ts";
import { readSettings } from "../../engine/postgres/files/configuration.ts";
import { readSettingsFiles } from "../../engine/postgres/files/setting-files.ts";
import { Deadline } from "../../os/deadline.ts";
import { runForOutput, run } from "../../os/programs.ts";
import { READ_TIMEOUT_MS } from "./logs.ts";
import { type Redactor, WITHHELD } from "./redactor.ts";

export const PROGRAMS = { postgres: "postgres", mariadb: "mariadbd", mysql: "mysqld" } as const;

/** Values by variable name. If a variable is set twice, the last value wins. */
export type ServerSettings = Record<string, string>;

export function runServerProgram({ engine, bin_directory }: ServerConfig, ...args: string[]): Promise<string> {
  return runForOutput({ file: join(bin_directory, PROGRAMS[engine]), args }, { timeoutMs: READ_TIMEOUT_MS, cwd: "/" });
}

/**
 * Throws if the storage hangs. A child process does the reading, because a hanging read would keep this process from
 * exiting.
 */
export async function assertResponsive(directory: string, timeoutMs = READ_TIMEOUT_MS): Promise<true> {
  const script = '{ stat -f -- "$1"; ls -l -- "$1/"; cat -- "$1"/*.conf "$1"/*.cnf; } >/dev/null 2>&1; exit 0';
  const deadline = new Deadline(timeoutMs);
  const command = () => ({ file: "/bin/sh", args: ["-c", script, "sh", directory] });
  const { ok } = await run({ command, workingDirectory: "/", deadline });
  if (ok || !deadline.isExpired) return true;
  throw new Error("the data directory does not answer, so the check and the server's parts are left out");
}

function getMainConfigFile({ config_file, data_directory }: ServerConfig): string {
  return config_file ?? join(data_directory, "postgresql.conf");
}

export async function readServerSettings(server: ServerConfig): Promise<ServerSettings> {
  const { engine, config_file: file, data_directory: data } = server;
  if (engine === "postgres") {
    // Throw here if the main file is unreadable, because the functions below silently skip such files.
    await readFile(getMainConfigFile(server));
    const all = [
      ...readSettingsFiles(getMainConfigFile(server)).flatMap(({ settings }) => settings),
      ...readSettings(data),
    ];
    return Object.fromEntries(all.map(({ name, value }) => [name, value]));
  }
  const output = await runServerProgram(server, ...(file ? [`--defaults-file=${file}`] : []), "--print-defaults");
  const options = parsePrintedOptions(output).map(([name, value]) => [name.replaceAll("-", "_"), value] as const);
  return { ...Object.fromEntries(options), ...(engine === "mysql" && readPersisted(data)) };
}

/**
 * Withholds the values that may be secret. That includes the values of unknown settings, because a plugin's settings
 * may hold anything.
 */
export function redactSettings({ engine }: ServerConfig, settings: ServerSettings, redactor: Redactor): ServerSettings {
  const isHarmless = (name: string, value: string): boolean =>
    !canHoldSecret(engine, name) &&
    !/pass(?:word|wd|phrase)?$|key$|_pin$/.test(name) &&
    (redactor.knows(name) || /^(?:[\d.]+[kmgt]?b?|on|off|true|false)$/i.test(value) || name.startsWith("innodb_"));
  return Object.fromEntries(
    Object.entries(settings).map(([name, value]) => [
      name,
      value === "" || isHarmless(name, value) ? redactPasswords(redactSecrets(value)) : WITHHELD,
    ]),
  );
}

/** The rules of `pg_hba.conf` without their options, which hold the passwords for LDAP and RADIUS. */
export async function readHbaRules(server: ServerConfig, settings: ServerSettings): Promise<string[]> {
  const text = await readFile(settings["hba_file"] ?? join(dirname(getMainConfigFile(server)), "pg_hba.conf"), "utf8");
  return text
    .replaceAll(/\\\r?\n/g, "")
    .split("\n")
    .filter((line) => /^\s*(?:local|host\w*|include\w*)\s/.test(line))
    .map((line) =>
      line
        .replace(/#.*/, "")
        .replace(/\S*=.*/, WITHHELD)
        .trim()
        .replaceAll(/\s+/g, " "),
    );
}

/** Returns the files to which the server's own settings send its error log. */
export async function redirectedLogs(
  { engine, data_directory }: ServerConfig,
  settings: ServerSettings,
): Promise<string[]> {
  if (engine === "postgres") {
    const current = await readFile(join(data_directory, "current_logfiles"), "utf8").catch(() => "");
    // PostgreSQL deletes `current_logfiles` when it stops, so the log directory is the fallback.
    const directory = resolve(data_directory, settings["log_directory"] ?? "log");
    const named = /^stderr (.+)/m.exec(current)?.[1];
    if (named !== undefined) return [resolve(data_directory, named)];
    const isCollected = /^(?:on|true|yes|1)$/i.test(settings["logging_collector"] ?? "");
    return isCollected ? [directory] : [];
  }
  const named = settings["log_error"];
  if (named === undefined || named === "stderr") return [];
  const file = named === "1" || named === "" ? hostname() : named;
  return [resolve(data_directory, extname(file) === "" ? `${file}.err` : file)];
}

/** The files that hold the messages of the server and of its tools. */
export function messageFiles({ engine, bin_directory: bin }: ServerConfig): string[] {
  const libraries = ["/usr/lib64", join(bin, "../lib"), ...readdirSync("/usr/lib").map((name) => `/usr/lib/${name}`)];
  const files =
    engine === "postgres"
      ? [
          ...["pg_basebackup", "pg_rewind"].map((name) => join(bin, name)),
          ...libraries.map((directory) => join(directory, "libpq.so.5")),
          "/usr/bin/pgbackrest",
        ]
      : ["", "mysql", "mariadb"].map((name) => join(bin, "../share", name, "english/errmsg.sys"));
  return [join(bin, PROGRAMS[engine]), ...files.filter((file) => existsSync(file))];
}
