/** The dataservice of the applications, and what each application needs from it: a database, a directory and a process. */
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { OwnedChild } from "../../../support/harness/child.ts";
import {
  FIRST_PRIMARY,
  MANY_FAILOVERS,
  type RealCluster,
  type StartOptions,
} from "../../../support/harness/cluster.ts";
import { makeDirectory } from "../../../support/harness/pristine.ts";
import { runToEnd } from "../../../support/harness/rex.ts";
import { startReadOnly } from "../../../support/harness/server.ts";
import type { Stage } from "../../../support/harness/stage.ts";
import { notYet, until } from "../../../support/harness/until.ts";
import { queryAsAdmin } from "../../../support/harness/workload/servers.ts";

export const PASSWORD = "Wasser-und-Brot";
export const REQUEST_TIMEOUT_MS = 60_000;
const SETUP_TIMEOUT_MS = 300_000;
const STOP_TIMEOUT_MS = 60_000;

/** One user, who sends one request after another. */
export interface User {
  /** Rejects if the user sees an error. `n` is unique, and a writer stores it. */
  request: (n: number) => Promise<unknown>;
  isWriter: boolean;
  pauseMs: number;
}

export interface Application {
  /** Installs and starts the application. */
  start: (site: Site) => Promise<User[]>;
  /** A query for the numbers that the writers have stored. */
  storedSql: string;
  /** Matches the lines of the application's log that report a database error, which it may have hidden from users. */
  loggedError: RegExp;
}

export async function startCluster(stage: Stage, keepsSessions: boolean, options: StartOptions): Promise<RealCluster> {
  const passwordFile = join(stage.tempdir, "passwords");
  writeFileSync(passwordFile, `*:*:*:*:${PASSWORD}\n`, { mode: 0o600 });
  const cluster = await stage.cluster({
    ...options,
    create: { durability: "sync", settings: { ...MANY_FAILOVERS, autoRebuild: true } },
    connector: keepsSessions ? { keep_sessions: "true", password_file: JSON.stringify(passwordFile) } : {},
    startServers: (members, pristine) => {
      if (pristine.database.engine === "postgres")
        for (const { dataDirectory } of members) {
          const file = join(dataDirectory, "pg_hba.conf");
          const rules = "host all postgres 127.0.0.1/32 trust\nhost sameuser all 127.0.0.1/32 scram-sha-256";
          writeFileSync(file, `${rules}\n${readFileSync(file, "utf8")}`);
        }
      return startReadOnly(members, pristine);
    },
  });
  await cluster.untilOnline();
  return cluster;
}

/** Returns the path of a package that `.ci/install` has unpacked. */
export function findUnpacked(name: string): string {
  const path = `/opt/interrex-${name}`;
  if (!existsSync(path)) throw new Error(`${path} is missing: run .ci/install --all`);
  return path;
}

export async function run(program: string, args: string[], environment = {}, stdin = ""): Promise<string> {
  const { status, stdout, stderr } = await runToEnd(program, args, { environment, stdin, timeoutMs: SETUP_TIMEOUT_MS });
  if (status !== 0) throw new Error(`${program} failed:\n${stdout}${stderr}`);
  return stdout;
}

export class Site {
  /** The name of the application, and of its database and account. */
  readonly name: string;
  readonly directory: string;
  readonly logFile: string;
  /** The connector's port. */
  readonly port: number;
  /** The engine, as Debian's packages name it. */
  readonly backend: "pgsql" | "mysql";
  readonly #cluster: RealCluster;
  #child: OwnedChild | null = null;

  constructor(name: string, cluster: RealCluster) {
    this.name = name;
    this.directory = makeDirectory(join(cluster.directory, name));
    this.logFile = join(this.directory, `${name}.log`);
    this.port = cluster.connectorPort;
    this.backend = cluster.database.engine === "postgres" ? "pgsql" : "mysql";
    this.#cluster = cluster;
  }

  async createDatabase(): Promise<void> {
    const { name } = this;
    const statements = {
      pgsql: [`CREATE ROLE ${name} LOGIN PASSWORD '${PASSWORD}'`, `CREATE DATABASE ${name} OWNER ${name}`],
      mysql: [
        `CREATE DATABASE ${name} CHARACTER SET utf8mb4 COLLATE utf8mb4_bin`,
        `CREATE USER ${name} IDENTIFIED BY '${PASSWORD}'`,
        `GRANT ALL ON ${name}.* TO ${name}`,
        // Zabbix's instructions ask for this, because its schema has triggers.
        "SET GLOBAL log_bin_trust_function_creators = 1",
      ],
    }[this.backend];
    for (const sql of statements) await queryAsAdmin(this.#cluster.database, this.#cluster.member(FIRST_PRIMARY), sql);
  }

  /** Runs a script through the connector with the engine's own client, and returns the rows as lines. */
  sql(script: string): Promise<string> {
    const { name, port } = this;
    const [program = "", ...args] = {
      pgsql: `psql -XqAt1 -v ON_ERROR_STOP=1 -f - -h 127.0.0.1 -p ${port} -U ${name} ${name}`,
      mysql: `mariadb --no-defaults -BN -h 127.0.0.1 -P ${port} -u ${name} ${name}`,
    }[this.backend].split(" ");
    return run(program, args, { PGPASSWORD: PASSWORD, MYSQL_PWD: PASSWORD }, script);
  }

  /** Writes a file in the application's directory, and returns its path. */
  write(name: string, text: string): string {
    const path = join(this.directory, name);
    writeFileSync(path, text, { mode: 0o600 });
    return path;
  }

  /** Starts the application's server, and waits until `probe` succeeds. */
  async launch([command = "", ...args]: string[], probe: () => Promise<unknown>, environment = {}): Promise<void> {
    const { name, directory: cwd, logFile } = this;
    const env = { PATH: process.env["PATH"], ...environment };
    const child = (this.#child = await OwnedChild.start({ name, command, args, cwd, env, logFile }));
    await until(`the start of ${name}`, { everyMs: 500 }, () => {
      if (!child.isRunning) throw new Error(`${name} has exited:\n${child.logTail()}`);
      return probe().then(
        () => true,
        (error: Error) => notYet(error.message),
      );
    });
  }

  /** Stops the application cleanly, so that it writes what it has buffered. */
  async stop(): Promise<void> {
    const child = this.#child;
    await child?.end(STOP_TIMEOUT_MS);
    // PHP's workers outlive their parent.
    if (this.#child) child?.killGroup();
    this.#child = null;
  }
}
