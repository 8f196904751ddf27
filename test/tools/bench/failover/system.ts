/** What the comparison needs of a failover system: servers on this machine, kept available by it. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { type Database, POSTGRES, withClient } from "../../../support/harness/database.ts";
import { listProcessesInDirectory } from "../../../support/harness/tempdir.ts";
import type { Account } from "../../../support/harness/postgres.ts";
import { notYet, until } from "../../../support/harness/until.ts";

const ANSWER_MS = 2_000;
const READY_MS = 120_000;
const POLL_EVERY_MS = 100;
const PROGRAM_MS = 120_000;

export interface Server {
  member: string;
  port: number;
}

/** One system with its servers. All that belongs to a member's host works in that member's directories. */
export interface System {
  servers: Server[];
  /** The directories of a member's host. */
  homes: (member: string) => string[];
  /** Moves the primary to another member; resolves when the system says that this is done. */
  switchOver: (from: string, to: string) => Promise<void>;
  /** Brings a member back after a kill. A system that has this keeps its servers until a host is lost. */
  recover?: () => Promise<void>;
  end: () => Promise<void>;
}

export interface Plan {
  /** Empty, and every account may pass through it. */
  directory: string;
  binDirectory: string;
  account: Account;
}

/** The processes of a member's host, or those of its database server alone. */
export function processesOf(system: System, member: string, { serverOnly }: { serverOnly: boolean }): number[] {
  return system
    .homes(member)
    .flatMap((home) => listProcessesInDirectory(serverOnly ? join(home, "data") : home))
    .filter((pid, index, all) => all.indexOf(pid) === index);
}

/** Waits for one server that accepts writes and from which all others stream. Returns its member. */
export function untilReady({ servers }: Pick<System, "servers">, database = POSTGRES): Promise<string> {
  return until("a primary with its replicas", { deadlineMs: READY_MS, everyMs: POLL_EVERY_MS }, async () => {
    for (const { member, port } of servers)
      if (await isReady(port, database, servers.length - 1).catch(() => false)) return member;
    return notYet("no server has them all");
  });
}

const COUNT_REPLICAS =
  "SELECT count(*) AS value FROM pg_stat_replication WHERE state = 'streaming' AND NOT pg_is_in_recovery()";
/** An application's account sees no streams. These servers are started by code that waits for their replicas. */
const IS_OPEN = "SELECT NOT @@read_only AS value";

async function isReady(port: number, database: Database, replicas: number): Promise<boolean> {
  const sql = database === POSTGRES ? COUNT_REPLICAS : IS_OPEN;
  const { rows } = await withClient(database, { port, deadlineMs: ANSWER_MS }, (client) => client.query(sql));
  return Number(rows[0]?.["value"]) === (database === POSTGRES ? replicas : 1);
}

/** Runs a program of the system's to its end. Rejects with what it said. */
export async function runProgram(
  [file, ...args]: [string, ...string[]],
  { directory, account, environment = {} }: { directory: string; account: Account; environment?: NodeJS.ProcessEnv },
): Promise<void> {
  await promisify(execFile)(file, args, {
    cwd: directory,
    env: { ...process.env, ...environment },
    timeout: PROGRAM_MS,
    ...account,
  });
}
