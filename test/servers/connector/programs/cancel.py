"""Runs a statement, cancels it after a second as its driver does, and prints the outcome. Then uses the session again."""
import asyncio, sys, threading

driver, port, sslmode, sql = sys.argv[1:]


async def with_asyncpg():
    import asyncpg

    connection = await asyncpg.connect(host="127.0.0.1", port=port, user="postgres", ssl=sslmode)
    try:
        await connection.execute(sql, timeout=1)
        print("success", flush=True)
    except TimeoutError:
        print("cancelled", flush=True)
    print("usable", await connection.fetchval("select 1"))


def with_psycopg():
    import psycopg

    # Protocol 3.2 has longer keys. The cancel API of libpq 17 encrypts the cancel if the session is encrypted.
    newer = {"max_protocol_version": "latest"} if psycopg.pq.version() >= 180000 else {}
    connection = psycopg.connect(host="127.0.0.1", port=port, user="postgres", sslmode=sslmode, autocommit=True, **newer)
    threading.Timer(1, connection.cancel_safe).start()
    try:
        connection.execute(sql)
        print("success", flush=True)
    except psycopg.errors.QueryCanceled:
        print("cancelled", flush=True)
    print("usable", connection.execute("select 1").fetchone()[0])


asyncio.run(with_asyncpg()) if driver == "asyncpg" else with_psycopg()
