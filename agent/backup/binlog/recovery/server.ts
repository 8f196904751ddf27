/**
 * The server of a recovery. It has no port and no binary log, and all its files are in the recovery's directory.
 *
 * It does not use `skip-grant-tables`, because it could then not replay `CREATE USER`.
 */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { runScript, writePrivately } from "../../../os/job.ts";
import { Deadline, withTimeout } from "../../../os/deadline.ts";
import { tryFindServerProcess } from "../../../os/processes.ts";
import { until } from "../../../os/wait.ts";
import { RecoveryFailure, type RecoveryWork } from "../../recovery/driver.ts";
import { isServerError, type Row, ServerConnection, columnText } from "../../../engine/binlog/connection/connection.ts";
import type { RecoveryDialect, ServerInstallation } from "./dialect.ts";
import { formatOptionGroup, loose, RECOVERY_GROUP } from "./options.ts";
import type { Option } from "../../../engine/binlog/server/needed-options.ts";

const ACCOUNT_NAME = "interrex_recovery";
/** The server creates this account from its init file at startup, so no password from the backup is needed. */
export const ACCOUNT = `${ACCOUNT_NAME}@localhost`;

const POLL_EVERY_MS = 50;
/**
 * A starting server's process can be found only after it has changed into its data directory. This is how long that may
 * take.
 */
const LAUNCH_TIMEOUT_MS = 30_000;
/** How long to wait for a crashing server to exit. It may write a core file first. */
const CRASH_TIMEOUT_MS = 300_000;
/**
 * Queries have practically no timeout, because checking one table may take hours. The caller enforces its deadline
 * through the job's signal.
 */
const NO_TIMEOUT_MS = 2_000_000_000;
/** A server id that no member writes with, because a replica skips events that carry its own id. */
const SERVER_ID = 0xdf_ff_ff_ff;

/**
 * The options during the replay. The recovery starts over after a crash of the host, so it needs no durability until it
 * is finished.
 */
const REPLAY_OPTIONS = [
  "--innodb-flush-log-at-trx-commit=0",
  "--innodb-doublewrite=0",
  // Makes a replayed CREATE TABLE ignore its DATA DIRECTORY clause. On a member's host, that directory holds the
  // member's own copy of the table.
  "--sql-mode=NO_DIR_IN_CREATE",
];

export interface ServerSizes {
  poolBytes: number;
  redoBytes: number;
}

export class RecoveryServer {
  readonly dialect: RecoveryDialect;
  readonly work: RecoveryWork;
  readonly files: Record<"options" | "client" | "account" | "temporary" | "relay" | "pid" | "socket", string>;
  /** The command that starts the server once the recovery is finished. */
  readonly command: readonly [string, ...string[]];
  readonly #connection: ServerConnection;
  /** The prefix supplies the character classes that a password policy may require. */
  readonly #password = `aA1-${randomBytes(24).toString("hex")}`;
  #end: Promise<string> = Promise.resolve("");

  constructor(dialect: RecoveryDialect, work: RecoveryWork, software: ServerInstallation) {
    const { directory, socketDirectory } = work.paths;
    this.dialect = dialect;
    this.work = work;
    this.files = {
      options: join(directory, "server.cnf"),
      client: join(directory, "client.cnf"),
      account: join(directory, "account.sql"),
      temporary: join(directory, "tmp"),
      relay: join(directory, "relay"),
      pid: join(directory, "server.pid"),
      socket: join(socketDirectory, "mysqld.sock"),
    };
    this.command = [join(software.binDirectory, dialect.programs.server), `--defaults-file=${this.files.options}`];
    const at = { socketPath: this.files.socket };
    this.#connection = new ServerConnection({ at, user: ACCOUNT_NAME, password: () => this.#password });
    work.job.signal.addEventListener("abort", () => this.close(), { once: true });
  }

  async configure(needed: readonly Option[], sizes: ServerSizes, overrides: readonly Option[]): Promise<void> {
    const { dialect, files } = this;
    const { job, paths } = this.work;
    const own = Object.entries({
      datadir: paths.dataDirectory,
      socket: files.socket,
      "pid-file": files.pid,
      tmpdir: files.temporary,
      "secure-file-priv": files.temporary,
      "relay-log": join(files.relay, "relay"),
      "server-id": String(SERVER_ID),
      "replicate-same-server-id": "1",
      "skip-networking": "1",
      "event-scheduler": "OFF",
      "performance-schema": "0",
      "max-allowed-packet": "1G",
      "table-open-cache": "400",
      "innodb-buffer-pool-size": String(sizes.poolBytes),
      "innodb-buffer-pool-load-at-startup": "0",
      [dialect.redoOption]: String(sizes.redoBytes),
      // An automatic repair would hide damage, and lose rows.
      "myisam-recover-options": "OFF",
    });
    const options = [...loose(needed), ...own, ...dialect.options, ...overrides];
    const login = Object.entries({ socket: files.socket, user: ACCOUNT_NAME, password: this.#password });
    const account = [
      `DROP USER IF EXISTS ${ACCOUNT}`,
      `CREATE USER ${ACCOUNT} IDENTIFIED BY '${this.#password}' PASSWORD EXPIRE NEVER`,
      `GRANT ALL ON *.* TO ${ACCOUNT} WITH GRANT OPTION`,
    ];
    await job.run(["mkdir", "-m", "700", files.temporary, files.relay]);
    await writePrivately(job, files.options, `${formatOptionGroup("mysqld", options)}skip-log-bin\n`);
    await writePrivately(job, files.client, formatOptionGroup("client", [...login, ...dialect.clientOptions]));
    await writePrivately(job, files.account, `${account.join(";\n")};\n`);
  }

  /** Starts the server, or restarts it after a crash. The server is killed when this process ends. */
  async start(): Promise<void> {
    let hasEnded = false;
    this.#end = this.work.runServer([...this.command, ...REPLAY_OPTIONS, `--init-file=${this.files.account}`]);
    void this.#end.then(() => (hasEnded = true));
    await this.#waitUntilReady(() => hasEnded);
  }

  /**
   * Shuts the server down cleanly, which flushes everything to disk, and restarts it so that it outlives this process.
   */
  async restartDetached(): Promise<void> {
    await this.query("SHUTDOWN").catch((error: unknown) => {
      if (!(error instanceof ServerCrash)) throw error;
    });
    this.close();
    if (!(await this.#end).startsWith("exit status 0")) throw new ServerCrash(await this.#lastErrors());
    await this.work.job.run(["rm", this.files.account]);
    await this.work.startDetachedServer(this.command);
    const launch = new Deadline(LAUNCH_TIMEOUT_MS);
    await this.#waitUntilReady(() => launch.isExpired && tryFindServerProcess(this.work.paths.dataDirectory) === null);
  }

  /** Rejects with the server's error, or with ServerCrash. */
  async query(sql: string): Promise<Row[]> {
    const { signal } = this.work.job;
    signal.throwIfAborted();
    try {
      return await this.#connection.query(sql, NO_TIMEOUT_MS);
    } catch (error) {
      signal.throwIfAborted();
      if (isServerError(error)) throw error;
      await withTimeout(this.#end, CRASH_TIMEOUT_MS, "the end of a server that has closed its session");
      throw new ServerCrash(await this.#lastErrors());
    }
  }

  async queryValue(expression: string): Promise<string> {
    return columnText((await this.query(`SELECT CAST(${expression} AS CHAR) AS value`))[0]?.["value"]);
  }

  position(): Promise<string> {
    return this.queryValue(`@@global.${this.dialect.position}`);
  }

  close(): void {
    this.#connection.discard();
  }

  async #waitUntilReady(hasEnded: () => boolean): Promise<void> {
    const { signal } = this.work.job;
    await until({ everyMs: POLL_EVERY_MS, signal }, async () => {
      if (hasEnded() && !signal.aborted) {
        const remedy = `if it lacks an option or a key, name an option file of the dataservice with --server-config, or add the option to the group ${RECOVERY_GROUP}. Otherwise try an older backup`;
        throw new RecoveryFailure("tool-failed", `the server does not start: ${await this.#lastErrors()}`, remedy);
      }
      return this.#connection.connect().then(
        () => true,
        (error: unknown) => {
          if (isServerError(error)) throw error;
        },
      );
    });
    signal.throwIfAborted();
  }

  /**
   * Returns the errors that the server logged since it was last ready. The very last lines of the log are of no use:
   * they are a stack trace, or only say "Aborting".
   */
  async #lastErrors(): Promise<string> {
    const script = String.raw`tail -n 300 "$1" | tac | sed '/ready for connections/q' | tac |
      grep -E '\[ERROR\]|got signal' | grep -v Aborting | sed 's/^[^[]*\[ERROR\] *//' | awk '!seen[$0]++' | head -n 4 | cut -c -300`;
    const lines = (await runScript(this.work.job, script, [this.work.paths.logFile])).trim();
    return lines.replaceAll("\n", " | ") || this.#end;
  }
}

/** The message has the server's last errors. */
export class ServerCrash extends Error {
  constructor(errors: string) {
    super(`the server has crashed: ${errors}`);
  }
}
