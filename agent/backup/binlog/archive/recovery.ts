/**
 * Carries out the requests of `read.ts` (plan, fetch and prune) inside the archive process. Spec: BINLOG-2, BINLOG-4
 */
import { readdir, rm, writeFile } from "node:fs/promises";
import type { GtidState, LogFormat } from "./format.ts";
import type { Base, History, Piece } from "./history.ts";
import { extend, LogFile, type Range, type Transaction } from "./log-file.ts";
import { AHEAD_MS, nameOf, type Segment, segmentOf } from "./names.ts";
import { archiveIn, Damaged, isMissing, Store } from "./store.ts";

export function baseOf(state: GtidState): Base {
  return { timeline: state.isTimelineKnown ? state.timeline : null, position: state.position, digest: state.digest() };
}

export class Recovery {
  readonly #backupDirectory: string;
  readonly #format: LogFormat;

  constructor(backupDirectory: string, format: LogFormat) {
    this.#backupDirectory = backupDirectory;
    this.#format = format;
  }

  async plan(start: Start): Promise<Replay> {
    const path = archiveIn(this.#backupDirectory);
    const present = await this.#dataservices();
    if (start.systemId === null && present.length > 1)
      throw new Error(`${path} holds the archives of several dataservices, and the backup does not name its own`);
    const systemId = present.find((id) => id === (start.systemId ?? id));
    if (systemId === undefined)
      return {
        systemId: null,
        endsBefore: true,
        files: [],
        completeToWallMs: null,
        gap: `${path} holds no archive of this dataservice`,
      };
    const store = this.#storeOf(systemId);
    const state = this.#format.parse(start.gtids, systemId);
    const base = baseOf(state);
    const segments = await store.listBySizes(base.position);
    const history = await store.history(segments);
    const files = (await piecesFor(state, history, store)).map(({ segment, last, completeToWallMs }) => ({
      name: nameOf(segment),
      bytes: segment.bytes,
      completeToWallMs,
      systemId,
      last,
    }));
    const completeToWallMs = history.stretchOf(base)?.completeToWallMs ?? null;
    return { systemId, files, completeToWallMs, gap: history.gapAfter(base), endsBefore: history.endsBefore(base) };
  }

  async fetch(archived: ArchivedFile, how: Fetching): Promise<Fetched> {
    const store = this.#storeOf(archived.systemId);
    const segment = segmentOf(archived.name);
    if (segment === null) throw new Error(`${archived.name} is no file of an archive`);
    const whole = `${how.into}.whole`;
    let file: LogFile | undefined;
    try {
      await writeFile(whole, store.content(segment), { mode: 0o600 });
      file = await LogFile.open(whole, store.reading);
      return await this.#cut(file, { ...archived, segment }, how);
    } catch (error) {
      await rm(how.into, { force: true });
      const { message } = error as Error;
      const path = store.pathOf(segment);
      throw new Error(`${path}${error instanceof Damaged ? " is damaged" : ""}: ${message}`, { cause: error });
    } finally {
      await file?.close();
      await rm(whole, { force: true });
    }
  }

  /**
   * Deletes the files that no kept backup needs. A backup with an unknown system id keeps the files that it would need
   * in every dataservice's archive.
   */
  async prune(kept: readonly Start[]): Promise<Pruned> {
    const pruned = { files: 0, bytes: 0 };
    const present = await this.#dataservices();
    for (const id of present) {
      const own = kept.filter(({ systemId }) => (systemId ?? id) === id);
      if (own.length === 0 || (present.length > 1 && own.every(({ systemId }) => systemId === null))) continue;
      const store = this.#storeOf(id);
      const segments = await store.list();
      const history = await store.history(segments);
      let needed = Infinity;
      for (const { gtids } of own) {
        const state = this.#format.parse(gtids, id);
        const [first] = await piecesFor(state, history, store);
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

  async #cut(
    file: LogFile,
    archived: ArchivedFile & { segment: Segment },
    { gtids, into, untilWallMs = Infinity }: Fetching,
  ): Promise<Fetched> {
    const held = this.#format.parse(gtids, archived.systemId);
    const { state } = file.head;
    if (!held.covers(state)) throw new Error(`it does not continue the GTIDs ${gtids}, but ${state.text()}`);
    const fetched: Omit<Fetched, "gtids"> = { count: 0, last: null, next: null, isReached: false };
    const ranges: Range[] = [];
    let head: Buffer | undefined;
    const end = await file.scan((transaction) => {
      const { gtid } = transaction;
      if (state.after(gtid).position > archived.last) return false;
      if (!held.has(gtid, state)) {
        const wallMs =
          timeOf(transaction, archived.segment) ??
          fetched.last?.wallMs ??
          Math.min(archived.segment.newestWallMs, untilWallMs - 1);
        const named = { gtid: this.#format.textOf(gtid), wallMs };
        if (wallMs >= untilWallMs) {
          Object.assign(fetched, { next: named, isReached: true });
          return false;
        }
        head ??= file.headFor(state);
        extend(ranges, transaction);
        held.add(gtid);
        fetched.count += 1;
        fetched.last = named;
      }
      state.add(gtid);
      return true;
    });
    if (end === "damaged" || (end === "end" && state.position < archived.last))
      throw new Damaged(`it ends at transaction ${state.position}, before ${archived.last}`);
    const content = async function* (): AsyncGenerator<Buffer> {
      yield head ?? file.headFor(state);
      yield* file.read(ranges);
    };
    await writeFile(into, content(), { mode: 0o600 });
    return { ...fetched, gtids: held.text() };
  }

  #storeOf(systemId: string): Store {
    return new Store(this.#backupDirectory, { format: this.#format, systemId, unlogged: "", onProgress: () => {} });
  }

  async #dataservices(): Promise<string[]> {
    const path = archiveIn(this.#backupDirectory);
    const names = await readdir(path).catch((error: unknown) => (isMissing(error) ? [] : Promise.reject(error)));
    return names.filter((name) => /^\d+$/.test(name));
  }
}

/**
 * Returns a transaction's commit time, or null if its timestamp was in the future when it was archived. The statement's
 * duration is added only within the file's confirmation time, which only the primary that wrote the transactions sets.
 */
function timeOf({ wallMs, tookMs }: Transaction, { newestWallMs, currentWallMs }: Segment): number | null {
  if (wallMs > newestWallMs + AHEAD_MS) return null;
  return wallMs + tookMs <= currentWallMs + AHEAD_MS ? wallMs + Math.max(0, tookMs) : wallMs;
}

/**
 * Lists the pieces that a backup needs. Errant transactions count towards a MySQL replica's position, so its backup may
 * need files from before that position.
 */
async function piecesFor(state: GtidState, history: History, store: Store): Promise<Piece[]> {
  const pieces = history.stretchOf(baseOf(state))?.pieces ?? [];
  let first = pieces.findIndex(({ last }) => last >= state.position);
  if (first < 0) return [];
  for (; first > 0; first -= 1) {
    const before = await store.stateBefore((pieces[first] as Piece).segment);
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

export interface Fetched {
  /** The server's GTIDs once the fetched transactions are applied. */
  gtids: string;
  count: number;
  last: { gtid: string; wallMs: number } | null;
  /** The first transaction that was left out because of `untilWallMs`. */
  next: Fetched["last"];
  /** Whether the fetch stopped at `untilWallMs`. */
  isReached: boolean;
}

export interface Fetching {
  /** The GTIDs that the server has already. */
  gtids: string;
  into: string;
  /** The replay stops before the first transaction at or after this time. */
  untilWallMs?: number | undefined;
}

export interface Pruned {
  files: number;
  bytes: number;
}

export interface Replay {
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
export interface Start {
  /** `gtid_executed`, or MariaDB's `gtid_binlog_pos`. */
  gtids: string;
  /** Null if the backup does not record it. The archive must then hold only one dataservice. */
  systemId: string | null;
}
