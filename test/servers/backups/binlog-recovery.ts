/**
 * `rex backup restore` and `rex backup verify --here` on MariaDB and MySQL.
 * Spec: BACKUP-6
 */
import {
  chmodSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import type { RowDataPacket } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { RestoreOutcome, VerifyOutcome } from "#shared/domain/recovery.ts";
import { parseSegmentName } from "../../../agent/backup/binlog/archive/names.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import type { Database } from "../../support/harness/database.ts";
import { CLIENT, optionFilePath } from "../../support/harness/mariadb.ts";
import { runRex } from "../../support/harness/rex.ts";
import { Stage } from "../../support/harness/stage.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { checkpoint, connect, pathWith, untilArchived } from "./binlog.ts";
import { typeAsOperator } from "./page.ts";
import { Story, untilSo } from "./story.ts";

const STEP_MS = 240_000;
const PAGE_BYTES = 16_384;

interface Plot {
  database: Database;
  tool: string;
  clientDirectory?: string;
}

export function tellRecoveries({ database, tool, clientDirectory }: Plot): void {
  const story = new Story();
  const isMariadb = database.engine === "mariadb";
  const backups = () => join(story.storage, "alpha");
  const asMember = () => ["--agent-config", story.cluster.host("db1").configPath];
  const onPrimary = (...statements: string[]) => runAsAgent(story.member("db1"), `USE ${CLIENT}`, ...statements);
  const local = (...words: string[]) => runRex(["backup", ...words], { environment: {}, timeoutMs: STEP_MS });

  async function succeeds<T>(...words: string[]): Promise<T> {
    const { status, stdout, stderr } = await local(...words, "--json");
    if (status !== 0) throw new Error(`exit status ${status}: ${stdout}${stderr}`);
    return JSON.parse(stdout) as T;
  }

  /** Returns all that it has printed. */
  async function fails(...words: string[]): Promise<string> {
    const { status, stdout, stderr } = await local(...words, ...asMember(), "--into", join(story.storage, "failed"));
    expect({ isFailure: status !== 0, stdout }).toEqual({ isFailure: true, stdout: "" });
    const left = existsSync(join(story.storage, "failed")) ? readdirSync(join(story.storage, "failed")) : [];
    expect(left).toEqual([]);
    return stderr;
  }

  const type = async (lines: string[]) => (await typeAsOperator(lines, pathWith(clientDirectory))).trim();

  const ask = ({ advice }: RestoreOutcome, sql: string) => type([`${advice.connect[0]} -NB -D ${CLIENT} -e "${sql}"`]);

  async function askPrimary(sql: string): Promise<RowDataPacket[]> {
    const connection = await connect(story.member("db1"));
    await connection.query(`USE ${CLIENT}`);
    return (await connection.query<RowDataPacket[]>(sql).finally(() => connection.destroy()))[0];
  }

  /** A time after all commits so far, and before all later ones. */
  async function moment(): Promise<string> {
    const wallMs = isMariadb ? (Math.floor(Date.now() / 1_000) + 1) * 1_000 : Date.now() + 1;
    await untilSo("that time", () => Date.now() > wallMs);
    return new Date(wallMs).toISOString();
  }

  const archived = () => untilArchived(database, backups());

  async function write(count: number): Promise<void> {
    for (let row = 0; row < count; row += 1) await story.write();
  }

  beforeAll(async () => {
    story.stage = await Stage.open(() => {}, database);
    for (const path of [story.storage, backups()]) {
      mkdirSync(path);
      chmodSync(path, 0o777);
    }
    story.cluster = await story.stage.cluster({ count: 2, server: { backup_tool: tool, backup_directory: backups() } });
    await story.untilWhole();
    await story.sql("CREATE TABLE orders (n int PRIMARY KEY)");
    await story.sql("CREATE TABLE idle (n int PRIMARY KEY) SELECT 1 AS n, 'a short one' AS word");
    await story.sql("CREATE TABLE idle_notes (n int PRIMARY KEY, body longblob)");
    await story.sql("INSERT INTO idle_notes VALUES (1, REPEAT('a long value', 20000))");
  });

  afterAll(async () => {
    const left = await story.stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test("a point-in-time restore has all rows of a dropped table, even if the primary rotated its binary log back when it was a lagging replica", async () => {
    await write(10);
    await story.rex("backup");
    await story.rex("switch to db2");
    await story.untilWhole();
    // The files that its applier begins carry the times of transactions from before its own restart.
    await runAsAgent(story.member("db1"), "STOP REPLICA SQL_THREAD", "SET GLOBAL max_binlog_size = 4096");
    await write(15);
    await runAsAgent(story.member("db1"), "FLUSH LOCAL BINARY LOGS", "START REPLICA SQL_THREAD");
    await story.untilWhole();
    await story.rex("switch to db1");
    await story.untilWhole();
    await write(5);
    const position = isMariadb ? "gtid_binlog_pos" : "gtid_executed";
    const [before] = await askPrimary(`SELECT @@global.${position} AS gtids`);
    const time = await moment();
    await story.write();
    await story.sql("DROP TABLE orders");
    await archived();

    const restored = await succeeds<RestoreOutcome>(
      "restore",
      ...asMember(),
      "--to",
      time,
      "--into",
      join(story.storage, "one"),
    );
    expect(await ask(restored, "SELECT COUNT(*), MAX(n) FROM orders")).toBe("30\t29");
    expect(restored.warnings).toEqual([]);
    expect(restored.lastTransaction?.committedWallMs).toBeLessThan(Date.parse(time));
    const applied = await ask(restored, `SELECT @@global.${isMariadb ? "gtid_slave_pos" : position}`);
    expect(applied.replaceAll(String.raw`\n`, "\n")).toBe(before?.["gtids"]);

    const into = `--no-defaults --host=127.0.0.1 --port=${story.cluster.connectorPort} --user=${CLIENT}`;
    const copy = [`DATABASE=${CLIENT} TABLE=orders INTO='${into}'`, ...restored.advice.copyTable.slice(1)];
    const intoReplica = copy.map((line) => line.replace(/--port=\d+/, `--port=${story.member("db2").port}`));
    await expect(type(intoReplica)).rejects.toThrow("this server is not the primary");
    await type(copy);
    const onReplica = () => story.rows(story.member("db2").port).catch(() => []);
    await untilSo("the copy on the replica", async () => (await onReplica()).length === 30);
    await expect(type(copy)).rejects.toThrow("already exists");

    await type(restored.advice.stop);
    await type(restored.advice.start);
    await untilSo("its start", () =>
      ask(restored, "SELECT COUNT(*) FROM orders").then(
        (count) => count === "30",
        () => false,
      ),
    );
    await type(restored.advice.stop);
  });

  test("a recovery on a spare host replays XA and other unusual transactions, and writes nothing outside its own directory", async () => {
    // On one machine both members would have the same DATA DIRECTORY.
    await story.cluster.host("db2").endAgent();
    await database.stop(story.member("db2"), "immediate");
    // A clone has the redo log since the last checkpoint, from which the server would rebuild a damaged page.
    if (!isMariadb) await checkpoint(story.member("db1"));
    // MySQL allows only directories that it was started with.
    const outside = isMariadb
      ? join(story.storage, "outside")
      : join(story.member("db1").dataDirectory, "..", "outside");
    mkdirSync(outside);
    chmodSync(outside, 0o777);
    await onPrimary(
      `CREATE TABLE far (n int PRIMARY KEY) ${isMariadb ? `DATA DIRECTORY = '${outside}'` : ""}`,
      "CREATE TABLE notes (n int PRIMARY KEY, body longblob)",
      "INSERT INTO notes VALUES (1, REPEAT('a long value', 20000))",
      "XA START 'early'",
      "INSERT INTO notes VALUES (2, '')",
      "XA END 'early'",
      "XA PREPARE 'early'",
    );
    await story.rex("datasource db1 backup");
    await onPrimary("XA COMMIT 'early'");
    await archived();
    await onPrimary(
      "INSERT INTO far VALUES (1)",
      "OPTIMIZE TABLE far",
      "ALTER TABLE far FORCE",
      "ALTER TABLE far ADD COLUMN more int, ALGORITHM = COPY",
      `CREATE TABLE apart (n int PRIMARY KEY) ENGINE = ${isMariadb ? "InnoDB" : "MyISAM"} DATA DIRECTORY = '${outside}'`,
      "INSERT INTO apart VALUES (1)",
      "CREATE TABLE `my``isam é` (n int PRIMARY KEY) ENGINE = MyISAM",
      "INSERT INTO `my``isam é` VALUES (1), (2)",
      "INSERT INTO notes SELECT n + 100, REPEAT('x', 1000000) FROM orders",
      "ALTER TABLE notes ADD COLUMN extra int DEFAULT 7",
      "CREATE USER clerk IDENTIFIED BY 'secret'",
      "CREATE EVENT nightly ON SCHEDULE EVERY 1 SECOND STARTS NOW() + INTERVAL 1 DAY DO DELETE FROM notes",
      "SET timestamp = 2100000000",
      "INSERT INTO notes VALUES (3, 'future', 0)",
      "SET timestamp = 1000000000",
      "INSERT INTO notes VALUES (4, 'past', 0)",
    );
    const tables = "notes, far, apart, `my``isam é`";
    const sums = await askPrimary(`CHECKSUM TABLE ${tables}`);
    await onPrimary("XA START 'late'", "INSERT INTO orders VALUES (-1)", "XA END 'late'", "XA PREPARE 'late'");
    const time = await moment();
    await onPrimary("XA COMMIT 'late'", "DELETE FROM notes WHERE n > 1");
    await archived();

    const options = join(story.storage, "spare.cnf");
    const paths = ["log-error", "general-log-file", "innodb-undo-directory", "innodb-log-group-home-dir", "pid-file"];
    const lines = [...paths.map((name) => `${name} = ${join(outside, name)}`), "general-log", "event-scheduler = ON"];
    const group = "[mysqld-recovery]\nmax-connections = 17\n";
    writeFileSync(options, `${readFileSync(optionFilePath(story.member("db1")), "utf8")}${lines.join("\n")}\n${group}`);
    const there = readdirSync(outside, { recursive: true });
    const directory = join(story.storage, "it's a spare host");
    const { binDirectory } = await story.stage.pristine();
    const spare = ["--agent-config", "/dev/null", "--from", backups(), "--bin-directory", binDirectory];
    const account = process.getuid?.() === 0 ? ["--run-as", "nobody"] : [];
    const where = ["--server-config", options, "--to", time, "--into", directory];
    const restored = await succeeds<RestoreOutcome>("restore", ...spare, ...account, ...where);

    const found = await ask(restored, `SET NAMES utf8mb4; CHECKSUM TABLE ${tables.replaceAll("`", "\\`")}`);
    expect(found).toBe(sums.map((row) => `${row["Table"]}\t${row["Checksum"]}`).join("\n"));
    expect(await ask(restored, "SELECT MIN(n) FROM orders; XA RECOVER")).toMatch(/^0\n.*late$/);
    expect(restored.warnings).toEqual([expect.stringContaining("XA RECOVER")]);
    const state = "SELECT @@skip_networking, @@log_bin, @@event_scheduler, @@max_connections; SHOW REPLICA STATUS";
    expect(await ask(restored, state)).toBe("1\t0\tOFF\t17");
    const [pid] = serverProcesses(restored.dataDirectory);
    const files = readdirSync(`/proc/${pid}/fd`).map((fd) => readlinkSync(`/proc/${pid}/fd/${fd}`));
    expect(files.filter((path) => /^\/(?!dev|proc|sys|\[aio])/.test(path) && !path.startsWith(directory))).toEqual([]);
    expect(readdirSync(outside, { recursive: true })).toEqual(there);
    await type(restored.advice.stop);
  });

  test("a verification reads every table, and names those with a damaged page", async () => {
    const verified = await succeeds<VerifyOutcome>("verify", "--here", ...asMember());
    expect(verified).toMatchObject({ tables: expect.any(Number), warnings: [] });
    const { label } = verified.backup;
    expect(existsSync(join(label, "proved"))).toBe(true);

    // As in a backup that has copied the damage, or one of a version without checksums.
    rmSync(join(label, "checksums"));
    for (const [table, text] of Object.entries({ idle: "a short one", idle_notes: "a long value" })) {
      const path = join(label, "data", CLIENT, `${table}.ibd`);
      const bytes = readFileSync(path);
      const page = Math.floor(bytes.lastIndexOf(text) / PAGE_BYTES) * PAGE_BYTES;
      writeFileSync(path, bytes.fill("damage", page + 60, page + 400));
    }
    expect(await fails("verify", "--here")).toContain(`is damaged in ${CLIENT}.idle, ${CLIENT}.idle_notes (`);
  });

  test("restore and verification both fail if a file of the archive is missing", async () => {
    const archive = join(backups(), "archive", (await archived()).systemId ?? "");
    // Otherwise the primary's agent closes the gap.
    await story.cluster.host("db1").endAgent();
    const timelineOf = (name: string) => parseSegmentName(name)?.timeline ?? 0;
    const names = readdirSync(archive);
    const ofDb2 = Math.max(...names.map(timelineOf)) - 1;
    for (const name of names) if (timelineOf(name) === ofDb2) rmSync(join(archive, name));
    const [first = ""] = readdirSync(backups())
      .filter((name) => /^\d/.test(name))
      .toSorted();
    expect(await fails("verify", "--here", "--backup", first)).toContain("the archive lacks transactions");
    expect(await fails("restore", "--to", "latest", "--backup", first)).toContain("the archive lacks transactions");
  });
}
