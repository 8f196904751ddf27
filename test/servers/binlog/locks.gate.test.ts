/** Statements that hold a global lock while a commit waits for the only replica, db2. None of them may keep that replica away. */
import { createConnection } from "mysql2/promise";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { AGENT } from "../../support/harness/mariadb.ts";
import { until } from "../../support/harness/until.ts";
import { makePair, OK, open, type Pair, type Server, STEP_MS } from "./pair.ts";

const PROBE_EVERY_MS = 200;

async function sessionOn({ member }: Server) {
  const session = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  session.on("error", () => {});
  onTestFinished(() => session.destroy());
  return session;
}

describe.each(["mariadb", "mysql"] as const)("%s", (kind) => {
  let pair: Pair;
  let db1: Server;
  let db2: Server;
  let probing: NodeJS.Timeout;
  let lastId = 0;
  const insert = () => `INSERT INTO app.kept VALUES (${(lastId += 1)})`;

  beforeAll(async () => {
    pair = await makePair(kind);
    ({ db1, db2 } = pair);
    await open(pair);
    probing = setInterval(() => [db1, db2].forEach(({ engine }) => void engine.observe()), PROBE_EVERY_MS);
    await db1.sql("CREATE TABLE app.kept (id INT PRIMARY KEY)");
    await db2.engine.sync({ version: 1, k: 1, members: ["db1"] }, STEP_MS);
    await db1.engine.sync({ version: 1, k: 1, members: ["db2"] }, STEP_MS);
    await db1.sql(insert());
  });

  afterAll(async () => {
    clearInterval(probing);
    await pair.remove();
  });

  function untilShown(server: Server, condition: string): Promise<boolean> {
    const sql = `SELECT id FROM information_schema.processlist WHERE id <> CONNECTION_ID() AND ${condition}`;
    return until(condition, async () => (await server.sql(sql)).length > 0);
  }

  test.each([
    "FLUSH PRIVILEGES",
    "FLUSH BINARY LOGS",
    "FLUSH TABLES WITH READ LOCK",
    ...(kind === "mysql" ? ["LOCK INSTANCE FOR BACKUP"] : ["BACKUP STAGE START", "GRANT SELECT ON app.kept TO app"]),
  ])(
    "%s on the primary does not keep the replica from reconnecting while a commit waits for its acknowledgement",
    async (statement) => {
      expect(await db2.engine.freeze(STEP_MS)).toEqual(OK);
      const written = db1.sql(insert());
      await untilShown(db1, "state LIKE 'Waiting for semi-sync ACK%'");
      const session = await sessionOn(db1);
      const locked = session.query(statement);
      await Promise.race([locked, untilShown(db1, `id = ${session.threadId} AND (time > 0 OR command = 'Sleep')`)]);
      expect(await db2.engine.follow(db1.engine.endpoint, STEP_MS)).toEqual(OK);
      await Promise.all([written, locked]);
    },
  );

  // Spec: SYNC-12
  test("a backup's lock on the replica is ended when commits wait for that replica", async () => {
    const backup = await sessionOn(db2);
    await backup.query("FLUSH TABLES WITH READ LOCK");
    await db1.sql(insert());
    expect(await db2.engine.freeze(STEP_MS)).toEqual(OK);
    await until("the lock as the reason", async () =>
      (await db2.engine.observe()).health.troubles.some(
        ({ code, names }) => code === "not-streaming" && names?.[0] === "lock",
      ),
    );
    const written = db1.sql(insert());
    expect(await db2.engine.follow(db1.engine.endpoint, STEP_MS)).toEqual(OK);
    await written;
    await expect(backup.query("SELECT 1")).rejects.toThrow(/closed|lost/i);
  });
});
