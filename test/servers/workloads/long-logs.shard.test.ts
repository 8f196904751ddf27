/** What long binary and relay logs must not cost. */
import { appendFileSync } from "node:fs";
import { expect, onTestFinished, test, vi } from "vitest";
import { MariadbLogReader } from "../../../agent/engine/mariadb/log-reader.ts";
import { MARIADB, optionFilePath } from "../../support/harness/mariadb.ts";
import { createEngines } from "../../support/harness/test-servers.ts";
import { queryAsAdmin } from "../../support/harness/workload/servers.ts";
import { until } from "../../support/harness/until.ts";

const STEP_MS = 30_000;

async function started() {
  const { nodes, close } = await createEngines(MARIADB, { fence: { fastMs: 0, killMs: 0, deadlineMs: STEP_MS } });
  onTestFinished(close);
  const [{ member, engine }] = nodes;
  await engine.start(STEP_MS);
  return { engine, optionFile: optionFilePath(member), ask: (sql: string) => queryAsAdmin(MARIADB, member, sql) };
}

// Spec: OPEN-5
test("a slow probe that began before a promotion does not report the new primary as read-only", async () => {
  const { engine } = await started();
  let resume: (() => void) | undefined;
  const look = vi.spyOn(MariadbLogReader.prototype, "readRunning");
  look.mockImplementationOnce(async function (this: MariadbLogReader, answers) {
    await new Promise<void>((resolve) => void (resume = resolve));
    return this.readRunning(answers);
  });
  onTestFinished(() => look.mockRestore());
  void engine.observe();
  await until("the probe", () => resume !== undefined);
  const joined = engine.observe();
  expect(await engine.promote(2, STEP_MS)).toEqual({ ok: true });
  const afterwards = engine.observe();
  resume?.();
  expect(await afterwards).toMatchObject({ report: { writable: true } });
  expect(await joined).toMatchObject({ report: { writable: false }, isLate: true });
});

test("a promotion rotates a long binary log, so that replicas need not search it", async () => {
  const { engine, ask } = await started();
  await ask("CREATE TABLE app.big SELECT REPEAT('x', 10000000) AS body");
  const { length } = await ask("SHOW BINARY LOGS");
  expect(await engine.promote(2, STEP_MS)).toEqual({ ok: true });
  await until("a new file", async () => (await ask("SHOW BINARY LOGS")).length === length + 1);
});

test("a bulk load is logged in few large events, unless the option file asks for small ones", async () => {
  const { engine, ask, optionFile } = await started();
  const eventsOf = async (table: string) => {
    await ask(`CREATE TABLE ${table} SELECT REPEAT('x', 1000) AS body FROM app.seq_1_to_1000`);
    const [status] = await ask("SHOW MASTER STATUS");
    return (await ask(`SHOW BINLOG EVENTS IN '${String(status?.["File"])}'`)).length;
  };
  expect(await eventsOf("app.first")).toBeLessThan(20);
  appendFileSync(optionFile, "binlog_row_event_max_size = 8K\n");
  expect(await engine.restart(STEP_MS)).toEqual({ ok: true });
  expect(await eventsOf("app.second")).toBeGreaterThan(120);
});
