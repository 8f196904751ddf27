/**
 * The limit: MariaDB or MySQL alone. A watcher in this process sees at once that the primary's server has ended, and opens a
 * replica on a connection that it has kept. For a switchover it ends the server first: MariaDB by its
 * shutdown, and MySQL, whose shutdown takes seconds, by a kill once the replica has all that it wrote.
 */
import { join } from "node:path";
import { ServerConnection, columnText } from "../../../../agent/engine/binlog/connection/connection.ts";
import { getSocketPath } from "../../../../agent/engine/binlog/options.ts";
import { serverProcesses, signal } from "../../../../agent/os/processes.ts";
import type { Database } from "../../../support/harness/database.ts";
import { AGENT } from "../../../support/harness/mariadb.ts";
import type { RealMember } from "../../../support/harness/postgres.ts";
import { promoteAtEnd } from "./bare.ts";
import { makeServers, serversOf, startReplicated } from "./replicated.ts";
import type { Plan, System } from "./system.ts";

const STEP_MS = 60_000;

export async function startBareBinlog(plan: Plan, database: Database): Promise<System> {
  const members = await makeServers(plan, database);
  await startReplicated(members, plan, database);
  const [primary, successor] = members;
  if (!primary || !successor) throw new Error("no members");
  const [pid = 0] = serverProcesses(primary.dataDirectory);
  const [old, next] = [connectionTo(primary), connectionTo(successor)];
  await Promise.all([old.connect(), next.connect()]);
  const over = new AbortController();
  const opened = promoteAtEnd(pid, () => promote(next, database), over.signal);
  return {
    servers: serversOf(members),
    homes: (member) => [join(plan.directory, member)],
    switchOver: async () => {
      if (database.engine === "mysql") await seal(old, next);
      else await old.query("SET GLOBAL innodb_fast_shutdown = 2");
      signal(pid, database.engine === "mysql" ? "SIGKILL" : "SIGTERM");
      await opened;
    },
    end: async () => {
      over.abort();
      await opened;
      for (const connection of [old, next]) connection.discard();
    },
  };
}

function connectionTo(member: RealMember): ServerConnection {
  return new ServerConnection({ at: { socketPath: getSocketPath(member) }, user: AGENT, password: () => "" });
}

async function seal(old: ServerConnection, next: ServerConnection): Promise<void> {
  await old.query("SET GLOBAL super_read_only = 1", STEP_MS);
  const { executed } = await old.queryOne("SELECT @@gtid_executed AS executed");
  await next.query(`SELECT WAIT_FOR_EXECUTED_GTID_SET('${columnText(executed)}')`, STEP_MS);
}

async function promote(connection: ServerConnection, { engine }: Database): Promise<void> {
  const status = await connection.queryOne("SHOW REPLICA STATUS");
  const applied =
    engine === "mysql"
      ? `WAIT_FOR_EXECUTED_GTID_SET('${columnText(status["Retrieved_Gtid_Set"])}')`
      : `MASTER_GTID_WAIT('${columnText(status["Gtid_IO_Pos"])}')`;
  for (const sql of [`SELECT ${applied}`, "STOP REPLICA", "SET GLOBAL read_only = 0"])
    await connection.query(sql, STEP_MS);
}
