/** A PostgreSQL server as an operator runs it by hand, in a directory of the test's own. Needs root. */
import { execFile } from "node:child_process";
import { appendFileSync, chownSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { thisHost, type Host } from "../../../agent/tools/setup/host.ts";
import { REX } from "../../support/harness/rex.ts";
import { ACCOUNT } from "../mariadb/packaged.ts";

export class PlainPostgres {
  readonly home: string;
  readonly data: string;
  readonly port: number;
  readonly host: Host;
  /** What setup has said. */
  said = "";
  readonly #bin: string;

  constructor(home: string, bin: string, port: number) {
    [this.home, this.#bin, this.port] = [home, bin, port];
    this.data = join(home, "data");
    mkdirSync(home);
    chownSync(home, ACCOUNT.uid, ACCOUNT.gid);
    const say = (text: string) => void (this.said += text);
    const places = { configuration: join(home, "rex"), state: join(home, "state"), units: join(home, "units") };
    this.host = {
      ...thisHost(REX),
      ...places,
      lockFile: join(home, "setup.lock"),
      hasSystemd: false,
      write: say,
      writeError: say,
    };
  }

  async run(program: string, ...args: string[]): Promise<string> {
    const how = { uid: ACCOUNT.uid, gid: ACCOUNT.gid, cwd: this.home, env: { LC_ALL: "C" }, timeout: 120_000 };
    return (await promisify(execFile)(join(this.#bin, program), args, how)).stdout.trim();
  }

  async initialise(...lines: string[]): Promise<void> {
    await this.run("initdb", "-D", this.data, "-N", "-E", "UTF8", "--auth-local=peer", "--auth-host=scram-sha-256");
    const own = [
      `port = ${this.port}`,
      `unix_socket_directories = '${this.home}'`,
      // Setup would have it listen at all addresses if there were only the first.
      "listen_addresses = '127.0.0.1, 127.0.0.2'",
      // And write the password of replicas to the account's home.
      `primary_conninfo = 'passfile=${this.home}/pgpass'`,
      "shared_buffers = 16MB",
    ];
    appendFileSync(join(this.data, "postgresql.conf"), [...own, ...lines, ""].join("\n"));
  }

  async start(directory = this.data): Promise<void> {
    await this.run("pg_ctl", "-D", directory, "-l", join(this.home, "log"), "start");
  }

  sql(...statements: string[]): Promise<string> {
    const place = ["-h", this.home, "-p", String(this.port), "-d", "postgres", "-v", "ON_ERROR_STOP=1"];
    return this.run("psql", "-XAtq", ...place, ...statements.flatMap((sql) => ["-c", sql]));
  }

  /** The exit status of `act`, and what was said meanwhile. */
  async saying(act: (host: Host) => Promise<number>): Promise<{ status: number; text: string }> {
    this.said = "";
    const status = await act(this.host);
    return { status, text: this.said };
  }
}
