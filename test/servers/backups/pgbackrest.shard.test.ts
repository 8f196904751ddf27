/**
 * What pgBackRest finds, and what its operator has configured. The tests build on each other.
 * Spec: BACKUP-1, BACKUP-3
 */
import { execFileSync } from "node:child_process";
import { readdirSync, renameSync, rmSync, symlinkSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { mustBeOk, STEP_MS } from "../postgres/replicated.ts";
import { type } from "./page.ts";
import { Stanza } from "./stanza.ts";

let stanza: Stanza;
let [first, second] = ["", ""];
let usual: string[];

const backUp = () => stanza.backUp(stanza.keys);
const restore = () => stanza.restore(stanza.keys);
const findings = async () => {
  const checks = await (await stanza.backupsOf(stanza.primary, stanza.keys)).check();
  return checks.filter(({ level }) => level !== "ok");
};

beforeAll(async () => {
  stanza = await Stanza.make();
  [first, second] = [stanza.own("first"), stanza.own("second")];
  usual = [`repo1-path=${first}`, "repo1-bundle=y", "repo1-retention-full=1"];
  const wal = join(stanza.primary.member.dataDirectory, "pg_wal");
  const disk = join(stanza.own("disk"), "wal");
  renameSync(wal, disk);
  symlinkSync(disk, wal);
  stanza.configure(usual);
  await stanza.pgbackrest("--no-online stanza-create");
  await stanza.cluster.open();
  await stanza.sql("INSERT INTO kept SELECT generate_series(1, 500)");
});

afterAll(() => stanza.cluster.remove());

test("pgBackRest's configuration warnings do not fail a backup, and are shown to the operator", async () => {
  stanza.configure([`repo1-path=${first}`, "repo1-bundle=y", "stanza=alpha", "archive-push-queue-max=1GB"]);
  expect([await backUp()]).toEqual(await stanza.labelsIn(1));
  expect(stanza.warnings.join()).toMatch(/command-line only option 'stanza'.*'repo1-retention-full' is not set/);
  expect((await findings()).map(({ name }) => name)).toEqual(["pgbackrest.conf", "archive-push-queue-max"]);
});

test("old backups expire, unless the operator has turned that off", async () => {
  stanza.configure([...usual, "expire-auto=n"]);
  await backUp();
  expect(await stanza.labelsIn(1)).toHaveLength(2);
  stanza.configure(usual);
  expect([await backUp()]).toEqual(await stanza.labelsIn(1));
  expect([stanza.warnings, await findings()]).toEqual([[], []]);
});

test("restoring a replica ignores pgBackRest's configured options for an in-place restore, such as delta and link-all", async () => {
  const elsewhere = stanza.own("elsewhere");
  const links = ["link-all=y", `link-map=pg_wal=${elsewhere}`, `tablespace-map-all=${elsewhere}`, "delta=y"];
  stanza.configure([...usual, ...links, "db-include=template1", "archive-mode=off"]);
  expect(await restore()).toMatchObject({ ok: true });
  expect([stanza.warnings, readdirSync(elsewhere), await stanza.rowsOfReplica()]).toEqual([[], [], 500]);
  expect(await stanza.cluster.sql(stanza.replica, "SHOW archive_mode")).toEqual([{ archive_mode: "on" }]);
});

test("a backup with a damaged page fails, names the table, expires no older backup, and is not restored", async () => {
  stanza.configure(usual);
  const [sound] = await stanza.labelsIn(1);
  await stanza.sql(`CREATE TABLE "Größe" AS SELECT generate_series(1, 500) AS n`);
  await stanza.damage('"Größe"');
  await expect(backUp()).rejects.toMatchObject({
    code: "damaged-pages",
    message: expect.stringContaining('in postgres.public."Größe".'),
  });
  const [kept, marked] = await stanza.labelsIn(1);
  expect(kept).toBe(sound);
  expect(await findings()).toMatchObject([{ found: expect.stringContaining(`${marked} has damaged pages`) }]);
  expect(await restore()).toMatchObject({ ok: true, detail: expect.stringContaining(`the backup ${sound}`) });
  expect(stanza.warnings).toEqual([`${marked} has damaged pages, so an older backup is restored`]);
  expect(await stanza.rowsOfReplica()).toBe(500);
  expect(await stanza.cluster.sql(stanza.replica, 'SELECT sum(n)::int FROM "Größe"')).toEqual([{ sum: 125_250 }]);
});

test("a backup with a damaged page is not restored even if the last good backup has expired", async () => {
  await stanza.pgbackrest("expire");
  const before = stanza.directories;
  expect(await restore()).toMatchObject({ ok: false, detail: expect.stringMatching(/no backup.*has damaged pages/) });
  expect([stanza.directories, await stanza.rowsOfReplica()]).toEqual([before, 500]);
  await stanza.sql('DROP TABLE "Größe"');
  await stanza.sql("CHECKPOINT");
});

test("every repository gets a backup, and a restore takes the newest that works", async () => {
  stanza.configure([...usual, `repo2-path=${second}`, "repo2-bundle=y", "repo2-retention-full=1"]);
  expect((await findings()).at(-1)?.remedy).toMatch(/stanza-create$/);
  await stanza.pgbackrest("stanza-create");
  const label = await backUp();
  const [[one], [two]] = [await stanza.labelsIn(1), await stanza.labelsIn(2)];
  expect(label).toBe(`${one} in repo1, ${two} in repo2`);
  expect(await restore()).toMatchObject({ ok: true, detail: expect.stringContaining(`${two} in repo2`) });
  for (const name of ["backup.manifest", "backup.manifest.copy"]) rmSync(join(second, "backup/alpha", two!, name));
  expect(await restore()).toMatchObject({ ok: true, detail: expect.stringContaining(`${one} in repo1`) });
  expect(stanza.warnings.join()).toContain(`${two} in repo2 was not restored`);
  expect(await stanza.rowsOfReplica()).toBe(500);
});

test("a failing repository is reported, and the other repository still gets its backup", async () => {
  await type([`chmod 0 ${first}/backup`]);
  const failure = await backUp().then(String, ({ message }: Error) => message);
  await type([`chmod 700 ${first}/backup`]);
  const [made] = await stanza.labelsIn(2);
  expect(failure).toMatch(new RegExp(`^only ${made} in repo2 was made; repo1 has got no backup: .*Permission denied`));
  stanza.configure(usual);
});

test("a restore is refused if a tablespace was created after the last backup, and succeeds after a new backup", async () => {
  const { cluster, replica } = stanza;
  // On one host the replica would replay the statement into the primary's directory.
  mustBeOk(await cluster.fence(replica));
  const [ofPrimary, ofReplica] = [stanza.own("space1"), join(stanza.own("disk2"), "space")];
  await stanza.sql(`CREATE TABLESPACE space LOCATION '${ofPrimary}'`);
  await stanza.sql("ALTER TABLE kept SET TABLESPACE space");
  const refused = (location: string) => ({
    ok: false,
    detail: expect.stringContaining(`lacks the tablespace in ${location}: make a new backup`),
  });
  expect(await restore()).toMatchObject(refused(ofPrimary));
  const [oid = ""] = readdirSync(join(stanza.primary.member.dataDirectory, "pg_tblspc"));
  execFileSync("cp", ["-a", ofPrimary, ofReplica]);
  symlinkSync(ofReplica, join(replica.member.dataDirectory, "pg_tblspc", oid));
  expect(await restore()).toMatchObject(refused(ofReplica));
  await backUp();
  expect(await restore()).toMatchObject({ ok: true });
  expect(await stanza.rowsOfReplica()).toBe(500);
});

// Like pg_upgrade, this leaves a cluster with another system identifier. The tests have no older server that pgBackRest knows.
test("backups from before a major upgrade are not restored, and --check asks for stanza-upgrade and a new backup", async () => {
  const { cluster, primary } = stanza;
  for (const node of cluster.nodes) mustBeOk(await cluster.fence(node));
  const data = primary.member.dataDirectory;
  const initdb = `${cluster.binDirectory}/initdb --no-sync -U postgres -D ${data}`;
  await type([`mv ${data} ${data}.old`, initdb, `cp ${data}.old/postgresql.conf ${data}`]);
  await type([`${cluster.binDirectory}/pg_ctl -D ${data} -l ${data}.log -t ${STEP_MS / 1_000} start`]);
  expect(await findings()).toMatchObject([{ remedy: expect.stringMatching(/--stanza=alpha stanza-upgrade$/) }]);
  await expect(backUp()).rejects.toThrow("stanza-upgrade");
  await stanza.pgbackrest("stanza-upgrade");
  expect(await findings()).toMatchObject([{ remedy: "take a backup" }]);
  const backups = await stanza.backupsOf(primary, stanza.keys);
  await expect(stanza.provision({ restore: (place, task) => backups.restore(place, task) })).resolves.toMatchObject({
    detail: expect.stringMatching(/no backup.*from before a major upgrade/),
  });
  await backUp();
  expect(await findings()).toEqual([]);
});
