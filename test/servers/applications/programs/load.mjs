// Places orders with the manual's module, and prints each, until the file `stop` exists.
import { existsSync } from "node:fs";
import { resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const { pool, placeOrder } = await import(resolve(process.argv[2]));

async function work(worker) {
  // The loop repeats it, as after a commit without an answer.
  await placeOrder(`${worker}:0`, `${worker}:0`);
  for (let n = 0; !existsSync("stop"); n += 1) {
    await placeOrder(`${worker}:${n}`, `${worker}:${n}`);
    process.stdout.write(`${worker}:${n}\n`);
    await sleep(Number(process.env.THINK_MS));
  }
}

await Promise.all(process.env.WORKERS.split(" ").map(work));
await pool.end();
