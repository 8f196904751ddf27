/**
 * Agents archive the binary log through switches, a full disk, a failover and a rebuild. The engine's own program reads it.
 * Spec: BINLOG-1, BINLOG-2, BINLOG-3
 */
import { execFileSync } from "node:child_process";
import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { BackupDirectory } from "../../../agent/backup/directory.ts";
import { makeJob } from "../../../agent/os/job.ts";
import { Archive } from "../../../agent/backup/binlog/archive/read.ts";
import type { Database } from "../../support/harness/database.ts";
import { Stage } from "../../support/harness/stage.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { Story, untilSo } from "./story.ts";

const READ_MS = 120_000;

interface ArchivePlot {
  database: Database;
  engine: "mariadb" | "mysql";
  server: Record<string, string>;
  /** `mariadb-binlog` or `mysqlbinlog`. */
  reader: string;
  /** Inserts these two rows in ways that only this engine has. */
  unusual: (first: number, second: number) => string[];
}

export function tellArchiveStory({ database, engine, server, reader, unusual }: ArchivePlot): void {
  const story = new Story();
  const isRoot = process.getuid?.() === 0;
  const archive = () => join(story.storage, "archive");
  let isMounted = false;

  const rowsIn = (log: Buffer): number[] => {
    const text = execFileSync(reader, ["--no-defaults", "-v", "-"], { input: log, encoding: "utf8", maxBuffer: 1e8 });
    return [...text.matchAll(/INSERT INTO `\w+`.`orders`\n### SET\n### +@1=(\d+)/g)].map(([, n]) => Number(n));
  };

  const files = (): string[] => {
    const directory = join(archive(), readdirSync(archive()).find((name) => /^\d+$/.test(name)) ?? "");
    const names = readdirSync(directory).filter((name) => /\.binlog(?:\.zst)?$/.test(name));
    return names.toSorted().map((name) => join(directory, name));
  };

  async function planned() {
    const signal = AbortSignal.timeout(READ_MS);
    const [backup] = await new BackupDirectory(story.storage, "test").list(makeJob(null, signal));
    const start = { gtids: backup?.gtids ?? "", systemId: backup?.systemId ?? null };
    const read = new Archive({ engine, backupDirectory: story.storage, runAs: null }, signal);
    return { read, start, plan: await read.plan(start) };
  }

  /** Waits until the archive claims to reach the present, and checks that claim. */
  async function expectAllRows(): Promise<void> {
    const nowMs = Date.now();
    await untilSo("the archive", async () => ((await planned()).plan.completeToWallMs ?? 0) > nowMs);
    const { read, start, plan } = await planned();
    const into = join(story.stage.tempdir, "fetched");
    const rows: number[] = [];
    let { gtids } = start;
    for (const file of plan.files) {
      ({ gtids } = await read.fetch(file, { gtids, into }));
      rows.push(...rowsIn(readFileSync(into)));
    }
    expect({ rows, gap: plan.gap }).toEqual({ rows: story.acknowledged, gap: null });
  }

  async function write(count: number): Promise<void> {
    for (let made = 0; made < count; made += 1) await story.write();
  }

  const untilListed = (code: string, isListed = true) =>
    untilSo(code, async () => JSON.stringify(await story.cluster.status()).includes(`"${code}"`) === isListed);

  async function purge(name: string): Promise<void> {
    const member = story.member(name);
    await runAsAgent(member, "FLUSH LOCAL BINARY LOGS");
    await untilSo("the purge", async () => {
      await runAsAgent(member, "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY");
      return readdirSync(member.dataDirectory).filter((file) => /^binlog\.\d+$/.test(file)).length === 1;
    });
  }

  beforeAll(async () => {
    story.stage = await Stage.open(() => {}, database);
    mkdirSync(archive(), { recursive: true });
    if (isRoot) execFileSync("mount", ["-t", "tmpfs", "-o", "size=40m", "tmpfs", archive()]);
    isMounted = isRoot;
    for (const path of [story.storage, archive()]) chmodSync(path, 0o777);
    story.cluster = await story.stage.cluster({
      server: { ...server, backup_directory: story.storage },
      create: { durability: "sync" },
    });
    await story.untilWhole();
    await story.sql("CREATE TABLE orders (n int PRIMARY KEY)");
    await story.rex("datasource db1 backup");
  });

  afterAll(async () => {
    if (isMounted) execFileSync("umount", ["--lazy", archive()]);
    const left = await story.stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test("the archive has every row after two switches, there and back, with a binary log rotation in between", async () => {
    await write(10);
    await story.rex("switch to db2");
    await story.untilWhole();
    await write(5);
    for (const name of ["db1", "db2"]) await runAsAgent(story.member(name), "FLUSH LOCAL BINARY LOGS");
    await write(5);
    await story.rex("switch to db1");
    await story.untilWhole();
    await write(8);
    const [{ name } = {}] = await story.sql("SELECT DATABASE() AS name");
    await runAsAgent(story.member("db1"), `USE ${String(name)}`, ...unusual(28, 29));
    story.acknowledged.push(28, 29);
    await expectAllRows();
    // The files of the present timeline, 4, may be renamed at any moment.
    const stored = files().filter((path) => /\/00000[23]-/.test(path));
    expect(stored.flatMap((path) => rowsIn(execFileSync("zstd", ["-dcf", path])))).toEqual(
      expect.arrayContaining(story.acknowledged.slice(0, 20)),
    );
    await untilSo("the window", async () => (await story.rex("backups")).includes("RECOVERABLE from"));
  });

  test.runIf(isRoot)(
    "a full archive disk is reported, and the new primary archives what the dead primary could not",
    async () => {
      const filler = join(archive(), "filler");
      expect(() => writeFileSync(filler, Buffer.alloc(41 * 1_048_576))).toThrow("ENOSPC");
      await write(3);
      await untilListed("archive-unavailable");
      const { epoch } = await story.cluster.status();
      await story.cluster.host("db1").kill();
      await story.cluster.untilPrimary({ afterEpoch: epoch });
      rmSync(filler);
      await story.rex("recover");
      await story.untilWhole();
      await write(2);
      await expectAllRows();
      await untilListed("archive-unavailable", false);
    },
  );

  test("before a member is rebuilt, a truncated archive file is rewritten from its binary log, the last copy of those transactions", async () => {
    const primary = await story.untilWhole();
    const [keeper = "", other = ""] = ["db1", "db2", "db3"].filter((name) => name !== primary);
    for (const name of [primary, other]) await purge(name);
    story.cluster.host(primary).killAgent();
    await story.cluster.host(primary).startAgent();
    await story.untilWhole();
    const torn = files().findLast((path) => path.includes("/000002-")) ?? "";
    truncateSync(torn, 100);
    expect((await planned()).plan.gap).toContain("the archive lacks");
    await story.rex(`datasource ${keeper} provision`);
    await story.untilWhole();
    await write(1);
    await expectAllRows();
  });

  test("a gap in the archive that no member can fill is reported until there is a new backup", async () => {
    for (const path of files().filter((each) => each.includes("/000002-"))) rmSync(path);
    await untilListed("archive-gap");
    expect(await story.rex("ls")).toContain("the archive lacks transactions");
    await story.rex("backup");
    await untilListed("archive-gap", false);
  });
}
