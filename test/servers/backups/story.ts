/**
 * One dataservice is backed up, fails over, switches, restores a replica and loses a table. The manual then makes another of it.
 * Spec: BACKUP-1, BACKUP-2, BACKUP-3
 */
import { chmodSync, mkdirSync, readdirSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Backup } from "#shared/protocol/backups.ts";
import { DUE_FILE } from "../../../agent/config/backup-keys.ts";
import { readRun } from "../../../agent/member/jobs/runner.ts";
import { agentChecks } from "../../../agent/tools/check/check.ts";
import { readConfig } from "../../../agent/config/config.ts";
import { DATASERVICE, type RealCluster, type StartOptions } from "../../support/harness/cluster.ts";
import { type Database, withClient } from "../../support/harness/database.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { emptyDirectory, MEMBERS, type Pristine } from "../../support/harness/pristine.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";

/** Backups run at a low priority, beside other tests. */
const POLL_LIMITS = { deadlineMs: 180_000, everyMs: 100 };

export interface Plot {
  database: Database;
  /** The line of `rex agent --check` about the tool. */
  checked: string;
  /** How the label of a second backup ends, if not with its member. */
  laterLabel?: RegExp;
  needsPrimary: boolean;
  /** `storage`: a directory that all hosts share. */
  optionsOf: (dataservice: "alpha" | "beta", storage: string) => StartOptions;
  /** Keeps a backup of this server from ending, until the function that it returns is called. */
  hold: (member: RealMember) => Promise<() => unknown>;
  hasToolSession: (member: RealMember) => Promise<boolean>;
  /** Called before a replica is restored. */
  dropOldLog?: (primary: RealMember) => Promise<void>;
  /** The manual's commands on the old primary, and those on the spare host, whose server runs afterwards. */
  archive: (primary: RealMember, storage: string) => Promise<unknown>;
  recover: (spare: RealMember, from: { time: string; storage: string; pristine: Pristine }) => Promise<void>;
}

export function untilSo(what: string, isSo: () => Promise<boolean> | boolean): Promise<true> {
  return until(what, POLL_LIMITS, async () => await isSo());
}

export class Story {
  stage!: Stage;
  cluster!: RealCluster;
  readonly acknowledged: number[] = [];

  get storage(): string {
    return join(this.stage.tempdir, "storage");
  }

  member(name: string): RealMember {
    return this.cluster.host(name).plan.server!.member;
  }

  stateOf(name: string): string {
    return this.cluster.host(name).stateDirectory;
  }

  async sql(text: string, port = this.cluster.connectorPort): Promise<Record<string, unknown>[]> {
    return (await withClient(this.cluster.database, { port, ...POLL_LIMITS }, (client) => client.query(text))).rows;
  }

  async write(): Promise<void> {
    const n = this.acknowledged.length;
    await this.sql(`INSERT INTO orders VALUES (${n})`);
    this.acknowledged.push(n);
  }

  async rows(port?: number): Promise<unknown[]> {
    return (await this.sql("SELECT n FROM orders ORDER BY n", port)).map(({ n }) => n);
  }

  /** Returns all that the console has printed. */
  async rex(command: string, expected = 0): Promise<string> {
    const { status, stdout, stderr } = await this.cluster.rex(command.split(" "));
    if (status !== expected) throw new Error(`${command}: exit status ${status}: ${stdout}${stderr}`);
    return stdout + stderr;
  }

  /** Returns the primary. */
  async untilWhole(): Promise<string> {
    await this.cluster.untilOnline();
    return (await this.cluster.untilSettled()).primary ?? "";
  }

  async newest(): Promise<Backup | undefined> {
    return (await this.cluster.client.backups(DATASERVICE))[0];
  }
}

/** Registers the tests. Later ones find the new dataservice in what it returns. */
export function tellStory(plot: Plot): Story {
  const story = new Story();
  let backup = "";

  /** Begins a backup that hangs. The function that it returns waits until the agent has ended it, and returns the code. */
  async function hangingBackup(name: string): Promise<() => Promise<string | undefined>> {
    const release = await plot.hold(story.member(name));
    await story.cluster.client.beginBackup(DATASERVICE, { member: name });
    await untilSo("the tool's session", () => plot.hasToolSession(story.member(name)));
    return async () => {
      await untilSo("the end of the backup", () => readRun(story.stateOf(name), "backup")?.state !== "running");
      await untilSo(
        "the end of its session",
        async () => !(await plot.hasToolSession(story.member(name)).catch(() => false)),
      );
      await release();
      return readRun(story.stateOf(name), "backup")?.code;
    };
  }

  beforeAll(async () => {
    story.stage = await Stage.open(() => {}, plot.database);
    for (const path of ["", "alpha", "beta"].map((name) => join(story.storage, name))) {
      mkdirSync(path);
      chmodSync(path, 0o777);
    }
    story.cluster = await story.stage.cluster({
      ...plot.optionsOf("alpha", story.storage),
      create: { durability: "sync" },
    });
    await story.untilWhole();
    await story.sql("CREATE TABLE orders (n int PRIMARY KEY)");
    await story.write();
  });

  afterAll(async () => {
    const left = await story.stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test("without a backup a restore is refused, and the replica keeps its data", async () => {
    expect(await story.rex("datasource db3 restore", 1)).toContain("holds no backup");
    expect(readdirSync(dirname(story.member("db3").dataDirectory)).filter((name) => name.startsWith("data"))).toEqual([
      "data",
    ]);
    await story.untilWhole();
  });

  test("backup timers that fire on all members at once produce only one backup, while clients write", async () => {
    for (const name of MEMBERS) writeFileSync(join(story.stateOf(name), DUE_FILE), "");
    await untilSo("the backup", async () => {
      await story.write();
      return ((await story.newest())?.state ?? "running") !== "running";
    });
    const made = await story.newest();
    expect(made).toMatchObject({ id: 1, state: "done", detail: "", by: "schedule", bytes: expect.any(Number) });
    expect(made?.member === "db1").toBe(plot.needsPrimary);
    backup = made?.label ?? "";
    expect(await story.rex("backups")).toContain(backup);
    const checks = await agentChecks(readConfig(story.cluster.host("db2").configPath));
    expect(checks.filter(({ name }) => name.includes(plot.checked))).toMatchObject([{ level: "ok" }]);
  });

  test("a failover aborts a running backup", async () => {
    const { epoch } = await story.cluster.status();
    const ended = await hangingBackup(plot.needsPrimary ? "db1" : "db2");
    await story.write();
    await story.cluster.host("db1").kill();
    await story.cluster.untilPrimary({ afterEpoch: epoch });
    await ended();
    expect(await story.newest()).toMatchObject({ id: 2, state: "failed" });
    await story.rex("recover");
    await story.untilWhole();
    await story.write();
  });

  test("a switch aborts a running backup, and no partial backup is left", async () => {
    const primary = await story.untilWhole();
    const ended = await hangingBackup(primary);
    const [code] = await Promise.all([ended(), story.rex(`switch to ${primary === "db2" ? "db3" : "db2"}`)]);
    expect(code).toMatch(/^(?:gave-way|cancelled)$/);
    expect(await story.newest()).toMatchObject({ id: 3, code: "gave-way" });
    expect(
      readdirSync(join(story.storage, "alpha")).filter((name) => name !== "archive" && !backup.endsWith(name)),
    ).toEqual([]);
    await story.untilWhole();
    await story.write();
  });

  test("a replica is restored from a backup made two primaries earlier, and catches up", async () => {
    await plot.dropOldLog?.(story.member(await story.untilWhole()));
    expect(await story.rex("datasource db1 restore")).toContain(backup);
    await story.untilWhole();
    await story.write();
    await untilSo(
      "all rows",
      async () => (await story.rows(story.member("db1").port)).length === story.acknowledged.length,
    );
  });

  test("the manual's steps recover a dropped table into a new dataservice, which has its own backups", async () => {
    const { storage } = story;
    const secondMs = (Math.floor(Date.now() / 1_000) + 1) * 1_000;
    await untilSo("the next second", () => Date.now() > secondMs);
    await story.sql("DROP TABLE orders");
    await plot.archive(story.member(await story.untilWhole()), storage);
    await story.cluster.end();

    const time = new Date(secondMs).toISOString().slice(0, 19).replace("T", " ");
    story.cluster = await story.stage.cluster({
      ...plot.optionsOf("beta", storage),
      count: 1,
      startServers: async ([spare], pristine) => {
        emptyDirectory(spare!.dataDirectory);
        await plot.recover(spare!, { time, storage, pristine });
      },
    });
    await story.untilWhole();
    await story.write();
    expect(await story.rows()).toEqual(story.acknowledged);
    expect(await story.rex("datasource db1 backup")).toContain("WAS SUCCESSFUL");
    if (plot.laterLabel) await story.rex("backup");
    expect((await story.newest())?.label).toMatch(plot.laterLabel ?? /-db1$/);
  });

  test("an operator can cancel a backup, and killing the agent stops its backup too", async () => {
    const cancelled = await hangingBackup("db1");
    await story.rex("cancel backup");
    expect(await plot.hasToolSession(story.member("db1"))).toBe(false);
    expect(await cancelled()).toBe("cancelled");

    const interrupted = await hangingBackup("db1");
    story.cluster.host("db1").killAgent();
    await story.cluster.host("db1").startAgent();
    expect(await interrupted()).toBe("interrupted");
    await story.untilWhole();
  });

  return story;
}
