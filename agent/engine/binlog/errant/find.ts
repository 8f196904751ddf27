/**
 * Finds errant transactions, which a server has and its primary does not, and reads them from the server's binary log.
 */
import { open } from "node:fs/promises";
import { type Errant, type ErrantTransaction, MAX_ERRANT } from "#shared/domain/errant.ts";
import {
  type ConnectionTarget,
  isEnabled,
  type Row,
  textOf,
  withConnection,
  type Ask,
} from "../connection/connection.ts";
import type { Control } from "../control.ts";
import { Events } from "../log/events.ts";
import { logFiles } from "../log/files.ts";
import { readMetadata } from "../server/metadata.ts";
import { cut, describe } from "./statements.ts";

/** How an engine compares the GTIDs of two servers. */
export interface Gtids {
  /** The global variable that holds all of the server's GTIDs. */
  variable: string;
  /**
   * How to read a primary's GTIDs, including commits that still wait for an acknowledgement, because replicas may
   * already have those.
   */
  ofPrimary: { columns: string; read: (row: Row) => string };
  /** Reads the value of `variable` for a stopped server, from its newest binary log file. */
  ofFile: (file: string, dataDirectory: string) => Promise<string>;
  /** Returns null if the primary has all of the GTIDs in `own`. */
  compare: (own: string, primary: string, dataDirectory: string) => Difference | null;
  /** Whether a server with the GTIDs `now` still has those of `earlier`. Omitted if `compare` can tell. */
  hasKept?: (now: string, earlier: string) => boolean;
  /** Whether a running server may have a local write that `compare` does not find. Omitted if `compare` finds all. */
  mayHideWrite?: (ask: Ask, primary: string) => Promise<boolean>;
}

interface Located {
  gtid: string;
  from: number;
  to: number;
  /** Whether the GTID is of the kind that a promotion writes. */
  mayOpenReign: boolean;
}

export interface Difference {
  gtids: string;
  /** A lower bound on the number of errant transactions. */
  count: number;
  /** Returns a number that grows with each errant transaction before `file`, or 0 if there is none. */
  before: (file: string) => Promise<number>;
  walk: (file: string, onErrant: (one: Located) => void) => Promise<unknown>;
  /** The command line that prints the errant transactions, without the file names. */
  reader: string;
  /**
   * Called on a stopped and locked replica. Returns why the errant GTIDs cannot be removed although they are harmless,
   * or null.
   */
  obstacle: (control: Control) => Promise<string | null>;
  /** Deletes the binary log and all GTIDs. Changes nothing if the server refuses. */
  reset: (control: Control) => Promise<unknown>;
  /** Restores the server's GTIDs without the errant ones, and releases the lock. */
  restore: (control: Control) => Promise<unknown>;
}

export interface Comparing {
  gtids: Gtids;
  dataDirectory: string;
  /** Queries the local server; null if it is stopped. */
  ask: Ask | null;
  primary: ConnectionTarget;
}

export interface Found {
  errant: Errant;
  difference: Difference;
  /** The binary log files that contain the errant transactions, oldest first. */
  files: string[];
  /** The timestamps of the transactions that were read, oldest first. */
  wallMs: number[];
}

const ANSWER_MS = 5_000;
/** At most this many errant transactions are read. */
const MAX_READ = 10_000;

/**
 * Reads the local GTIDs first, because otherwise a transaction that has just arrived would look errant. Rejects if the
 * GTIDs of either server cannot be read.
 */
export async function compareWithPrimary({
  gtids,
  dataDirectory,
  ask,
  primary,
}: Comparing): Promise<Difference | null> {
  const own = ask
    ? textOf((await ask(`SELECT @@global.${gtids.variable} AS gtids`))[0]?.["gtids"])
    : await gtids.ofFile((await filesOf(dataDirectory)).at(-1) ?? "", dataDirectory);
  return gtids.compare(own, await gtidsOfPrimary({ gtids, primary }), dataDirectory);
}

async function gtidsOfPrimary({ gtids, primary }: Pick<Comparing, "gtids" | "primary">): Promise<string> {
  const sql = `SELECT ${gtids.ofPrimary.columns}, @@global.read_only AS read_only`;
  const row = await withConnection(primary, (connection) => connection.askOne(sql, ANSWER_MS));
  if (isEnabled(row["read_only"])) throw new Error("the server to compare with is no primary");
  return gtids.ofPrimary.read(row);
}

/** The result of a search. `none` means that the binary log certainly holds no local write. */
export type Finding = Errant | "none" | "unknown";

/** Rejects as `compareWithPrimary` does. Spec: FENCE-7 */
export async function findOwnWrites(comparing: Comparing): Promise<Finding> {
  const { gtids, ask } = comparing;
  const found = await findErrant(comparing);
  if (found !== null) return found.errant;
  return ask === null || (await gtids.mayHideWrite?.(ask, await gtidsOfPrimary(comparing))) ? "unknown" : "none";
}

/** Returns null if there are no errant transactions. Rejects as `compareWithPrimary` does. Spec: RECOVER-1 */
export async function findErrant(comparing: Comparing): Promise<Found | null> {
  const difference = await compareWithPrimary(comparing);
  if (difference === null) return null;
  const { inFiles, seen, isWhole } = await readLog(difference, comparing.dataDirectory);
  const read = inFiles.flatMap(({ transactions }) => transactions);
  const count = Math.max(difference.count, isWhole ? seen : seen + 1);
  const listed = read.toSorted((a, b) => Number(a.isHarmless) - Number(b.isHarmless)).slice(0, MAX_ERRANT.listed);
  const errant = {
    count,
    gtids: cut(difference.gtids, MAX_ERRANT.gtids),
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

type Read = ErrantTransaction & { isHarmless: boolean; wallMs: number };

/**
 * Reads the errant transactions, from the newest file backwards. `isWhole` says whether it reached a point before all
 * of them.
 */
async function readLog(difference: Difference, dataDirectory: string) {
  const inFiles: { file: string; transactions: Read[] }[] = [];
  let [seen, behind] = [0, Infinity];
  try {
    for (const file of (await filesOf(dataDirectory)).toReversed()) {
      const before = await difference.before(file);
      const places: Located[] = [];
      if (before !== behind) await difference.walk(file, (one) => (seen += 1) <= MAX_READ && places.push(one));
      if (places.length > 0) inFiles.unshift({ file, transactions: await readAll(file, places) });
      behind = before;
      if (behind === 0) break;
    }
  } catch {
    // The remaining transactions are reported as unread.
    return { inFiles, seen, isWhole: false };
  }
  return { inFiles, seen, isWhole: behind === 0 };
}

async function readAll(path: string, places: readonly Located[]): Promise<Read[]> {
  const file = await open(path, "r");
  try {
    const events = new Events(file);
    await events.description();
    const read: Read[] = [];
    for (const place of places) {
      // The first four bytes of an event are its timestamp.
      const wallMs = ((await events.at(place.from))?.bytes.readUInt32LE(0) ?? 0) * 1_000;
      read.push({ gtid: place.gtid, wallMs, ...(await describe(events, place)) });
    }
    return read;
  } finally {
    await file.close();
  }
}

async function filesOf(dataDirectory: string): Promise<string[]> {
  const { logIndex } = readMetadata(dataDirectory);
  if (logIndex === null) throw new Error("it is not known where the binary log of this server is");
  return logFiles(logIndex, dataDirectory);
}
