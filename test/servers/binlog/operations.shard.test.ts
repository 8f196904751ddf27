/**
 * Servers of MariaDB and MySQL that were set up in other ways than the usual one: with data files outside the data directory, named
 * replication connections, and passwords. Each test leaves db1 as the primary and db2 as its replica.
 */
import { appendFileSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setImmediate as nextTurn, setTimeout as pause } from "node:timers/promises";
import { describe, expect, test } from "vitest";
import type { CopyProgress } from "#shared/domain/copy-progress.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import { type TailRange, UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { readProcessIoBytes } from "../../../agent/os/disks.ts";
import { tryFindServerProcess, signal } from "../../../agent/os/processes.ts";
import { optionFilePath, REPLICATOR } from "../../support/harness/mariadb.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { follow, KILL, OK, type Server, sharePair, STEP_MS, STOP, untilLevel, untilSeen } from "./pair.ts";
import { until } from "../../support/harness/until.ts";

const SHORT_MS = 5_000;
const HOLDS = 3;

const OUTSIDE = {
  mariadb: {
    innodb_data_home_dir: "ibdata1",
    innodb_log_group_home_dir: "ib_logfile0",
    aria_log_dir_path: "aria_log*",
  },
  mysql: {
    innodb_data_home_dir: "ibdata1",
    innodb_log_group_home_dir: "#innodb_redo",
    innodb_undo_directory: "undo_*",
  },
};

async function absentServer(): Promise<Endpoint> {
  const [port = 0] = await fixedPorts(1);
  return { host: "127.0.0.1", port };
}

describe.each(["mariadb", "mysql"] as const)("%s", (kind) => {
  let db1: Server;
  let db2: Server;
  let lastId = 0;

  sharePair(kind, (pair) => ({ db1, db2 } = pair));

  async function write(on = db1): Promise<void> {
    lastId += 1;
    await on.sql(`INSERT INTO app.kept VALUES (${lastId})`);
  }

  async function expectToReplicate(): Promise<void> {
    await write();
    await untilLevel(db2, db1);
    // Its position says what it has received.
    await until("it is applied", async () => (await db2.sql(`SELECT 1 FROM app.kept WHERE id = ${lastId}`))[0] ?? null);
    expect(await db2.sql("SELECT * FROM app.kept")).toEqual(await db1.sql("SELECT * FROM app.kept"));
  }

  async function startAndFollow(): Promise<void> {
    expect(await db2.engine.start(STEP_MS)).toEqual(OK);
    await follow(db2, db1);
  }

  async function checkOf(name: string) {
    return (await db2.engine.check()).find((check) => check.name === name);
  }

  // Spec: RECOVER-6
  test("a failed start quotes the first error, and provisioning in place repairs a server whose binary log is in its data directory", async () => {
    expect(await db2.engine.fence(STOP)).toEqual(OK);
    db2.sh("truncate --size 1M data/ibdata1");
    const failed = await db2.engine.start(STEP_MS);
    expect.soft(failed).toMatchObject({ ok: false, detail: expect.stringContaining("ibdata1") as string });
    const copying = { ...UNWATCHED_COPY, inPlace: "always" } as const;
    expect(await db2.engine.provision(db1.engine.endpoint, STEP_MS, copying)).toMatchObject(OK);
    expect(readdirSync(db2.home).filter((name) => name.startsWith("data."))).toEqual([]);
    await startAndFollow();
    await expectToReplicate();
  });

  // Spec: PROVISION-1
  test("data files outside the data directory are reported, and provisioning is refused until they are moved", async () => {
    const optionFile = optionFilePath(db2.member);
    const before = readFileSync(optionFile, "utf8");
    expect(await db2.engine.fence(STOP)).toEqual(OK);
    db2.sh(
      `mkdir disk; cd data; mv ${Object.values(OUTSIDE[kind])
        .map((files) => `./${files}`)
        .join(" ")} ../disk`,
    );
    const lines = Object.keys(OUTSIDE[kind]).map((option) => `${option} = ${db2.home}/disk`);
    appendFileSync(optionFile, `${lines.join("\n")}\n`);
    await startAndFollow();

    const check = await checkOf("data files");
    expect(check).toMatchObject({ level: "warning", remedy: expect.stringContaining("move these files") as string });
    const refused = await db2.engine.provision(db1.engine.endpoint, STEP_MS);
    expect(refused).toMatchObject({ ok: false, code: "clone-failed" });
    for (const line of lines) for (const text of [check?.found, refused.detail]) expect(text).toContain(line);
    expect(readdirSync(db2.home).filter((name) => name.startsWith("data."))).toEqual([]);
    await expectToReplicate();

    expect(await db2.engine.fence(STOP)).toEqual(OK);
    db2.sh("mv disk/* data");
    writeFileSync(optionFile, before);
    // For the next test.
    db2.sh(`mv data/binlog.* disk; sed -i 's,^[.]/,${db2.home}/disk/,' disk/binlog.index`);
    appendFileSync(optionFile, `log-bin = ${db2.home}/disk/binlog\n`);
    await startAndFollow();
    expect(await checkOf("data files")).toMatchObject({ level: "ok" });
  });

  // Spec: PROVISION-1
  test("provisioning reuses none of the old server's files: neither its binary log, nor a table with a DATA DIRECTORY", async () => {
    if (kind === "mariadb") await putTableElsewhere();
    await db2.sql(...(kind === "mysql" ? ["SET GLOBAL super_read_only = 0"] : []), "INSERT INTO app.kept VALUES (-1)");
    expect((await db2.engine.observe()).position?.own).toBeDefined();
    const reports: CopyProgress[] = [];
    const copying = { ...UNWATCHED_COPY, onProgress: (progress: CopyProgress) => void reports.push(progress) };
    expect(await db2.engine.provision(db1.engine.endpoint, STEP_MS, copying)).toMatchObject(OK);
    // However short the copy: MariaDB's preparation of it is reported.
    expect(kind === "mysql" || reports.some(({ copiedBytes }) => copiedBytes > 10_000_000)).toBe(true);
    await startAndFollow();
    await expectToReplicate();
    const tables = (await db1.sql("SHOW TABLES FROM app")).map((row) => `app.${String(row["Tables_in_app"])}`);
    for (const sql of tables.map((table) => `SELECT * FROM ${table}`))
      expect(await db2.sql(sql)).toEqual(await db1.sql(sql));
  });

  /** On two hosts the table has one path. Here db2 gets an older copy of its file, and the backup's link is made to lead there. */
  async function putTableElsewhere(): Promise<void> {
    db1.sh("mkdir far");
    const unlogged = (...statements: string[]) => db1.sql("SET SESSION sql_log_bin = 0", ...statements);
    await unlogged(`CREATE TABLE app.far (id INT PRIMARY KEY) DATA DIRECTORY = '${db1.home}/far'`);
    await unlogged("FLUSH TABLES app.far FOR EXPORT");
    db2.sh(`cp -r ${db1.home}/far .`);
    await unlogged("INSERT INTO app.far VALUES (1)");
    writeFileSync(join(db2.home, "after-copy"), "sed -i s,/db1/,/db2/, app/far.isl\n");
  }

  /** In place of the connection that db2 has. */
  async function replicateAs(name: string): Promise<void> {
    const { host, port } = db1.member;
    const change =
      kind === "mariadb"
        ? `CHANGE MASTER '${name}' TO master_host='${host}', master_port=${port}, master_user='${REPLICATOR}', master_use_gtid=slave_pos`
        : `CHANGE REPLICATION SOURCE TO SOURCE_HOST='${host}', SOURCE_PORT=${port}, SOURCE_USER='${REPLICATOR}', SOURCE_AUTO_POSITION=1, GET_SOURCE_PUBLIC_KEY=1 FOR CHANNEL '${name}'`;
    await db2.sql(
      "STOP REPLICA",
      "RESET REPLICA ALL",
      change,
      kind === "mariadb" ? "START ALL SLAVES" : "START REPLICA",
    );
  }

  /** One that the agent cannot steer. */
  const NAME = kind === "mariadb" ? "main" : "main.link";

  async function receivers(): Promise<unknown[]> {
    const rows = await db2.sql(kind === "mariadb" ? "SHOW ALL SLAVES STATUS" : "SHOW REPLICA STATUS");
    return rows.map((row) => row["Slave_IO_Running"] ?? row["Replica_IO_Running"]);
  }

  // Spec: FREEZE-2
  test("a named replication connection fails --check, and the printed statements remove it", async () => {
    await replicateAs(NAME);
    const check = await checkOf("upstreams");
    expect(check).toMatchObject({
      level: "fail",
      found: expect.stringContaining(`'${NAME}' from 127.0.0.1`) as string,
    });
    const statements =
      check?.remedy
        ?.replace(/^.*?: /, "")
        .replace("'PASSWORD'", "''")
        .split("; ") ?? [];
    await db2.sql(...statements);
    expect(await checkOf("upstreams")).toMatchObject({ level: "ok" });
    await expectToReplicate();
  });

  // Spec: FREEZE-2
  test("a named replication connection added to a running replica is reported, and is stopped when the replica is frozen", async () => {
    await replicateAs(NAME);
    const { position, health } = await db2.engine.observe();
    expect(position).toBeNull();
    expect(health.troubles.map(({ code }) => code)).toEqual(["named-connection"]);
    const refused = { ok: false, code: "named-connection" };
    expect(await db2.engine.follow(db1.engine.endpoint, STEP_MS)).toMatchObject(refused);
    expect(await db2.engine.promote(3, STEP_MS)).toMatchObject(refused);
    expect(await receivers()).not.toContain("No");
    expect(await db2.engine.freeze(STEP_MS)).toEqual(OK);
    expect(await receivers()).toEqual(["No"]);

    await db2.sql(kind === "mariadb" ? "START ALL SLAVES" : "START REPLICA");
    expect(await db2.engine.follow(await absentServer(), STEP_MS)).toMatchObject(refused);
    expect(await receivers()).toEqual(["No"]);

    await db2.sql(...(/`(.*?)`/.exec(health.troubles[0]?.remedy ?? "")?.[1]?.split("; ") ?? []));
    await follow(db2, db1);
    expect((await db2.engine.observe()).health.troubles).toEqual([]);
  });

  // Spec: CHOOSE-10
  test.each([kind].filter((one) => one === "mysql"))(
    "a replica with only a named replication channel can be frozen, fetch the rest of a dead primary's log, and be promoted",
    async () => {
      await replicateAs("main");
      await follow(db2, db1);
      expect(await db2.sql("SHOW REPLICA STATUS")).toMatchObject([{ Channel_Name: "main" }]);
      expect(await checkOf("upstreams")).toMatchObject({ level: "ok" });
      expect(await db2.engine.freeze(STEP_MS)).toEqual(OK);
      await write();
      await db1.engine.observe();
      expect(await db1.engine.fence(KILL)).toEqual(OK);
      const tail = await until("its log is read", async () => (await db1.engine.observe()).tail);
      const fetch = (range: TailRange) => db1.engine.readTail(range);
      expect(await db2.engine.takeTail(tail, fetch, STEP_MS)).toMatchObject(OK);
      expect(await db2.engine.promote(3, STEP_MS)).toEqual(OK);
      expect(await db2.sql("SELECT MAX(id) AS id FROM app.kept")).toEqual([{ id: lastId }]);
      expect(await db1.engine.start(STEP_MS)).toEqual(OK);
      await follow(db1, db2);
      expect(await db2.engine.fence(KILL)).toEqual(OK);
      expect(await db1.engine.promote(4, STEP_MS)).toEqual(OK);
      await startAndFollow();
    },
  );

  /** Leaves work for a crash recovery. */
  async function writeLarge(): Promise<void> {
    const rows = "(SELECT 1 FROM information_schema.collations LIMIT 200)";
    await db1.sql("CREATE TABLE IF NOT EXISTS app.large (id INT PRIMARY KEY AUTO_INCREMENT, said CHAR(200))");
    await db1.sql(`INSERT INTO app.large (said) SELECT UUID() FROM ${rows} AS a, ${rows} AS b`);
  }

  // Spec: RECOVER-4
  test.each([kind].filter((one) => one === "mariadb"))(
    "a start waits for a server that recovers slowly, but not for one that hangs",
    async () => {
      const { engine, member } = db2;
      await writeLarge();
      await untilLevel(db2, db1);
      expect(await engine.fence(KILL)).toEqual(OK);
      const starting = engine.start(SHORT_MS);
      const ended = new AbortController();
      void starting.then(() => ended.abort());
      const pid = await until("its process", () => tryFindServerProcess(member.dataDirectory));
      const reported: (number | undefined)[] = [];
      // A disk that pauses after each read or write, for longer than the start may take in all.
      for (let held = 0; held < HOLDS; held += 1) {
        const before = readProcessIoBytes(pid);
        while (readProcessIoBytes(pid) < before + 100_000 && !ended.signal.aborted) await nextTurn();
        signal(pid, "SIGSTOP");
        const [{ health }] = await Promise.all([engine.observe(), pause((1.2 * SHORT_MS) / HOLDS)]);
        reported.push(health.start?.bytes);
        signal(pid, "SIGCONT");
      }
      expect(await starting).toEqual(OK);
      expect(reported).toContainEqual(expect.any(Number));

      expect(await engine.fence(KILL)).toEqual(OK);
      const hanging = engine.start(SHORT_MS);
      const stopped = await until("its process", () => tryFindServerProcess(member.dataDirectory));
      signal(stopped, "SIGSTOP");
      expect(await hanging).toMatchObject({ ok: false, code: "not-ready" });
      signal(stopped, "SIGCONT");
      await startAndFollow();
    },
  );

  const setPassword = (text: string) => db1.sql(`ALTER USER ${REPLICATOR}@'%' IDENTIFIED BY '${text}'`);
  const writePassword = (text: string) =>
    writeFileSync(db2.passwordFile, `[Replicator] # of all members\npassword = ${text}\n`);

  // Spec: LOGIN-2
  test("a working replication login is not replaced by one that is refused or cannot be tested", async () => {
    await setPassword("se#c\\\\ret");
    writePassword('"se#c\\\\ret" # note');
    await follow(db2, db1);
    writePassword("wrong");
    await follow(db2, db1);
    expect(await db2.engine.follow(await absentServer(), STEP_MS)).toEqual(OK);
    await follow(db2, db1);
    await expectToReplicate();
  });

  // Spec: LOGIN-2
  test("a refused replication login is replaced when the password file has a working one", async () => {
    await setPassword("changed");
    expect(await db2.engine.follow(db1.engine.endpoint, STEP_MS)).toEqual(OK);
    await untilSeen(db2, "it is refused", ({ health }) =>
      health.troubles.some(({ detail }) => detail.startsWith("1045")),
    );
    writePassword("changed");
    await expectToReplicate();
  });

  // Spec: LOGIN-2
  test("a password file written for Interrex 0.2, with an unquoted # in the password, still works", async () => {
    await setPassword("se#cret");
    writeFileSync(db2.passwordFile, "[replicator]\npassword = se#cret\n");
    await follow(db2, db1);
    expect(await db2.engine.probeUpstream(db1.engine.endpoint, STEP_MS)).toEqual({ ok: true, value: "writable" });
  });
});
