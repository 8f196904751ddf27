/** A primary and a replica without agents, and their backups. */
import { chownSync, closeSync, mkdirSync, openSync, readdirSync, writeFileSync, writeSync } from "node:fs";
import { dirname, join } from "node:path";
import { pino } from "pino";
import { Backups } from "../../../agent/backup/backups.ts";
import { readConfig } from "../../../agent/config/config.ts";
import type { CopyOptions } from "../../../agent/engine/engine.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";
import { isOnPath, NotInstalled } from "../../support/harness/binaries.ts";
import { accountName } from "../postgres/members.ts";
import { mustBeOk, type Node, Replicated, STEP_MS } from "../postgres/replicated.ts";
import { oldest } from "../../support/servers/servers.ts";
import { type } from "./page.ts";

const COPY_MS = 180_000;

type Keys = Record<string, string>;

export class Pair {
  readonly cluster: Replicated;
  readonly primary: Node;
  readonly replica: Node;
  /** Those of the last backup or copy. */
  warnings: string[] = [];

  constructor(cluster: Replicated) {
    this.cluster = cluster;
    [this.primary, this.replica] = [cluster.node(0), cluster.node(1)];
  }

  /** Makes a directory of the server's account. */
  own(name: string): string {
    const { directory, account } = this.cluster;
    const path = join(directory, name);
    mkdirSync(path, { mode: 0o700 });
    if (account) chownSync(path, account.uid, account.gid);
    return path;
  }

  sql(text: string) {
    return this.cluster.sql(this.primary, text);
  }

  backupsOf({ member }: Node, keys: Keys): Promise<Backups> {
    const { account, binDirectory, directory } = this.cluster;
    const server = {
      data_directory: member.dataDirectory,
      bin_directory: binDirectory,
      socket_directory: member.socketDirectory,
      port: member.port,
      ...(account && { run_as: accountName(account) }),
      ...keys,
    };
    const head = { dataservice: "alpha", host: member.name, coordinator: "http://127.0.0.1:1", token: "a-token" };
    const linesOf = (table: object) => Object.entries(table).map(([key, value]) => `${key} = ${JSON.stringify(value)}`);
    const path = join(directory, "agent.toml");
    writeFileSync(path, [...linesOf({ ...head, state_directory: "state" }), "[server]", ...linesOf(server)].join("\n"));
    return Backups.open(readConfig(path).server!, member.name, pino({ level: "silent" }));
  }

  /** Returns the label. */
  async backUp(keys: Keys): Promise<string> {
    const backups = await this.backupsOf(this.primary, keys);
    return (await backups.make(AbortSignal.timeout(COPY_MS), this.#reporting())).label;
  }

  async restore(keys: Keys) {
    const backups = await this.backupsOf(this.replica, keys);
    return this.provision({ restore: (place, task) => backups.restore(place, task) });
  }

  async provision({ cloneCommand, ...more }: Pick<CopyOptions, "restore"> & { cloneCommand?: string } = {}) {
    const { options } = this.cluster.controlOf(this.replica);
    const engine = postgresEngine({ ...options, ...(cloneCommand !== undefined && { cloneCommand }) });
    const copying = { ...this.#reporting(), ...more, mayReplace: async () => ({ ok: true }) as const };
    const outcome = await engine.provision(this.primary.engine.endpoint, COPY_MS, copying);
    await engine.close();
    return outcome;
  }

  /** Has the replica follow again, and returns the rows of `kept` there. */
  async rowsOfReplica(): Promise<number> {
    const { cluster, primary, replica } = this;
    mustBeOk(await replica.engine.start(STEP_MS));
    mustBeOk(await replica.engine.follow(primary.engine.endpoint, STEP_MS));
    await cluster.untilSame(primary, replica);
    return cluster.count(replica);
  }

  /** The replica's data directory, and those beside it. */
  get directories(): string[] {
    return readdirSync(dirname(this.replica.member.dataDirectory)).filter((name) => name.startsWith("data"));
  }

  /** Changes a page of a table or index on the primary's disk. */
  async damage(relation: string): Promise<void> {
    // Otherwise a later read would set hint bits, and write the page again.
    for (const text of ["VACUUM FREEZE", "CHECKPOINT"]) await this.sql(text);
    const [row] = await this.sql(`SELECT pg_relation_filepath('${relation}') AS path`);
    const file = openSync(join(this.primary.member.dataDirectory, String(row?.["path"])), "r+");
    writeSync(file, "damage", 8_000);
    closeSync(file);
  }

  #reporting() {
    this.warnings = [];
    return { onProgress: () => {}, warn: (text: string) => void this.warnings.push(text) };
  }
}

/** A distribution's pgBackRest may know no newer server than the distribution's own, so this runs the oldest. */
export class Stanza extends Pair {
  readonly #file = join(this.cluster.directory, "pgbackrest.conf");
  readonly #home = this.own("pgbackrest");
  readonly keys = { backup_tool: "pgbackrest", backup_stanza: "alpha", backup_config_file: this.#file };

  /** Its servers are stopped, and pgBackRest is not configured yet. */
  static async make(): Promise<Stanza> {
    if (!isOnPath("pgbackrest"))
      throw new NotInstalled("pgbackrest is not installed: `sudo apt-get install pgbackrest`");
    const settings = (directory: string) => {
      const program = `pgbackrest --config=${directory}/pgbackrest.conf --stanza=alpha`;
      const commands = [
        `archive_command = '${program} archive-push %p'`,
        `restore_command = '${program} --pg1-path=$PWD archive-get %f %p'`,
      ];
      return ["archive_mode = on", "archive_timeout = 1h", ...commands];
    };
    return new Stanza(await Replicated.make(oldest, { count: 2, settings }));
  }

  /** `lines`: of `[global]`. */
  configure(lines: string[]): void {
    const places = [`lock-path=${this.#home}/lock`, `spool-path=${this.#home}/spool`];
    const how = ["log-level-file=off", "compress-type=lz4", "archive-timeout=180"];
    const server = ["[alpha]", `pg1-path=${this.primary.member.dataDirectory}`];
    writeFileSync(this.#file, ["[global]", ...places, ...how, ...lines, ...server, ""].join("\n"));
  }

  pgbackrest(words: string): Promise<string> {
    const { socketDirectory, port } = this.primary.member;
    const server = {
      PGBACKREST_PG1_SOCKET_PATH: socketDirectory,
      PGBACKREST_PG1_PORT: String(port),
      PGUSER: "postgres",
    };
    return type([`pgbackrest --config=${this.#file} --stanza=alpha ${words}`], server);
  }

  async labelsIn(repo: number): Promise<string[]> {
    const info = await this.pgbackrest(`--repo=${repo} --log-level-console=off --output=json info`);
    return (JSON.parse(info.slice(info.indexOf("[{"))) as [{ backup: { label: string }[] }])[0].backup.map(
      ({ label }) => label,
    );
  }
}
