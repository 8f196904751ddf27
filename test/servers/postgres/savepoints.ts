/** A bulk load with savepoints that is still under way. */
import type { Client } from "pg";

/** PostgreSQL's log names up to 64 of them for each transaction. */
const SAVEPOINTS = 70;

/** Writes into `table` under each savepoint, and leaves the transaction open. */
export async function beginLoad(client: Client, table: string): Promise<void> {
  await client.query("BEGIN");
  for (let each = 1; each <= SAVEPOINTS; each += 1) {
    await client.query(`SAVEPOINT s; INSERT INTO ${table} VALUES (${-each})`);
  }
}
