/** A server as Debian's packages make and start it, and the engine that an agent's own configuration makes for it. */
import { execFileSync } from "node:child_process";
import { appendFileSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { dirname, join } from "node:path";
import { pino } from "pino";
import type { ServerConfig } from "../../../agent/config/config.ts";
import type { Engine, EngineOutcome } from "../../../agent/engine/engine.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { demoDirectory, removeSharedMemory, listSharedMemory } from "../../support/harness/postgres.ts";
import { PROBE_TIMEOUT_MS } from "../../support/harness/server.ts";
import { postmasterOf } from "./members.ts";
import { isNamed } from "../../support/servers/servers.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";
import { buildPostgresOptions } from "../../../agent/engine/options.ts";

export const STEP_MS = 30_000;
const VERSION = "15";
export const BIN = `/usr/lib/postgresql/${VERSION}/bin`;
const COMMAND_MS = 60_000;
const FENCE = { fastMs: 5_000, killMs: 10_000, deadlineMs: 20_000 };

/** Whether this host can have such servers; root alone may start one as another account. */
export const hasPackages = existsSync("/usr/bin/pg_createcluster") && process.getuid?.() === 0 && !isNamed;

if (process.env["CI"] && process.getuid?.() === 0 && !existsSync("/usr/bin/pg_createcluster"))
  throw new Error("pg_createcluster is not there: install postgresql-common, which .ci/install does");

export class PackagedServer {
  readonly name: string;
  readonly port: number;
  /** For what a test needs besides; every account may pass through. */
  readonly directory: string;
  readonly configuration: string;
  readonly dataDirectory: string;
  readonly #engines: Engine[] = [];

  private constructor({ name, port, directory }: Pick<PackagedServer, "name" | "port" | "directory">) {
    this.name = name;
    this.port = port;
    this.directory = directory;
    this.configuration = `/etc/postgresql/${VERSION}/${name}`;
    this.dataDirectory = `/var/lib/postgresql/${VERSION}/${name}`;
  }

  /** Makes one, stopped. `settings` go to the end of its `postgresql.conf`. */
  static async make(settings: string[] = [], words: string[] = []): Promise<PackagedServer> {
    const [port = 0] = await fixedPorts(1);
    const directory = await demoDirectory("interrex-packaged-");
    const made = new PackagedServer({ name: `interrex-${port}`, port, directory });
    run("pg_createcluster", VERSION, made.name, "-p", `${port}`, "--start-conf", "manual", ...words);
    made.configure("shared_buffers = '16MB'", ...settings);
    return made;
  }

  configure(...settings: string[]): void {
    appendFileSync(join(this.configuration, "postgresql.conf"), `${settings.join("\n")}\n`);
  }

  /** Another one with the same data, stopped as this one is. */
  async copy(settings: string[] = []): Promise<PackagedServer> {
    const copy = await PackagedServer.make(settings);
    rmSync(copy.dataDirectory, { recursive: true });
    run("cp", "-a", this.dataDirectory, copy.dataDirectory);
    rmSync(join(copy.dataDirectory, "postmaster.opts"), { force: true });
    return copy;
  }

  /** Starts it as the package's service unit does. */
  startAsPackaged(...words: string[]): void {
    run("pg_ctlcluster", "--skip-systemctl-redirect", VERSION, this.name, "start", ...words);
  }

  /** The engine of an agent that runs as root; `fence` and `close` are the server's. */
  engine(more: Partial<ServerConfig> = {}): Engine {
    const options = buildPostgresOptions(
      {
        engine: "postgres",
        data_directory: this.dataDirectory,
        bin_directory: BIN,
        socket_directory: "/var/run/postgresql",
        host: "127.0.0.1",
        port: this.port,
        user: "postgres",
        database: "postgres",
        run_as: "postgres",
        log_file: join(this.directory, "server.log"),
        member_slots: "on",
        foreign_slots: "keep",
        rebuild: "refuse",
        backup_timeout_ms: 60_000,
        backup_lock_timeout_ms: 60_000,
        keep_rebuilds: 2,
        keep_directory: join(this.directory, "kept"),
        probe_timeout_ms: PROBE_TIMEOUT_MS,
        kernel_door: "off",
        ...more,
      },
      this.name,
      pino({ level: "silent" }),
    );
    const engine = postgresEngine(options);
    this.#engines.push(engine);
    return engine;
  }

  /** Stops it, and starts it by an agent. */
  async startByAgent(more: Partial<ServerConfig> = {}): Promise<EngineOutcome> {
    const engine = this.engine(more);
    const stopped = await engine.fence(FENCE);
    return stopped.ok ? engine.start(STEP_MS) : stopped;
  }

  get postmaster(): number {
    return postmasterOf(this.dataDirectory);
  }

  /** As root and as `postgres`, over its Unix socket. */
  ask(sql: string, socketDirectory = "/var/run/postgresql"): string {
    const words = ["-h", socketDirectory, "-p", `${this.port}`, "-XAtc", sql, "postgres"];
    return run("setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "psql", ...words).trimEnd();
  }

  /** The same while it may refuse: then what it says. */
  tryToAsk(sql: string): string {
    try {
      return this.ask(sql);
    } catch (error) {
      return String(error);
    }
  }

  /** Ends and removes it, whatever has become of it. */
  async remove(): Promise<void> {
    const memory = listSharedMemory(this.dataDirectory);
    await this.engine().fence(FENCE);
    for (const engine of this.#engines) await engine.close();
    await removeSharedMemory(memory);
    run("pg_dropcluster", VERSION, this.name);
    // It leaves what a test has put there.
    rmSync(this.configuration, { recursive: true, force: true });
    for (const left of readdirSync(dirname(this.dataDirectory)).filter((name) => name.startsWith(`${this.name}.`)))
      rmSync(join(dirname(this.dataDirectory), left), { recursive: true });
    rmSync(this.directory, { recursive: true, force: true });
  }
}

/** What a process has in its environment. */
export function environmentOf(pid: number): Record<string, string> {
  const words = readFileSync(`/proc/${pid}/environ`, "utf8").split("\0").filter(Boolean);
  return Object.fromEntries(words.map((word) => [word.slice(0, word.indexOf("=")), word.slice(word.indexOf("=") + 1)]));
}

export function makeShared(directory: string): string {
  mkdirSync(directory, { mode: 0o755 });
  return directory;
}

function run(program: string, ...words: string[]): string {
  return execFileSync(program, words, { encoding: "utf8", timeout: COMMAND_MS, cwd: "/", stdio: "pipe" });
}
