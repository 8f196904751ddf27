/**
 * Copies of a PostgreSQL server by `pg_basebackup` and by an operator's commands. The tests build on each other.
 * Spec: BACKUP-1, BACKUP-3, PROVISION-1
 */
import { execFileSync } from "node:child_process";
import { readdirSync, realpathSync, symlinkSync } from "node:fs";
import { dirname, join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { CLONE_COMMAND } from "../../../agent/engine/postgres/rebuild/clone-command.ts";
import { mustBeOk, Replicated } from "../postgres/replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { Pair } from "./stanza.ts";

const UNLOGGED = expect.stringMatching(/^unlogged tables are empty .*: shop\.public\.carts: ALTER TABLE/);
const DAMAGED = "damaged pages in postgres.public.orders and the index postgres.public.by_n";

let pair: Pair;
let storage: string;
let space: string;

function command(more: string) {
  const target = '-D "$INTERREX_TARGET_DIRECTORY"';
  const backup = `pg_basebackup ${target} -c fast --no-sync -T ${space}="$INTERREX_TARGET_DIRECTORY.space" ${more}`;
  return { backup_tool: "command", backup_directory: storage, backup_command: backup };
}

beforeAll(async () => {
  pair = new Pair(await Replicated.make(server, { count: 2 }));
  const { cluster, primary, replica } = pair;
  [storage, space] = [pair.own("storage"), pair.own("space")];
  await cluster.open();
  // On one host the replica would replay the statement into the primary's directory.
  mustBeOk(await cluster.fence(replica));
  await pair.sql(`CREATE TABLESPACE space LOCATION '${space}'`);
  const [oid = ""] = readdirSync(join(primary.member.dataDirectory, "pg_tblspc"));
  symlinkSync(pair.own("space-of-db2"), join(replica.member.dataDirectory, "pg_tblspc", oid));
  await pair.sql("CREATE TABLE orders TABLESPACE space AS SELECT generate_series(1, 500) AS n");
  await pair.sql("INSERT INTO kept SELECT generate_series(1, 500); CREATE INDEX by_n ON kept (n)");
  await pair.sql("CREATE DATABASE shop");
  const psql = ["-X", "-h", "127.0.0.1", "-p", String(primary.member.port), "-U", "postgres", "-d", "shop", "-c"];
  execFileSync(join(server.binDirectory, "psql"), [...psql, "CREATE UNLOGGED TABLE carts (id text PRIMARY KEY)"]);
});

afterAll(() => pair.cluster.remove());

test("provisioning a replica reports the clone command's warnings, and warns of unlogged tables", async () => {
  const cloneCommand = `echo 'WARNING: slow link' >&2; ${CLONE_COMMAND}`;
  expect(await pair.provision({ cloneCommand })).toMatchObject({ ok: true });
  expect(pair.warnings).toEqual(["WARNING: slow link", UNLOGGED]);
  expect(await pair.rowsOfReplica()).toBe(500);
});

test("a backup reports its command's warnings and unlogged tables, and its tablespace is restored to the replica's disk", async () => {
  const keys = command("; echo 'warning: slow disk'");
  // The link must lead to the tablespace after the backup has got its name.
  keys.backup_command += '; cd "$INTERREX_TARGET_DIRECTORY/pg_tblspc"; ln -sfn ../../data.space *';
  await pair.backUp(keys);
  expect(pair.warnings).toEqual(["warning: slow disk", UNLOGGED]);
  expect(await pair.restore(keys)).toMatchObject({ ok: true });
  expect(await pair.rowsOfReplica()).toBe(500);
  const links = join(pair.replica.member.dataDirectory, "pg_tblspc");
  expect(readdirSync(links).map((oid) => dirname(realpathSync(join(links, oid))))).toEqual([dirname(space)]);
});

test.each([
  ["pg_basebackup", CLONE_COMMAND],
  ["a command that hides its exit status", `${CLONE_COMMAND}; true`],
  ["a command that checks nothing", `${CLONE_COMMAND} --no-verify-checksums`],
])("provisioning by %s is refused if pages are damaged, and names their relations", async (_, cloneCommand) => {
  for (const relation of ["orders", "by_n"]) await pair.damage(relation);
  const before = pair.directories;
  const outcome = await pair.provision({ cloneCommand });
  expect(outcome).toMatchObject({ ok: false, code: "clone-failed", detail: expect.stringContaining(DAMAGED) });
  expect([pair.directories, await pair.rowsOfReplica()]).toEqual([before, 500]);
});

test("a backup fails on damaged pages, and restoring a backup that skipped the checksum verification of such pages fails too", async () => {
  for (const more of ["", "; true"]) await expect(pair.backUp(command(more))).rejects.toThrow(DAMAGED);
  const keys = command('--no-verify-checksums; cd "$INTERREX_TARGET_DIRECTORY/pg_tblspc"; ln -sfn ../../data.space *');
  await pair.backUp(keys);
  const before = pair.directories;
  expect(await pair.restore(keys)).toMatchObject({ ok: false, detail: expect.stringContaining(DAMAGED) });
  expect([pair.directories, await pair.rowsOfReplica()]).toEqual([before, 500]);
});
