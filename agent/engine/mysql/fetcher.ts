/**
 * Only a running server can fetch a clone. If the data directory has no server, a small temporary one is created for
 * the purpose.
 */
import { chownSync, mkdirSync, statSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { commandAs } from "../../os/account.ts";
import { lastOutput, type ProgramEnd, run } from "../../os/programs.ts";
import { tethered } from "../../os/tether.ts";
import { assertNotCancelled, Refusal } from "../refusal.ts";
import { ServerConnection } from "../binlog/connection/connection.ts";
import { FAILED, type Rebuilding } from "../binlog/rebuild/rebuild.ts";
import { readDefaults } from "../binlog/server/defaults.ts";
import { MYSQLD } from "./start.ts";
import { until } from "../../os/wait.ts";

const POLL_EVERY_MS = 100;

/**
 * The options that tell a server where its components are, and those that CLONE requires to match the source's. Other
 * options would point at the member's own files.
 */
const TAKEN_OVER =
  /^(?:basedir|plugin-dir|lc-messages-dir|character-set-(?:server|filesystem)|collation-server|innodb-(?:page-size|data-file-path)|lower-case-table-names|max-allowed-packet|early-plugin-load|keyring-.*)$/;

/**
 * Calls `use` with a task whose local server is the temporary one. That server lives in `home`, which only the server's
 * account can enter, and listens on no port.
 */
export async function withFetcher(
  control: Rebuilding,
  home: string,
  use: (control: Rebuilding) => Promise<void>,
): Promise<void> {
  const { options, deadline } = control;
  const defaults = [...(await readDefaults(options, deadline, MYSQLD.name))].filter(([name]) => TAKEN_OVER.test(name));
  const common = [
    "--no-defaults",
    ...defaults.map(([name, value]) => `--${name}=${value}`),
    `--datadir=${join(home, "data")}`,
    `--tmpdir=${home}`,
    "--innodb-buffer-pool-size=32M",
    "--performance-schema=0",
    "--skip-log-bin",
  ];
  const end = new AbortController();
  const signal = AbortSignal.any([control.signal, end.signal]);
  const mysqld = (...more: string[]): Promise<ProgramEnd> => {
    // The server must not outlive the agent, even if the agent is killed.
    const { stdin, ...program } = tethered([join(options.binDirectory, MYSQLD.name), ...common, ...more]);
    const command = () => commandAs(options.runAs, { ...program, usual: {}, given: {}, own: {} });
    return run({ command, workingDirectory: home, stdin, deadline, signal });
  };
  const socketPath = join(home, "s");
  const ownTarget = { at: { socketPath }, user: "root", password: () => "" };
  const connection = new ServerConnection(ownTarget);
  let life: Promise<ProgramEnd> | undefined;
  await rm(home, { recursive: true, force: true, maxRetries: 5 });
  try {
    const { uid, gid } = statSync(options.dataDirectory);
    mkdirSync(home, { mode: 0o700 });
    if (process.getuid?.() === 0) chownSync(home, uid, gid);
    const made = await mysqld("--initialize-insecure");
    if (!made.ok) throw failure(control, made);
    deadline.beginAgain();
    life = mysqld(`--socket=${socketPath}`, "--skip-networking", "--mysqlx=0", "--plugin-load-add=mysql_clone.so");
    await untilAnswering(control, connection, life);
    deadline.beginAgain();
    await use({ ...control, connection, ownTarget });
  } finally {
    connection.discard();
    end.abort();
    await life;
    await rm(home, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Needs no timeout, because the server is killed at the task's deadline. */
async function untilAnswering(
  control: Rebuilding,
  connection: ServerConnection,
  life: Promise<ProgramEnd>,
): Promise<void> {
  let ended: ProgramEnd | null = null;
  void life.then((end) => (ended = end));
  await until({ everyMs: POLL_EVERY_MS }, async () => {
    if (ended !== null) throw failure(control, ended);
    return (await connection.ask("SELECT 1").catch(() => [])).length > 0;
  });
}

function failure(control: Rebuilding, end: ProgramEnd): Refusal {
  assertNotCancelled(control);
  return new Refusal(FAILED, `the server that is to fetch the copy does not start: ${lastOutput(end)}`);
}
