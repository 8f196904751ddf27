/** Keeps the agent small, to leave the host's memory to the database, and its garbage out of a failover's way. */
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { keepCompiled } from "./compile-cache.ts";
import type { ProcessName } from "#shared/domain/processes.ts";

const FLAGS = [
  // Few of an agent's objects live long: more room for new ones would only be filled.
  "--semi-space-growth-factor=1",
  // What only a failover needs must not be compiled again for it.
  "--no-flush-bytecode",
  "--expose-gc",
];
/**
 * What runs with each poll would be optimised just when polls come fast: in a failover, for 10 ms of the processor. So only
 * code that runs ten times as often is, as for reading a log. Node 20 has no such compiler.
 */
const OPTIMISE_LATE = Number.parseInt(process.versions.node, 10) >= 22 ? ["--invocation-count-for-maglev=4000"] : [];
/** None of the agent's code is hot. */
const AGENT_FLAGS = ["--no-turbofan", ...OPTIMISE_LATE];
/**
 * How often all garbage is collected beside a server, in 15 ms. Left to itself, V8 waits until the memory for it runs out. That happens
 * when much is done at once: in a failover, where it costs 50 ms of the processor.
 */
const COLLECT_EVERY_MS = 60_000;
/** A connector has no failover to prepare for, and its sessions wait for each collection. Without any it grows for half an hour. */
const CONNECTOR_COLLECTS_EVERY_MS = 300_000;

let liveBytes: number | null = null;

/** What the last collection of all garbage has left, buffers included; null before the first. */
export function liveHeapBytes(): number | null {
  return liveBytes;
}

/**
 * Keeps the process small from now on. To be called after the start, which it would slow down. Compiled code is only
 * found again under the flags under which it was stored, so it is stored first.
 */
export function staySmall(name: ProcessName): void {
  keepCompiled();
  for (const flag of name === "agent" ? [...FLAGS, ...AGENT_FLAGS] : FLAGS) setFlagsFromString(flag);
  // The flag gives the function only to contexts that are made after it.
  const gc = runInNewContext("gc") as () => void;
  const collect = (): void => {
    gc();
    const heap = getHeapStatistics();
    liveBytes = heap.used_heap_size + heap.external_memory;
  };
  collect();
  setInterval(collect, name === "connector" ? CONNECTOR_COLLECTS_EVERY_MS : COLLECT_EVERY_MS).unref();
}
