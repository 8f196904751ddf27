/**
 * `rex backup restore` and `rex backup verify --here` beside one PostgreSQL server, and as on a spare host.
 * Spec: BACKUP-6
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import {
  appendFileSync,
  chmodSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  renameSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { RestoreOutcome } from "#shared/domain/recovery.ts";
import { BackupDirectory } from "../../../agent/backup/directory.ts";
import { makeJob } from "../../../agent/os/job.ts";
import { discardVerification, scratchDirectory, verifyBackup } from "../../../agent/backup/verify.ts";
import { readServerConfig } from "../../../agent/config/config.ts";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { isAlive, serverProcesses, readProcessTitle } from "../../../agent/os/processes.ts";
import { isOnPath } from "../../support/harness/binaries.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { demoAccount, type RealMember } from "../../support/harness/postgres.ts";
import { QUICK_REX, runRex } from "../../support/harness/rex.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { oldest, server as newest } from "../../support/servers/servers.ts";
import { type, typeAsOperator } from "./page.ts";
import { untilSo } from "./story.ts";

const STEP_MS = 180_000;
const TOOLS = [...(isOnPath("pgbackrest") ? [{ tool: "pgbackrest", ...oldest }] : []), { tool: "command", ...newest }];

describe.each(TOOLS)("$tool, PostgreSQL $major", ({ tool, binDirectory }) => {
  const isListed = tool === "pgbackrest";
  let top: string;
  let member: RealMember;
  /** The flags of a member's host, and those of a spare host. */
  let beside: string[];
  let spare: string[];
  let beforeDrop: { time: string; xid: string };

  const at = (...names: string[]) => join(top, "shared", ...names);
  const config = () => readServerConfig(at("agent.toml"))!;
  const shell = (script: string) =>
    type([script], {
      PATH: `${binDirectory}:${process.env["PATH"]}`,
      PGBACKREST_CONFIG: at("pgbackrest.conf"),
      PGHOST: member.socketDirectory,
      PGPORT: String(member.port),
      PGUSER: "postgres",
      PGDATA: member.dataDirectory,
    });
  const sql = (...texts: string[]) =>
    withClient(POSTGRES, { port: member.port, deadlineMs: STEP_MS }, async (client) => {
      let value: unknown;
      for (const text of texts) value = Object.values((await client.query(text)).rows[0] ?? {})[0];
      return String(value);
    });
  const now = () => sql("SELECT clock_timestamp()::text");
  const rex = (...words: string[]) => runRex(["backup", ...words], { timeoutMs: STEP_MS });
  const ask = ({ advice }: RestoreOutcome, query: string) =>
    typeAsOperator([`${advice.connect[0]} -XAt -c "${query}"`]);

  /** Returns the segment. */
  async function archive(): Promise<string> {
    const file = await sql("SELECT pg_walfile_name(pg_switch_wal() - 1)");
    await untilSo(
      "the archiver",
      () => !existsSync(join(member.dataDirectory, "pg_wal", "archive_status", `${file}.ready`)),
    );
    return file;
  }

  async function backUp(): Promise<void> {
    if (isListed) return void (await shell("pgbackrest --stanza=alpha --type=full --start-fast backup"));
    const [directory, job] = [
      new BackupDirectory(at("backups"), "db1"),
      makeJob(await demoAccount(), AbortSignal.timeout(STEP_MS)),
    ];
    await directory.begin(job);
    await shell(`pg_basebackup -D ${directory.target} -c fast -N --no-verify-checksums -Ft`);
    await directory.complete(job);
  }

  async function restore(to: string, name: string, flags: string[]): Promise<RestoreOutcome> {
    const { status, stdout, stderr } = await rex("restore", "--to", to, "--into", at(name), "--json", ...flags);
    expect({ status, stderr }).toEqual({ status: 0, stderr: "" });
    return JSON.parse(stdout) as RestoreOutcome;
  }

  async function refusal(...words: string[]): Promise<{ code: string; detail: string; remedy: string }> {
    const { status, stdout, stderr } = await rex(...words, "--json");
    expect({ status, stdout }).toEqual({ status: 1, stdout: "" });
    expect([at("refused"), scratchDirectory(config())].filter((path) => existsSync(path))).toEqual([]);
    return (JSON.parse(stderr) as { error: { code: string; detail: string; remedy: string } }).error;
  }

  beforeAll(async () => {
    top = makeTempdir();
    const { account, members } = await createServers(POSTGRES, { binDirectory, directory: top });
    [member] = members;
    const { port } = member;
    mkdirSync(at());
    chmodSync(at(), 0o777);
    const places = ["repo1", "lock", "spool"].map((name) => `${name}-path=${at(name)}`);
    const own = [
      `pg1-path=${member.dataDirectory}`,
      `pg1-socket-path=${member.socketDirectory}`,
      `pg1-port=${port}`,
      "pg1-user=postgres",
    ];
    const how = ["log-level-file=off", "compress-level=1", "repo1-bundle=y", "archive-timeout=180", "link-all=y"];
    writeFileSync(at("pgbackrest.conf"), ["[global]", ...places, ...how, "[alpha]", ...own, ""].join("\n"));
    const push = isListed
      ? `pgbackrest --config=${at("pgbackrest.conf")} --stanza=alpha archive-push %p`
      : `cp %p ${at("part")} && mv ${at("part")} ${at("wal")}/%f`;
    const settings = `fsync = off\narchive_mode = on\narchive_command = '${push}'\nrestore_command = 'cp "${at("wal")}/%f" %p'
      max_prepared_transactions = 2\nshared_preload_libraries = 'pg_stat_statements'\n`;
    appendFileSync(join(member.dataDirectory, "postgresql.conf"), settings);
    const unpack = `cd "$1"; tar -xf base.tar -C "$INTERREX_TARGET_DIRECTORY"; tar -xf pg_wal.tar -C "$INTERREX_TARGET_DIRECTORY/pg_wal"; for f in [0-9]*.tar; do d="$INTERREX_TARGET_DIRECTORY/pg_tblspc/$(basename $f .tar)"; mkdir "$d"; tar -xf $f -C "$d"; done`;
    const keys = {
      data_directory: member.dataDirectory,
      bin_directory: binDirectory,
      socket_directory: member.socketDirectory,
      port,
      ...(account && { run_as: "nobody" }),
      backup_tool: tool,
      backup_verify_directory: at(),
      ...(isListed
        ? { backup_stanza: "alpha", backup_config_file: at("pgbackrest.conf") }
        : { backup_command: "true", backup_directory: at("backups"), backup_restore_command: unpack }),
    };
    const head =
      'coordinator = "http://127.0.0.1:1"\ndataservice = "alpha"\nhost = "db1"\nstate_directory = "state"\n[server]\n';
    writeFileSync(
      at("agent.toml"),
      head +
        Object.entries(keys)
          .map(([key, value]) => `${key} = ${JSON.stringify(value)}\n`)
          .join(""),
    );
    beside = ["--agent-config", at("agent.toml")];
    const repository = isListed
      ? ["--stanza", "alpha", "--pgbackrest-config", at("pgbackrest.conf"), "--run-as", "nobody"]
      : ["--from", at("backups"), "--unpack-command", unpack];
    spare = ["--agent-config", "/dev/null", "--bin-directory", binDirectory, ...repository];
    await shell(`cd ${at()}; mkdir wal backups early late; rm "$PGDATA/standby.signal"
      ${isListed ? "pgbackrest --stanza=alpha --no-online stanza-create" : ""}
      pg_ctl -l ${member.logFile} -t 180 start`);
    await sql(
      `CREATE TABLESPACE early LOCATION '${at("early")}'`,
      "CREATE TABLE orders (n int PRIMARY KEY, note text) TABLESPACE early",
      "INSERT INTO orders SELECT 1, string_agg(md5(n::text), '') FROM generate_series(1, 1000) n",
      "CREATE TABLE words AS SELECT ARRAY[n] AS list FROM generate_series(1, 100) n",
      "CREATE INDEX words_list ON words USING gin (list)",
      "SELECT lo_from_bytea(0, 'large')",
      `CREATE SUBSCRIPTION feed CONNECTION 'host=${at()}' PUBLICATION feed WITH (connect = false)`,
      "ALTER SUBSCRIPTION feed ENABLE",
    );
    await backUp();
    const secondMs = (Math.floor(Date.now() / 1_000) + 1) * 1_000;
    await untilSo("the next second", () => Date.now() > secondMs);
    await sql(
      `CREATE TABLESPACE late LOCATION '${at("late")}'`,
      "CREATE TABLE later TABLESPACE late AS SELECT 'before' AS word",
    );
    beforeDrop = { xid: await sql("INSERT INTO orders VALUES (2) RETURNING xmin"), time: await now() };
    await sql("DROP TABLE orders", "UPDATE later SET word = 'after'", "CHECKPOINT");
  }, 2 * STEP_MS);

  afterAll(async () => {
    const left = await clearDirectory(top, { files: [], segments: [] });
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test("a dropped table is recovered on the primary's host, without touching the member's tablespaces or archive", async () => {
    const files = () => shell(`cd ${at()}; find early late -type f | sort | xargs cksum`);
    const before = await files();
    const restored = await restore(beforeDrop.time, "it's recovered", beside);
    expect(await files()).toBe(before);
    expect(restored.lastTransaction?.id).toBe(beforeDrop.xid);
    expect(restored.warnings).toEqual([expect.stringContaining("subscriptions were disabled (1)")]);
    expect(await ask(restored, "SELECT word FROM later")).toBe("before\n");
    expect(await ask(restored, "SELECT current_setting('listen_addresses') || current_setting('archive_mode')")).toBe(
      "off\n",
    );
    expect(await ask(restored, "SHOW shared_preload_libraries")).toBe("pg_stat_statements\n");
    const postmaster = findRunningPostmaster(restored.dataDirectory)?.pid;
    expect(readFileSync(`/proc/${postmaster}/oom_score_adj`, "latin1")).toBe("1000\n");

    const { copyTable, stop, start } = restored.advice;
    await typeAsOperator([
      ...stop,
      ...start,
      copyTable[0]!,
      `LIVE='host=127.0.0.1 port=${member.port} user=postgres'`,
      ...copyTable.slice(1),
      ...stop,
    ]);
    expect(await sql("SELECT string_agg(n::text, ' ' ORDER BY n) FROM orders")).toBe("1 2");
    expect(globSync("**/0*.history", { cwd: at(isListed ? "repo1" : "wal") })).toEqual([]);
    expect((await rex("restore", "--to", "latest", "--into", at("it's recovered"), ...beside)).stderr).toContain(
      "is not empty",
    );
  });

  test("on a spare host, recovery to a time after the last commit is refused until the archive is known to cover that time", async () => {
    await sql("INSERT INTO orders VALUES (3)");
    await archive();
    const quiet = await now();
    const refused = await refusal("restore", "--to", quiet, "--into", at("refused"), ...spare);
    expect(refused).toMatchObject({
      code: isListed ? "not-recoverable" : "ended-early",
      remedy: expect.stringContaining("pg_switch_wal"),
    });
    await sql("SELECT pg_create_restore_point('as pgbackrest check does')");
    await archive();
    const restored = await restore(quiet, "quiet", spare);
    expect(await ask(restored, "SELECT max(n) FROM orders")).toBe("3\n");
    await typeAsOperator(restored.advice.stop);
  });

  test("a verification reads every table, and leaves no files behind", async () => {
    await sql("BEGIN", "LOCK orders", "PREPARE TRANSACTION 'open'");
    await archive();
    await sql("ROLLBACK PREPARED 'open'");
    const { status, stdout, stderr } = await rex("verify", "--here", ...beside);
    expect({ status, stderr, stdout }).toMatchObject({
      status: 0,
      stdout: expect.stringContaining("Tables read: 3. Databases: 2."),
    });
    expect(stdout).not.toContain("WARNING");
    expect(existsSync(scratchDirectory(config()))).toBe(false);
  });

  test("a missing or damaged segment fails the recovery instead of ending it early", async () => {
    await sql("INSERT INTO orders VALUES (4)");
    const file = await archive();
    await sql("INSERT INTO orders VALUES (5)");
    const time = await now();
    await sql("INSERT INTO orders VALUES (6)");
    await archive();
    const path = at(globSync(`{repo1,wal}/**/${file}*`, { cwd: at() })[0]!);
    renameSync(path, at("aside"));
    const code = isListed ? "not-recoverable" : "ended-early";
    const missing = { code, detail: expect.stringContaining(file) };
    expect(await refusal("verify", "--here", ...beside)).toMatchObject(missing);
    expect(await refusal("restore", "--to", time, "--into", at("refused"), ...spare)).toMatchObject(missing);
    await shell(`cp ${at("aside")} ${path}; printf damaged | dd of=${path} bs=1 seek=60 conv=notrunc`);
    expect(await refusal("restore", "--to", "latest", "--into", at("refused"), ...spare)).toMatchObject({
      ...missing,
      code: "ended-early",
    });
    renameSync(at("aside"), path);
  });

  test("on the primary's host, recovery fails if the last archived segment is missing", async () => {
    await sql("CREATE TABLE newest AS SELECT 1 AS n");
    const file = await archive();
    const path = at(globSync(`{repo1,wal}/**/${file}*`, { cwd: at() })[0]!);
    renameSync(path, at("aside"));
    const refused = await refusal("restore", "--to", "latest", "--into", at("refused"), ...beside);
    renameSync(at("aside"), path);
    expect(refused.detail).toContain(file);
    expect(refused.code).toMatch(/ended-early|not-recoverable/);
  });

  test.each(isListed ? ["bundle/1"] : [])(
    "a backup is reported as damaged if its file %s has changed",
    async (name) => {
      const path = at(globSync(`repo1/backup/alpha/*F/${name}`, { cwd: at() })[0]!);
      await shell(`cp ${path} ${at("sound")}; printf damaged | dd of=${path} bs=1 seek=60 conv=notrunc`);
      const refused = await refusal("verify", "--here", ...beside);
      renameSync(at("sound"), path);
      expect(refused.code).toBe("damaged");
    },
  );

  test.each(isListed ? [] : [100])(
    "a gap of %i segments fails the recovery, even if the archive's files cannot be listed",
    async (gap) => {
      const last = await archive();
      const later = Array.from({ length: 30 }, (_, index) => {
        const number = Number.parseInt(last.slice(16), 16) + gap + 1 + index;
        return at(`wal/${last.slice(0, 16)}${number.toString(16).toUpperCase().padStart(8, "0")}`);
      });
      await shell(later.map((path) => `ln ${at(`wal/${last}`)} ${path}`).join(";"));
      const refused = await refusal("restore", "--to", "latest", "--into", at("refused"), ...spare);
      await shell(`rm ${later.join(" ")}`);
      expect(refused).toMatchObject({ code: "ended-early", detail: expect.stringContaining("and continues with") });
    },
  );

  // The tool makes no difference.
  test.each(isListed ? [] : (["SIGINT", "SIGKILL"] as const))(
    "after %s, a verification leaves no server, restore command or files behind",
    async (signal) => {
      const scratch = scratchDirectory(config());
      const hanging = ["--restore-command", `echo $$ >${at("pid")}; mv ${at("pid")} ${at(signal)}; exec sleep 600`];
      const child = spawn(process.execPath, [QUICK_REX, "backup", "verify", "--here", ...beside, ...hanging], {
        stdio: "ignore",
      });
      const ended = once(child, "exit");
      await untilSo("the replay", () => existsSync(at(signal)));
      await expect(
        verifyBackup(config(), { signal: AbortSignal.timeout(STEP_MS), onProgress: () => {} }),
      ).rejects.toThrow("is in use by process");
      const titles = () => serverProcesses(join(scratch, "data")).map(readProcessTitle);
      expect(titles()).toContainEqual(expect.stringContaining("startup"));
      child.kill(signal);
      expect(await ended).toEqual(signal === "SIGINT" ? [1, null] : [null, signal]);
      expect(existsSync(join(scratch, "UNFINISHED"))).toBe(signal === "SIGKILL");
      await discardVerification(config());
      expect([existsSync(scratch), titles()]).toEqual([false, []]);
      await untilSo("the end of the restore command", () => !isAlive(Number(readFileSync(at(signal), "utf8"))));
      expect(await sql("SELECT max(n) FROM orders")).toBe("6");
    },
  );

  test("damaged pages of a TOAST table and of a GIN index are reported with the names of their tables", async () => {
    const toast = await sql("SELECT pg_relation_filepath(reltoastrelid) FROM pg_class WHERE relname = 'orders'");
    const index = await sql("CHECKPOINT", "SELECT pg_relation_filepath('words_list')");
    await shell(
      `for file in ${toast} ${index}; do printf damaged | dd of="$PGDATA/$file" bs=1 seek=8000 conv=notrunc; done`,
    );
    await backUp();
    // pgBackRest marks such a backup, which is then taken only by its name.
    const named = isListed
      ? ["--backup", (await shell(`ls ${at("repo1/backup/alpha")} | grep F$ | tail -n 1`)).trim()]
      : [];
    expect(await refusal("verify", "--here", ...beside, ...named)).toMatchObject({
      code: "damaged",
      detail: expect.stringContaining(
        "damaged in public.orders in database postgres, public.words in database postgres (",
      ),
    });
  });
});
