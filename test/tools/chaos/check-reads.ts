/** Judges the reads through the connector's writers' port. */
import { clockOf, entriesOf, type Entry, type Miss, type Write } from "./history.ts";

interface StaleRead {
  miss: Miss;
  write: Write;
}

/**
 * Returns the reads that have missed a row that was acknowledged before they were sent.
 *
 * With asynchronous replication a successor may lack such a row, but then no later primary has it either. So a row counts only
 * if it has survived to the end: the server that lacked it must have been replaced by then.
 */
export function staleReads(history: readonly Entry[]): StaleRead[] {
  const writes = new Map(entriesOf(history, "write").map((write) => [write.id, write]));
  const mayLose = entriesOf(history, "start")[0]?.mayLose === true;
  const online = new Set(entriesOf(history, "end")[0]?.online);
  const survivors = new Set(entriesOf(history, "rows").flatMap(({ server, ids }) => (online.has(server) ? ids : [])));
  return entriesOf(history, "miss").flatMap((miss) => {
    const write = writes.get(miss.id);
    if (!write || write.atMs > miss.sentMs) return [];
    return mayLose && !survivors.has(miss.id) ? [] : { miss, write };
  });
}

export function forbiddenReads(history: readonly Entry[]): string[] {
  const stale = staleReads(history);
  return stale
    .slice(0, 1)
    .map(
      ({ miss, write }) =>
        `${stale.length} reads were stale; the first, on a ${miss.session} session at ${clockOf(miss.sentMs)}, missed row ${miss.id} on ${miss.server}, which ${write.server} had acknowledged ${miss.sentMs - write.atMs} ms before`,
    );
}
