/**
 * Backups and copies of a MariaDB server with every kind of table, and with encryption.
 * Spec: PROVISION-3
 */
import { execFileSync } from "node:child_process";
import {
  appendFileSync,
  chmodSync,
  closeSync,
  existsSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { basename, dirname, join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { asReleased, ROWS, sql, withCopies } from "./copies.ts";
import { mariadbPlugins } from "./single.ts";

const PLUGINS = mariadbPlugins();
const SECRET = "open-sesame";

function writeKeys(path: string, digit: string): string {
  const words = ["enc", "-aes-256-cbc", "-md", "sha1", "-k", SECRET];
  writeFileSync(path, execFileSync("openssl", words, { input: `1;${digit.repeat(64)}\n`, stdio: "pipe" }));
  return path;
}

const copies = withCopies(MARIADB, "mariadb-backup", (own, name) => [
  `plugin-dir = ${PLUGINS}`,
  "plugin-load-add = file_key_management",
  "plugin-load-add = ha_archive",
  `file-key-management-filename = ${writeKeys(join(own.place("keys"), name), "a")}`,
  `file-key-management-filekey = ${SECRET}`,
  "innodb-encrypt-log = 1",
]);

const KINDS = (outside: string): Record<string, string> => ({
  secret: "ENCRYPTED = YES",
  packed: "PAGE_COMPRESSED = 1",
  versioned: "WITH SYSTEM VERSIONING",
  elsewhere: `DATA DIRECTORY = '${outside}'`,
  parts: "PARTITION BY HASH (n) PARTITIONS 2",
  myisam: "ENGINE = MyISAM",
  myisam_elsewhere: `ENGINE = MyISAM DATA DIRECTORY = '${outside}'`,
  aria: "ENGINE = Aria PARTITION BY HASH (n) PARTITIONS 2",
  csv: "ENGINE = CSV",
  archived: "ENGINE = ARCHIVE",
});
const TABLES = [...Object.keys(KINDS("")), "merged"];
const WHOLE = Object.fromEntries(TABLES.map((name) => [name, ROWS]));

/** Until the test ends. */
function tellTool(option: string): void {
  const path = optionFilePath(copies.source.member);
  const before = readFileSync(path);
  appendFileSync(path, `[mariadb-backup]\n${option}\n`);
  onTestFinished(() => writeFileSync(path, before));
}

/** Until the test ends. */
function onAnotherDisk(): string {
  const directory = mkdtempSync("/dev/shm/interrex-outside-");
  chmodSync(directory, 0o777);
  onTestFinished(() => rmSync(directory, { recursive: true }));
  return directory;
}

test("every kind of table is backed up and restored, also with compression, and no backup contains the key file's password", async () => {
  for (const [name, how] of Object.entries(KINDS(copies.place("outside")))) await copies.fill(name, how);
  await sql(
    copies.source,
    "CREATE TABLE app.merged (n INT NOT NULL, said CHAR(100) NOT NULL) ENGINE = MERGE UNION = (app.myisam)",
  );
  const plain = await copies.backUp();
  for (const file of ["backup.json", "data/backup-my.cnf"]) {
    expect(readFileSync(join(plain, file), "utf8")).toContain("file_key_management");
    expect(readFileSync(join(plain, file), "utf8")).not.toContain(SECRET);
  }
  const packed = await copies.backUp({ backup_compression: "zstd" });
  expect(copies.warnings).toEqual([]);
  expect(readdirSync(packed)).not.toContain("data");
  expect(await copies.restore()).toMatchObject({ ok: true, detail: expect.stringContaining(packed) });
  expect(await copies.counts(TABLES)).toEqual(WHOLE);

  await asReleased(copies, (data) => renameSync(join(plain, "data"), data));
  expect(await copies.restore()).toMatchObject({ ok: true });
  expect(await copies.counts(TABLES)).toEqual(WHOLE);
});

test.each([
  ["its own", () => copies.place("later")],
  ["another", onAnotherDisk],
])(
  "after a restore, the member's former tables with a DATA DIRECTORY on %s disk are set aside, so that they can be created again",
  async (_, place) => {
    const outside = place();
    const creations = ["InnoDB", "MyISAM"].map(
      (engine) => `CREATE TABLE app.later_${engine} ENGINE = ${engine} DATA DIRECTORY = '${outside}' SELECT 1 AS n`,
    );
    const onTarget = (...statements: string[]) => sql(copies.target, "SET sql_log_bin = 0", ...statements);
    await onTarget(...creations);
    const restored = await copies.restore();
    expect(await copies.counts(TABLES)).toEqual(WHOLE);
    await onTarget(...creations, "OPTIMIZE TABLE app.elsewhere", "ALTER TABLE app.elsewhere FORCE");
    await onTarget("DROP TABLE app.later_InnoDB, app.later_MyISAM");
    expect(await copies.counts(TABLES)).toEqual(WHOLE);

    const old = /before it is (\S+)/.exec(restored.detail!)![1]!;
    const link = join(old, "app/later_InnoDB.isl");
    const innodb = existsSync(link) ? readFileSync(link, "utf8") : join(old, "app/later_InnoDB.ibd");
    for (const file of [innodb, join(old, "app/later_MyISAM.MYD"), join(old, "app/elsewhere.ibd")])
      expect(realpathSync(file)).toContain(basename(old));
    expect(readdirSync(dirname(old)).filter((name) => name.includes(".tables-"))).toHaveLength(1);
  },
);

test("provisioning from an encrypted server uses this host's keys, and is refused if the keys differ", async () => {
  expect(await copies.provision()).toMatchObject({ ok: true });
  expect(await copies.counts(TABLES)).toEqual(WHOLE);
  const path = join(copies.place("keys"), "db2");
  writeKeys(path, "b");
  onTestFinished(() => void writeKeys(path, "a"));
  expect(await copies.refusal(() => copies.provision())).toMatch(/--prepare.*encryption keys/);
});

test("backing up or cloning a MEMORY table causes a warning, which the table comment 'interrex: may be empty' silences", async () => {
  await copies.fill("brief", "ENGINE = MEMORY");
  const warnings = [expect.stringContaining("app.brief (MEMORY)")];
  await copies.backUp();
  expect(copies.warnings).toEqual(warnings);
  expect(await copies.provision()).toMatchObject({ ok: true });
  expect(copies.warnings).toEqual(warnings);
  await sql(copies.source, "ALTER TABLE app.brief COMMENT 'interrex: may be empty'");
  await copies.backUp();
  expect(copies.warnings).toEqual([]);
});

test("a backup fails and names the table if an option of mariadb-backup excludes a table", async () => {
  tellTool("tables-exclude = app[.]csv");
  await expect(copies.backUp()).rejects.toMatchObject({
    code: "not-whole",
    message: expect.stringContaining("leave out app.csv:"),
  });
  expect(await copies.refusal(() => copies.provision())).toContain("leave out app.csv:");
});

test("a damaged page fails a backup or a clone, even if mariadb-backup is configured to continue", async () => {
  await copies.fill("damaged", "");
  await sql(copies.source, "FLUSH TABLES app.damaged FOR EXPORT", "UNLOCK TABLES");
  const file = openSync(join(copies.source.member.dataDirectory, "app/damaged.ibd"), "r+");
  writeSync(file, "rot", 4 * 16_384 + 500);
  closeSync(file);
  const failure = { code: "damaged-pages", message: expect.stringContaining("damaged pages in app.damaged:") };
  await expect(copies.backUp()).rejects.toMatchObject(failure);
  expect(await copies.refusal(() => copies.provision())).toContain("damaged pages in app.damaged:");
  tellTool("log-innodb-page-corruption");
  await expect(copies.backUp()).rejects.toMatchObject(failure);
});
