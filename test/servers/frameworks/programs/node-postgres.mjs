import { createInterface } from "node:readline";
import { Client } from "pg";

const { DB_PORT, DB_USER: user, DB_PASSWORD: password, SET_TENANT = "", FACTS = "" } = process.env;
// Not a pool: that closes a connection after ten idle seconds.
const client = new Client({ host: "127.0.0.1", port: Number(DB_PORT), user, password, database: "app" });
await client.connect();
await client.query({ text: SET_TENANT });

for await (const item of createInterface(process.stdin)) {
  const insert = { name: "insert", text: "INSERT INTO orders (item) VALUES ($1)", values: [item] };
  await client.query("BEGIN");
  for (let n = 0; n < 6; n += 1) await client.query(insert);
  await client.query("COMMIT");
  const { rowCount } = await client.query("SELECT id FROM orders WHERE item = $1", [item]);
  console.log(`${(await client.query({ text: FACTS })).rows[0].facts}\t${rowCount}`);
}
await client.end();
