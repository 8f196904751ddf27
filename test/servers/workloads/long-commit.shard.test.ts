/** InnoDB updates a FULLTEXT index inside the commit, while the binary log stands still. Spec: FENCE-2 */
import { expect, test } from "vitest";
import { pollWhilePending } from "../../../agent/os/wait.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { clientAt, clusterOf, eventsOf, SYNC_1 } from "./cluster.ts";

const STALL_MS = 4_000;
/** With the time in which the agent notices a commit, and reports it. */
const LONG_MS = STALL_MS + 4_000;
const WORDS = Array.from({ length: 200 }, () => "FLOOR(100000 + RAND() * 900000)").join();

test.each([MARIADB, MYSQL])(
  "$title: a commit that takes longer than stall_ms causes no failover and no problem",
  { timeout: 300_000 },
  async (database) => {
    const create = { ...SYNC_1, settings: { stallMs: STALL_MS } };
    const cluster = await clusterOf(database, { count: 2, create });
    await cluster.untilSettled();
    const client = await clientAt(database, cluster.connectorPort);
    await client.query("CREATE TABLE texts (id SERIAL PRIMARY KEY, body TEXT, FULLTEXT (body))");
    await client.query("CREATE TABLE numbers (n INT PRIMARY KEY)");
    await client.query(`INSERT INTO numbers VALUES ${Array.from({ length: 1_000 }, (_, n) => `(${n})`).join()}`);
    const problems = new Set<string>();
    // How many rows that takes depends on the machine.
    for (let [rows, tookMs] = [2_000, 0]; tookMs < LONG_MS; rows *= 2) {
      await client.query("BEGIN");
      await client.query(
        `INSERT INTO texts (body) SELECT CONCAT_WS(' ', ${WORDS}) FROM numbers a, numbers b LIMIT ${rows}`,
      );
      const beganMs = performance.now();
      const committed = client.query("COMMIT");
      await pollWhilePending(committed, 500, async () => {
        for (const { code, detail } of (await cluster.status()).problems ?? [])
          if (code !== "disk-low") problems.add(detail);
      });
      tookMs = performance.now() - beganMs;
    }
    expect((await eventsOf(cluster)).filter(({ kind }) => kind === "primary-fencing")).toEqual([]);
    expect([...problems]).toEqual([]);
    expect(await cluster.untilOnline()).toMatchObject({ primary: "db1" });
  },
);
