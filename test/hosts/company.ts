/** Five hosts on which Interrex is installed by its manual, with an application that counts its acknowledged rows. */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import type { Status } from "#shared/protocol/api.ts";
import { Hosts, type HostName } from "../../harness/hosts/hosts.ts";
import type { Machine } from "../../harness/hosts/machine.ts";
import { until } from "../../harness/until.ts";
import { blocksOf, ROOT } from "./page.ts";

export type Engine = "postgres" | "mariadb";
const LOOK = { deadlineMs: 120_000, everyMs: 300 };
const PORTS = { postgres: "6432", mariadb: "3306" };

export class Company {
  readonly hosts = new Hosts();
  readonly at = this.hosts.at;
  readonly engine: Engine;
  /** What was typed from the manual, by host. */
  readonly typed: Partial<Record<HostName, string[]>> = {};
  /** Whether all members have been ONLINE. */
  isInstalled = false;
  /** What `rex create --join` has printed. */
  lines = "";
  #writer: ChildProcess | null = null;
  readonly #rows: { id: number; atMs: number }[] = [];

  constructor(engine: Engine) {
    this.engine = engine;
  }

  /** The packages lie in root's home on every host. */
  async powerOn(): Promise<void> {
    const words = ["run", "-s", "package", "--", "--format", "deb", "--fast", "--out", this.hosts.share];
    // The Node that runs the tests may need libraries of its own.
    words.push("--node", process.env["npm_node_execpath"] ?? process.execPath);
    await promisify(execFile)("npm", words, { cwd: ROOT, timeout: 300_000 });
    await this.hosts.powerOn();
    for (const host of this.hosts.all) {
      // An operator answers apt's question.
      await host.type(`echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/yes`);
      await host.type(`ln -s /share/interrex${host.name === "mon1" ? "*" : "_*"}.deb .`);
    }
  }

  /** Types a section of a page: each block on all its hosts at once. Setup gets the host's join line, as if pasted. */
  async follow(page: string, heading: string, { oneByOne = false, between = async () => {} } = {}): Promise<string> {
    let output = "";
    for (const [index, { hosts, commands }] of blocksOf(page, heading).entries()) {
      if (index > 0) await between();
      const typeAll = async (host: HostName) => {
        for (const command of commands) {
          const line = this.lines.split("\n").find((each) => each.trim().startsWith(`${host} `)) ?? "";
          const said = await this.at[host].type(command, line);
          (this.typed[host] ??= []).push(command);
          if (command.startsWith("rex create")) this.lines = said;
          output += said;
        }
      };
      if (oneByOne) for (const host of hosts) await typeAll(host);
      else await Promise.all(hosts.map(typeAll));
    }
    return output;
  }

  rex(words: string): Promise<string> {
    return this.at.mon1.type(`rex ${words}`);
  }

  async status(): Promise<Status> {
    return JSON.parse(await this.rex("--json ls")) as Status;
  }

  /** Waits until all members are ONLINE and nothing is under way. */
  async settled(): Promise<{ primary: Machine; replica: Machine }> {
    return until("all members ONLINE", LOOK, async () => {
      const { datasources, problems, operation } = await this.status();
      const hostOf = (role: string) => this.at[datasources.find((each) => each.role === role)?.member as HostName];
      const isWell = datasources.every(({ state }) => state === "online") && problems.length === 0 && !operation;
      this.isInstalled ||= isWell;
      return isWell
        ? { found: { primary: hostOf("primary"), replica: hostOf("replica") } }
        : { missing: await this.evidence() };
    });
  }

  /** Waits until a command succeeds, and its output matches. */
  async shows(host: Machine, line: string, pattern: RegExp): Promise<void> {
    await until(`${host.name}: ${line}: ${pattern}`, LOOK, async () => {
      const { status, output } = await host.run(line);
      return status === 0 && pattern.test(output) ? { found: true } : { missing: output };
    });
  }

  /** The kinds of the operations so far that have moved the primary, or tried to, oldest first. */
  async moves(): Promise<string[]> {
    const lines = (await this.rex("operations")).split("\n").map((line) => line.split(" "));
    const moves = lines.filter(([, kind = ""]) => ["switch", "failover"].includes(kind));
    return moves.toSorted(([a], [b]) => Number(a) - Number(b)).map(([, kind, , state]) => `${kind} ${state}`);
  }

  async startWriting(): Promise<void> {
    const writer = [
      join(ROOT, "scripts/run.mjs"),
      join(import.meta.dirname, "writer.ts"),
      this.engine,
      PORTS[this.engine],
    ];
    const child = spawn("nsenter", [`--net=/run/netns/${this.at.app1.namespace}`, process.execPath, ...writer], {
      stdio: ["pipe", "pipe", "inherit"],
    });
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
        : "MYSQL_PWD=secret mariadb -h 127.0.0.1 -P 3306 -u app app -BNe";
    const stored = new Set((await this.at.app1.type(`${select} 'SELECT id FROM t'`)).split("\n").map(Number));
    const lost = rows.filter(({ id }) => !stored.has(id));
    if (lost.length > 0) throw new Error(`${what}: ${lost.length} of ${rows.length} acknowledged rows are lost`);
    const pauses = rows.slice(from + 1).map(({ atMs }, index) => atMs - (rows[from + index]?.atMs ?? atMs));
    process.stdout.write(
      `${this.engine}, ${what}: longest pause ${Math.max(...pauses)} ms, 0 of ${rows.length} rows lost\n`,
    );
  }

  async #untilWrites(): Promise<void> {
    const wanted = this.#rows.length + 20;
    await until("the application's writes", { ...LOOK, everyMs: 50 }, () =>
      this.#rows.length >= wanted ? { found: true } : { missing: `${this.#rows.length} rows` },
    );
  }

  async evidence(): Promise<string> {
    return (await this.at.mon1.run("rex ls | sed -n '/PROBLEMS/,$p'; rex operations | head")).output;
  }

  /** The ends of the hosts' journals. */
  async journals(): Promise<string> {
    const line = "journalctl --no-pager -n 30 -u 'interrex-*' -u 'postgresql*' -u mariadb";
    return (await Promise.all(this.hosts.all.map(async (host) => (await host.run(line)).output))).join("\n");
  }

  async remove(): Promise<void> {
    this.#writer?.stdin?.end();
    await this.hosts.remove();
  }
}
