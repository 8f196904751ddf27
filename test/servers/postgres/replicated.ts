/** A primary and its replicas on real servers, for one test file: their own settings, made and removed as a whole. */
import { appendFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { Client } from "pg";
import { pino } from "pino";
import type { EngineOutcome, Engine } from "../../../agent/engine/engine.ts";
import { ServerConnection } from "../../../agent/engine/postgres/connection/connection.ts";
import type { Control } from "../../../agent/engine/postgres/connection/control.ts";
import { Deadline } from "../../../agent/os/deadline.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import {
  removeDirectory,
  removeSharedMemory,
  listSharedMemory,
  type Account,
  type RealMember,
  type SharedMemory,
} from "../../support/harness/postgres.ts";
import { PROBE_TIMEOUT_MS } from "../../support/harness/server.ts";
import { until } from "../../support/harness/until.ts";
import { createEngines } from "../../support/harness/test-servers.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import type { TestedServer } from "../../support/servers/servers.ts";
import { killServer } from "./kill-server.ts";

export const STEP_MS = 30_000;
export const FENCE = { fastMs: 10_000, killMs: 15_000, deadlineMs: 20_000 };

export interface Node {
  member: RealMember;
  engine: Engine;
}

/** Servers that are made stopped and read-only. The first is the primary once `open` was called. */
export class Replicated {
  readonly directory: string;
  readonly account: Account;
  readonly binDirectory: string;
  readonly nodes: Node[];
  readonly #memory: SharedMemory[] = [];
  readonly #clients = new Set<Client>();

  private constructor(made: Pick<Replicated, "directory" | "account" | "binDirectory" | "nodes">) {
    this.directory = made.directory;
    this.account = made.account;
    this.binDirectory = made.binDirectory;
    this.nodes = made.nodes;
  }

  /** `settings`: lines of each server's `postgresql.conf`. */
  static async make(
    server: TestedServer,
    plan: { count: number; settings?: (directory: string) => string[] },
  ): Promise<Replicated> {
    const made = new Replicated(
      await createEngines(POSTGRES, { count: plan.count, binDirectory: server.binDirectory }),
    );
    for (const node of made.nodes) made.configure(node, plan.settings?.(made.directory) ?? []);
    return made;
  }

  node(index: number): Node {
    const found = this.nodes[index];
    if (!found) throw new Error(`no member ${index}`);
    return found;
  }

  configure({ member }: Node, settings: string[]): void {
    appendFileSync(`${member.dataDirectory}/postgresql.conf`, `${settings.join("\n")}\n`);
  }

  /** Starts all of them, opens the first, and has the others stream from it. */
  async open(): Promise<void> {
    const [primary, ...replicas] = this.nodes as [Node, ...Node[]];
    for (const { engine } of this.nodes) mustBeOk(await engine.start(STEP_MS));
    mustBeOk(await primary.engine.promote(2, STEP_MS));
    await this.sql(primary, "CREATE TABLE kept (n int)");
    for (const replica of replicas) {
      mustBeOk(await replica.engine.follow(primary.engine.endpoint, STEP_MS));
      await this.untilSame(primary, replica);
    }
  }

  /** What the engine gives its steps; the caller lets go of the connection. */
  controlOf({ member }: Node): Control {
    const { port, socketDirectory, dataDirectory, logFile, name, host } = member;
    const role = { port, user: "postgres", database: "postgres", passwordFile: null };
    const options = {
      ...role,
      dataDirectory,
      logFile,
      socketDirectory,
      listenHost: host,
      replicationUser: "postgres",
      applicationName: name,
      probeTimeoutMs: PROBE_TIMEOUT_MS,
      binDirectory: this.binDirectory,
      runAs: this.account,
      log: pino({ level: "silent" }),
    };
    const connection = new ServerConnection({ ...role, host: socketDirectory, applicationName: "interrex-test" });
    return { options, connection, deadline: new Deadline(STEP_MS), signal: new AbortController().signal };
  }

  /** Notes what a server holds that is about to be killed. */
  remember({ member }: Node): void {
    this.#memory.push(listSharedMemory(member.dataDirectory));
  }

  /** SIGKILL to every process of its server; resolves when none is left. */
  async kill(node: Node): Promise<void> {
    const { dataDirectory } = node.member;
    this.remember(node);
    killServer(dataDirectory);
    await until("its end", () => serverProcesses(dataDirectory).length === 0);
  }

  /** The sender hangs, so that what `statements` write is sent to nobody; then every process is killed. */
  async killWithTail({ primary, replica }: { primary: Node; replica: Node }, statements: string[]): Promise<void> {
    const [sender] = await this.sql(
      primary,
      `SELECT pid FROM pg_stat_activity WHERE backend_type = 'walsender' AND application_name = '${replica.member.name}'`,
    );
    if (!sender) throw new Error("nothing is sent to the replica");
    // As its agent does with each poll.
    await primary.engine.observe();
    process.kill(Number(sender["pid"]), "SIGSTOP");
    for (const statement of statements) await this.sql(primary, statement);
    await this.kill(primary);
    await until("the end of the stream", async () => !(await replica.engine.observe()).receiver.streaming);
  }

  async fence(node: Node, limits = FENCE): Promise<EngineOutcome> {
    this.remember(node);
    return node.engine.fence(limits);
  }

  async connect({ member }: Node): Promise<Client> {
    const client = new Client({ host: member.host, port: member.port, user: "postgres", database: "postgres" });
    // A server that ends takes its clients with it: their own queries tell.
    client.on("error", () => {});
    this.#clients.add(client);
    await client.connect();
    return client;
  }

  async sql(node: Node, text: string): Promise<Record<string, unknown>[]> {
    const client = await this.connect(node);
    try {
      return (await client.query<Record<string, unknown>>(text)).rows;
    } finally {
      this.#clients.delete(client);
      await client.end();
    }
  }

  async count(node: Node): Promise<number> {
    const [row] = await this.sql(node, "SELECT count(*)::int AS count FROM kept");
    return Number(row?.["count"]);
  }

  /** Waits until the replica has replayed all that the primary has written so far. */
  async untilSame(primary: Node, replica: Node): Promise<void> {
    const [end] = await this.sql(primary, "SELECT pg_current_wal_lsn()::text AS lsn");
    await until("the replica has all", async () => {
      const [row] = await this.sql(replica, `SELECT pg_last_wal_replay_lsn() >= '${String(end?.["lsn"])}' AS has_all`);
      return row?.["has_all"] === true;
    });
  }

  /** Ends whatever was begun, and removes it. */
  async remove(): Promise<void> {
    for (const client of this.#clients) void client.end().catch(() => {});
    for (const node of this.nodes) {
      await this.fence(node);
      await node.engine.close();
    }
    for (const memory of this.#memory) await removeSharedMemory(memory);
    // What an archive command has begun may outlive its server for a moment.
    for (let tries = 0; ; tries += 1) {
      try {
        await removeDirectory(this.directory);
        return;
      } catch (error) {
        if (tries === 50) throw error;
        await pause(100);
      }
    }
  }
}

export function mustBeOk(outcome: EngineOutcome): void {
  if (!outcome.ok) throw new Error(`${outcome.code}: ${outcome.detail}`);
}
