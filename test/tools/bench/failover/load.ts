/** PostgreSQL at work: 1 GB of shared buffers, 16 pgbench clients that write as fast as they can, and 300 idle sessions. */
import { execFile } from "node:child_process";
import { appendFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";
import type { StartServers } from "../../../support/harness/cluster.ts";
import { POSTGRES } from "../../../support/harness/database.ts";
import { startReadOnly } from "../../../support/harness/server.ts";
import { openSession, type Session, withSession } from "../../../support/harness/session.ts";

export const LOADED_SETTINGS = {
  shared_buffers: "1GB",
  max_connections: 400,
  max_wal_size: "1GB",
  wal_keep_size: "1GB",
} as const;

const WRITERS = 16;
const IDLE_SESSIONS = 300;
/** 300 MB of tables, and more branches than writers. */
const SCALE = 20;
const WARM_UP_MS = 2_000;
const TIMEOUT_MS = 300_000;

export const startLoadedServers: StartServers = (members, pristine) => {
  const lines = Object.entries(LOADED_SETTINGS).map(([name, value]) => `${name} = '${value}'\n`);
  for (const { dataDirectory } of members) appendFileSync(join(dataDirectory, "postgresql.conf"), lines.join(""));
  return startReadOnly(members, pristine);
};

/** Its clients connect directly to one server, and do not return when they are cut off. */
export class Load {
  readonly #sessions: Session[] = [];
  readonly #stopped = new AbortController();
  #writers: Promise<unknown> = Promise.resolve();

  /** Creates pgbench's tables if they are missing. Rejects if pgbench fails while it warms up. */
  async start(port: number): Promise<void> {
    const { rowCount } = await withSession({ port, deadlineMs: TIMEOUT_MS }, (client) =>
      client.query("SELECT FROM pg_tables WHERE tablename = 'pgbench_accounts'"),
    );
    if (rowCount === 0) await this.#pgbench(port, ["--initialize", "--quiet", `--scale=${SCALE}`]);
    while (this.#sessions.length < IDLE_SESSIONS) {
      const session = openSession(port);
      this.#sessions.push(session);
      await session.client.connect();
      await session.client.query("SELECT count(*) FROM pgbench_branches");
    }
    this.#writers = this.#pgbench(port, ["--no-vacuum", `--client=${WRITERS}`, `--time=${TIMEOUT_MS / 1_000}`]);
    await Promise.race([this.#writers, pause(WARM_UP_MS)]);
  }

  async stop(): Promise<void> {
    this.#stopped.abort();
    for (const session of this.#sessions) session.cut("over");
    // pgbench fails when its server ends.
    await Promise.allSettled([this.#writers]);
  }

  #pgbench(port: number, options: string[]): Promise<unknown> {
    const program = join(POSTGRES.prepare().binDirectory, "pgbench");
    const args = [...options, "--host=127.0.0.1", `--port=${port}`, "--username=postgres", "postgres"];
    return promisify(execFile)(program, args, { signal: this.#stopped.signal, timeout: TIMEOUT_MS });
  }
}
