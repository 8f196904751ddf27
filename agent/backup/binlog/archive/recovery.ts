/**
 * Carries out the requests of `read.ts` (plan, fetch and prune) inside the archive process. Spec: BINLOG-2, BINLOG-4
 */
import { rm, writeFile } from "node:fs/promises";
import { listDirectory, openStore } from "./bucket-store.ts";
import type { GtidState, BinlogFormat } from "./format.ts";
import type { BackupPosition, History, SurvivingPiece } from "./history.ts";
import { appendRange, LogFile, type ByteRange, type Transaction } from "./log-file.ts";
import { MAX_AHEAD_MS, formatSegmentName, type Segment, parseSegmentName } from "./names.ts";
import { archiveDirectory, Damaged, isMissing, type ArchiveStore } from "./store.ts";

export function toBackupPosition(state: GtidState): BackupPosition {
  return { timeline: state.isTimelineKnown ? state.timeline : null, position: state.position, digest: state.digest() };
}

export class ArchiveRecovery {
  readonly #backupDirectory: string;
  readonly #format: BinlogFormat;

  constructor(backupDirectory: string, format: BinlogFormat) {
    this.#backupDirectory = backupDirectory;
    this.#format = format;
  }

  async plan(start: ReplayStart): Promise<ReplayPlan> {
    const path = archiveDirectory(this.#backupDirectory);
    const systemIds = await this.#listSystemIds();
    if (start.systemId === null && systemIds.length > 1)
      throw new Error(`${path} holds the archives of several dataservices, and the backup does not name its own`);
    const systemId = systemIds.find((id) => id === (start.systemId ?? id));
    if (systemId === undefined)
      return {
        systemId: null,
        endsBefore: true,
        files: [],
        completeToWallMs: null,
        gap: `${path} holds no archive of this dataservice`,
      };
    const store = this.#createStore(systemId);
    const state = this.#format.parse(start.gtids, systemId);
    const base = toBackupPosition(state);
    const segments = await store.listCheckingSizes(base.position);
    const history = await store.history(segments);
    const files = (await listNeededPieces(state, history, store)).map(({ segment, last, completeToWallMs }) => ({
      name: formatSegmentName(segment),
      bytes: segment.bytes,
      completeToWallMs,
      systemId,
      last,
    }));
    const completeToWallMs = history.findRunAfter(base)?.completeToWallMs ?? null;
    return { systemId, files, completeToWallMs, gap: history.gapAfter(base), endsBefore: history.endsBefore(base) };
  }

  async fetch(archived: ArchivedFile, options: FetchOptions): Promise<FetchResult> {
    const store = this.#createStore(archived.systemId);
    const segment = parseSegmentName(archived.name);
    if (segment === null) throw new Error(`${archived.name} is no file of an archive`);
    const uncutPath = `${options.into}.whole`;
    let file: LogFile | undefined;
    try {
      await store.withCurrent(segment, (current) => writeFile(uncutPath, store.content(current), { mode: 0o600 }));
      file = await LogFile.open(uncutPath, store.reading);
      return await this.#extractTransactions(file, { ...archived, segment }, options);
    } catch (error) {
      await rm(options.into, { force: true });
      const { message } = error as Error;
      const path = store.segmentPath(segment);
      throw new Error(`${path}${error instanceof Damaged ? " is damaged" : ""}: ${message}`, { cause: error });
    } finally {
      await file?.close();
      await rm(uncutPath, { force: true });
    }
  }

  /**
   * Deletes the archived files that none of the remaining backups (`kept`) needs. A backup with an unknown system id
   * could belong to any dataservice, so it is taken into account in every dataservice's archive.
   */
  async prune(kept: readonly ReplayStart[]): Promise<PruneResult> {
    const pruned = { files: 0, bytes: 0 };
    const systemIds = await this.#listSystemIds();
    for (const id of systemIds) {
      const own = kept.filter(({ systemId }) => (systemId ?? id) === id);
      if (own.length === 0 || (systemIds.length > 1 && own.every(({ systemId }) => systemId === null))) continue;
      const store = this.#createStore(id);
      const segments = await store.list();
      const history = await store.history(segments);
      let needed = Infinity;
      for (const { gtids } of own) {
        const state = this.#format.parse(gtids, id);
        const [first] = await listNeededPieces(state, history, store);
        needed = Math.min(needed, state.position, first?.last ?? Infinity);
      }
      // The oldest files are deleted first, so that an interruption leaves no hole.
      for (const segment of segments.filter(({ last }) => last < needed).toSorted((a, b) => a.last - b.last)) {
        await store.remove(segment);
        pruned.files += 1;
        pruned.bytes += segment.bytes;
      }
    }
    return pruned;
  }

  async #extractTransactions(
    file: LogFile,
    archived: ArchivedFile & { segment: Segment },
    { gtids, into, untilWallMs = Infinity }: FetchOptions,
  ): Promise<FetchResult> {
    const applied = this.#format.parse(gtids, archived.systemId);
    const { state } = file.head;
    if (!applied.covers(state)) throw new Error(`it does not continue the GTIDs ${gtids}, but ${state.text()}`);
    const fetched: Omit<FetchResult, "gtids"> = { count: 0, last: null, next: null, isReached: false };
    const ranges: ByteRange[] = [];
    let head: Buffer | undefined;
    const end = await file.scan((transaction) => {
      const { gtid } = transaction;
      if (state.after(gtid).position > archived.last) return false;
      if (!applied.has(gtid, state)) {
        const wallMs =
          computeCommitTime(transaction, archived.segment) ??
          fetched.last?.wallMs ??
          Math.min(archived.segment.newestWallMs, untilWallMs - 1);
        const summary = { gtid: this.#format.formatGtid(gtid), wallMs };
        if (wallMs >= untilWallMs) {
          Object.assign(fetched, { next: summary, isReached: true });
          return false;
        }
        head ??= file.buildHeader(state);
        appendRange(ranges, transaction);
        applied.add(gtid);
        fetched.count += 1;
        fetched.last = summary;
      }
      state.add(gtid);
      return true;
    });
    if (end === "damaged" || (end === "end" && state.position < archived.last))
      throw new Damaged(`it ends at transaction ${state.position}, before ${archived.last}`);
    const content = async function* (): AsyncGenerator<Buffer> {
      yield head ?? file.buildHeader(state);
      yield* file.read(ranges);
    };
    await writeFile(into, content(), { mode: 0o600 });
    return { ...fetched, gtids: applied.text() };
  }

  #createStore(systemId: string): ArchiveStore {
    return openStore(this.#backupDirectory, {
      format: this.#format,
      systemId,
      unlogged: "",
      onProgress: () => {},
    });
  }

  async #listSystemIds(): Promise<string[]> {
    const path = archiveDirectory(this.#backupDirectory);
    const names = await listDirectory(path).catch((error: unknown) => (isMissing(error) ? [] : Promise.reject(error)));
    return names.filter((name) => /^\d+$/.test(name));
  }
}

/**
 * Returns a transaction's commit time: its timestamp plus the duration of its last statement. Returns null if the
 * timestamp was in the future when it was archived.
 *
 * The duration is accurate only in the log of the primary that wrote the transaction. So it is added only if the sum is
 * not later than the file's `currentWallMs` (with a margin), which only that primary sets.
 */
function computeCommitTime({ wallMs, tookMs }: Transaction, { newestWallMs, currentWallMs }: Segment): number | null {
  if (wallMs > newestWallMs + MAX_AHEAD_MS) return null;
  return wallMs + tookMs <= currentWallMs + MAX_AHEAD_MS ? wallMs + Math.max(0, tookMs) : wallMs;
}

/**
 * Lists the parts of archived files that a replay from the backup's `state` needs. On MySQL these may begin before the
 * backup's position, because a replica's errant transactions count towards that position.
 */
async function listNeededPieces(state: GtidState, history: History, store: ArchiveStore): Promise<SurvivingPiece[]> {
  const pieces = history.findRunAfter(toBackupPosition(state))?.pieces ?? [];
  let first = pieces.findIndex(({ last }) => last >= state.position);
  if (first < 0) return [];
  for (; first > 0; first -= 1) {
    const before = await store.readStateBefore((pieces[first] as SurvivingPiece).segment);
    if (before === null || state.covers(before)) break;
  }
  return pieces.slice(first);
}

export interface ArchivedFile {
  name: string;
  /** The size of the stored file. */
  bytes: number;
  /** Every commit before this time is in this file, or in an earlier one. */
  completeToWallMs: number;
  systemId: string;
  /** The last position in the file that no failover has lost. */
  last: number;
}

export interface FetchResult {
  /** The server's GTIDs once the fetched transactions are applied. */
  gtids: string;
  count: number;
  last: { gtid: string; wallMs: number } | null;
  /** The first transaction that was left out because of `untilWallMs`. */
  next: FetchResult["last"];
  /** Whether the fetch stopped at `untilWallMs`. */
  isReached: boolean;
}

export interface FetchOptions {
  /** The GTIDs that the server has already. */
  gtids: string;
  into: string;
  /** The replay stops before the first transaction at or after this time. */
  untilWallMs?: number | undefined;
}

export interface PruneResult {
  files: number;
  bytes: number;
}

export interface ReplayPlan {
  /** The system id of the archived dataservice, or null if there is no archive. */
  systemId: string | null;
  /** The files with the surviving history after the backup, in order, up to the first gap. */
  files: ArchivedFile[];
  /** Every commit before this time is in the backup or in `files`; null if the archive does not continue the backup. */
  completeToWallMs: number | null;
  /** Why `files` stop short of the end of the archive, or null if they do not. */
  gap: string | null;
  /** Whether the archive is missing or ends before the backup. `gap` then describes this too. */
  endsBefore: boolean;
}

/** The position of a backup, from which a replay starts. */
export interface ReplayStart {
  /** `gtid_executed`, or MariaDB's `gtid_binlog_pos`. */
  gtids: string;
  /** Null if the backup does not record it. The archive must then hold only one dataservice. */
  systemId: string | null;
}
