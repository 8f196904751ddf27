/** What a person or a backup changes on MySQL behind the agent's back is restored or reported. Spec: WATCH-1 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { comparePersisted } from "../../agent/engine/mysql/persisted.ts";
import { CLIENT } from "../../harness/mariadb.ts";
import { MYSQL } from "../../harness/mysql.ts";
import { KILL, statementsIn, STEP_MS, watched, type Watched, type WatchedServer } from "./watched.ts";

let stage: Watched;
let primary: WatchedServer;
let replica: WatchedServer;

beforeAll(async () => {
  stage = await watched(MYSQL, { isSync: false, spares: 0 });
  ({ primary, replica } = stage);
});

afterAll(() => stage.close());

test("servers that nobody has touched have no trouble, and pass `--check`", async () => {
  expect([await primary.complaints(), await replica.complaints()]).toEqual([[], []]);
  expect([primary.codes, replica.codes]).toEqual([[], []]);
});

test("a replica refuses administrators again, and starts read-only whoever starts it", async () => {
  const found = await replica.untilRepaired(["super-read-only", "persisted-variables"], () =>
    replica.run(
      "SET PERSIST super_read_only = OFF",
      "RESET PERSIST read_only",
      "SET PERSIST_ONLY relay_log_recovery = ON",
    ),
  );
  expect(found).toMatch(/relay_log_recovery = ON.*no read_only/);
  await expect(replica.run(`INSERT INTO ${CLIENT}.kept VALUES (1)`)).rejects.toThrow("--super-read-only");
  expect(comparePersisted(replica.member.dataDirectory)).toEqual({ contrary: {}, missing: [] });
});

test("what is the operator's is reported, `--check` has the same rows, and each remedy ends its problem", async () => {
  const changes = {
    "sync-binlog": "sync_binlog = 0",
    "innodb-flush-log-at-trx-commit": "innodb_flush_log_at_trx_commit = 2",
    "binlog-format": "binlog_format = STATEMENT",
    "binlog-error-action": "binlog_error_action = IGNORE_ERROR",
    "replica-preserve-commit-order": "replica_preserve_commit_order = 0",
    "replica-exec-mode": "replica_exec_mode = IDEMPOTENT",
  };
  const codes = [...Object.keys(changes), "replication-filters"];
  await replica.run(
    "STOP REPLICA SQL_THREAD",
    ...Object.values(changes).map((change) => `SET GLOBAL ${change}`),
    "CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = (app.logs)",
  );
  const troubles = await replica.untilTroubles(...codes, "replay-paused");
  const lines = [...Object.keys(changes).map((code) => code.replaceAll("-", "_")), "replication filters"];
  expect((await replica.complaints()).toSorted()).toEqual(lines.toSorted());
  await replica.run("CHANGE REPLICATION FILTER REPLICATE_IGNORE_TABLE = ()");
  for (const { code, remedy } of troubles) if (code in changes) await replica.run(...statementsIn(remedy));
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
