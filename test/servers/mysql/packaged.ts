/** MySQL servers as the packages lay them out: option files, a unit and a socket. Everything is in a directory of the test's own. */
import { execFile, spawn } from "node:child_process";
import { chownSync, closeSync, mkdirSync, openSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { createConnection } from "mysql2/promise";
import { tryFindServerProcess } from "../../../agent/os/processes.ts";
import { mysqlDirectory } from "../../support/harness/binaries.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { ACCOUNT } from "../mariadb/packaged.ts";

const run = promisify(execFile);
const INSTALL_MS = 120_000;
const START = { deadlineMs: 60_000, everyMs: 50 };

/** 127.0.0.1, in a spelling that setup does not know: it would have the server listen at all addresses. */
const LOOPBACK = "0177.0.0.1";
const SMALL = ["innodb-buffer-pool-size = 32M", "innodb-redo-log-capacity = 16M", "performance-schema = 0"];

/**
 * `deb`, of Ubuntu and of Oracle: `mysql.service`, a directory of option files, and the socket in one of its own. `rpm`:
 * `mysqld.service` with an alias, one option file, and `mysql.sock` in the data directory.
 */
export type Layout = "deb" | "rpm";

export class PackagedMysql {
  readonly port: number;
  readonly dataDirectory: string;
  readonly optionFile: string;
  readonly optionDirectory: string;
  readonly unitDirectory: string;
  readonly socket: string;
  rootPassword = "";
  readonly #directory: string;

  /** `ports`: of the classic and of the X protocol. */
  constructor(directory: string, layout: Layout, { ports, serverId }: { ports: number[]; serverId: number }) {
    const running = join(directory, "run");
    this.#directory = directory;
    this.port = Number(ports[0]);
    this.dataDirectory = join(directory, "data");
    this.optionFile = join(directory, "my.cnf");
    this.optionDirectory = join(directory, "mysql.conf.d");
    this.unitDirectory = join(directory, "system");
    this.socket = layout === "deb" ? join(running, "mysqld.sock") : join(this.dataDirectory, "mysql.sock");
    for (const path of [this.optionDirectory, this.unitDirectory, running, this.dataDirectory])
      mkdirSync(path, { recursive: true });
    for (const path of [running, this.dataDirectory]) chownSync(path, ACCOUNT.uid, ACCOUNT.gid);
    const settings = [
      "[mysqld]",
      `user = ${ACCOUNT.name}`,
      `datadir = ${this.dataDirectory}`,
      `socket = ${this.socket}`,
      `pid-file = ${running}/mysqld.pid`,
      `log-error = ${running}/error.log`,
      `tmpdir = ${running}`,
      `port = ${this.port}`,
      `bind-address = ${LOOPBACK}`,
      "mysqlx-bind-address = 127.0.0.1",
      `mysqlx-port = ${ports[1]}`,
      `mysqlx-socket = ${running}/mysqlx.sock`,
      `server-id = ${serverId}`,
      ...SMALL,
      "",
    ].join("\n");
    writeFileSync(this.optionFile, layout === "deb" ? `!includedir ${this.optionDirectory}/\n` : settings);
    if (layout === "deb") writeFileSync(join(this.optionDirectory, "mysqld.cnf"), settings);
    const unit = `[Service]\nType=notify\nExecStart=${programPath()} --defaults-file=${this.optionFile} $MYSQLD_OPTS\n`;
    writeFileSync(join(this.unitDirectory, layout === "deb" ? "mysql.service" : "mysqld.service"), unit);
    if (layout === "rpm") symlinkSync("mysqld.service", join(this.unitDirectory, "mysql.service"));
  }

  get pid(): number | null {
    return tryFindServerProcess(this.dataDirectory);
  }

  async initialise(): Promise<void> {
    await run(programPath(), [`--defaults-file=${this.optionFile}`, "--initialize-insecure"], { timeout: INSTALL_MS });
  }

  /** Takes the data of another server that has never run. */
  async copyOf({ dataDirectory }: PackagedMysql): Promise<void> {
    await run("cp", ["-aT", dataDirectory, this.dataDirectory]);
    await run("rm", [join(this.dataDirectory, "auto.cnf")]);
  }

  /** As the unit starts it. */
  async start(): Promise<void> {
    const log = openSync(join(this.#directory, "mysql.log"), "a");
    const how = { uid: ACCOUNT.uid, gid: ACCOUNT.gid, detached: true, cwd: this.#directory };
    spawn(programPath(), [`--defaults-file=${this.optionFile}`], { ...how, stdio: ["ignore", log, log] }).unref();
    closeSync(log);
    await until(`the server at ${this.port}`, START, () =>
      this.sql("SELECT 1").then(
        () => true,
        (error: unknown) => notYet(String(error)),
      ),
    );
  }

  /** As the administrator, each statement in turn. Returns the rows of the last one. */
  async sql(...statements: string[]): Promise<Record<string, unknown>[]> {
    const connection = await createConnection({ socketPath: this.socket, user: "root", password: this.rootPassword });
    try {
      let rows: unknown = [];
      for (const statement of statements) [rows] = await connection.query(statement);
      return rows as Record<string, unknown>[];
    } finally {
      await connection.end();
    }
  }
}

function programPath(): string {
  return join(mysqlDirectory(), "mysqld");
}
