/** What the comparison needs of a failover system: three PostgreSQL servers on this machine, kept available by it. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { withSession } from "../../harness/session.ts";
import { processesIn } from "../../harness/tempdir.ts";
import type { Account } from "../../harness/postgres.ts";
import { until } from "../../harness/until.ts";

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
    .flatMap((home) => processesIn(serverOnly ? join(home, "data") : home))
    .filter((pid, index, all) => all.indexOf(pid) === index);
}

/** Waits for one server that accepts writes and has two replicas that stream from it. Returns its member. */
export function untilReady({ servers }: Pick<System, "servers">): Promise<string> {
  return until("a primary with two replicas", { deadlineMs: READY_MS, everyMs: POLL_EVERY_MS }, async () => {
    for (const { member, port } of servers) {
      const streams = await streamsOf(port).catch(() => -1);
      if (streams === servers.length - 1) return { found: member };
    }
    return { missing: "no server has both" };
  });
}

async function streamsOf(port: number): Promise<number> {
  const sql =
    "SELECT count(*)::int AS streams FROM pg_stat_replication WHERE state = 'streaming' AND NOT pg_is_in_recovery()";
  const [row] = await withSession(
    { port, deadlineMs: ANSWER_MS },
    async (client) => (await client.query<{ streams: number }>(sql)).rows,
  );
  return row?.streams ?? 0;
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
