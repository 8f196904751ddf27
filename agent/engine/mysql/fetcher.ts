/**
 * Only a running server can fetch a clone. If the data directory has no server, a small temporary one is created for
 * the purpose.
 */
import { chownSync, mkdirSync, statSync } from "node:fs";
import { rm } from "node:fs/promises";
import { join } from "node:path";
import { commandAs } from "../../os/account.ts";
import { formatLastOutput, type ProgramResult, run } from "../../os/programs.ts";
import { tethered } from "../../os/tether.ts";
import { assertNotCancelled, Refusal } from "../refusal.ts";
import { ServerConnection } from "../binlog/connection/connection.ts";
import { CLONE_FAILED, type RebuildContext } from "../binlog/rebuild/rebuild.ts";
import { readDefaults } from "../binlog/server/defaults.ts";
import { MYSQLD } from "./start.ts";
import { until } from "../../os/wait.ts";

const POLL_EVERY_MS = 100;

/**
 * The options that tell a server where its components are, and those that CLONE requires to match the source's. Other
 * options would point at the member's own files.
 */
const INHERITED_OPTIONS =
  /^(?:basedir|plugin-dir|lc-messages-dir|character-set-(?:server|filesystem)|collation-server|innodb-(?:page-size|data-file-path)|lower-case-table-names|max-allowed-packet|early-plugin-load|keyring-.*)$/;

/**
 * Calls `use` with a task whose local server is the temporary one. That server lives in `home`, which only the server's
 * account can enter, and listens on no port.
 */
export async function withFetcher(
  control: RebuildContext,
  home: string,
  use: (control: RebuildContext) => Promise<void>,
): Promise<void> {
  const { options, deadline } = control;
  const defaults = [...(await readDefaults(options, deadline, MYSQLD.name))].filter(([name]) =>
    INHERITED_OPTIONS.test(name),
  );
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
  const mysqld = (...more: string[]): Promise<ProgramResult> => {
    // The server must not outlive the agent, even if the agent is killed.
    const { stdin, ...program } = tethered([join(options.binDirectory, MYSQLD.name), ...common, ...more]);
    const command = () => commandAs(options.runAs, { ...program, defaultEnv: {}, fileEnv: {}, forcedEnv: {} });
    return run({ command, workingDirectory: home, stdin, deadline, signal });
  };
  const socketPath = join(home, "s");
  const ownTarget = { at: { socketPath }, user: "root", password: () => "" };
  const connection = new ServerConnection(ownTarget);
  let exit: Promise<ProgramResult> | undefined;
  await rm(home, { recursive: true, force: true, maxRetries: 5 });
  try {
    const { uid, gid } = statSync(options.dataDirectory);
    mkdirSync(home, { mode: 0o700 });
    if (process.getuid?.() === 0) chownSync(home, uid, gid);
    const initialized = await mysqld("--initialize-insecure");
    if (!initialized.ok) throw startFailure(control, initialized);
    deadline.restart();
    exit = mysqld(`--socket=${socketPath}`, "--skip-networking", "--mysqlx=0", "--plugin-load-add=mysql_clone.so");
    await waitUntilReady(control, connection, exit);
    deadline.restart();
    await use({ ...control, connection, ownTarget });
  } finally {
    connection.discard();
    end.abort();
    await exit;
    await rm(home, { recursive: true, force: true, maxRetries: 5 });
  }
}

/** Needs no timeout, because the server is killed at the task's deadline. */
async function waitUntilReady(
  control: RebuildContext,
  connection: ServerConnection,
  exit: Promise<ProgramResult>,
): Promise<void> {
  let ended: ProgramResult | null = null;
  void exit.then((end) => (ended = end));
  await until({ everyMs: POLL_EVERY_MS }, async () => {
    if (ended !== null) throw startFailure(control, ended);
    return (await connection.query("SELECT 1").catch(() => [])).length > 0;
  });
}

function startFailure(control: RebuildContext, end: ProgramResult): Refusal {
  assertNotCancelled(control);
  return new Refusal(CLONE_FAILED, `the server that is to fetch the copy does not start: ${formatLastOutput(end)}`);
}
