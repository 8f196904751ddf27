import { createInterface } from "node:readline";
import { createPool } from "mysql2/promise";

const { DB_PORT, DB_USER: user, DB_PASSWORD: password, SET_TENANT, FACTS } = process.env;
const pool = createPool({ host: "127.0.0.1", port: Number(DB_PORT), user, password, database: "app" });
await pool.query(SET_TENANT);

for await (const item of createInterface(process.stdin)) {
  const connection = await pool.getConnection();
  await connection.beginTransaction();
  for (let n = 0; n < 6; n += 1) await connection.execute("INSERT INTO orders (item) VALUES (?)", [item]);
  await connection.commit();
  connection.release();
  const [[{ count }]] = await pool.execute("SELECT count(*) AS count FROM orders WHERE item = ?", [item]);
  const [[{ facts }]] = await pool.query(FACTS);
  console.log(`${facts}\t${count}`);
}
await pool.end();
