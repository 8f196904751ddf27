/** Holds a PostgreSQL server in the middle of a write. */
import { readdirSync, readlinkSync } from "node:fs";
import { parseLsn } from "#shared/domain/position.ts";
import { readControlFile } from "../../../agent/engine/postgres/files/control-file.ts";
import { isAlive, isGone, signal } from "../../../agent/os/processes.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { connect, postmasterOf, query, STEP_MS } from "./members.ts";

const PAGE_BYTES = 8_192;

/**
 * An open transaction writes a record of `bytes`, of which the WAL writer flushes the full pages. Returns when the
 * replicas have these. Whatever could flush the rest is stopped, so the caller must kill the primary.
 */
export async function sendPartialRecord(primary: RealMember, replicas: RealMember[], bytes: number): Promise<void> {
  const client = await connect(primary);
  await client.query("CHECKPOINT");
  signal(postmasterOf(primary.dataDirectory), "SIGSTOP");
  const writers = "SELECT pid FROM pg_stat_activity WHERE backend_type IN ('checkpointer', 'background writer')";
  for (const { pid } of (await client.query<{ pid: number }>(writers)).rows) signal(pid, "SIGSTOP");
  await client.query("BEGIN");
  const message = `SELECT pg_logical_emit_message(true, 'test', repeat('x', ${bytes}))::text AS lsn`;
  const end = Number(parseLsn((await client.query<{ lsn: string }>(message)).rows[0]?.lsn ?? ""));
  for (const replica of replicas) {
    await until("the record's full pages", { deadlineMs: STEP_MS, everyMs: 10 }, async () => {
      const [row] = await query(replica, "SELECT pg_last_wal_receive_lsn()::text AS lsn");
      const missing = end - Number(parseLsn(String(row?.["lsn"])));
      return missing < PAGE_BYTES || notYet(`${missing} bytes`);
    });
  }
}

/** Fills 100 MB of shared buffers with an unlogged table's pages. The shutdown checkpoint hangs once it writes them, as on a very slow disk. */
export async function stallCheckpoint(member: RealMember): Promise<void> {
  await query(member, "CREATE UNLOGGED TABLE wide (t text) WITH (fillfactor = 10)");
  await query(member, "CHECKPOINT");
  await query(member, "INSERT INTO wide SELECT repeat('x', 400) FROM generate_series(1, 12800)");
  const [row] = await query(
    member,
    "SELECT pid, pg_relation_filepath('wide') AS file FROM pg_stat_activity WHERE backend_type = 'checkpointer'",
  );
  const pid = Number(row?.["pid"]);
  const hasBegun = (): boolean =>
    readControlFile(member.dataDirectory)?.runsAs === null && hasOpen(pid, String(row?.["file"]));
  const watch = setInterval(() => {
    if (isAlive(pid) && !hasBegun()) return;
    signal(pid, "SIGSTOP");
    clearInterval(watch);
  }, 1);
}

function hasOpen(pid: number, file: string): boolean {
  try {
    return readdirSync(`/proc/${pid}/fd`).some((fd) => readlinkSync(`/proc/${pid}/fd/${fd}`).endsWith(file));
  } catch (error) {
    if (isGone(error)) return false;
    throw error;
  }
}
