/**
 * Tunes V8 so that the agent leaves the host's memory to the database, and so that garbage collection does not slow
 * down a failover.
 */
import { flushCompileCache } from "node:module";
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import type { ProcessName } from "#shared/domain/processes.ts";

const FLAGS = [
  // Few of the agent's objects live long, so a larger young generation would only fill with garbage.
  "--semi-space-growth-factor=1",
  // Keep the bytecode of rarely used functions, so that a failover does not have to compile them again.
  "--no-flush-bytecode",
  "--expose-gc",
];
/**
 * Raises the threshold of Maglev, V8's mid-tier compiler, tenfold. By default it would optimise the polling code just
 * when polls become frequent, which costs 10 ms of CPU time during a failover. Now it optimises only really hot code,
 * such as a log reader.
 */
const OPTIMISE_LATE = "--invocation-count-for-maglev=4000";
/** No code of the agent is hot enough to be worth TurboFan. */
const AGENT_FLAGS = ["--no-turbofan", OPTIMISE_LATE];
/**
 * The interval of a forced full garbage collection on a database host, which takes 15 ms. By itself V8 collects only
 * when its heap fills up. That happens under load, such as in a failover, where it costs 50 ms of CPU time.
 */
const COLLECT_EVERY_MS = 60_000;
/**
 * A connector collects less often, because its sessions pause for each collection and it has no failover to prepare
 * for. Without forced collections its heap grows for half an hour.
 */
const CONNECTOR_COLLECTS_EVERY_MS = 300_000;

let liveBytes: number | null = null;

/** The heap size after the last full collection, including buffers; null before the first. */
export function liveHeapBytes(): number | null {
  return liveBytes;
}

/**
 * Limits the memory use of this process from now on. Call it after startup, which these flags would slow down. The
 * compile cache is saved first, because cached code is used only under the V8 flags with which it was saved.
 */
export function limitMemoryUse(name: ProcessName): void {
  flushCompileCache();
  for (const flag of name === "agent" ? [...FLAGS, ...AGENT_FLAGS] : FLAGS) setFlagsFromString(flag);
  // `--expose-gc` adds the function only to contexts that are created after the flag is set.
  const gc = runInNewContext("gc") as () => void;
  const collect = (): void => {
    gc();
    const heap = getHeapStatistics();
    liveBytes = heap.used_heap_size + heap.external_memory;
  };
  collect();
  setInterval(collect, name === "connector" ? CONNECTOR_COLLECTS_EVERY_MS : COLLECT_EVERY_MS).unref();
}
