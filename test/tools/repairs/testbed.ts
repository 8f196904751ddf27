/** A real dataservice with data and a writing client, and what a case can do to it. */
import { appendFileSync, chownSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import type { EngineName } from "#shared/domain/position.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { computeTimingChange } from "#shared/domain/timing.ts";
import type { Status } from "#shared/protocol/api.ts";
import { DATASERVICE, MANY_FAILOVERS, type RealCluster } from "../../support/harness/cluster.ts";
import { COORDINATOR_ROUND_TRIP_MS } from "../../support/harness/pair.ts";
import { withClient } from "../../support/harness/database.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { Pristine } from "../../support/harness/pristine.ts";
import { BUNDLED_VARIABLE, type ProcessResult, REX, runToEnd } from "../../support/harness/rex.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import type { Stage } from "../../support/harness/stage.ts";
import type { Writer } from "../../support/harness/writer.ts";
import { type AdminSession, openAdminSession, type Rows } from "./admin-session.ts";
import { type Cleanup, Finding, type Setup } from "./case.ts";
import { markFiles, MARKS, markRunning } from "./own-configuration.ts";
import type { Shape } from "./shape.ts";
import { CREATE_LEDGER, findConnectorPort, ledgerWriter } from "./writer.ts";

const WAIT_TIMEOUT_MS = 90_000;
const POLL_MS = 250;
const LONG_POLL_MS = 5_000;
const QUERY_TIMEOUT_MS = 60_000;
const COMMAND_TIMEOUT_MS = 240_000;
const PAIR = {
  options: {
    hasMemberConnectors: true,
    roundTripMs: COORDINATOR_ROUND_TRIP_MS,
    connector: { keep_sessions: "true", client_tls: '"terminate"' },
  },
  settings: { ...computeTimingChange("economy", DEFAULT_SETTINGS), autoRebuild: true },
} as const;
const ITEMS = Array.from({ length: 200 }, (_, index) => `(${index + 1}, 'item ${index + 1}')`);

/** Cases may change `items` as they like. Only the writer changes `ledger`. */
const SCHEMA = [
  CREATE_LEDGER,
  "create table items(id int primary key, name varchar(200))",
  `insert into items values ${ITEMS.join(", ")}`,
];

export class Testbed {
  readonly cluster: RealCluster;
  readonly pristine: Pristine;
  readonly shape: Shape;
  readonly engine: EngineName;
  readonly writer: Writer;
  /** Where all members archive, if the shape has an archive. */
  readonly archiveDirectory: string;
  /** The codes of the problems that the dataservice had before any fault. */
  usualProblems: readonly string[] = [];
  /** Receives what the case and the operator do. */
  log: (text: string) => void = () => {};
  #cleanup: Cleanup | void = undefined;

  private constructor(cluster: RealCluster, pristine: Pristine, shape: Shape, archiveDirectory: string) {
    this.cluster = cluster;
    this.pristine = pristine;
    this.shape = shape;
    this.engine = pristine.database.engine;
    this.writer = ledgerWriter(cluster);
    this.archiveDirectory = archiveDirectory;
  }

  static async start(stage: Stage, shape: Shape, setup: Setup = {}): Promise<Testbed> {
    const pristine = await stage.pristine();
    const { engine } = pristine.database;
    const archive = join(stage.tempdir, `archive-${Math.round(performance.now())}`);
    if (shape.archive) makeArchive(archive, pristine);
    let cleanup: Cleanup | void = undefined;
    const cluster = await stage.cluster({
      count: shape.members,
      agentRex: rexPath(),
      coordinatorRex: rexPath(),
      ...(shape.isPair && PAIR.options),
      create: {
        durability: shape.durability,
        ...(shape.isPair && shape.durability === "sync" && { durability: "default" as const }),
        // Cases share a dataservice, and together fail over more often than the shipped budget allows.
        settings: {
          ...(shape.isPair && PAIR.settings),
          ...MANY_FAILOVERS,
          allowedDifferences: MARKS,
          ...setup.settings,
        },
      },
      server: { ...(shape.archive && binlogArchiveKeys(engine, archive)), ...setup.server },
      startServers: async (members) => {
        for (const member of members) {
          markFiles(engine, member);
          if (shape.archive && engine === "postgres") archiveWal(member, archive);
        }
        cleanup = await setup.beforeStart?.(members, pristine);
        await startReadOnly(members, pristine);
      },
    });
    const testbed = new Testbed(cluster, pristine, shape, archive);
    testbed.#cleanup = cleanup;
    await testbed.#fill().catch(async (error: unknown) => {
      await testbed.end();
      throw error;
    });
    return testbed;
  }

  get members(): string[] {
    return this.cluster.servers.map(({ member }) => member);
  }

  /** The present primary and its replicas. `replica` is the first of these. */
  async roles(): Promise<{ primary: string; replica: string; replicas: string[] }> {
    const primary = await this.waitFor("a primary", async () => (await this.cluster.status()).primary);
    const replicas = this.members.filter((member) => member !== primary);
    return { primary, replica: replicas[0] ?? "", replicas };
  }

  /** The caller closes the session. */
  connect(member: string): Promise<AdminSession> {
    return openAdminSession(this.engine, this.cluster.member(member));
  }

  /** Runs statements as the superuser in one session on a member. Returns the rows of the last. */
  async sql(member: string, ...statements: string[]): Promise<Rows> {
    const session = await this.connect(member);
    try {
      let rows: Rows = [];
      for (const statement of statements) rows = await session.query(statement);
      return rows;
    } finally {
      session.close();
    }
  }

  /** Runs a statement as the application, through the connector. */
  write(sql: string): Promise<Rows> {
    return withClient(
      this.cluster.database,
      { port: findConnectorPort(this.cluster), deadlineMs: QUERY_TIMEOUT_MS },
      async (client) => (await client.query(sql)).rows,
    );
  }

  /** Types a command of the console, such as `datasource db2 recover`, and answers its question with yes. */
  async rex(line: string): Promise<ProcessResult> {
    this.log(`$ rex ${line}`);
    const ended = await runToEnd(process.execPath, [rexPath(), ...line.split(" "), "--yes"], {
      environment: this.cluster.rexEnvironment(),
      timeoutMs: COMMAND_TIMEOUT_MS,
    });
    this.log(`${ended.stdout}${ended.stderr}(exit status ${ended.status})`);
    return ended;
  }

  /** Refuses a process that does not belong to the member's server. */
  kill(member: string, pid: number | undefined, signal: NodeJS.Signals): void {
    if (pid === undefined || !this.cluster.host(member).servers.includes(pid))
      throw new Error(`the server of ${member} has no process ${pid}`);
    this.log(`${member}$ kill -${signal} ${pid}`);
    process.kill(pid, signal);
  }

  /** Switches by the API, which takes much less CPU time than a console. Throws unless the switch succeeds. */
  async switchPrimary(to?: string): Promise<void> {
    const { client } = this.cluster;
    this.log(`switch${to === undefined ? "" : ` to ${to}`}`);
    const { op } = await client.command(DATASERVICE, { command: "switch", ...(to !== undefined && { to }) });
    const { state, code, transcript } = await this.waitFor("the end of the switch", async () => {
      const operation = await client.operation(DATASERVICE, op, LONG_POLL_MS);
      return operation.state !== "running" && operation;
    });
    if (state === "failed") throw new Finding(`${code}: ${transcript.slice(-3).join(" | ")}`);
  }

  /** Returns the first result that is neither false nor null nor undefined. Throws a `Finding` after the timeout. */
  async waitFor<T>(
    what: string,
    check: () => Promise<T | false | null | undefined> | T | false | null | undefined,
    { timeoutMs = WAIT_TIMEOUT_MS, everyMs = POLL_MS } = {},
  ): Promise<T> {
    const endMs = performance.now() + timeoutMs;
    for (;;) {
      const result = await check();
      if (result !== false && result !== null && result !== undefined) return result;
      if (performance.now() > endMs) throw new Finding(`waited ${timeoutMs / 1_000} s in vain for ${what}`);
      await sleep(everyMs);
    }
  }

  waitForStatus(what: string, check: (status: Status) => boolean): Promise<Status> {
    return this.waitFor(what, async () => {
      const status = await this.cluster.status();
      return check(status) && status;
    });
  }

  /** Returns the member that `why` expects to take over, or null if it expects none. */
  async forecast(): Promise<string | null> {
    const { successor, detail } = await this.cluster.client.readiness(DATASERVICE);
    this.log(`why: ${detail}`);
    return successor;
  }

  /** Returns what is left behind. */
  async end(): Promise<string[]> {
    await this.writer.stop({ isUrgent: true });
    const cleanup = this.#cleanup;
    this.#cleanup = undefined;
    if (cleanup) {
      for (const host of this.cluster.hosts.values()) await host.crash();
      await cleanup();
    }
    return this.cluster.end();
  }

  async #fill(): Promise<void> {
    await this.cluster.untilOnline();
    for (const statement of SCHEMA) await this.write(statement);
    const { problems } = await this.cluster.untilSettled();
    this.usualProblems = problems.map(({ code }) => code);
    for (const name of this.members)
      await markRunning(this.engine, this.cluster.member(name), (sql) => this.sql(name, sql));
  }
}

/** A copy of the bundles, if there is one, lets a long run go on while the sources are edited. */
function rexPath(): string {
  return process.env[BUNDLED_VARIABLE] ?? REX;
}

function makeArchive(directory: string, { account }: Pristine): void {
  mkdirSync(directory, { mode: 0o700 });
  if (account) chownSync(directory, account.uid, account.gid);
}

function binlogArchiveKeys(engine: EngineName, directory: string): Record<string, string> {
  if (engine === "postgres") return {};
  return { backup_tool: engine === "mysql" ? "clone" : "mariadb-backup", backup_directory: directory };
}

/** As PostgreSQL's manual asks, the command never overwrites a file, and accepts one with the same content. */
function archiveWal({ name, dataDirectory }: RealMember, archive: string): void {
  const [target, scratch] = [join(archive, "%f"), join(archive, `.${name}-%f.part`)];
  const settings = [
    "archive_mode = on",
    `archive_command = 'if test -f ${target}; then cmp -s %p ${target}; else cp %p ${scratch} && mv ${scratch} ${target}; fi'`,
    `restore_command = 'cp ${target} %p'`,
  ];
  appendFileSync(join(dataDirectory, "postgresql.conf"), `${settings.join("\n")}\n`);
}
