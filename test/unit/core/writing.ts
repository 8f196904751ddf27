/** A primary that writes, and replicas that have come as far as a test says. */
import { formatLsn } from "#shared/domain/position.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { pass, poll, position, REPLICAS, runningCluster, type PollPatch } from "./builders.ts";
import { routeOf } from "./listening.ts";

const START = 0x3000100;

/** A primary that writes 4 kB a second, and replicas that have come as far as is said of them. */
export class Writing {
  readonly cluster = runningCluster();
  #end = START;

  constructor() {
    // Everybody has been ONLINE for a moment.
    this.seconds(2);
  }

  get state() {
    return this.cluster.state;
  }

  /** Where the primary's log ended so many seconds ago. */
  ago(seconds: number): number {
    return Math.max(START, this.#end - seconds * 0x1000);
  }

  /** Lets a second go by. Who is not named has everything; who is named null says nothing. */
  second(says: Record<string, PollPatch | null> = {}, writes = 0x1000): void {
    pass(this.cluster, MEDIUM_SETTINGS.pollMs);
    this.#end += writes;
    if (says["db1"] !== null) poll(this.cluster, "db1", at(this.#end, this.#end, says["db1"]));
    for (const name of REPLICAS) {
      const patch = says[name];
      if (patch !== null) poll(this.cluster, name, at(this.#end, this.#end, patch));
    }
  }

  seconds(count: number, says: () => Record<string, PollPatch | null> = () => ({}), writes = 0x1000): void {
    for (let second = 0; second < count; second += 1) this.second(says(), writes);
  }

  stateOf(name: string): string {
    const { state, reason } = this.state.durable.members[name] ?? {};
    return `${state}(${reason?.kind})`;
  }

  readers(): string[] {
    return routeOf(this.cluster, "read-only").targets.map(({ member }) => member);
  }
}

/** A log that reaches to `received` and is applied up to `applied`. */
export function at(received: number, applied = received, { server, ...head }: PollPatch = {}): PollPatch {
  return { ...head, server: { position: position(formatLsn(BigInt(received))), applied, ...server } };
}

/** What a replica says that gets no further than `lsn`. */
export function stuckAt(lsn: number, { server, ...head }: PollPatch = {}): PollPatch {
  return { ...head, server: { position: position(formatLsn(BigInt(lsn))), applied: lsn, ...server } };
}

/** What an agent says of a primary whose log begins at `lsn`. */
export function begins(lsn: number): PollPatch {
  const health = { troubles: [], commitWaitMs: null, logStart: formatLsn(BigInt(lsn)), paddingBytes: 0 };
  return { server: { health } };
}
