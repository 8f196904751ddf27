/** A standby whose replay is slow, and never hangs for long. */
import { setTimeout as pause } from "node:timers/promises";
import { signal } from "../../../agent/os/processes.ts";
import type { Node, Replicated } from "./replicated.ts";

/** A deadline that such a replay outlasts. Each of its steps has this long, also on a busy machine. */
export const OUTLASTED_MS = 4_000;

/** Runs `work`. For longer than `OUTLASTED_MS`, the replay gets only a moment in every tenth of a second. */
export async function withSlowReplay<T>(cluster: Replicated, standby: Node, work: () => Promise<T>): Promise<T> {
  const [startup] = await cluster.sql(standby, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup'");
  if (!startup) throw new Error(`${standby.member.name} replays nothing`);
  const pid = Number(startup["pid"]);
  const slowDown = async () => {
    const endMs = performance.now() + 1.25 * OUTLASTED_MS;
    while (performance.now() < endMs) {
      signal(pid, "SIGSTOP");
      await pause(100);
      signal(pid, "SIGCONT");
      await pause(1);
    }
  };
  const [, result] = await Promise.all([slowDown(), work()]);
  return result;
}
