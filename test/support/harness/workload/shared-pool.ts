/** Workers that take both of their sessions from one pool, which hands out the session that came back last. */
import { setTimeout as pause } from "node:timers/promises";
import type { RealCluster } from "../cluster.ts";
import type { SqlClient } from "../database.ts";

export const WORKERS = 8;
/** The numbers are negative, so that other writers can use the same table. */
let lastNumber = 0;

/** `second` is what each transaction runs on a second session. */
export function startSharedPool({ database, connectorPort: port }: RealCluster, second: string[]) {
  const idle: ReturnType<typeof database.open>[] = [];
  const seen = { commits: 0, errors: [] as string[], isOver: false };
  const borrow = async (work: (client: SqlClient) => Promise<void>) => {
    let session = idle.pop();
    if (!session) await (session = database.open(port)).client.connect();
    await work(session.client).catch((error: unknown) => {
      session.cut("it has failed");
      throw error;
    });
    idle.push(session);
  };
  const write = (client: SqlClient) => client.query(database.sql.direct, [(lastNumber -= 1)]);
  const transact = async (client: SqlClient) => {
    await client.query("begin");
    await write(client);
    await pause(50);
    if (second.length > 0)
      await borrow(async (other) => {
        for (const sql of second) await (sql === "write" ? write(other) : other.query(sql));
      });
    await client.query("commit");
    seen.commits += 1;
  };
  const workers = Array.from({ length: WORKERS }, async () => {
    while (!seen.isOver) await borrow(transact).catch((error: unknown) => seen.errors.push(String(error)));
  });
  const stop = async () => {
    seen.isOver = true;
    await Promise.all(workers);
    for (const session of idle) session.cut("the test is over");
  };
  return { seen, stop };
}
