/** A MySQL server whose clients connect again whenever their session is ended. */
import { createConnection, type Connection } from "mysql2/promise";
import { afterAll, beforeAll, expect, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { fenceLimits } from "../../../agent/engine/run-task.ts";
import { AGENT } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createEngines, type TestEngines } from "../../support/harness/test-servers.ts";
import { STOP_TIMEOUT_MS } from "../../../shared/core/cluster/failover/handover.ts";
import type { Engine } from "../../../agent/engine/engine.ts";

const STEP_MS = 30_000;
const CLIENTS = 4;

let servers: TestEngines;
let member: RealMember;
let engine: Engine;

beforeAll(async () => {
  servers = await createEngines(MYSQL, {
    settings: ["event-scheduler = DISABLED"],
    fence: { fastMs: 0, killMs: 0, deadlineMs: STEP_MS },
  });
  [{ member, engine }] = servers.nodes;
  await engine.start(STEP_MS);
  await engine.promote(2, STEP_MS);
});

afterAll(() => servers.close());

// Spec: SWITCH-4, SWITCH-5
test("the server stops cleanly for a switch, even while administrators keep connecting", async () => {
  const ending = new AbortController();
  let sessions = 0;
  const stay = async () => {
    while (!ending.signal.aborted) {
      const session: Connection | null = await createConnection({
        socketPath: getSocketPath(member),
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
