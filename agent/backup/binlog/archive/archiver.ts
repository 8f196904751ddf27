/**
 * Copies this member's binary log into the archive, in repeated passes called rounds. The primary appends its new
 * transactions. Any member can fill a hole (a range of transactions that the archive lacks) from its own log, but a
 * replica first waits for the primary to do so. Spec: BINLOG-1, BINLOG-3
 */
import { basename } from "node:path";
import { listLogFiles } from "../../../engine/binlog/log/files.ts";
import { listDirectory, openStore } from "./bucket-store.ts";
import { Copier, type BinlogSource, type CopierOptions, type WantedRange } from "./copier.ts";
import { shortDigest, type BinlogFormat, type HistoryPoint } from "./format.ts";
import type { BackupPosition, History, Hole } from "./history.ts";
import { EncryptedLog, LogFile } from "./log-file.ts";
import { type Segment, UNKNOWN_DIGEST } from "./names.ts";
import { toBackupPosition } from "./recovery.ts";
import { Scrub } from "./scrub.ts";
import type { ArchiveStore } from "./store.ts";
import type { RecoveryWindow } from "#shared/domain/messages.ts";

/**
 * How long a replica waits for the primary to fill a hole, and how long a member waits before it retries a hole that it
 * could not fill.
 */
const HOLE_MS = { waitForPrimary: 10_000, retry: 300_000 };

export interface KnownBackup {
  path: string;
  gtids: string;
  /** The earliest time to which this backup can be recovered. */
  wallMs: number;
}

/** The input of one round: what the agent knows about its server. */
export interface ArchiveRound {
  systemId: string;
  log: { index: string; dataDirectory: string; unlogged: string } | null;
  /** The server's timeline, and the position at which that began. */
  timeline: HistoryPoint | null;
  role:
    /**
     * `currentWallMs` is a time, before this round began, at which the server was known to be the primary and to log
     * all writes. The archive is complete up to that time once the round has copied the log to its end.
     */
    | { kind: "primary"; currentWallMs: number | null }
    /**
     * A member that is not the primary.
     * - `trustedTo`: up to this position, its log has only transactions that a primary wrote.
     * - `isStreaming`: it replicates from a primary, and so is on that primary's timeline.
     * - `isUrgent`: a rebuild is about to discard its log.
     */
    | { kind: "other"; trustedTo: number; isStreaming: boolean; isUrgent: boolean };
  /** Oldest first. */
  backups: KnownBackup[];
}

interface ArchiveCoverage {
  windows: RecoveryWindow[];
  /** Why no backup can be recovered up to the end of the archive, or null if one can. */
  gap: string | null;
}

export interface RoundResult {
  /**
   * The state of the archive, or null if it could not be read. `backupNames` is a digest that changes when a backup is
   * added or deleted.
   */
  seen: (ArchiveCoverage & { backupNames: string }) | null;
  failure: string | null;
  /** Whether there is more to copy, so that the next round should start at once. */
  hasMore: boolean;
  /** Whether the primary's log was copied to its end. */
  isCurrent: boolean;
  warnings: string[];
}

export interface ArchiverOptions extends CopierOptions {
  backupDirectory: string;
  format: BinlogFormat;
  systemId: string;
  onProgress: () => void;
}

export class Archiver {
  readonly systemId: string;
  readonly #backupDirectory: string;
  readonly #store: ArchiveStore;
  readonly #scrub: Scrub;
  readonly #appender: Copier;
  readonly #holeFiller: Copier;
  /** The position at which the archive ends, and since when it has ended there. */
  #end = { position: -1, sinceMs: 0 };
  /** When this member next tries to fill each hole. */
  #holes = new Map<string, { dueMs: number; wasTried: boolean }>();

  constructor(options: ArchiverOptions) {
    this.systemId = options.systemId;
    this.#backupDirectory = options.backupDirectory;
    this.#store = openStore(options.backupDirectory, { ...options, unlogged: "" });
    this.#scrub = new Scrub(this.#store);
    this.#appender = new Copier(this.#store, options);
    this.#holeFiller = new Copier(this.#store, options);
  }

  /** Runs one round. It never rejects: a step that fails is reported in `failure`, and the other steps still run. */
  async round(round: ArchiveRound): Promise<RoundResult> {
    const result: RoundResult = { seen: null, failure: null, hasMore: false, isCurrent: false, warnings: [] };
    const attempt = (work: () => Promise<unknown>): Promise<unknown> =>
      work().catch((error: unknown) => (result.failure ??= this.#describeError(error)));
    await attempt(async () => {
      await this.#store.create();
      let segments = await this.#list(round);
      if (round.role.kind === "primary") {
        await attempt(async () => (result.warnings = await this.#scrub.round(segments)));
        if (result.warnings.length > 0) segments = await this.#list(round);
      }
      await attempt(() => this.#append(round, segments, result));
      const names = (await listDirectory(this.#backupDirectory)).filter((name) => !name.startsWith("."));
      const bases = this.#listBackupPositions(round, names);
      let history = await this.#store.history(round.role.kind === "primary" ? await this.#list(round) : segments);
      await attempt(async () => {
        if (!(await this.#fillHole(round, history, history.holes(bases)))) return;
        result.hasMore = true;
        history = await this.#store.history(await this.#list(round));
      });
      result.seen = { ...computeCoverage(history, bases), backupNames: shortDigest(names.join("/")) };
    });
    return result;
  }

  async close(): Promise<void> {
    await Promise.all([this.#appender.close(), this.#holeFiller.close()]);
  }

  /**
   * Lists the archived files. If a rebuild is about to discard this member's log, the files' sizes are checked too. The
   * member must replace a truncated file now, and cannot wait for the primary to detect it.
   */
  async #list({ role }: ArchiveRound): Promise<Segment[]> {
    const segments = await (role.kind === "other" && role.isUrgent
      ? this.#store.listCheckingSizes(0)
      : this.#store.list());
    for (const copier of [this.#appender, this.#holeFiller]) await copier.checkListing(segments);
    return segments;
  }

  /** Appends new transactions to the end of the server's own timeline. */
  async #append(round: ArchiveRound, segments: readonly Segment[], result: RoundResult): Promise<void> {
    const { role, timeline: own } = round;
    if (own === null || round.log === null) return;
    const { timeline } = own;
    const newest = segments.reduce((highest, segment) => Math.max(highest, segment.timeline), 0);
    const intact = segments.filter(({ isDamaged }) => !isDamaged);
    const end = intact.reduce<Segment | null>(
      (furthest, each) => (each.timeline === timeline && each.last >= (furthest?.last ?? 0) ? each : furthest),
      null,
    );
    const after = end?.last ?? own.position;
    const timelineAt = () => timeline;
    if (role.kind === "other") {
      const isCurrentTimeline = timeline === newest || (timeline > newest && role.isStreaming);
      const isOwn = this.#appender.state?.position === after;
      if (this.#end.position !== after) this.#end = { position: after, sinceMs: performance.now() };
      // A replica appends only if it wrote the archive's last transaction itself, if its log is about to be discarded,
      // or if the archive has stopped growing. Otherwise members would take turns, and each turn would create a new
      // file.
      const mayAppend = isOwn || role.isUrgent || performance.now() - this.#end.sinceMs >= HOLE_MS.waitForPrimary;
      if (!isCurrentTimeline || !mayAppend || segments.length === 0) return this.#appender.close();
      if (role.trustedTo <= after) return;
      const wanted = { after, last: role.trustedTo, timelineAt, digest: end?.lastDigest ?? UNKNOWN_DIGEST };
      result.hasMore = (await this.#appender.copy(await this.#buildSource(round), wanted)) === "more";
      return;
    }
    const remedy = "move it away, or give each dataservice a system identifier of its own";
    if (newest > timeline)
      throw new Error(`${this.#store.path} has timeline ${newest}, and this primary only ${timeline}: ${remedy}`);
    const source = await this.#buildSource(round);
    // A new archive starts with the server's newest log file. Older transactions that backups need are filled in later,
    // like any other hole.
    const from = intact.length > 0 ? after : Math.max(after, await readNewestFileStart(source));
    const { currentWallMs } = role;
    const outcome = await this.#appender.copy(source, {
      after: from,
      last: Infinity,
      timelineAt,
      digest: null,
      currentWallMs,
    });
    result.hasMore = outcome === "more";
    const { state } = this.#appender;
    if (outcome !== "end" || state?.timeline !== timeline) return;
    if (state.position < from)
      throw new Error(
        `${this.#store.path} has ${from} transactions, and this primary only ${state.position}: ${remedy}`,
      );
    if (currentWallMs !== null) await this.#appender.confirm(currentWallMs);
    result.isCurrent = true;
  }

  /** Copies transactions into at most one hole, and returns whether it wrote anything. */
  async #fillHole(round: ArchiveRound, history: History, holes: readonly Hole[]): Promise<boolean> {
    const { role } = round;
    const nowMs = performance.now();
    const known = this.#holes;
    const holeKey = ({ after, last }: Hole) => `${after} ${last}`;
    this.#holes = new Map(
      holes.map((hole) => {
        const isOwn = role.kind === "primary" || this.#holeFiller.state?.position === hole.after;
        const first = { dueMs: nowMs + (isOwn ? 0 : HOLE_MS.waitForPrimary), wasTried: false };
        return [holeKey(hole), known.get(holeKey(hole)) ?? first];
      }),
    );
    const [trustedTo, isUrgent] = role.kind === "other" ? [role.trustedTo, role.isUrgent] : [Infinity, false];
    for (const hole of round.log === null ? [] : holes) {
      const schedule = this.#holes.get(holeKey(hole));
      if (!schedule || trustedTo <= hole.after || (schedule.dueMs > nowMs && (schedule.wasTried || !isUrgent)))
        continue;
      const wanted: WantedRange = {
        ...hole,
        last: Math.min(hole.last, trustedTo),
        timelineAt: (at) => history.timelineAt(at),
      };
      const written = this.#holeFiller.writes;
      await this.#holeFiller.copy(await this.#buildSource(round), wanted);
      if (this.#holeFiller.writes > written) return true;
      Object.assign(schedule, { dueMs: nowMs + HOLE_MS.retry, wasTried: true });
    }
    await this.#holeFiller.close();
    return false;
  }

  async #buildSource({ log, role, timeline }: ArchiveRound): Promise<BinlogSource> {
    return {
      files: log === null ? [] : await listLogFiles(log.index, log.dataDirectory),
      reading: { ...this.#store.reading, unlogged: log?.unlogged ?? "" },
      reign: role.kind === "primary" ? (timeline?.timeline ?? null) : null,
    };
  }

  /**
   * Returns the positions of the backups that still exist. Retention may have deleted one since the agent listed them.
   */
  #listBackupPositions({ backups }: ArchiveRound, names: readonly string[]): DatedBackupPosition[] {
    return backups
      .filter(({ path }) => names.includes(basename(path)))
      .map(({ gtids, wallMs }) =>
        Object.assign(toBackupPosition(this.#store.reading.format.parse(gtids, this.systemId)), { wallMs }),
      );
  }

  #describeError(error: unknown): string {
    if (error instanceof EncryptedLog)
      return "the binary log is encrypted, and is not archived: turn its encryption off, or set server.backup_archive = false";
    const { code, message, path } = error as NodeJS.ErrnoException;
    return code === undefined || path !== undefined ? message : `${message} (${this.#store.path})`;
  }
}

type DatedBackupPosition = BackupPosition & { wallMs: number };

/**
 * Computes the time ranges that can be recovered. If no backup can be recovered up to the end of the archive, `gap`
 * says why. `bases` are the backups' positions, oldest first.
 */
function computeCoverage(history: History, bases: readonly DatedBackupPosition[]): ArchiveCoverage {
  const windows = history.runs.flatMap((stretch) => {
    const first = bases.find((base) => history.findRunAfter(base) === stretch);
    return first && first.wallMs <= stretch.completeToWallMs
      ? [{ fromWallMs: first.wallMs, toWallMs: stretch.completeToWallMs }]
      : [];
  });
  const gaps = bases.map((base) => history.gapAfter(base));
  return { windows, gap: gaps.includes(null) ? null : (gaps.at(-1) ?? null) };
}

async function readNewestFileStart({ files, reading }: BinlogSource): Promise<number> {
  const file = await LogFile.open(files.at(-1) ?? "", reading);
  await file.close();
  return file.head.state.position;
}
