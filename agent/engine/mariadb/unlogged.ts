/**
 * Shows which replicas lack what a primary wrote while its binary log had stopped. No GTID is missing on them, so the
 * primary logs a mark when it opens again. A server lacks those writes if it has got the mark by replication, and not in
 * a copy of the data. Spec: UNLOGGED-1
 */
import { readMetadata } from "../binlog/server/metadata.ts";
import type { Gtid } from "./gtid.ts";

/** The server id of the mark. Read as an IPv4 address, it is in a reserved range. */
export const UNLOGGED_SERVER_ID = 0xf100_0000;

export function lacksUnloggedWrites(dataDirectory: string, gtids: readonly Gtid[]): boolean {
  const marks = gtids.filter(({ server }) => server === UNLOGGED_SERVER_ID);
  return marks.some(({ sequence }) => sequence > (readMetadata(dataDirectory).completeUpTo ?? 0));
}
