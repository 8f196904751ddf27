/** Two servers without agents or a coordinator: the first is copied and backed up, the second takes the copies. */
import { execFileSync } from "node:child_process";
import { appendFileSync, chmodSync, existsSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pino } from "pino";
import { afterAll, beforeAll } from "vitest";
import type { HostView } from "#shared/protocol/hosts.ts";
import { Backups } from "../../../agent/backup/backups.ts";
import { type AgentConfig, readConfig, type ServerConfig } from "../../../agent/config/config.ts";
import { engineForCopy } from "../../../agent/tools/setup/engine-for-copy.ts";
import { type CopyOptions, type Engine, type EngineOutcome, UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { assertOk } from "../../../agent/engine/refusal.ts";
import { makeCopySource } from "../../../agent/engine/registry.ts";
import { PeerChannel } from "../../../agent/member/peer/channel.ts";
import { agentConfig } from "../../support/harness/agent-config.ts";
import type { Database } from "../../support/harness/database.ts";
import { giveKeyring, withKeyring } from "../../support/harness/keyring.ts";
import { optionFilePath, REPLICATOR } from "../../support/harness/mariadb.ts";
import { demoDirectory, type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { KILL, STEP_MS } from "../binlog/pair.ts";
import { connect } from "./binlog.ts";

const KEY = "the key of alpha";
const PASSWORD = "of the replicas";
const log = pino({ level: "silent" });

export const ROWS = 500;

interface Host {
  member: RealMember;
  config: AgentConfig;
  engine: Engine;
}

/** Returns the rows of the last statement. */
export async function sql({ member }: Host, ...statements: string[]): Promise<Record<string, unknown>[]> {
  const connection = await connect(member);
  try {
    let rows: unknown;
    for (const statement of statements) [rows] = await connection.query(statement);
    return rows as Record<string, unknown>[];
  } finally {
    connection.destroy();
  }
}

export class Copies {
  directory!: string;
  source!: Host;
  target!: Host;
  /** Of the last backup or copy. */
  warnings: string[] = [];

  /** Everybody may write there. */
  place(name: string): string {
    const path = join(this.directory, name);
    mkdirSync(path, { recursive: true });
    chmodSync(path, 0o777);
    return path;
  }

  /** `how`: what follows the columns in CREATE TABLE. */
  async fill(table: string, how: string): Promise<void> {
    const rows = Array.from({ length: ROWS }, (_, n) => `(${n}, 'row')`).join();
    const create = `CREATE TABLE app.${table} (n INT NOT NULL, said CHAR(100) NOT NULL) ${how}`;
    await sql(this.source, create, `INSERT INTO app.${table} VALUES ${rows}`);
  }

  /** Starts the second server, and counts. */
  async counts(tables: readonly string[]): Promise<Record<string, number>> {
    await assertOk(this.target.engine.start(STEP_MS));
    const [row = {}] = await sql(
      this.target,
      `SELECT ${tables.map((name) => `(SELECT COUNT(*) FROM app.${name}) AS ${name}`).join()}`,
    );
    return row as Record<string, number>;
  }

  async backUp(changed: Partial<ServerConfig> = {}): Promise<string> {
    const backups = await Backups.open({ ...this.source.config.server!, ...changed }, "db1", log);
    const reporting = { onProgress: () => {}, warn: this.#warner() };
    try {
      return (await backups.make(AbortSignal.timeout(STEP_MS), reporting)).label;
    } finally {
      await backups.discard();
    }
  }

  provision(copying: Partial<CopyOptions> = {}): Promise<EngineOutcome> {
    const all = { ...UNWATCHED_COPY, warn: this.#warner(), ...copying };
    return this.target.engine.provision(this.source.engine.endpoint, STEP_MS, all);
  }

  async restore(): Promise<EngineOutcome> {
    const backups = await Backups.open(this.target.config.server!, "db2", log);
    return this.provision({ restore: backups.restore.bind(backups) });
  }

  /** Expects a refusal after which the second host has its old data directory, and returns why. */
  async refusal(attempt: () => Promise<EngineOutcome>): Promise<string> {
    const mark = join(this.target.member.dataDirectory, "mark");
    writeFileSync(mark, "");
    const outcome = await attempt();
    if (outcome.ok || outcome.code !== "clone-failed" || !existsSync(mark))
      throw new Error(`no refusal that keeps the data: ${JSON.stringify(outcome)}`);
    return outcome.detail;
  }

  #warner(): (text: string) => void {
    this.warnings = [];
    return (text) => this.warnings.push(text);
  }
}

/** `optionsOf`: further lines of a server's option file. */
export function withCopies(
  database: Database,
  tool: string,
  optionsOf: (copies: Copies, name: string) => string[],
  { hasKeyrings = false } = {},
): Copies {
  const copies = new Copies();
  let channel: PeerChannel;

  beforeAll(async () => {
    const directory = await demoDirectory("interrex-copies-");
    const binDirectory = hasKeyrings ? withKeyring(directory) : database.prepare().binDirectory;
    copies.directory = directory;
    const { account, members } = await createServers(database, { count: 2, binDirectory, directory });
    const passwords = join(directory, "passwords");
    writeFileSync(passwords, `[${REPLICATOR}]\npassword = ${PASSWORD}\n`, { mode: 0o600 });
    writeFileSync(join(directory, "token"), "rex_agent_alpha_000000000000_secret", { mode: 0o600 });
    const configs = members.map((member) => {
      if (hasKeyrings) giveKeyring(member, directory);
      appendFileSync(optionFilePath(member), `${optionsOf(copies, member.name).join("\n")}\n`);
      const more = { password_file: passwords, backup_tool: tool, backup_directory: copies.place("backups") };
      const about = {
        dataservice: "alpha",
        directory,
        coordinatorUrl: "http://127.0.0.1:1",
        token: "",
        connector: null,
      };
      const text = agentConfig({
        ...about,
        name: member.name,
        server: { database, member, binDirectory, account, more },
      });
      const path = join(directory, `${member.name}.toml`);
      writeFileSync(path, text.replace(/^clone_command.*\n/m, ""), { mode: 0o600 });
      return readConfig(path);
    });
    const copySource = await makeCopySource(configs[0]!.server!, "db1", log);
    channel = await PeerChannel.open({
      self: "db1",
      host: "127.0.0.1",
      port: 0,
      onNudge() {},
      onFailure() {},
      copySource,
    });
    channel.learn({ peers: [], peerKey: KEY });
    const { host, port } = members[0];
    const primary = { member: "db1", role: "primary", server: { host, port }, agent: channel.endpoint } as const;
    const view: HostView = {
      host: "db2",
      isMember: true,
      wallMs: 0,
      durability: "async",
      peerKey: KEY,
      members: [primary],
    };
    const hosts = configs.map(async (config, index) => ({
      member: members[index]!,
      config,
      engine: await engineForCopy(config, () => Promise.resolve({ ...view, host: config.host }), log),
    }));
    [copies.source, copies.target] = (await Promise.all(hosts)) as [Host, Host];
    await assertOk(copies.source.engine.start(STEP_MS));
    await sql(copies.source, "SET GLOBAL read_only = 0", `ALTER USER ${REPLICATOR}@'%' IDENTIFIED BY '${PASSWORD}'`);
  });

  afterAll(async () => {
    await channel.close();
    for (const { engine } of [copies.source, copies.target]) {
      await engine.fence(KILL);
      await engine.close();
    }
    await removeDirectory(copies.directory);
  });

  return copies;
}

/** Puts what `write` makes into `backup_directory`, as version 0.3 did. */
export async function asReleased(copies: Copies, write: (data: string) => unknown): Promise<void> {
  const backup = copies.place(`backups/${new Date().toISOString().replaceAll(/[-:.]/g, "")}-db1`);
  await write(join(backup, "data"));
  const env = { ...process.env, LC_ALL: "C" };
  execFileSync("sh", ["-c", String.raw`find data -type f -printf '%s %p\n' | sort >files`], { cwd: backup, env });
}
