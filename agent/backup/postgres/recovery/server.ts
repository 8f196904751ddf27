/**
 * Finds the PostgreSQL programs for a recovery, and runs its server. All of the server's files are written as the
 * server's account.
 */
import { join } from "node:path";
import { runScript, type Job } from "../../../os/job.ts";
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import { RecoveryFailure, type RecoveryWork } from "../../recovery/driver.ts";
import { OLDEST_MAJOR } from "../../../engine/postgres/server/version.ts";

export const RECOVERY_PORT = 5432;
const PROGRAMS = ["postgres", "pg_ctl", "pg_controldata", "pg_waldump", "psql"];
/**
 * How long the server may show no progress. It is long, because a checkpoint of a large server on a slow disk shows
 * none for a long time.
 */
const STALL_TIMEOUT_MS = 3_600_000;
const POLL_EVERY_MS = 200;

export interface PostgresPrograms {
  directory: string;
  major: number;
}

export interface RecoveryLogin {
  user: string;
  database: string;
}

/** Finds the programs of the backup's major version, which after an upgrade differs from the member's. */
export async function findPrograms(job: Job, major: number, named: string | undefined): Promise<PostgresPrograms> {
  if (!(major >= OLDEST_MAJOR)) {
    const problem = `the backup is of PostgreSQL ${major}, and Interrex needs ${OLDEST_MAJOR} or newer`;
    throw new RecoveryFailure("not-installed", problem, "restore it by its own tool");
  }
  const packaged = [`/usr/lib/postgresql/${major}/bin`, `/usr/pgsql-${major}/bin`, "/usr/local/pgsql/bin"];
  const directories = [...(named === undefined ? [] : [named]), ...packaged, ...(process.env["PATH"] ?? "").split(":")];
  const script = `for place; do
      (cd "$place" && ls ${PROGRAMS.join(" ")} && ./postgres -V | grep ') ${major}[^0-9]') >/dev/null 2>&1 || continue
      printf %s "$place"; break
    done`;
  const directory = await runScript(
    job,
    script,
    directories.filter((candidate) => candidate.startsWith("/")),
  );
  if (directory !== "") return { directory, major };
  const problem = `the backup needs PostgreSQL ${major} with ${PROGRAMS.join(", ")}`;
  throw new RecoveryFailure("not-installed", problem, "install it, or give --bin-directory");
}

export class PostgresRecoveryServer {
  readonly work: RecoveryWork;
  readonly major: number;
  readonly #programs: string;
  #ended: Promise<string> = Promise.resolve("");

  constructor(work: RecoveryWork, { directory, major }: PostgresPrograms) {
    this.work = work;
    this.major = major;
    this.#programs = directory;
  }

  program(name: string): string {
    return join(this.#programs, name);
  }

  /** Runs `pg_controldata`, and returns a function that looks up a value by its name. */
  async readControlData(): Promise<(name: string) => string> {
    const text = await this.work.job.run([this.program("pg_controldata"), "-D", this.work.paths.dataDirectory]);
    const lines = text.split("\n");
    return (name) => {
      const line = lines.find((each) => each.startsWith(`${name}:`));
      if (line === undefined) throw new Error(`pg_controldata does not tell ${name}`);
      return line.slice(name.length + 1).trim();
    };
  }

  /**
   * Starts the server. Returns null once it accepts writes, or the end of its log if it exits first. `watched` is a
   * file whose last line keeps changing while the server makes progress.
   */
  async start(
    settings: Record<string, string> = {},
    watched?: { file: string; onLine: (line: string) => void },
  ): Promise<string | null> {
    const args = Object.entries(settings).flatMap(([name, value]) => ["-c", `${name}=${value}`]);
    const exited = new AbortController();
    this.#ended = this.work.runServer([...this.#command, ...args]).finally(() => exited.abort());
    return (await this.#waitUntilReady(exited.signal, STALL_TIMEOUT_MS, watched)) ? null : this.#ended;
  }

  /** Starts the server so that it outlives this process. */
  async startDetached(): Promise<void> {
    await this.work.startDetachedServer(this.#command);
    await this.#waitUntilReady(this.work.job.signal, 120_000);
  }

  async stop(): Promise<void> {
    const { job, paths } = this.work;
    const seconds = String(STALL_TIMEOUT_MS / 1_000);
    await job.run([this.program("pg_ctl"), "-D", paths.dataDirectory, "-m", "fast", "-t", seconds, "stop"]);
    await this.#ended;
  }

  /** Returns the last lines of the server's log that match an extended regular expression. */
  searchLog(pattern: string, count = 1): Promise<string> {
    const { job, paths } = this.work;
    return runScript(job, 'grep -aE "$2" "$1" | tail -n "$3"', [paths.logFile, pattern, String(count)]);
  }

  /**
   * Runs statements in single-user mode, which needs a stopped server and no login. Each statement must be on one line.
   */
  runSingleUser(statements: string[]): Promise<string> {
    const args = [this.program("postgres"), "--single", "-D", this.work.paths.dataDirectory, "-c", "exit_on_error=on"];
    return runScript(this.work.job, `printf '%s\\n' "$SQL" | "$@"`, [...args, "template0"], {
      SQL: statements.join("\n"),
    });
  }

  /**
   * Runs statements with psql, and returns their output. It overrides the role and database settings that could cancel
   * them or change their meaning.
   */
  query({ user, database }: RecoveryLogin, ...statements: string[]): Promise<string> {
    const settings = [
      "role=none",
      "search_path=pg_catalog",
      "default_transaction_read_only=off",
      "session_replication_role=replica",
      "session_preload_libraries=",
      "zero_damaged_pages=off",
      "ignore_checksum_failure=off",
      "client_min_messages=error",
      "statement_timeout=0",
      "lock_timeout=0",
      "temp_tablespaces=",
      "default_tablespace=",
      // Without this, a busy backend would not notice that its postmaster was killed.
      ...(this.major >= 14 ? ["client_connection_check_interval=1s"] : []),
      ...(this.major >= 17 ? ["transaction_timeout=0"] : []),
    ];
    const commands = statements.flatMap((text) => ["-c", text]);
    return this.work.job.run(
      [this.program("psql"), "-XAtqw", "-v", "ON_ERROR_STOP=1", "-v", "VERBOSITY=verbose", ...commands],
      {
        PGHOST: this.work.paths.socketDirectory,
        PGPORT: String(RECOVERY_PORT),
        PGUSER: user,
        PGDATABASE: database,
        PGCLIENTENCODING: "UTF8",
        PGOPTIONS: settings.map((setting) => `-c ${setting}`).join(" "),
      },
    );
  }

  get #command(): [string, ...string[]] {
    return [this.program("postgres"), "-D", this.work.paths.dataDirectory];
  }

  async #waitUntilReady(
    exited: AbortSignal,
    timeoutMs: number,
    watched?: Parameters<PostgresRecoveryServer["start"]>[1],
  ): Promise<boolean> {
    const { job, paths } = this.work;
    const deadline = new Deadline(timeoutMs);
    const script = 'echo "$(sed -n 8p "$1/postmaster.pid")"; tail -n 1 "$2"; true';
    let previousLine = "";
    const signal = AbortSignal.any([job.signal, exited]);
    const isReady = await until({ everyMs: POLL_EVERY_MS, deadline, signal }, async () => {
      const output = await runScript(job, script, [paths.dataDirectory, watched?.file ?? "/dev/null"]);
      const [status = "", line = ""] = output.split("\n");
      if (line !== previousLine) {
        previousLine = line;
        deadline.restart();
        watched?.onLine(line);
      }
      return status.trim() === "ready";
    });
    job.signal.throwIfAborted();
    if (isReady ?? exited.aborted) return isReady ?? false;
    const last = (await this.searchLog(".")).trim();
    throw new RecoveryFailure(
      "not-in-time",
      `the server makes no progress (${last})`,
      "check the disk and the archive's storage",
    );
  }
}
