/** What a person or a backup changes on MySQL behind the agent's back is restored or reported. Spec: WATCH-1 */
import { appendFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { comparePersisted } from "../../../agent/engine/mysql/start.ts";
import { CLIENT, optionFilePath } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { type, type Phrase } from "../check-remedies/typist.ts";
import { KILL, statementsIn, STEP_MS, watched, type Watched, type WatchedServer } from "../binlog/watched.ts";

let stage: Watched;
let primary: WatchedServer;
let replica: WatchedServer;

beforeAll(async () => {
  stage = await watched(MYSQL, { isSync: false, spares: 0 });
  ({ primary, replica } = stage);
});

afterAll(() => stage.close());

test("unmodified servers report no problem, and pass `--check`", async () => {
  for (const server of [primary, replica]) await server.untilTroubles();
  expect([await primary.complaints(), await replica.complaints()]).toEqual([[], []]);
});

test("the agent restores super_read_only on a replica, and the persisted settings that make it start read-only", async () => {
  const found = await replica.untilRepaired(["super-read-only", "persisted-variables"], () =>
    replica.runAtOnce(
      "SET PERSIST super_read_only = OFF",
      "RESET PERSIST read_only",
      "SET PERSIST_ONLY relay_log_recovery = ON",
    ),
  );
  expect(found).toMatch(/relay_log_recovery = ON.*no read_only/);
  await expect(replica.run(`INSERT INTO ${CLIENT}.kept VALUES (1)`)).rejects.toThrow("--super-read-only");
  expect(comparePersisted(replica.member.dataDirectory)).toEqual({ contrary: {}, missing: [] });
});

test("unsafe settings such as sync_binlog = 0 are reported by the agent and by `--check`, and the printed remedies fix them", async () => {
  const changes = {
    "sync-binlog": "sync_binlog = 0",
    "innodb-flush-log-at-trx-commit": "innodb_flush_log_at_trx_commit = 2",
    "binlog-format": "binlog_format = STATEMENT",
    "binlog-error-action": "binlog_error_action = IGNORE_ERROR",
    "replica-preserve-commit-order": "replica_preserve_commit_order = 0",
    "replica-exec-mode": "replica_exec_mode = IDEMPOTENT",
    // The agent's own are only reported in MAINTENANCE.
    "super-read-only": "super_read_only = 0",
  };
  replica.maintainUntilTestEnds();
  const codes = [...Object.keys(changes), "persisted-variables", "replication-filters"];
  await replica.run(
    "STOP REPLICA SQL_THREAD",
    ...Object.values(changes).map((change) => `SET GLOBAL ${change}`),
    "SET PERSIST_ONLY relay_log_recovery = ON",
    "RESET PERSIST skip_replica_start",
    "CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.logs)",
  );
  const troubles = await replica.untilTroubles(...codes, "replay-paused");
  const lines = (await replica.complaints()).map((name) => name.replaceAll(/[_ ]/g, "-"));
  expect(lines.toSorted()).toEqual(codes.toSorted());
  await replica.run("CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = ()");
  for (const { code, remedy } of troubles)
    if (code in changes || code === "persisted-variables") await replica.run(...statementsIn(remedy));
  await replica.untilTroubles();
});

// Spec: OPEN-4
test("a primary that is killed right after SET PERSIST starts read-only, and keeps its other persisted variables", async () => {
  primary.orders = null;
  await primary.run(
    "SET PERSIST read_only = OFF, super_read_only = OFF, sync_binlog = 0, max_connections = 99",
    "SET PERSIST_ONLY log_replica_updates = OFF, skip_replica_start = OFF",
  );
  expect(await primary.engine.fence(KILL)).toEqual({ ok: true });
  expect(await primary.engine.start(STEP_MS)).toEqual({ ok: true });
  await expect(primary.run(`INSERT INTO ${CLIENT}.kept VALUES (1)`)).rejects.toThrow("--super-read-only");
  expect(await primary.complaints()).toEqual([]);
  expect((await primary.engine.observe()).position).not.toBeNull();
  expect(readFileSync(join(primary.member.dataDirectory, "mysqld-auto.cnf"), "utf8")).toContain("max_connections");
});

test("a damaged mysqld-auto.cnf is named, and its remedy writes it again", async () => {
  replica.orders = null;
  writeFileSync(join(replica.member.dataDirectory, "mysqld-auto.cnf"), "{");
  const line = (await replica.engine.check()).find(({ name }) => name === "persisted-variables");
  await replica.run(...statementsIn(line?.remedy));
  expect(await replica.complaints()).toEqual([]);
});

test("the remedies for persisted restrictive settings work with a single restart", async () => {
  replica.orders = null;
  await replica.run("SET PERSIST offline_mode = ON, require_secure_transport = ON, replica_max_allowed_packet = 1024");
  await replica.run("SET PERSIST max_allowed_packet = 1048576");
  const phrases: Phrase[] = [
    [/run `(.+?)`/, (sql) => replica.run(sql)],
    [/write (.+?) to the server's option file/, (line) => appendFileSync(optionFilePath(replica.member), `${line}\n`)],
  ];
  const broken = (await replica.engine.check()).filter(({ level }) => level !== "ok");
  const names = ["offline_mode", "require_secure_transport", "replica_max_allowed_packet", "max_allowed_packet"];
  expect(broken.map(({ name }) => name)).toEqual(expect.arrayContaining(names));
  for (const { remedy } of broken) if (remedy !== undefined) await type(remedy, phrases);
  expect(await replica.engine.restart(STEP_MS)).toEqual({ ok: true });
  expect(await replica.complaints()).toEqual([]);
});
