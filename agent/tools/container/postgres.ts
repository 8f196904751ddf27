/** Support for the container image `postgres`, and for images that are built on it. */
import { appendFileSync, existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Readable } from "node:stream";
import { readIfExists } from "#shared/io/read-file.ts";
import { readRequiredSettings } from "../../engine/postgres/files/control-file.ts";
import { readLockFileSocket } from "../../engine/postgres/host/postmaster.ts";
import { Deadline } from "../../os/deadline.ts";
import { writeDurably } from "../../os/files.ts";
import { formatLastOutput, run, runSync } from "../../os/programs.ts";
import { putBlock } from "../../os/file-blocks.ts";
import type { Image } from "./image.ts";
import type { Volume } from "./volume.ts";
import { SetupError } from "../../os/file-changes.ts";

const COMMAND_TIMEOUT_MS = 30_000;
/** The timeout of the server's run in single-user mode. It is long because the run may begin with crash recovery. */
const SINGLE_USER_TIMEOUT_MS = 3_600_000;
/**
 * Creates the role `postgres`, which the image does not create if POSTGRES_USER is set. The role gets no password, so
 * it cannot log in from other hosts.
 */
const ADMINISTRATOR_SQL = `DO $$ BEGIN IF to_regrole('postgres') IS NULL THEN CREATE ROLE postgres SUPERUSER LOGIN; END IF; END $$\n`;

export function postgresImage(program: string, { data, configuration }: Volume, command: string[]): Image {
  const port = Number(parseCommandSettings(command).get("port") ?? process.env["PGPORT"] ?? 5432);
  // pg_rewind needs wal_log_hints. It is set on the command line so that setup need not write to a configuration file,
  // which may be mounted read-only.
  // Without listen_addresses, a new replica would listen on the address by which other hosts reach it. Behind a
  // published port, the container does not have that address.
  const args = ["-c", "wal_log_hints=on", "-c", "listen_addresses=*", ...command];
  const startArgs = ["-D", data, ...args, "-p", String(port)];
  return {
    engine: "postgres",
    program,
    defaultDataDirectory: process.env["PGDATA"] ?? "/var/lib/postgresql/data",
    socketDirectory: "/var/run/postgresql",
    marks: { data: "PG_VERSION", running: "postmaster.pid" },
    initialising: { args: ["postgres", ...args, "-c", "listen_addresses="], env: { PGDATA: data } },
    startArgs: () => [...startArgs, ...raisedLimits(program, data, startArgs)],
    ownSettings: [],
    keys: { port },
    assertCompatible: (directory) => assertSameVersion(program, directory),
    beforeStart: () => {
      const socket = readLockFileSocket(data);
      if (socket) rmSync(join(socket.socketDirectory, `.s.PGSQL.${socket.port}.lock`), { force: true });
      rmSync(join(data, "postmaster.pid"), { force: true });
      // The image's /etc/pgbackrest.conf points to this file.
      appendFileSync(join(configuration, "pgbackrest.conf"), "", { mode: 0o600 });
      if (!existsSync(join(data, "PG_VERSION"))) return;
      // The agent starts the server with the arguments of its last start, which it reads from postmaster.opts.
      writeDurably(join(data, "postmaster.opts"), `${program} ${startArgs.map((each) => `"${each}"`).join(" ")}\n`);
    },
    allowAgentLogin: async () => {
      const hbaFile = join(data, "pg_hba.conf");
      if (!existsSync(hbaFile)) return;
      if (!/^local\s+all\s+all\s+trust/m.test(readIfExists(hbaFile) ?? "")) {
        const block = { title: "the agent", lines: ["local all postgres peer"], place: "first" } as const;
        for (const change of putBlock(hbaFile, block)) await change.apply();
      }
      const result = await run({
        command: () => ({ file: program, args: ["--single", ...startArgs, "-c", "exit_on_error=on", "template1"] }),
        stdin: Readable.from([ADMINISTRATOR_SQL]),
        workingDirectory: data,
        deadline: new Deadline(SINGLE_USER_TIMEOUT_MS),
      });
      if (!result.ok) throw new SetupError([`PostgreSQL does not open ${data}: ${formatLastOutput(result)}`]);
    },
  };
}

/** Parses server settings of the forms `-c name=value`, `--name=value` and `-p port`. */
export function parseCommandSettings(command: readonly string[]): Map<string, string> {
  const found = command.flatMap((arg, at) => {
    const [, letter, joined = ""] = /^-([cp-])(.*)$/s.exec(arg) ?? [];
    const text = joined === "" ? (command[at + 1] ?? "") : joined;
    const [, name, value = ""] = /^([\w.-]+)=(.*)$/s.exec(letter === "p" ? `port=${text}` : text) ?? [];
    return letter === undefined || name === undefined
      ? []
      : [[name.replaceAll("-", "_").toLowerCase(), value] as const];
  });
  return new Map(found);
}

/**
 * Returns the arguments that raise a standby's limits, such as max_connections, to its primary's values. With lower
 * values the standby would not start. They can be lower because the primary may still run with the limits of an earlier
 * container command.
 */
function raisedLimits(program: string, data: string, startArgs: string[]): string[] {
  if (!existsSync(join(data, "standby.signal"))) return [];
  return Object.entries(readRequiredSettings(data) ?? {}).flatMap(([name, value]) => {
    const configured = runSync(
      { file: program, args: ["-C", name, ...startArgs] },
      { timeoutMs: COMMAND_TIMEOUT_MS },
    ).stdout;
    return Number.parseInt(configured) < value ? ["-c", `${name}=${value}`] : [];
  });
}

function assertSameVersion(program: string, data: string | null): void {
  const dataVersion = data === null ? undefined : readIfExists(join(data, "PG_VERSION"))?.trim();
  if (dataVersion === undefined) return;
  const imageVersion = /\) (\d+)/.exec(
    runSync({ file: program, args: ["--version"] }, { timeoutMs: COMMAND_TIMEOUT_MS }).stdout,
  )?.[1];
  if (imageVersion === undefined || imageVersion === dataVersion) return;
  throw new SetupError([
    `${data} is of PostgreSQL ${dataVersion}, and this image has ${imageVersion}. Nothing was changed.`,
    `Build the image on a base of version ${dataVersion}.`,
  ]);
}
