import asyncio
import sys
from os import environ as env

import asyncpg


async def main():
    # Not a pool: that resets a connection's settings whenever it is given back.
    connection = await asyncpg.connect(
        host="127.0.0.1", port=env["DB_PORT"], user=env["DB_USER"], password=env["DB_PASSWORD"], database="app"
    )
    await connection.execute(env["SET_TENANT"])
    while item := (await asyncio.to_thread(sys.stdin.readline)).strip():
        product = await connection.fetchrow("SELECT * FROM products WHERE id = $1", 1)
        async with connection.transaction():
            await connection.executemany("INSERT INTO orders (item) VALUES ($1)", [(item,)] * 6)
        count = await connection.fetchval("SELECT count(*) FROM orders WHERE item = $1", item)
        print(await connection.fetchval(env["FACTS"]), count, len(product), sep="\t", flush=True)
    await connection.close()


asyncio.run(main())
