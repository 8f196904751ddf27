/** Five hosts on which Interrex is installed by its manual, with an application that counts its acknowledged rows. */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Hosts, type HostName, type HostOptions } from "../../support/harness/hosts/hosts.ts";
import { Installation } from "../../support/harness/hosts/installation.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { outlastsRepair } from "../../support/harness/problems.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { ROOT } from "../../support/harness/hosts/page.ts";

export type Engine = "postgres" | "mariadb" | "mysql";
const POLL_LIMITS = { deadlineMs: 120_000, everyMs: 300 };
const PORTS = { postgres: "6432", mariadb: "3306", mysql: "3306" };

export class Company extends Installation {
  readonly engine: Engine;
  /** Whether all members have been ONLINE. */
  isInstalled = false;
  /** The host through whose connector the application writes. */
  application: HostName = "app1";
  /** The port of its connector, if that is not the engine's usual one. */
  connectorPort: string | undefined;
  #writer: ChildProcess | null = null;
  readonly #rows: { id: number; atMs: number }[] = [];

  constructor(engine: Engine, options: HostOptions = {}) {
    super(new Hosts(options));
    this.engine = engine;
  }

  /** Waits until all members are ONLINE and nothing is under way. */
  async settled(): Promise<{ primary: Machine; replica: Machine }> {
    return until("all members ONLINE", POLL_LIMITS, async () => {
      const { datasources, problems, operation } = await this.status();
      const hostOf = (role: string) => this.at[datasources.find((each) => each.role === role)?.member as HostName];
      // An asynchronous failover may have lost writes, which stands until somebody acknowledges it.
      const isClear = problems.every(
        ({ code }) => code === "writes-lost" || code.startsWith("backup-") || outlastsRepair(code),
      );
      const isWell = datasources.every(({ state }) => state === "online") && isClear && !operation;
      this.isInstalled ||= isWell;
      return isWell
        ? { primary: hostOf("primary"), replica: hostOf("replica") }
        : notYet(JSON.stringify({ states: datasources.map(({ state }) => state), problems, operation }));
    });
  }

  /** Waits until a command succeeds, and its output matches. */
  async shows(host: Machine, line: string, pattern: RegExp, deadlineMs = POLL_LIMITS.deadlineMs): Promise<void> {
    await until(`${host.name}: ${line}: ${pattern}`, { ...POLL_LIMITS, deadlineMs }, async () => {
      const { status, output } = await host.run(line);
      return (status === 0 && pattern.test(output)) || notYet(output);
    });
  }

  /** The kinds of the operations so far that have moved the primary, or tried to, oldest first. */
  async moves(): Promise<string[]> {
    const lines = (await this.rex("operations")).split("\n").map((line) => line.split(" "));
    const moves = lines.filter(([, kind = ""]) => ["switch", "failover"].includes(kind));
    return moves.toSorted(([a], [b]) => Number(a) - Number(b)).map(([, kind, , state]) => `${kind} ${state}`);
  }

  async startWriting(address = "127.0.0.1", port = this.connectorPort ?? PORTS[this.engine]): Promise<void> {
    // An earlier writer may have committed a few rows that it did not report.
    const lastId = this.#rows.length === 0 ? 1 : (this.#rows.at(-1)?.id ?? 0) + 100;
    const writer = [
      join(ROOT, "scripts/run.mjs"),
      join(import.meta.dirname, "writer.ts"),
      this.engine,
      port,
      address,
      String(lastId),
    ];
    const child = spawn(
      "nsenter",
      [`--net=/run/netns/${this.at[this.application].namespace}`, process.execPath, ...writer],
      {
        stdio: ["pipe", "pipe", "inherit"],
      },
    );
    this.#writer = child;
    createInterface({ input: child.stdout }).on("line", (line) => {
      const [id = 0, atMs = 0] = line.split(" ").map(Number);
      this.#rows.push({ id, atMs });
    });
    await this.#untilWrites();
  }

  /** Expects that the application writes on afterwards, and has lost no row. Prints its longest pause. */
  async losesNothing(what: string, deed: () => Promise<unknown>): Promise<void> {
    await this.#untilWrites();
    const from = this.#rows.length - 1;
    await deed();
    await this.#untilWrites();
    const rows = [...this.#rows];
    const select =
      this.engine === "postgres"
        ? "PGPASSWORD=secret psql -h 127.0.0.1 -p 6432 -U app app -Atc"
        : `MYSQL_PWD=secret $(command -v mariadb || echo mysql) -h 127.0.0.1 -P ${this.connectorPort ?? 3306} -u app app -BNe`;
    const stored = new Set(
      (await this.at[this.application].type(`${select} 'SELECT id FROM t'`)).split("\n").map(Number),
    );
    const lost = rows.filter(({ id }) => !stored.has(id));
    if (lost.length > 0) throw new Error(`${what}: ${lost.length} of ${rows.length} acknowledged rows are lost`);
    const pauses = rows.slice(from + 1).map(({ atMs }, index) => atMs - (rows[from + index]?.atMs ?? atMs));
    process.stdout.write(
      `${this.engine}, ${what}: longest pause ${Math.max(...pauses)} ms, 0 of ${rows.length} rows lost\n`,
    );
  }

  async stopWriting(): Promise<void> {
    const ended = this.#writer && once(this.#writer, "exit", { signal: AbortSignal.timeout(POLL_LIMITS.deadlineMs) });
    this.#writer?.stdin?.end();
    await ended;
  }

  /** After a loss that was accepted. */
  forgetRows(): void {
    this.#rows.length = 0;
  }

  async #untilWrites(): Promise<void> {
    const wanted = this.#rows.length + 20;
    await until(
      "the application's writes",
      { ...POLL_LIMITS, everyMs: 50 },
      () => this.#rows.length >= wanted || notYet(`${this.#rows.length} rows`),
    );
  }

  async evidence(): Promise<string> {
    return (await this.at.mon1.run("rex ls | sed -n '/PROBLEMS/,$p'; rex operations | head")).output;
  }

  /** The ends of the hosts' logs, and why a server was stopped, however long ago. */
  async journals(): Promise<string> {
    const line = `journalctl --no-pager -n 30 -u 'interrex-*' -u 'postgresql*' -u mariadb
      journalctl --no-pager -u interrex-agent | grep -B 8 'fencing the server' | tail -n 30
      tail -n 10 /var/lib/interrex/guardian.log /var/log/postgresql/*.log 2>/dev/null
      timeout 5 $(command -v mariadb || echo mysql) -e 'SHOW PROCESSLIST' 2>/dev/null`;
    return (await Promise.all(this.hosts.all.map(async (host) => (await host.run(line)).output))).join("\n");
  }

  async remove(): Promise<void> {
    this.#writer?.stdin?.end();
    await this.hosts.remove();
  }
}
