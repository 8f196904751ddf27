/** Judges what each durability promises beyond G2. */
import { clockOf, entriesOf, type Entry, UNKNOWN_SERVER, type Write } from "./history.ts";
import { listEpisodeFaults, listPauses } from "./spans.ts";

/** `degradeMs`, and the time to tell the coordinator and to change the server's setting. */
const MAX_DEGRADE_MS = 12_000 + 3_000;
/** These leave every disk intact, and every host running and reachable. */
const OF_SERVERS_ONLY = new Set(["kill-server", "slow-crash", "sigterm", "switch", "backup", "verify", "evict"]);

const isDegraded = ({ problems }: { problems: string[] }): boolean =>
  problems.some((problem) => problem.startsWith("sync-degraded:"));

/** With `degrade`, whatever keeps the replica from acknowledging, while nothing is wrong with the primary or the coordinator. */
export function longCommitWaits(history: readonly Entry[]): string[] {
  const [start] = entriesOf(history, "start");
  if (!start?.pair) return [];
  return listPauses(history, MAX_DEGRADE_MS).flatMap(({ fromMs, toMs }) => {
    const faults = listEpisodeFaults(history, toMs).filter(({ fault }) => fault !== "new-connections");
    // A later fault of another host excuses only the wait that follows it.
    const otherMs = faults.find(({ role }) => role !== "replica")?.fromMs ?? toMs;
    const [first] = faults;
    if (first?.role !== "replica" || otherMs - fromMs <= MAX_DEGRADE_MS) return [];
    return `commits waited for ${(otherMs - fromMs) / 1_000} s from ${clockOf(fromMs)}, after ${first.fault} of the replica`;
  });
}

/** Asynchronous replication may lose rows only with a disk that is away when the next primary is chosen. */
export function needlessLosses(history: readonly Entry[], lost: readonly Write[]): string[] {
  const writes = entriesOf(history, "write").filter(({ server }) => server !== UNKNOWN_SERVER);
  const needless = lost.filter(({ server, life, atMs }) => {
    const next = writes.find((write) => write.atMs > atMs && (write.server !== server || write.life !== life));
    if (server === UNKNOWN_SERVER || !next) return false;
    const faults = listEpisodeFaults(history, next.atMs);
    return faults.length > 0 && faults.every(({ fault }) => OF_SERVERS_ONLY.has(fault));
  });
  return needless
    .slice(0, 1)
    .map(
      ({ id, server, atMs }) =>
        `${needless.length} rows are lost, although every disk was intact and reachable; the first is row ${id}, by ${server} at ${clockOf(atMs)}`,
    );
}

/** A replica that replicates protects the commits, also while it cannot reach the coordinator itself. */
export function needlessDegrades(history: readonly Entry[]): string[] {
  return entriesOf(history, "headline")
    .filter(isDegraded)
    .filter(({ atMs }) => {
      const faults = listEpisodeFaults(history, atMs);
      return (
        faults.length > 0 && faults.every(({ fault, role }) => fault === "cut-from-coordinators" && role === "replica")
      );
    })
    .slice(0, 1)
    .map(({ atMs }) => `at ${clockOf(atMs)} commits were unprotected, although only the replica's uplink was cut`);
}
