import { createInterface } from "node:readline";

const { DB_PORT, DB_USER: user, DB_PASSWORD: password, SET_TENANT, FACTS } = process.env;
const { default: postgres } = await import(process.argv[2]);
// The tenant is set once, so the pool has one connection.
const sql = postgres({ host: "127.0.0.1", port: Number(DB_PORT), user, password, database: "app", max: 1 });
await sql.unsafe(SET_TENANT);

for await (const item of createInterface(process.stdin)) {
  const [product] = await sql`SELECT * FROM products WHERE id = ${1}`;
  await sql.begin((inside) => Array.from({ length: 6 }, () => inside`INSERT INTO orders ${inside({ item })}`));
  const [{ count }] = await sql`SELECT count(*) FROM orders WHERE item = ${item}`;
  const [{ facts }] = await sql.unsafe(FACTS);
  console.log(`${facts}\t${count}\t${Object.keys(product).length}`);
}
await sql.end();
