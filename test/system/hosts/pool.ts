/** An application with pools, which never tries again. It prints its counts when its input ends. */
import { setTimeout as pause } from "node:timers/promises";
import { Pool } from "pg";

const login = { host: "127.0.0.1", port: 6432, user: "app", password: "secret", database: "app", max: 5 };
const seen = { transactions: 0, connections: 0, longestMs: 0, errors: [] as string[] };
const count = (error: Error): void => void seen.errors.push(error.message);

/** One keeps its connections for ever, and the other replaces them all the time. */
const pools = [{ idleTimeoutMillis: 0 }, { maxUses: 10 }].map((more) =>
  new Pool({ ...login, ...more }).on("error", count).on("connect", () => (seen.connections += 1)),
);
await pools[0]?.query("CREATE TABLE IF NOT EXISTS pooled (n int)");
process.stderr.write("ready\n");
process.stdin.resume();

async function work(pool: Pool): Promise<void> {
  for (; process.stdin.readable; await pause(50)) {
    const beganMs = performance.now();
    await pool.query("INSERT INTO pooled SELECT 1 FROM pg_sleep(0.05)").then(() => (seen.transactions += 1), count);
    seen.longestMs = Math.max(seen.longestMs, Math.round(performance.now() - beganMs));
  }
}

await Promise.all(pools.flatMap((pool) => Array.from({ length: login.max }, () => work(pool))));
process.stdout.write(JSON.stringify(seen), () => process.exit(0));
