/** An application that finds the writable server by itself. Prints each acknowledged row, and the session that wrote it. */
import { once } from "node:events";
import { setTimeout as pause } from "node:timers/promises";
import { Client } from "pg";

const hosts = process.argv.slice(2);
const login = { user: "app", password: "secret", database: "app", connectionTimeoutMillis: 2_000 };

/** Each input makes it rest, or continue. */
let isResting = false;
process.stdin.on("data", () => (isResting = !isResting)).on("end", () => process.exit(0));
for (let id = 0, attempt = 0; ; attempt += 1, await pause(100)) {
  const host = hosts[attempt % hosts.length];
  const client = new Client({ ...login, host, query_timeout: 20_000 }).on("error", () => {});
  try {
    await client.connect();
    for (; ; await pause(20)) {
      if (isResting) {
        process.stdout.write("resting\n");
        await once(process.stdin, "data");
      }
      id += 1;
      const { rows } = await client.query<{ pid: number }>(
        `INSERT INTO t VALUES (${id}) RETURNING pg_backend_pid() AS pid`,
      );
      process.stdout.write(`${id} ${host}/${rows[0]?.pid}\n`);
    }
  } catch {
    void client.end().catch(() => {});
  }
}
