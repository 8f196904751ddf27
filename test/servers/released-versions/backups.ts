/**
 * What a release stored opens. The agent of each release that made backups backs the chaos run's database up, and archives its
 * log. Today's code recovers, verifies and restores that, and then makes a backup itself.
 * Spec: BACKUP-3, BACKUP-6, PROVISION-3
 */
import { copyFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { assertOk } from "../../../agent/engine/refusal.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { createExtraMember } from "../../support/harness/pristine.ts";
import { checkOutRelease } from "../../support/harness/released-checkout.ts";
import { DATABASES, OUTSIDE } from "../../tools/chaos/database.ts";
import { commitOf, RELEASED } from "../../fixtures/released/read.ts";
import { backupsOf, checkpoint } from "../backups/binlog.ts";
import { SETUPS, type Tool, withSingle } from "../backups/single.ts";
import { untilSo } from "../backups/story.ts";
import { KILL } from "../binlog/pair.ts";
import { checkOutAgent } from "./code.ts";

const FIRST_WITH_BACKUPS = 3;
/** Of the binary log. PostgreSQL archives by itself. */
const FIRST_WITH_ARCHIVE = 4;
/** It backs no MEMORY table up that lacks the comment. */
const NEEDS_COMMENT = "4";
const VERSIONS = RELEASED.filter((version) => Number(version) >= FIRST_WITH_BACKUPS);
const STEP_MS = 240_000;

export function testBackupsOf(tool: Tool): void {
  const rexOf = (version: string) =>
    checkOutAgent(commitOf(version), join(single.stage.tempdir, `released-${version}`));
  // Today's coordinator refuses the agents before 0.7.0, and that release's serves them all.
  const single = withSingle(tool, async () => ({
    agentRex: rexOf(VERSIONS[0]!),
    coordinatorRex: join(
      await checkOutRelease(commitOf("7"), join(single.stage.tempdir, "released")),
      "cli",
      "rex.mjs",
    ),
  }));
  const isPostgres = () => single.engine === "postgres";
  let id = 0;

  async function write(...kinds: ("writes" | "changes" | "atRest")[]): Promise<void> {
    const statements = kinds.flatMap((kind) => DATABASES[single.engine][kind]).flatMap((each) => each((id += 1)));
    await single.ask("app", `${statements.join(";\n")};`.replaceAll(OUTSIDE, single.place("outside")));
  }

  async function createTables(): Promise<void> {
    if (isPostgres()) await single.ask("postgres", "CREATE ROLE app; CREATE DATABASE app OWNER app;");
    const schema = DATABASES[single.engine].schema
      .replaceAll(OUTSIDE, single.place("outside"))
      .replace(/^GRANT .*|^USE .*/gm, "")
      // PostgreSQL knows it from version 16 on.
      .replace(" STORAGE EXTERNAL", "");
    const { account } = await single.stage.pristine();
    if (account) await single.type([`chown ${account.uid} ${single.place("outside")}`]);
    await single.ask("app", schema);
  }

  /** Of all tables and views but those that may lose their rows. */
  async function checksums(client?: string): Promise<Record<string, string>> {
    const list = `SELECT table_name FROM information_schema.tables
      WHERE table_schema = '${isPostgres() ? "public" : "app"}' AND table_name NOT LIKE 'brief%' AND table_name <> 'numbers'`;
    const quote = isPostgres() ? '"' : "`";
    const names = (await single.ask("app", list, client)).map((name) => quote + name + quote);
    return single.checksums("app", names, client);
  }

  async function commentMemoryTable(comment: string): Promise<void> {
    if (!isPostgres()) await single.ask("app", `ALTER TABLE brief_memory COMMENT '${comment}'`);
  }

  async function upgrade(rex?: string): Promise<void> {
    const { client } = single.cluster;
    const { last } = await client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
    await single.cluster.host("db1").upgradeAgent(rex);
    await untilSo("the upgraded agent", async () =>
      (await client.events(DATASERVICE, last)).events.some(({ kind }) => kind === "agent-started"),
    );
    await single.untilWhole();
  }

  /** As `datasource restore` does it. Returns the checksums, and the warnings. */
  async function restoreReplica(name: string): Promise<[Record<string, string>, string[]]> {
    const pristine = await single.stage.pristine();
    const [primary, member] = [single.member("db1"), await createExtraMember(single.cluster.directory, name, pristine)];
    await SETUPS[tool].configure(single, member);
    const [keyring, copy] = [primary, member].map(({ dataDirectory }) => join(dirname(dataDirectory), "keyring"));
    if (single.engine === "mysql") {
      copyFileSync(keyring!, copy!);
      await single.type([`chown --reference=${keyring} ${copy}`]);
    }
    const engine = pristine.database.engineOf(member, pristine);
    onTestFinished(() => engine.fence(KILL).then(() => engine.close()));
    const backups = await backupsOf(single);
    const warnings: string[] = [];
    const copying = {
      ...UNWATCHED_COPY,
      warn: (text: string) => warnings.push(text),
      restore: backups.restore.bind(backups),
    };
    await assertOk(engine.provision(primary, STEP_MS, copying));
    await assertOk(engine.start(STEP_MS));
    return [await checksums(single.connect(member)), warnings];
  }

  const MEMORY_WARNING = expect.stringMatching(/app\.brief_memory.*MEMORY/);

  test.each(VERSIONS)(
    "a backup and archive made by version %s can be recovered, verified and restored",
    { timeout: 3 * STEP_MS },
    async (version) => {
      if (version === VERSIONS[0]) await createTables();
      else await upgrade(rexOf(version));
      await write("writes", "changes", "atRest");
      await commentMemoryTable(version === NEEDS_COMMENT ? "interrex: may be empty" : "");
      // Version 3 cannot apply the redo log of an encrypted table, to which InnoDB's purge writes too.
      if (single.engine === "mariadb" && version === "3") {
        await single.ask("app", "SET GLOBAL innodb_max_purge_lag_wait = 0");
        await checkpoint(single.member("db1"));
        // A checkpoint's record can still name the files that were changed before it, and then those need their keys.
        await single.ask("app", "CREATE TABLE unencrypted (n int); DROP TABLE unencrypted;");
        await checkpoint(single.member("db1"));
      }
      await single.rex("backup");
      const inBackup = await checksums();
      const hasArchive = isPostgres() || Number(version) >= FIRST_WITH_ARCHIVE;
      const warnings = isPostgres() || version === NEEDS_COMMENT ? [] : [MEMORY_WARNING];

      await write("writes", "changes");
      const [atTime, time] = [await checksums(), await single.moment()];
      await write("writes");
      if (hasArchive) await single.untilArchived();
      await single.restore(["--to", hasArchive ? time : "latest"], async (restored) => {
        expect(await checksums(restored.advice.connect[0])).toEqual(hasArchive ? atTime : inBackup);
        expect(restored.warnings).toEqual(expect.arrayContaining(warnings));
      });
      expect((await single.verify([])).warnings).toEqual(expect.arrayContaining(warnings));
      // On one machine a PostgreSQL replica would take the primary's tablespace.
      if (isPostgres()) return;
      expect(await restoreReplica(`of-${version}`)).toEqual([inBackup, warnings]);
    },
  );

  test("after an upgrade of Interrex, a backup succeeds and warns of unlogged or MEMORY tables", async () => {
    await commentMemoryTable("");
    await single.cluster.coordinator.upgrade();
    await single.cluster.host("app1").upgradeAgent();
    await upgrade();
    expect(await single.rex("backup")).toMatch(isPostgres() ? /brief_unlogged/ : /app\.brief_memory.*MEMORY/);
  });
}
