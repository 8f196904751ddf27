/** Interrupts a pg_rewind after it has begun to overwrite its target. */
import { readFileSync } from "node:fs";
import { findRewindProcesses } from "../../../agent/engine/postgres/rebuild/unfinished-rewind.ts";
import { readProcessTitle } from "../../../agent/os/processes.ts";
import { until } from "../../support/harness/until.ts";

const TIMEOUT_MS = 60_000;

export async function killRewindAtWork(dataDirectory: string): Promise<void> {
  await until("pg_rewind at work", { deadlineMs: TIMEOUT_MS, everyMs: 1 }, () => {
    for (const pid of findRewindProcesses(dataDirectory)) {
      if (readProcessTitle(pid).includes("--dry-run") || writtenBy(pid) < 1_000_000) continue;
      process.kill(pid, "SIGKILL");
      return pid;
    }
    return null;
  });
}

/** In bytes; 0 when the process has ended. */
function writtenBy(pid: number): number {
  try {
    return Number(/^wchar: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, "utf8"))?.[1] ?? 0);
  } catch {
    return 0;
  }
}
