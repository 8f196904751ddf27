/**
 * MariaDB servers as Debian's package lays them out: option files, a unit, and an administrator whom the Unix socket
 * lets in. Everything is in a directory of the test's own.
 */
import { execFile, execFileSync, spawn } from "node:child_process";
import { chownSync, closeSync, existsSync, mkdirSync, openSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { createConnection } from "mysql2/promise";
import { tryFindServerProcess } from "../../../agent/os/processes.ts";
import { notYet, until } from "../../support/harness/until.ts";

const run = promisify(execFile);

const PROGRAM = "/usr/sbin/mariadbd";
const INSTALL_MS = 120_000;
const START = { deadlineMs: 60_000, everyMs: 50 };

/** Stands for Debian's `mysql`, which only the server's own package makes. */
export const ACCOUNT = { name: "daemon", uid: 1, gid: 1 };

export const hasMariadb = existsSync(PROGRAM) && process.getuid?.() === 0;

export class PackagedMariadb {
  readonly directory: string;
  readonly port: number;
  socketName = "mysqld.sock";

  /** `settings`: what its operator has added to the package's option files. */
  constructor(directory: string, port: number, settings: readonly string[]) {
    this.directory = directory;
    this.port = port;
    for (const path of [this.optionDirectory, this.unitDirectory]) mkdirSync(path, { recursive: true });
    mkdirSync(join(directory, "run"));
    chownSync(join(directory, "run"), ACCOUNT.uid, ACCOUNT.gid);
    const places = [`pid-file = ${directory}/run/mysqld.pid`, `datadir = ${this.dataDirectory}`, `port = ${port}`];
    writeFileSync(this.optionFile, `[client-server]\nsocket = ${this.socket}\n!includedir ${this.optionDirectory}/\n`);
    this.writeOptions("50-server.cnf", [
      "basedir = /usr",
      "bind-address = 127.0.0.1",
      "expire_logs_days = 10",
      ...places,
    ]);
    this.writeOptions("51-small.cnf", SMALL.concat(`tmpdir = ${directory}/run`));
    this.writeOptions("60-replication.cnf", settings);
    writeFileSync(join(this.unitDirectory, "mariadb.service"), unitOf(this.optionFile));
  }

  get dataDirectory(): string {
    return join(this.directory, "data");
  }

  get optionFile(): string {
    return join(this.directory, "mariadb.cnf");
  }

  get optionDirectory(): string {
    return join(this.directory, "mariadb.conf.d");
  }

  get unitDirectory(): string {
    return join(this.directory, "system");
  }

  get socket(): string {
    return join(this.directory, "run", this.socketName);
  }

  get pid(): number | null {
    return tryFindServerProcess(this.dataDirectory);
  }

  writeOptions(name: string, settings: readonly string[]): void {
    writeFileSync(join(this.optionDirectory, name), `[mysqld]\n${settings.join("\n")}\n`);
  }

  /** What the package does when it is installed. */
  async initialise(): Promise<void> {
    const how = [`--user=${ACCOUNT.name}`, "--skip-test-db", "--auth-root-authentication-method=socket"];
    mkdirSync(this.dataDirectory);
    chownSync(this.dataDirectory, ACCOUNT.uid, ACCOUNT.gid);
    await run("mariadb-install-db", [`--defaults-file=${this.optionFile}`, ...how], { timeout: INSTALL_MS });
  }

  /** Takes the data of another server that is down. */
  copyOf({ dataDirectory }: PackagedMariadb): void {
    execFileSync("cp", ["-a", dataDirectory, this.dataDirectory]);
  }

  /** As the unit starts it. */
  async start(): Promise<void> {
    const log = openSync(join(this.directory, "mariadb.log"), "a");
    const account = { uid: ACCOUNT.uid, gid: ACCOUNT.gid };
    const stdio = ["ignore", log, log] as const;
    const child = spawn(PROGRAM, [`--defaults-file=${this.optionFile}`], {
      ...account,
      stdio: [...stdio],
      detached: true,
    });
    child.unref();
    closeSync(log);
    await until(`the server at ${this.port}`, START, () =>
      this.sql("SELECT 1").then(
        () => true,
        (error: unknown) => notYet(String(error)),
      ),
    );
  }

  async stop(): Promise<void> {
    await until(`the end of the server at ${this.port}`, START, () => {
      const { pid } = this;
      if (pid !== null) process.kill(pid, "SIGTERM");
      return pid === null || notYet(`process ${pid}`);
    });
  }

  /** As the administrator, each statement in turn. Returns the rows of the last one. */
  async sql(...statements: string[]): Promise<Record<string, unknown>[]> {
    const connection = await createConnection({ socketPath: this.socket, user: "root" });
    try {
      let rows: unknown = [];
      for (const statement of statements) [rows] = await connection.query(statement);
      return rows as Record<string, unknown>[];
    } finally {
      await connection.end();
    }
  }
}

/** Three servers share two processors and little memory. */
const SMALL = ["innodb-buffer-pool-size = 32M", "innodb-log-file-size = 16M", "performance-schema = 0"];

/** The lines of Debian's `mariadb.service` that say what it starts. */
function unitOf(optionFile: string): string {
  return [
    "[Unit]",
    "Description=MariaDB database server",
    "[Service]",
    "Type=notify",
    `User=${ACCOUNT.name}`,
    `ExecStart=${PROGRAM} --defaults-file=${optionFile} $MYSQLD_OPTS`,
    "KillSignal=SIGTERM",
    "[Install]",
    "WantedBy=multi-user.target",
    "",
  ].join("\n");
}
