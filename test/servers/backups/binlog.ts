/** The story as MariaDB and MySQL share it. */
import { existsSync, readdirSync, renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type Connection, createConnection, type RowDataPacket } from "mysql2/promise";
import { pino } from "pino";
import { expect, onTestFinished, test } from "vitest";
import { Backups } from "../../../agent/backup/backups.ts";
import { BackupDirectory } from "../../../agent/backup/directory.ts";
import { makeJob } from "../../../agent/os/job.ts";
import { readConfig, type ServerConfig } from "../../../agent/config/config.ts";
import { Archive } from "../../../agent/backup/binlog/archive/read.ts";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import type { Database } from "../../support/harness/database.ts";
import { Line } from "../../support/harness/line.ts";
import { AGENT, optionFilePath } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { createExtraMember, emptyDirectory } from "../../support/harness/pristine.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";
import { restoreByThePage, typeAsOperator } from "./page.ts";
import { type Plot, type Story, tellStory, untilSo } from "./story.ts";
import type { ReplayPlan } from "../../../agent/backup/binlog/archive/recovery.ts";

const STEP_MS = 120_000;

interface BinlogPlot extends Pick<Plot, "database" | "checked" | "needsPrimary" | "hold"> {
  tool: string;
  /** How the tool's statements begin. */
  statement: string;
  clientDirectory?: string;
}

export async function connect(member: RealMember): Promise<Connection> {
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  // Its server may be killed.
  return connection.on("error", () => {});
}

export async function hasSession(member: RealMember, condition: string): Promise<boolean> {
  const connection = await connect(member);
  const sql = `SELECT 1 FROM information_schema.processlist WHERE ${condition}`;
  const [rows] = await connection.query<RowDataPacket[]>(sql).finally(() => connection.destroy());
  return rows.length > 0;
}

/** Waits until the data files hold all that is in the redo log now. */
export async function checkpoint(member: RealMember): Promise<void> {
  const lsnOf = async (label: string) => {
    const connection = await connect(member);
    const [[row]] = await connection
      .query<RowDataPacket[]>("SHOW ENGINE INNODB STATUS")
      .finally(() => connection.destroy());
    return Number(new RegExp(`${label} +(\\d+)`).exec(String(row?.["Status"]))?.[1]);
  };
  const written = await lsnOf("Log sequence number");
  await runAsAgent(
    member,
    "SET GLOBAL innodb_max_dirty_pages_pct_lwm = 0",
    "SET GLOBAL innodb_max_dirty_pages_pct = 0",
  );
  await untilSo("a checkpoint", async () => (await lsnOf("Last checkpoint at")) >= written);
}

/** Those of the new dataservice's member, without its agent. */
export function backupsOf({ cluster }: Story, changed: Partial<ServerConfig> = {}): Promise<Backups> {
  const { server } = readConfig(cluster.host("db1").configPath);
  return Backups.open({ ...server!, ...changed }, "db1", pino({ level: "silent" }));
}

/** Waits until the archive leads from the newest backup to this moment. */
export async function untilArchived({ engine }: Database, backupDirectory: string): Promise<ReplayPlan> {
  const nowMs = Date.now();
  const signal = AbortSignal.timeout(2 * STEP_MS);
  const { gtids, systemId } = (await new BackupDirectory(backupDirectory, "").list(makeJob(null, signal))).at(-1)!;
  const archive = new Archive(
    { engine: engine === "mysql" ? engine : "mariadb", backupDirectory, runAs: null },
    signal,
  );
  return until("the archive", { deadlineMs: STEP_MS, everyMs: 500 }, async () => {
    const plan = await archive.plan({ gtids: gtids ?? "", systemId });
    return (plan.completeToWallMs ?? 0) >= nowMs ? plan : notYet(JSON.stringify(plan));
  });
}

export function pathWith(directory: string | undefined): Record<string, string> {
  return { PATH: [directory, process.env["PATH"]].filter(Boolean).join(":") };
}

export function tellBinlogStory({ tool, statement, clientDirectory, ...plot }: BinlogPlot): Story {
  const { database } = plot;
  const story = tellStory({
    ...plot,
    optionsOf: (name, storage) => ({ server: { backup_tool: tool, backup_directory: join(storage, name) } }),
    hasToolSession: (member) => hasSession(member, `info LIKE '${statement}%'`),
    archive: (_, storage) => untilArchived(database, join(storage, "alpha")),
    recover: async (spare, { time, storage, pristine }) => {
      const flags = ["--from", join(storage, "alpha"), "--bin-directory", pristine.binDirectory];
      const { advice, dataDirectory } = await restoreByThePage(time, join(storage, "recovered"), [
        ...flags,
        "--server-config",
        optionFilePath(spare),
      ]);
      await typeAsOperator(advice.newDataservice, pathWith(clientDirectory));
      renameSync(dataDirectory, spare.dataDirectory);
      await database.launch(spare, pristine);
    },
  });

  // Spec: BACKUP-3
  test("a backup is refused if it is from another dataservice, or older than the oldest binary log", async () => {
    const pristine = await story.stage.pristine();
    const member = await createExtraMember(story.cluster.directory, "old", pristine);
    const engine = database.engineOf(member, pristine);
    onTestFinished(() => engine.close());
    expect(await engine.start(STEP_MS)).toEqual({ ok: true });
    const mark = join(member.dataDirectory, "mark");
    writeFileSync(mark, "");
    const backups = await backupsOf(story);
    const primary = story.member("db1");
    const restore = () =>
      engine.provision(primary, STEP_MS, { ...UNWATCHED_COPY, restore: backups.restore.bind(backups) });
    expect(await restore()).toMatchObject({
      code: "clone-failed",
      detail: expect.stringContaining("system identifier"),
    });
    expect(existsSync(mark)).toBe(true);

    await story.write();
    await runAsAgent(primary, "FLUSH LOCAL BINARY LOGS");
    await untilSo("the purge", async () => {
      await runAsAgent(primary, "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY");
      return readdirSync(primary.dataDirectory).filter((name) => /^binlog\.\d+$/.test(name)).length === 1;
    });
    emptyDirectory(member.dataDirectory);
    expect(await restore()).toMatchObject({ code: "clone-failed", detail: expect.stringContaining("purged") });

    // If the primary is lost meanwhile, the backup is not blamed.
    const line = new Line(primary.port);
    const relayed = { ...primary, port: Number(new URL(await line.open()).port) };
    emptyDirectory(member.dataDirectory);
    const outcome = await engine.provision(relayed, STEP_MS, {
      ...UNWATCHED_COPY,
      restore: async (...args) => {
        const label = await backups.restore(...args);
        await line.close();
        return label;
      },
    });
    expect(outcome).toMatchObject({ detail: expect.stringContaining("the primary does not answer") });
  });

  return story;
}
