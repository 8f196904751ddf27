/** A MySQL server whose clients connect again whenever their session is ended. */
import { appendFileSync } from "node:fs";
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { socketPathOf } from "../../../agent/engine/binlog/options.ts";
import { fenceLimits } from "../../../agent/engine/carry-out.ts";
import { AGENT, optionFileOf } from "../../support/harness/mariadb.ts";
import { MYSQL, mysqlDirectory, mysqlEngineOf } from "../../support/harness/mysql.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { demoAccount, demoDirectory, type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { STOP_TIMEOUT_MS } from "../../../shared/core/cluster/failover/handover.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const STEP_MS = 30_000;
const CLIENTS = 4;

let directory: string;
let member: RealMember;
let engine: Engine;

beforeAll(async () => {
  const account = await demoAccount();
  directory = await demoDirectory("interrex-mysql-");
  const binDirectory = mysqlDirectory();
  const [port = 0] = await fixedPorts(1);
  [member] = (await MYSQL.create({ binDirectory, directory, account, members: [{ name: "db1", port }] })) as [
    RealMember,
  ];
  appendFileSync(optionFileOf(member), "event-scheduler = DISABLED\n");
  engine = mysqlEngineOf(member, { binDirectory, account });
  await engine.start(STEP_MS);
  await engine.promote(2, STEP_MS);
});

afterAll(async () => {
  await engine.fence({ fastMs: 0, killMs: 0, deadlineMs: STEP_MS });
  await engine.close();
  await removeDirectory(directory);
});

// Spec: SWITCH-4, SWITCH-5
test("is stopped in good order for a switch, also while administrators connect without a pause", async () => {
  const ending = new AbortController();
  let sessions = 0;
  const stay = async () => {
    while (!ending.signal.aborted) {
      const session: Connection | null = await createConnection({
        socketPath: socketPathOf(member),
        user: AGENT,
      }).catch(() => null);
      if (session === null) continue;
      session.on("error", () => {});
      sessions += 1;
      await session.query("SELECT SLEEP(60)").catch(() => {});
      session.destroy();
    }
  };
  const clients = Array.from({ length: CLIENTS }, stay);
  await until(
    "sessions",
    { deadlineMs: STEP_MS, everyMs: 10 },
    () => sessions >= CLIENTS || notYet(`${sessions} of ${CLIENTS}`),
  );
  const limits = fenceLimits({ patienceMs: STOP_TIMEOUT_MS, deadlineMs: STOP_TIMEOUT_MS });
  expect(await engine.fence(limits)).toEqual({ ok: true });
  ending.abort();
  await Promise.all(clients);
  expect(sessions).toBeGreaterThan(CLIENTS);
  const { isWhole, shutdownLsn } = await engine.observe();
  expect([isWhole, shutdownLsn]).toEqual([true, expect.any(String)]);
});
