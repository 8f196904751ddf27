/**
 * `backup verify` through the console, with a coordinator and three members.
 * Spec: VERIFY-1, VERIFY-2
 */
import {
  appendFileSync,
  chmodSync,
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import type { Backup } from "#shared/protocol/backups.ts";
import { readRun } from "../../../agent/member/jobs/runner.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { findMarker, MARKER } from "../../support/harness/marker.ts";
import { startReadOnly } from "../../support/harness/server.ts";
import { Stage } from "../../support/harness/stage.ts";
import { Story, untilSo } from "./story.ts";

const story = new Story();
const at = (name: string) => join(story.storage, name);
const newest = async () => (await story.cluster.client.verifications(DATASERVICE))[0];
let backup: Backup;

beforeAll(async () => {
  story.stage = await Stage.open(() => {}, POSTGRES);
  for (const path of ["", "backups", "archive", "scratch"].map(at)) {
    mkdirSync(path);
    chmodSync(path, 0o777);
  }
  const waits = `while [ -e ${at("gate")} ]; do touch ${at("waiting")}; sleep 0.1; done`;
  story.cluster = await story.stage.cluster({
    server: {
      backup_tool: "command",
      backup_directory: at("backups"),
      backup_verify_directory: at("scratch"),
      backup_command: 'pg_basebackup -D "$INTERREX_TARGET_DIRECTORY" -c fast -N',
      backup_restore_command: `${waits}; cp -RT "$1" "$INTERREX_TARGET_DIRECTORY"`,
    },
    startServers: async (members, pristine) => {
      const file = `${at("archive")}/%f`;
      const archiving = `archive_command = 'cp %p ${file}.new && mv ${file}.new ${file}'\nrestore_command = 'cp ${file} %p'`;
      for (const { dataDirectory } of members)
        appendFileSync(join(dataDirectory, "postgresql.conf"), `archive_mode = on\n${archiving}\n`);
      await startReadOnly(members, pristine);
    },
  });
  await story.untilWhole();
  await story.sql("CREATE TABLE orders (n int PRIMARY KEY)");
  await story.write();
  backup = JSON.parse(await story.rex("datasource db1 backup --json")) as Backup;
});

afterAll(async () => {
  const left = await story.stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

/** Begins one that hangs, ends it by `command`, and returns the coordinator's code once its host has cleaned up. */
async function endedBy(command: string): Promise<string | undefined> {
  writeFileSync(at("gate"), "");
  const { member } = JSON.parse(await story.rex("backup verify --detach --json")) as Backup;
  await untilSo("the restore", async () => {
    const { state, detail = "" } = (await newest()) ?? {};
    return state !== "running" || (existsSync(at("waiting")) && detail !== "");
  });
  expect(await newest()).toMatchObject({ state: "running", detail: expect.stringContaining("backup") });
  await story.rex(command);
  await untilSo("its end", () => readRun(story.stateOf(member), "verify")?.state === "failed");
  for (const name of ["gate", "waiting"]) rmSync(at(name));
  expect(readdirSync(at("scratch"))).toEqual([]);
  return (await newest())?.code;
}

test("a backup is verified by a test restore on a replica's host, which leaves no files behind", async () => {
  expect(await story.rex("backup verify")).toContain(`VERIFICATION OF BACKUP ${backup.label} WAS SUCCESSFUL`);
  expect(await newest()).toMatchObject({ member: expect.stringMatching(/db[23]/), state: "done" });
  expect(await story.rex("backups")).toMatch(/ verified .*-db1\n[^]*The last verification passed at .*-db1\. It took /);
  expect(readdirSync(at("scratch"))).toEqual([]);
});

test("`cancel` or a switch aborts a verification without marking the backup as bad", async () => {
  expect(await endedBy("cancel verify")).toBe("cancelled");
  expect(await endedBy("switch to db3")).toBe("gave-way");
  await story.untilWhole();
  expect((await story.cluster.status()).backups).toMatchObject({
    ageMs: expect.any(Number),
    verification: { proved: { label: backup.label }, hasFailed: false },
  });
});

test("a scheduled verification detects a damaged backup, and restoring a replica from that backup is refused", async () => {
  const [row] = await story.sql("SELECT pg_relation_filepath('orders') AS path");
  const file = openSync(join(backup.label, "data", String(row?.["path"])), "r+");
  writeSync(file, "damage".repeat(100), 0);
  closeSync(file);
  await story.rex("set verify_backup_every 1s");
  await untilSo("the verdict", async () => {
    const { by, state } = (await newest()) ?? {};
    return by === "schedule" && state !== "running";
  });
  expect(await newest()).toMatchObject({ state: "failed", code: "damaged", label: backup.label });
  await story.rex("set verify_backup_every 0");
  const { backups, problems } = await story.cluster.status();
  expect(backups?.ageMs).toBeNull();
  expect(problems.map(({ code }) => code)).toContain("verification-failed");
  expect(await story.rex("backups")).toContain("done(verification-failed)");
  expect(await story.rex("datasource db2 restore", 1)).toContain("has failed its verification");
});

// Spec: DATA-1
test("a value that an index's function raises during a verification stays on its host", async () => {
  await story.sql(`
    CREATE FUNCTION compare(a text, b text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
      IF current_setting('session_replication_role') = 'replica' THEN RAISE 'cannot compare % with %', a, b; END IF;
      RETURN bttextcmp(a, b);
    END $$;
    CREATE OPERATOR CLASS by_compare FOR TYPE text USING btree AS OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 compare(text, text);
    CREATE TABLE users (email text);
    CREATE INDEX ON users (email by_compare);
    INSERT INTO users VALUES ('a${MARKER}'), ('b${MARKER}')`);
  await story.rex(`datasource ${await story.untilWhole()} backup`);
  expect(await story.rex("backup verify", 1)).toContain("is damaged in public.users");
  const { directory } = story.cluster.host((await newest())?.member ?? "").plan;
  expect(readFileSync(join(directory, "agent.log"), "utf8")).toContain(MARKER);
  expect(await findMarker(story.cluster)).toEqual([]);
});

// Spec: DATA-1
test("a verification fires no event trigger, which could raise a row's value", async () => {
  await story.sql(`
    DROP OPERATOR CLASS by_compare USING btree CASCADE;
    CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
      RAISE E'the schema is frozen\\n1\\n2\\n3\\n4\\nask %', (SELECT min(email) FROM public.users);
    END $$;
    CREATE EVENT TRIGGER frozen ON ddl_command_start EXECUTE FUNCTION refuse();
    ALTER EVENT TRIGGER frozen ENABLE ALWAYS`);
  await expect(story.sql("CREATE SCHEMA other")).rejects.toThrow(MARKER);
  await story.rex(`datasource ${await story.untilWhole()} backup`);
  const { stdout } = await story.cluster.rex(["backup", "verify"]);
  expect(await findMarker(story.cluster)).toEqual([]);
  expect(stdout).toContain("WAS SUCCESSFUL");
});
