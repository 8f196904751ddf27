/**
 * `pgbench -S` on sessions that stay open, as a pool's do. A new server process is slow until it has touched the shared buffers, which
 * would favour pgbouncer, whose processes are old. So one pgbench serves all turns of a way, and is stopped between them.
 */
import { readFileSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { findPostgres } from "../../../support/harness/binaries.ts";
import { OwnedChild } from "../../../support/harness/child.ts";
import { notYet, until } from "../../../support/harness/until.ts";

/** Short, so that all ways meet the same machine. */
const TURN_MS = 200;
const WARM_UP_MS = 2_000;

/** A load on one way. */
export interface Runner {
  turn: () => Promise<void>;
  /** Resolves with what each turn has done in a second. */
  end: () => Promise<number[]>;
}

export async function startSelects(words: string[], directory: string): Promise<Runner> {
  const child = await OwnedChild.start({
    name: "pgbench",
    command: join(findPostgres().binDirectory, "pgbench"),
    args: ["-S", "-n", "-T", "86400", "--log", ...words],
    cwd: directory,
    logFile: join(directory, "pgbench.log"),
  });
  const log = join(directory, `pgbench_log.${child.pid}`);
  const signal = (name: NodeJS.Signals): void => {
    if (!child.isRunning) throw new Error(`pgbench has ended:\n${child.logTail()}`);
    process.kill(child.pid, name);
  };
  await until(
    "pgbench's first transactions",
    { deadlineMs: 30_000, everyMs: 50 },
    () => statSync(log, { throwIfNoEntry: false })?.size || notYet(child.logTail()),
  );
  await pause(WARM_UP_MS);
  signal("SIGSTOP");
  const turns: { fromMs: number; toMs: number }[] = [];
  return {
    turn: async () => {
      const fromMs = Date.now();
      signal("SIGCONT");
      await pause(TURN_MS);
      signal("SIGSTOP");
      turns.push({ fromMs, toMs: Date.now() });
    },
    end: async () => {
      // Its time is over.
      signal("SIGALRM");
      signal("SIGCONT");
      await until(
        "pgbench's end",
        { deadlineMs: 30_000, everyMs: 20 },
        () => !child.isRunning || notYet(child.logTail()),
      );
      const lines = readFileSync(log, "ascii").matchAll(/ (\d+) (\d+)\n/g);
      const endsMs = Array.from(lines, ([, seconds, us]) => Number(seconds) * 1_000 + Number(us) / 1_000);
      rmSync(log);
      return turns.map(
        ({ fromMs, toMs }) => (1_000 * endsMs.filter((ms) => ms >= fromMs && ms < toMs).length) / (toMs - fromMs),
      );
    },
  };
}
