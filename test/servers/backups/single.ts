/** A dataservice of one member with backups and an archive, for tests whose subject is the data. */
import { createHash } from "node:crypto";
import { appendFileSync, chmodSync, existsSync, mkdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll } from "vitest";
import type { RestoreOutcome, VerifyOutcome } from "#shared/domain/recovery.ts";
import { isOnPath, NotInstalled } from "../../support/harness/binaries.ts";
import { type Database, POSTGRES } from "../../support/harness/database.ts";
import { giveKeyring, withKeyring } from "../../support/harness/keyring.ts";
import { AGENT, MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { runRex } from "../../support/harness/rex.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { oldest } from "../../support/servers/servers.ts";
import { pathWith, untilArchived } from "./binlog.ts";
import { mysqlClients } from "./mysql-programs.ts";
import { type, typeAsOperator } from "./page.ts";
import { Story, untilSo } from "./story.ts";

const RECOVERY_MS = 240_000;

/** An engine with one of its backup tools. */
interface Setup {
  database: (single: Single) => Database;
  /** Keys of the `[server]` table. */
  keys: (single: Single) => Record<string, string>;
  /** Called before a server's first start. */
  configure: (single: Single, member: RealMember) => unknown;
}

function archiveWith({ dataDirectory }: RealMember, push: string, get: string): void {
  const lines = `archive_mode = on\narchive_command = '${push}'\nrestore_command = '${get}'\n`;
  appendFileSync(join(dataDirectory, "postgresql.conf"), lines);
}

export const SETUPS = {
  /** A distribution's pgBackRest may know no newer server than the distribution's own. */
  pgbackrest: {
    database: () => {
      if (isOnPath("pgbackrest")) return { ...POSTGRES, prepare: () => oldest };
      throw new NotInstalled("pgbackrest is not installed: `sudo apt-get install pgbackrest`");
    },
    keys: (single) => ({
      backup_tool: "pgbackrest",
      backup_stanza: "alpha",
      backup_config_file: join(single.storage, "pgbackrest.conf"),
    }),
    configure: async (single, member) => {
      const file = join(single.storage, "pgbackrest.conf");
      const places = ["repo1", "lock", "spool"].map((name) => `${name}-path=${single.place(name)}`);
      const how = ["log-level-file=off", "compress-type=lz4", "repo1-bundle=y", "archive-timeout=180"];
      writeFileSync(
        file,
        ["[global]", ...places, ...how, "[alpha]", `pg1-path=${member.dataDirectory}`, ""].join("\n"),
      );
      const program = `pgbackrest --config=${file} --stanza=alpha`;
      archiveWith(member, `${program} archive-push %p`, `${program} archive-get %f %p`);
      await type([`${program} --no-online stanza-create`]);
    },
  },
  pg_basebackup: {
    database: () => POSTGRES,
    keys: (single) => ({
      backup_tool: "command",
      backup_directory: single.place("backups"),
      backup_command: 'pg_basebackup -D "$INTERREX_TARGET_DIRECTORY" -c fast -N -Ft',
      backup_restore_command: `set -e; cd "$1"; to=$INTERREX_TARGET_DIRECTORY; tar -xf base.tar -C "$to"; tar -xf pg_wal.tar -C "$to/pg_wal"
        for oid in $(ls | sed -n 's/^\\([0-9]*\\).tar$/\\1/p'); do mkdir "$to/pg_tblspc/$oid"; tar -xf $oid.tar -C "$to/pg_tblspc/$oid"; done`,
    }),
    configure: (single, member) => {
      const wal = single.place("wal");
      archiveWith(member, `cp %p ${wal}/part && mv ${wal}/part ${wal}/%f`, `cp ${wal}/%f %p`);
    },
  },
  "mariadb-backup": {
    database: () => MARIADB,
    keys: (single) => ({ backup_tool: "mariadb-backup", backup_directory: single.place("backups") }),
    configure: (single, member) => {
      const keys = join(single.storage, "keys");
      writeFileSync(keys, `1;${"a".repeat(64)}\n`);
      const plugins = ["file_key_management", "ha_archive", "ha_blackhole"].map((name) => `plugin-load-add = ${name}`);
      const lines = [`plugin-dir = ${mariadbPlugins()}`, ...plugins, `file-key-management-filename = ${keys}`];
      appendFileSync(optionFilePath(member), `${lines.join("\n")}\n`);
    },
  },
  clone: {
    database: (single) => ({ ...MYSQL, prepare: () => ({ binDirectory: withKeyring(single.place("mysql")) }) }),
    keys: (single) => ({ backup_tool: "clone", backup_directory: single.place("backups") }),
    configure: (single, member) => giveKeyring(member, single.place("mysql")),
  },
} satisfies Record<string, Setup>;

export type Tool = keyof typeof SETUPS;

export function mariadbPlugins(): string {
  const found = ["/usr/lib/mysql/plugin", "/opt/interrex-mariadb-plugins"].find((path) =>
    existsSync(join(path, "file_key_management.so")),
  );
  if (found === undefined) throw new NotInstalled("MariaDB's plugins are not installed: `sudo .ci/install`");
  return found;
}

class Single extends Story {
  /** Everybody may write there. */
  place(name: string): string {
    const path = join(this.storage, name);
    mkdirSync(path, { recursive: true });
    for (const each of [dirname(path), path]) chmodSync(each, 0o777);
    return path;
  }

  get engine(): Database["engine"] {
    return this.cluster.database.engine;
  }

  /** The client's command for a superuser's session, like the one that a recovery prints. */
  connect(member = this.member("db1")): string {
    const { binDirectory } = this.cluster.host("db1").plan.server!;
    if (this.engine === "postgres")
      return `${binDirectory}/psql -h ${member.socketDirectory} -p ${member.port} -U postgres`;
    return `${this.engine} --no-defaults --socket=${getSocketPath(member)} --user=${AGENT}`;
  }

  type(lines: string[], variables: Record<string, string> = {}): Promise<string> {
    return typeAsOperator(lines, { ...pathWith(this.engine === "mysql" ? mysqlClients() : undefined), ...variables });
  }

  /** Returns a line for each row. `client`: by default that of the member. */
  async ask(database: string, sql: string, client = this.connect()): Promise<string[]> {
    const how =
      this.engine === "postgres"
        ? "-XAtq -F '\t' -v ON_ERROR_STOP=1 -d"
        : "-NB --binary-as-hex --default-character-set=utf8mb4 --delimiter=// -D";
    const variables = { SQL: sql, PGCLIENTENCODING: "UTF8" };
    return (await this.type([`printf %s "$SQL" | ${client} ${how} ${database}`], variables)).split("\n").slice(0, -1);
  }

  /** The number of rows and their checksum, for each of these texts that can follow FROM. */
  async checksums(database: string, sources: readonly string[], client?: string): Promise<Record<string, string>> {
    const queries = sources.map((source, index) => `SELECT ${index}, x.* FROM ${source} x;`);
    const lines = (await this.ask(database, queries.join("\n"), client)).toSorted();
    const sumOf = (index: number) => {
      const rows = lines.filter((line) => line.startsWith(`${index}\t`)).map((line) => line.replace(/^\d+/, ""));
      return `${rows.length} rows, ${createHash("md5").update(rows.join("\n")).digest("hex")}`;
    };
    return Object.fromEntries(sources.map((source, index) => [source, sumOf(index)]));
  }

  /** A time after all commits and backups so far, and before all later ones. MariaDB and pgBackRest record whole seconds. */
  async moment(): Promise<string> {
    const wallMs = (Math.floor(Date.now() / 1_000) + 1) * 1_000 + (this.engine === "postgres" ? 1 : 0);
    await untilSo("that time", () => Date.now() > wallMs);
    return new Date(wallMs).toISOString();
  }

  /** Beside a PostgreSQL primary the recovery sees to that itself. */
  async untilArchived(): Promise<void> {
    if (this.engine !== "postgres") await untilArchived(this.cluster.database, this.place("backups"));
  }

  /** Lends the recovered server, and removes it afterwards. */
  async restore(flags: string[], use: (restored: RestoreOutcome) => Promise<void>): Promise<void> {
    const directory = join(this.storage, "recovered");
    const restored = await this.#recover<RestoreOutcome>(["restore", "--into", directory, ...flags]);
    try {
      await use(restored);
    } finally {
      await this.type([...restored.advice.stop, `rm -r ${directory}`]);
    }
  }

  verify(flags: string[]): Promise<VerifyOutcome> {
    return this.#recover(["verify", "--here", ...flags]);
  }

  async #recover<T>(words: string[]): Promise<T> {
    const all = ["backup", ...words, "--json", "--agent-config", this.cluster.host("db1").configPath];
    const { status, stdout, stderr } = await runRex(all, { environment: {}, timeoutMs: RECOVERY_MS });
    if (status !== 0) throw new Error(`exit status ${status}: ${stdout}${stderr}`);
    return JSON.parse(stdout) as T;
  }
}

/** `codeOf`: the `rex.mjs` of the first agents and of the first coordinator, if they are not today's. */
export function withSingle(tool: Tool, codeOf?: () => Promise<{ agentRex: string; coordinatorRex: string }>): Single {
  const single = new Single();
  const setup: Setup = SETUPS[tool];
  const database = setup.database(single);

  beforeAll(async () => {
    single.stage = await Stage.open(() => {}, database);
    single.place("backups");
    single.cluster = await single.stage.cluster({
      count: 1,
      server: setup.keys(single),
      ...(await codeOf?.()),
      startServers: async (members, pristine) => {
        await setup.configure(single, members[0]!);
        await startReadOnly(members, pristine);
      },
    });
    await single.untilWhole();
  });

  afterAll(async () => {
    const left = await single.stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  return single;
}
