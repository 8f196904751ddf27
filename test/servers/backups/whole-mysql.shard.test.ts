/**
 * Backups and copies of a MySQL server with tables that the clone plugin does not copy.
 * Spec: PROVISION-3
 */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { restoreTo } from "../../../agent/backup/recovery/recover.ts";
import { buildMemberSource } from "../../../agent/backup/recovery/source.ts";
import { verifyBackup } from "../../../agent/backup/verify.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { STEP_MS } from "../binlog/pair.ts";
import { asReleased, ROWS, sql, withCopies } from "./copies.ts";
import { typeAsOperator } from "./page.ts";

const copies = withCopies(MYSQL, "clone", (own) => [`innodb-directories = ${own.place("outside")}`]);

const ENGINES = ["MyISAM", "CSV", "ARCHIVE", "MEMORY"];
const NAMED = "app.of_archive (ARCHIVE), app.of_csv (CSV), app.of_myisam (MyISAM):";
const TABLES = ENGINES.map((engine) => `of_${engine.toLowerCase()}`);

const lineOf = async (name: string) => (await copies.source.engine.check()).find((line) => line.name === name)?.found;

test("tables of engines other than InnoDB are reported by --check, and make Interrex refuse backups and clones", async () => {
  for (const [index, engine] of ENGINES.entries()) await copies.fill(TABLES[index]!, `ENGINE = ${engine}`);
  expect(await copies.refusal(() => copies.provision())).toContain(
    `'db1' is not copied, because a copy lacks the rows of ${NAMED}`,
  );
  await expect(copies.backUp()).rejects.toMatchObject({ code: "not-whole", message: expect.stringContaining(NAMED) });
  expect(readdirSync(copies.place("backups"))).toEqual([]);
  expect(await lineOf("tables without transactions")).toMatch(/Backups and copies are refused.*app.of_myisam/);
});

test("a backup by Interrex 0.3 that lacks non-InnoDB rows cannot rebuild a member and fails verification; `restore --to` only warns", async () => {
  await asReleased(copies, (data) => sql(copies.source, `CLONE LOCAL DATA DIRECTORY = '${data}'`));
  expect(await copies.refusal(() => copies.restore())).toContain(NAMED);
  const server = copies.source.config.server!;
  const task = { signal: AbortSignal.timeout(STEP_MS), onProgress: () => {} };
  await expect(verifyBackup(server, task)).rejects.toMatchObject({
    code: "damaged",
    message: expect.stringContaining(NAMED),
  });
  const directory = join(copies.place("recoveries"), "old");
  const { warnings, advice } = await restoreTo({
    ...task,
    source: buildMemberSource(server),
    neighbour: server,
    target: "latest",
    directory,
  });
  await typeAsOperator(advice.stop);
  expect(warnings).toContain(`the backup lacks the rows of ${NAMED.slice(0, -1)}`);
});

test("provisioning is refused if a non-InnoDB table is created on the source between its check and the clone", async () => {
  for (const table of TABLES) await sql(copies.source, `ALTER TABLE app.${table} ENGINE=InnoDB`);
  const saving = { ensureSpace: () => copies.fill("late", "ENGINE = MyISAM"), register: async () => {} };
  expect(await copies.refusal(() => copies.provision({ saving }))).toContain("lacks the rows of app.late (MyISAM):");
  await sql(copies.source, "ALTER TABLE app.late COMMENT 'interrex: may be empty'");
});

test("a table outside the data directory is reported, and blocks backups and clones until the remedy moves it", async () => {
  await copies.fill("elsewhere", `DATA DIRECTORY = '${copies.place("outside")}'`);
  expect(await lineOf("tablespaces")).toContain("app.elsewhere");
  await expect(copies.backUp()).rejects.toMatchObject({
    code: "not-whole",
    message: expect.stringContaining("app.elsewhere"),
  });
  expect(await copies.refusal(() => copies.provision())).toMatch(/elsewhere.ibd.*innodb_file_per_table/);
  for (const place of ["innodb_system", "innodb_file_per_table"])
    await sql(copies.source, `ALTER TABLE app.elsewhere TABLESPACE = ${place}`);
  expect(await lineOf("tablespaces")).toBeUndefined();
});

test("all kinds of InnoDB tables are restored from a compressed backup, and from a backup made by Interrex 0.3", async () => {
  await sql(copies.source, "CREATE TABLESPACE general ADD DATAFILE 'general.ibd'");
  await copies.fill("shared", "TABLESPACE general");
  await copies.fill("parts", "PARTITION BY HASH (n) PARTITIONS 2");
  const tables = [...TABLES, "elsewhere", "shared", "parts"];
  const whole = Object.fromEntries(tables.map((name) => [name, ROWS]));
  const [own] = await sql(
    copies.source,
    "SELECT CAST(id AS CHAR) AS systemId, @@gtid_executed AS gtids FROM interrex.service",
  );
  const backup = await copies.backUp({ backup_compression: "zstd" });
  expect(copies.warnings).toEqual([]);
  expect(JSON.parse(readFileSync(join(backup, "backup.json"), "utf8"))).toMatchObject({
    engine: "mysql",
    ...own,
    serverOptions: expect.arrayContaining(["--innodb-page-size=16384", "--lower-case-table-names=0"]),
  });
  expect(await copies.restore()).toMatchObject({ ok: true });
  expect(await copies.counts(tables)).toEqual(whole);
  await asReleased(copies, (data) => sql(copies.source, `CLONE LOCAL DATA DIRECTORY = '${data}'`));
  expect(await copies.restore()).toMatchObject({ ok: true });
  expect(await copies.counts(tables)).toEqual(whole);
});
