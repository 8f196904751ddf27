/**
 * Finds errant transactions, which a server has and its primary does not, and reads them from the server's binary log.
 */
import { open } from "node:fs/promises";
import {
  type ConnectionTarget,
  isEnabled,
  type Row,
  columnText,
  withConnection,
  type QueryFn,
} from "../connection/connection.ts";
import type { Control } from "../control.ts";
import { BinlogEventReader } from "../log/events.ts";
import { listLogFiles } from "../log/files.ts";
import { readMetadata } from "../server/metadata.ts";
import { truncateText, describeTransaction } from "./statements.ts";
import type { Errant, ErrantTransaction } from "#shared/domain/messages.ts";
import { MAX_ERRANT } from "#shared/domain/wire/limits.ts";

/** How an engine compares the GTIDs of two servers. */
export interface GtidDialect {
  /** The global variable that holds all of the server's GTIDs. */
  variable: string;
  /**
   * How to read a primary's GTIDs, including commits that still wait for an acknowledgement, because replicas may
   * already have those.
   */
  ofPrimary: { columns: string; read: (row: Row) => string };
  /** Reads the value of `variable` for a stopped server, from its newest binary log file. */
  readFromFile: (file: string, dataDirectory: string) => Promise<string>;
  /** Returns null if the primary has all of the GTIDs in `own`. */
  compare: (own: string, primary: string, dataDirectory: string) => GtidDifference | null;
  /**
   * Whether a server with the GTIDs `now` still has those of `earlier`. An engine omits this if `compare` gives the
   * same answer.
   */
  hasKept?: (now: string, earlier: string) => boolean;
  /** Whether a running server may have a local write that `compare` does not find. Omitted if `compare` finds all. */
  mayHideWrite?: (query: QueryFn, primary: string) => Promise<boolean>;
}

interface LocatedTransaction {
  gtid: string;
  from: number;
  to: number;
  /** Whether the GTID looks like that of the transaction with which a promotion begins a reign. */
  mayOpenReign: boolean;
}

export interface GtidDifference {
  gtids: string;
  /** A lower bound on the number of errant transactions. */
  count: number;
  /**
   * Returns a number that changes with each errant transaction before `file`, and is 0 if there is none. If two
   * consecutive files give the same number, the older one has no errant transaction.
   */
  before: (file: string) => Promise<number>;
  walk: (file: string, onErrant: (transaction: LocatedTransaction) => void) => Promise<unknown>;
  /** The command line that prints the errant transactions, without the file names. */
  reader: string;
  /**
   * Returns why the errant GTIDs cannot be removed even though their transactions changed no data, or null if they can.
   * It is called while replication is stopped and the global read lock is held.
   */
  findBlocker: (control: Control) => Promise<string | null>;
  /** Deletes the binary log and all GTIDs. Changes nothing if the server refuses. */
  reset: (control: Control) => Promise<unknown>;
  /**
   * After `reset`, sets the server's GTIDs to the previous ones without the errant ones, and releases the global read
   * lock.
   */
  restore: (control: Control) => Promise<unknown>;
}

export interface GtidComparison {
  gtids: GtidDialect;
  dataDirectory: string;
  /** Queries the local server; null if it is stopped. */
  query: QueryFn | null;
  primary: ConnectionTarget;
}

export interface ErrantSearchResult {
  errant: Errant;
  difference: GtidDifference;
  /** The binary log files that contain the errant transactions, oldest first. */
  files: string[];
  /** The timestamps of the transactions that were read, oldest first. */
  wallMs: number[];
}

const QUERY_TIMEOUT_MS = 5_000;
/** At most this many errant transactions are read. Spec: LOSS-2 */
const MAX_READ = 10_000;

/**
 * Returns the GTIDs that only the local server has, or null if there are none. The local GTIDs are read before the
 * primary's, because otherwise a transaction that has just arrived would look errant. Rejects if either read fails.
 */
export async function compareWithPrimary({
  gtids,
  dataDirectory,
  query,
  primary,
}: GtidComparison): Promise<GtidDifference | null> {
  const own = query
    ? columnText((await query(`SELECT @@global.${gtids.variable} AS gtids`))[0]?.["gtids"])
    : await gtids.readFromFile((await listBinlogFiles(dataDirectory)).at(-1) ?? "", dataDirectory);
  return gtids.compare(own, await readPrimaryGtids({ gtids, primary }), dataDirectory);
}

async function readPrimaryGtids({ gtids, primary }: Pick<GtidComparison, "gtids" | "primary">): Promise<string> {
  const sql = `SELECT ${gtids.ofPrimary.columns}, @@global.read_only AS read_only`;
  const row = await withConnection(primary, (connection) => connection.queryOne(sql, QUERY_TIMEOUT_MS));
  if (isEnabled(row["read_only"])) throw new Error("the server to compare with is no primary");
  return gtids.ofPrimary.read(row);
}

/** The result of a search. `none` means that the binary log certainly holds no local write. */
export type ErrantFinding = Errant | "none" | "unknown";

/**
 * Returns the server's errant transactions. If it finds none, it returns `none` when that is certain, and otherwise
 * `unknown`. Rejects as `compareWithPrimary` does. Spec: FENCE-7
 */
export async function findOwnWrites(comparison: GtidComparison): Promise<ErrantFinding> {
  const { gtids, query } = comparison;
  const found = await findErrant(comparison);
  if (found !== null) return found.errant;
  return query === null || (await gtids.mayHideWrite?.(query, await readPrimaryGtids(comparison))) ? "unknown" : "none";
}

/** Returns null if there are no errant transactions. Rejects as `compareWithPrimary` does. Spec: RECOVER-1 */
export async function findErrant(comparison: GtidComparison): Promise<ErrantSearchResult | null> {
  const difference = await compareWithPrimary(comparison);
  if (difference === null) return null;
  const { inFiles, seen, isWhole } = await readErrantTransactions(difference, comparison.dataDirectory);
  const read = inFiles.flatMap(({ transactions }) => transactions);
  const count = Math.max(difference.count, isWhole ? seen : seen + 1);
  const listed = read.toSorted((a, b) => Number(a.isHarmless) - Number(b.isHarmless)).slice(0, MAX_ERRANT.listed);
  const errant = {
    count,
    gtids: truncateText(difference.gtids, MAX_ERRANT.gtids),
    listed: listed.map(({ gtid, statement }) => ({ gtid, statement })),
    unread: count - read.length,
    isHarmless: read.length === count && read.every(({ isHarmless }) => isHarmless),
  };
  const wallMs = read
    .map((each) => each.wallMs)
    .filter((ms) => ms > 0)
    .toSorted((a, b) => a - b);
  return { errant, difference, files: inFiles.map(({ file }) => file), wallMs };
}

type ReadTransaction = ErrantTransaction & { isHarmless: boolean; wallMs: number };

/**
 * Reads the errant transactions, from the newest file backwards. `isWhole` is true if it got back to the first of them.
 */
async function readErrantTransactions(difference: GtidDifference, dataDirectory: string) {
  const inFiles: { file: string; transactions: ReadTransaction[] }[] = [];
  let [seen, behind] = [0, Infinity];
  try {
    for (const file of (await listBinlogFiles(dataDirectory)).toReversed()) {
      const before = await difference.before(file);
      const locations: LocatedTransaction[] = [];
      if (before !== behind)
        await difference.walk(file, (transaction) => (seen += 1) <= MAX_READ && locations.push(transaction));
      if (locations.length > 0) inFiles.unshift({ file, transactions: await readTransactions(file, locations) });
      behind = before;
      if (behind === 0) break;
    }
  } catch {
    // The remaining transactions are reported as unread.
    return { inFiles, seen, isWhole: false };
  }
  return { inFiles, seen, isWhole: behind === 0 };
}

async function readTransactions(path: string, locations: readonly LocatedTransaction[]): Promise<ReadTransaction[]> {
  await using file = await open(path, "r");
  const events = new BinlogEventReader(file);
  await events.readFormatDescription();
  const read: ReadTransaction[] = [];
  for (const location of locations) {
    // The first four bytes of an event are its timestamp.
    const wallMs = ((await events.readAt(location.from))?.bytes.readUInt32LE(0) ?? 0) * 1_000;
    read.push({ gtid: location.gtid, wallMs, ...(await describeTransaction(events, location)) });
  }
  return read;
}

async function listBinlogFiles(dataDirectory: string): Promise<string[]> {
  const { logIndex } = readMetadata(dataDirectory);
  if (logIndex === null) throw new Error("it is not known where the binary log of this server is");
  return listLogFiles(logIndex, dataDirectory);
}
