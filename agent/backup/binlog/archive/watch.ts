/**
 * Sends the archive process what the agent knows about the server, and reports the state of the archive. The only task
 * that waits for archiving is a rebuild, which is about to discard the binary log. Spec: BINLOG-1, BINLOG-3
 */
import { parseLsn, type Position, positionNumber } from "#shared/domain/position.ts";
import { isBucket } from "../../../config/backup-keys.ts";
import { Deadline } from "../../../os/deadline.ts";
import { repeat, until } from "../../../os/wait.ts";
import type { ArchiveHost, ArchiveWatcher } from "../../driver.ts";
import type { BinlogOptions } from "../../../engine/binlog/options.ts";
import { readMetadata } from "../../../engine/binlog/server/metadata.ts";
import type { KnownBackup, ArchiveRound, RoundResult } from "./archiver.ts";
import { ArchiveProcess } from "./process.ts";
import type { Job } from "../../../os/job.ts";
import type { ArchivingMember } from "../../messages.ts";
import type { ArchiveReport } from "#shared/domain/messages.ts";

const ROUND_EVERY_MS = 2_000;
/** Requests to a bucket cost money, so it is left alone for this long after a round. */
const BUCKET_REST_MS = 30_000;
/**
 * A replica archives only transactions that it has had for this long. By then the agent knows whether they are errant,
 * that is, written on the replica itself.
 */
const TRUST_AFTER_MS = 15_000;
/**
 * After SILENT_MS without progress, the storage counts as hung. After BEHIND_MS without reaching the end of the
 * primary's log, the archive counts as behind.
 */
const SILENT_MS = 15_000;
const BEHIND_MS = 30_000;
/** A gap is reported only if it stays the same for this long. A gap that another member is filling changes sooner. */
const GAP_MS = 10_000;
const LIST_TIMEOUT_MS = 60_000;
const HAND_OVER = { everyMs: 100, timeoutMs: 30_000 };

type ArchivedServer = Pick<BinlogOptions, "dataDirectory" | "runAs" | "applicationName">;

/** The backups in `backup_directory`. */
interface BackupStorage {
  path: string;
  isCompressed: boolean;
  /** Oldest first. */
  list: (
    job: Job,
  ) => Promise<{ path: string; gtids: string | null; systemId: string | null; consistentWallMs: number }[]>;
}

interface BackupListing {
  names: string | null;
  /** The backups that the archive can continue. */
  known: KnownBackup[];
  /** The time of the newest of all backups; 0 if there is none. */
  newestWallMs: number;
}

export class BinlogArchiveWatcher implements ArchiveWatcher {
  readonly #server: ArchivedServer;
  readonly #host: ArchiveHost;
  readonly #storage: BackupStorage;
  #process: ArchiveProcess | null = null;
  #isRequestPending = false;
  /** The start time of the last round that either failed or left nothing to copy. */
  #settledMs = 0;
  #isUrgent = false;
  readonly #restMs: number;
  /** No round is due before this time, unless the member's role changes. */
  #rest = { untilMs: 0, role: "" };
  #seen: (NonNullable<RoundResult["seen"]> & { atMs: number; gapSinceMs: number; newestWallMs: number }) | null = null;
  #failing: { sinceMs: number; detail: string } | null = null;
  /**
   * When the primary's log was last copied to its end. On a member that is not the primary, every round sets it to the
   * current time.
   */
  #currentMs = performance.now();
  /**
   * The cached listing of the backups. `names` is the digest of the names in `backup_directory` at the time of that
   * listing.
   */
  #backups: BackupListing = { names: null, known: [], newestWallMs: 0 };
  #isListing = false;
  #listFailure: string | null = null;
  /** Recent samples of the server's applied position, oldest first. */
  #applied: { atMs: number; position: number; incarnation: string }[] = [];
  /**
   * The last known position in this reign. It is remembered because the primary's position is unknown while it has a
   * second GTID domain.
   */
  #reign: { epoch: number; position: Position } | null = null;

  constructor(server: ArchivedServer, host: ArchiveHost, storage: BackupStorage) {
    this.#server = server;
    this.#host = host;
    this.#storage = storage;
    this.#restMs = isBucket(storage.path) ? BUCKET_REST_MS : 0;
    void repeat({ everyMs: ROUND_EVERY_MS }, () => until({ everyMs: 0 }, () => this.#round()));
  }

  get report(): ArchiveReport | undefined {
    const nowMs = performance.now();
    const failing = this.#currentFailure(nowMs);
    const seen = this.#seen;
    if (!seen && !failing) return undefined;
    return {
      windows: seen?.windows ?? [],
      failing: failing && { forMs: nowMs - failing.sinceMs, detail: failing.detail },
      gap: seen?.gap && seen.atMs - seen.gapSinceMs >= GAP_MS ? { detail: seen.gap } : null,
      newestBackupWallMs: seen?.newestWallMs,
      ageMs: nowMs - (seen?.atMs ?? 0),
    };
  }

  /**
   * Archives the transactions that only this server's log has, before a rebuild. The timeout is short, because the old
   * data directory is kept anyway.
   */
  async handOver(): Promise<void> {
    const startedMs = performance.now();
    const pollOptions = { ...HAND_OVER, deadline: new Deadline(HAND_OVER.timeoutMs) };
    this.#isUrgent = true;
    await until(pollOptions, () => this.#settledMs > startedMs || this.#currentFailure(performance.now()));
    this.#isUrgent = false;
  }

  #currentFailure(nowMs: number): { sinceMs: number; detail: string } | null {
    const lastActivityMs = this.#isRequestPending ? (this.#process?.lastActivityMs ?? nowMs) : nowMs;
    const sinceMs = this.#failing?.sinceMs ?? Infinity;
    if (nowMs - lastActivityMs >= SILENT_MS)
      return {
        sinceMs: Math.min(sinceMs, lastActivityMs),
        detail: `${this.#storage.path} does not answer: check its storage`,
      };
    if (this.#failing || nowMs - this.#currentMs < BEHIND_MS + this.#restMs) return this.#failing;
    const detail = `the archive does not reach the end of the binary log: see whether its server has a problem, and how fast ${this.#storage.path} is`;
    return { sinceMs: this.#currentMs, detail };
  }

  /** Runs one round. Returns false if the next round should start at once. Never rejects. */
  async #round(): Promise<boolean> {
    const beganMs = performance.now();
    const member = this.#host.member();
    const round = member && this.#buildRound(member);
    if (round?.role.kind !== "primary") this.#currentMs = beganMs;
    const engine = member?.live.view.engine;
    if (!round || engine === undefined || engine === "postgres") {
      [this.#settledMs, this.#failing] = [beganMs, null];
      return true;
    }
    if (!this.#isUrgent && beganMs < this.#rest.untilMs && this.#rest.role === round.role.kind) return true;
    const { runAs, applicationName: host } = this.#server;
    const { path: backupDirectory, isCompressed } = this.#storage;
    if (this.#process?.hasEnded !== false) this.#process = new ArchiveProcess({ engine, backupDirectory, runAs });
    const backups = this.#backups;
    this.#isRequestPending = true;
    const result = await this.#process
      .request({ kind: "round", round, host, isCompressed })
      .catch((error: Error) => error);
    this.#isRequestPending = false;
    const isFailed = result instanceof Error;
    this.#recordFailure((isFailed ? result.message : result.failure) ?? this.#listFailure, beganMs);
    const hasMore = !isFailed && result.hasMore;
    if (!hasMore) this.#settledMs = beganMs;
    // A new backup is listed first, and only the next round can tell what it covers.
    const isListed =
      isFailed || !result.seen || result.seen.backupNames === backups.names || this.#listFailure !== null;
    if (!hasMore && isListed) this.#rest = { untilMs: beganMs + this.#restMs, role: round.role.kind };
    if (isFailed) return true;
    for (const warning of result.warnings)
      this.#host.log.warn(`${warning}. A member that has its transactions replaces it`);
    if (result.isCurrent) this.#currentMs = beganMs;
    if (result.seen?.backupNames === backups.names) this.#recordCoverage(result.seen, backups, beganMs);
    else if (result.seen && !this.#isListing) void this.#listBackups(result.seen.backupNames);
    return !hasMore;
  }

  #recordCoverage(seen: NonNullable<RoundResult["seen"]>, { known, newestWallMs }: BackupListing, atMs: number): void {
    const isUnusable = newestWallMs > 0 && known.length === 0;
    const gap = isUnusable ? "no backup says at which GTIDs of this dataservice it was made" : seen.gap;
    this.#seen = {
      ...seen,
      gap,
      atMs,
      newestWallMs,
      gapSinceMs: this.#seen?.gap === gap ? this.#seen.gapSinceMs : atMs,
    };
  }

  #recordFailure(detail: string | null, atMs: number): void {
    if (detail !== null && this.#failing === null) this.#host.log.warn({ detail }, "the binary log cannot be archived");
    if (detail === null && this.#failing !== null) this.#host.log.info("the binary log is archived again");
    this.#failing = detail === null ? null : { sinceMs: this.#failing?.sinceMs ?? atMs, detail };
  }

  async #listBackups(names: string): Promise<void> {
    this.#isListing = true;
    const systemId = this.#host.member()?.durable.systemId;
    try {
      const signal = AbortSignal.timeout(LIST_TIMEOUT_MS);
      const all = await this.#storage.list(this.#host.job(signal));
      const known = all.flatMap(({ path, gtids, systemId: own, consistentWallMs: wallMs }) =>
        gtids !== null && (own ?? systemId) === systemId ? [{ path, gtids, wallMs }] : [],
      );
      const newestWallMs = Math.max(0, ...all.map(({ consistentWallMs }) => consistentWallMs));
      [this.#backups, this.#listFailure] = [{ names, known, newestWallMs }, null];
    } catch (error) {
      this.#listFailure = `the backups in ${this.#storage.path} cannot be listed: ${(error as Error).message}`;
    }
    this.#isListing = false;
  }

  /** Builds the input of a round. Returns null until the server belongs to a dataservice. */
  #buildRound(member: ArchivingMember): ArchiveRound | null {
    const { durable, phase, live } = member;
    const { systemId } = durable;
    if (!durable.founded || systemId === null || !/^\d+$/.test(systemId)) return null;
    const { dataDirectory } = this.#server;
    const { logIndex: index, purged: unlogged, systemId: storage } = readMetadata(dataDirectory);
    const isUsable = index !== null && storage === systemId && !durable.isDamaged;
    const common = {
      systemId,
      log: isUsable ? { index, dataDirectory, unlogged } : null,
      backups: this.#backups.known,
    };
    const { position, report, receiver } = live.view;
    if (phase.kind !== "open") {
      const trustedTo = this.#updateTrustedPosition(member);
      const role = { kind: "other", trustedTo, isStreaming: receiver.streaming, isUrgent: this.#isUrgent } as const;
      return { ...common, timeline: position && getTimelineStart(position), role };
    }
    this.#applied = [];
    if (position) this.#reign = { epoch: phase.epoch, position };
    const currentWallMs = position !== null && report.state === "running" ? Date.now() : null;
    const timeline = this.#reign?.epoch === phase.epoch ? getTimelineStart(this.#reign.position) : null;
    return { ...common, timeline, role: { kind: "primary", currentWallMs } };
  }

  #updateTrustedPosition({ durable: { incarnation, wroteOutsideReign }, live: { view } }: ArchivingMember): number {
    if (view.position === null || view.position.own !== undefined || wroteOutsideReign) {
      this.#applied = [];
      return 0;
    }
    const atMs = performance.now();
    const position = view.applied ?? positionNumber(view.position);
    const recent = [
      ...this.#applied.filter((each) => each.incarnation === incarnation),
      { atMs, position, incarnation },
    ];
    const trusted = recent.findLastIndex((each) => atMs - each.atMs >= TRUST_AFTER_MS);
    this.#applied = recent.slice(Math.max(0, trusted));
    return this.#isUrgent ? position : Math.min(position, recent[trusted]?.position ?? 0);
  }
}

function getTimelineStart({ timeline, history }: Position): NonNullable<ArchiveRound["timeline"]> {
  return { timeline, position: Number(parseLsn(history.at(-1)?.endLsn ?? "0/0")) };
}
