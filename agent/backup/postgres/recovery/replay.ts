/**
 * Replays the WAL archive, and verifies where the replay ended. Left to itself, PostgreSQL treats any segment that it
 * cannot read as the end of the archive, and opens for writes.
 */
import { join } from "node:path";
import { parseLsn, formatLsn, type TimelineEnd } from "#shared/domain/position.ts";
import { type LastTransaction, formatRecoveryTime, type RecoveryTarget } from "#shared/domain/recovery.ts";
import { runScript } from "../../../os/job.ts";
import { RecoveryFailure } from "../../recovery/driver.ts";
import { readLastCommitTime } from "../last-commit.ts";
import {
  segmentFileOnLineage,
  type Lineage,
  segmentNumberAt,
  parseSegmentNumber,
  passesThrough,
} from "../../../engine/postgres/archive/lineage.ts";
import { historyFile, parseHistory } from "../../../engine/postgres/wal/history.ts";
import { type WalRequest, WalFetcher } from "./fetch.ts";
import { writeRecoveryConfig } from "./prepare.ts";
import type { PostgresRecoveryServer } from "./server.ts";
import { type WalGeometry, TablespaceRedirector } from "./tablespaces.ts";

export const ARCHIVE_NOW_HINT = 'on the primary type psql -c "SELECT pg_current_xact_id()" -c "SELECT pg_switch_wal()"';
/**
 * If an archive cannot be listed, the recovery looks for segments beyond its apparent end. These are the distances that
 * it tries, in segments: 1 to 32, then 25% further each time.
 */
const PROBE_DISTANCES = Array.from({ length: 80 }, (_, index) =>
  index < 32 ? index + 1 : Math.floor(32 * 1.25 ** (index - 31)),
);
/** How many of the last segments are searched for a transaction or a time. */
const SEARCHED_SEGMENTS = 16;
const COMMIT = /tx: *(\d+),.*? desc: COMMIT(?:_PREPARED (\d+):)? (\S+) (\S+) UTC/;
/**
 * An awk program for the output of pg_waldump. It prints the last commit, and any steps of a DROP DATABASE after it: an
 * in-place update of pg_database, and the deletion.
 */
const TAIL = String.raw`/^rmgr: Transaction .* desc: COMMIT/ { kept = substr($0, 1, 300) }
  /^rmgr: (Heap .* desc: INPLACE .* rel 1664\/0\/|Database .* desc: DROP )/ { kept = kept "\n" substr($0, 1, 300) }
  END { print kept }`;

/** What the last records of a replay show. */
interface ReplayEnd {
  lastTransaction: LastTransaction | null;
  /**
   * A DROP DATABASE that began after the last commit. VACUUM updates pg_database in the same way, so `beginLsn` alone
   * does not prove a drop.
   */
  unfinishedDrop: { beginLsn: string | null; hasDeleted: boolean };
}

export interface ReplayRoute {
  target: RecoveryTarget;
  /** A command with the syntax of `restore_command`. */
  command: string;
  timeline: number | undefined;
  /** The last segment that the archive is known to reach without a gap, or null if the archive cannot be listed. */
  lastSegment: string | null;
  /** The last segment that this host's primary has reported as archived; null if that is not known. */
  primarySegment: string | null;
}

export class WalReplay {
  readonly #server: PostgresRecoveryServer;
  readonly #route: ReplayRoute;
  readonly #geometry: WalGeometry;
  readonly #fetcher: WalFetcher;
  readonly #tablespaces: TablespaceRedirector;

  constructor(server: PostgresRecoveryServer, route: ReplayRoute, geometry: WalGeometry) {
    this.#server = server;
    this.#route = route;
    this.#geometry = geometry;
    this.#fetcher = new WalFetcher(server);
    this.#tablespaces = new TablespaceRedirector(server, this.#fetcher, geometry);
  }

  /**
   * Replays the archive, and leaves the server stopped on a new timeline. `settings` are those of the server that was
   * backed up. If `beforeLsn` is set, the replay stops before that record instead of at the target. It is the start of
   * an unfinished DROP DATABASE that an earlier replay found.
   */
  async run(settings: Map<string, string>, beforeLsn: string | null): Promise<ReplayEnd> {
    const { target, command, lastSegment } = this.#route;
    await this.#fetcher.install(command, this.#geometry.segmentBytes);
    if (lastSegment !== null) await this.#fetcher.endAt(this.#segmentNumber(lastSegment));
    const stop = recoveryTargetSetting(target, beforeLsn);
    const hasStopped = stop !== null && (await this.#replayUntil(stop, settings));
    if (!hasStopped) {
      if (beforeLsn !== null)
        throw new RecoveryFailure(
          "ended-early",
          `the second replay has ended before ${beforeLsn}`,
          "check the archive's storage",
        );
      if (target !== "latest") await this.#assertWalReaches(target);
      await this.#replayUntil(null, settings);
    }
    await this.#server.stop();
    const end = await this.#readBranchPoint();
    const requests = await this.#fetcher.readRequests();
    const line = await this.#readTargetLine(requests, end);
    if (!passesThrough(line, { timeline: end.timeline, lsn: end.endLsn })) {
      const problem = `the replay has continued on timeline ${end.timeline} beyond where timeline ${line.timeline} left it`;
      throw new RecoveryFailure(
        "ended-early",
        problem,
        `archive the first segment of timeline ${line.timeline}, or give --timeline`,
      );
    }
    if (!hasStopped) await this.#assertComplete(requests, line, end);
    const tail = await this.#readLastRecords(requests, end);
    await this.#tablespaces.finalizeLinks();
    await this.#fetcher.remove();
    return tail;
  }

  /**
   * Runs the server until it has finished recovery. Returns false if the archive ended before the recovery target in
   * `stop`.
   */
  async #replayUntil(stop: Record<string, string> | null, settings: Map<string, string>): Promise<boolean> {
    const { job, onProgress } = this.#server.work;
    const { timeline = "latest", lastSegment } = this.#route;
    const recovery = {
      restore_command: this.#fetcher.command,
      recovery_target_timeline: String(timeline),
      ...(stop && {
        ...stop,
        recovery_target_inclusive: "off",
        recovery_target_action: "promote",
      }),
    };
    const onLine = (line: string): void => {
      const file = /^(?:archive|own) (\w{24})$/.exec(line)?.[1];
      if (file === undefined) return;
      const left =
        lastSegment === null ? "" : `, at most ${this.#segmentNumber(lastSegment) - this.#segmentNumber(file)} more`;
      onProgress({ step: "replaying", detail: `WAL segment ${file}${left}` });
    };
    for (;;) {
      await writeRecoveryConfig(this.#server, settings);
      const ended = await this.#server.start(recovery, { file: this.#fetcher.journal, onLine });
      if (ended === null) return true;
      if (await this.#tablespaces.redirect()) continue;
      const fatal = (await this.#server.searchLog("FATAL: |PANIC: ")).replace(/^.*?(?:FATAL|PANIC): +/, "").trim();
      if (stop && fatal.startsWith("recovery ended before configured recovery target")) return false;
      const library = /^could not (?:access file|load library) "([^"]+)"/.exec(fatal)?.[1];
      if (library === undefined || !dropLibrary(settings, library)) throw await this.#classifyFailure(fatal, ended);
      job.warn(
        `the server runs without a library of shared_preload_libraries (${fatal}): install it if its data is needed`,
      );
    }
  }

  async #classifyFailure(fatal: string, ended: string): Promise<Error> {
    if (fatal.startsWith("requested recovery stop point is before"))
      return new RecoveryFailure(
        "no-backup",
        "the backup has ended after that time",
        "give a later time, or an older backup by --backup",
      );
    if (/signal 9|SIGKILL|out of memory|shared memory/.test(ended))
      return new RecoveryFailure(
        "no-memory",
        `the server was killed or lacked memory (${ended})`,
        "free some, or use another host",
      );
    if (!/WAL ends before|checkpoint record|has wrong size|not in this server's history|not a child/.test(fatal))
      return new Error(`the server has ended during the replay: ${fatal} (${ended})`);
    const missing = (await this.#fetcher.readRequests()).findLast(({ outcome }) => outcome === "missing");
    const problem = `the replay has failed: ${fatal}${missing ? ` (the last segment that was not found is ${missing.file})` : ""}`;
    return new RecoveryFailure("ended-early", problem, "repair the archive, or begin with another backup by --backup");
  }

  /**
   * Called if no commit at or after the target was found. Throws unless other WAL records show that the archive reaches
   * the target.
   */
  async #assertWalReaches(target: number): Promise<void> {
    const { dataDirectory } = this.#server.work.paths;
    const requests = await this.#fetcher.readRequests();
    const files = this.#listReplayed(requests);
    let newestMs = 0;
    for (const file of files) {
      const path = join(dataDirectory, "pg_wal", file);
      for (const counted of ["any", "ends"] as const)
        newestMs = Math.max(
          newestMs,
          (await readLastCommitTime(path, this.#segmentNumber(file), counted).catch(() => 0)) ?? 0,
        );
      if (newestMs >= target) return this.#fetcher.endAt(this.#segmentNumber(files[0] ?? ""));
    }
    const next = requests.findLast(({ outcome }) => outcome === "missing")?.file;
    throw new RecoveryFailure(
      "ended-early",
      `the replay has ended ${newestMs === 0 ? "" : `at ${formatRecoveryTime(newestMs)}, `}before ${formatRecoveryTime(target)}${next ? `: ${next} was not found` : ""}`,
      `give an earlier time; or, if that WAL is only not archived yet, ${ARCHIVE_NOW_HINT}`,
    );
  }

  /** Verifies that a replay that ran out of WAL has really reached the end of the archive. */
  async #assertComplete(requests: WalRequest[], line: Lineage, end: TimelineEnd): Promise<void> {
    const { lastSegment, primarySegment, target } = this.#route;
    const endedEarly = (problem: string) =>
      new RecoveryFailure(
        "ended-early",
        `the replay has ended at ${end.endLsn}: ${problem}`,
        "repair the archive, or give an earlier time",
      );
    const [last = ""] = this.#listReplayed(requests);
    const next = this.#segmentNumber(last) + 1;
    // An archived segment is full, or ends with a WAL switch. A server that has read all of it therefore requests the
    // next one.
    const isArchived = requests.some(({ outcome, file }) => outcome === "archive" && file === last);
    if (isArchived && !requests.some(({ file }) => this.#segmentNumber(file) === next))
      throw endedEarly(`${last} is damaged`);
    if (target !== "latest") return;
    if (primarySegment !== null && next <= this.#segmentNumber(primarySegment))
      throw endedEarly(
        `${segmentFileOnLineage(line, next)} cannot be fetched, although this host's server has archived up to ${primarySegment}`,
      );
    if (lastSegment !== null) {
      if (next <= this.#segmentNumber(lastSegment))
        throw endedEarly(`${segmentFileOnLineage(line, next)} cannot be fetched`);
      return;
    }
    const isBeforeFork = line.history.some(({ endLsn }) => segmentNumberAt(endLsn, line) > next);
    const later = PROBE_DISTANCES.map((distance) => segmentFileOnLineage(line, next + distance));
    const laterWal = isBeforeFork ? `timeline ${line.timeline}` : await this.#fetcher.findFirstArchived(later);
    // The missing segment is requested once more, because a running server may have archived it since.
    if (
      laterWal !== null &&
      (isBeforeFork || (await this.#fetcher.findFirstArchived([segmentFileOnLineage(line, next)])) === null)
    )
      throw endedEarly(`the archive lacks ${segmentFileOnLineage(line, next)}, and continues with ${laterWal}`);
  }

  /** Reads the point at which the server's new timeline branched off from the archived WAL. */
  async #readBranchPoint(): Promise<TimelineEnd> {
    const control = await this.#server.readControlData();
    const end = (await this.#readHistory(Number(control("Latest checkpoint's TimeLineID")))).at(-1);
    if (!end) throw new Error("the recovered server has no timeline of its own");
    return end;
  }

  /**
   * Returns the timeline that the server was meant to follow. If none was specified, the server follows the newest one
   * that it finds.
   */
  async #readTargetLine(requests: WalRequest[], end: TimelineEnd): Promise<Lineage> {
    const found = requests.filter(({ file }) => file.endsWith(".history")).map(({ file }) => Number.parseInt(file, 16));
    const timeline = this.#route.timeline ?? Math.max(end.timeline, ...found);
    return { timeline, history: await this.#readHistory(timeline), segmentBytes: this.#geometry.segmentBytes };
  }

  async #readHistory(timeline: number): Promise<TimelineEnd[]> {
    const { job, paths } = this.#server.work;
    const path = join(paths.dataDirectory, "pg_wal", historyFile(timeline));
    return parseHistory(await runScript(job, 'test ! -f "$1" || cat "$1"', [path]));
  }

  async #readLastRecords(requests: WalRequest[], end: TimelineEnd): Promise<ReplayEnd> {
    const { job, paths } = this.#server.work;
    const { segmentBytes } = this.#geometry;
    const script = `"$@" 2>/dev/null | awk "$TAIL"`;
    const unfinishedDrop: ReplayEnd["unfinishedDrop"] = { beginLsn: null, hasDeleted: false };
    const dump = [this.#server.program("pg_waldump"), "-p", join(paths.dataDirectory, "pg_wal")];
    for (const file of this.#listReplayed(requests)) {
      const start = this.#segmentNumber(file) * segmentBytes;
      // A record may end in the next segment.
      const stop = Math.min(start + 2 * segmentBytes, Number(parseLsn(end.endLsn)));
      if (stop <= start) continue;
      const range = [
        "-t",
        String(Number.parseInt(file.slice(0, 8), 16)),
        "-s",
        formatLsn(BigInt(start)),
        "-e",
        formatLsn(BigInt(stop)),
      ];
      const records = await runScript(job, script, [...dump, ...range], { TZ: "UTC0", TAIL });
      unfinishedDrop.beginLsn =
        /^rmgr: (?:Heap|Database) .*? lsn: ([^,]+)/m.exec(records)?.[1] ?? unfinishedDrop.beginLsn;
      unfinishedDrop.hasDeleted ||= /^rmgr: Database /m.test(records);
      const [, own, prepared, day, time = ""] = COMMIT.exec(records) ?? [];
      if (own === undefined) continue;
      return {
        lastTransaction: { id: prepared ?? own, committedWallMs: parseTimestamp(`${day} ${time}+00`) },
        unfinishedDrop,
      };
    }
    const logged = /log time (.*)/.exec(
      await this.#server.searchLog("last completed transaction was at log time"),
    )?.[1];
    return {
      lastTransaction: logged === undefined ? null : { id: null, committedWallMs: parseTimestamp(logged) },
      unfinishedDrop,
    };
  }

  /** Lists the last segments that the server received, newest first. */
  #listReplayed(requests: WalRequest[]): string[] {
    const files = requests
      .filter(({ outcome, file }) => outcome !== "missing" && !file.includes("."))
      .map(({ file }) => file);
    const byNumber = new Map(files.toSorted().map((file) => [this.#segmentNumber(file), file]));
    return [...byNumber]
      .toSorted(([a], [b]) => b - a)
      .slice(0, SEARCHED_SEGMENTS)
      .map(([, file]) => file);
  }

  #segmentNumber(file: string): number {
    return parseSegmentNumber(file, this.#geometry);
  }
}

/** Returns the recovery target setting, or null to replay to the end of the archive. */
function recoveryTargetSetting(target: RecoveryTarget, beforeLsn: string | null): Record<string, string> | null {
  if (beforeLsn !== null) return { recovery_target_lsn: beforeLsn };
  return target === "latest" ? null : { recovery_target_time: formatRecoveryTime(target).replace(" UTC", "+00") };
}

/** Removes a library from `shared_preload_libraries`. Returns false if it was not listed. */
function dropLibrary(settings: Map<string, string>, library: string): boolean {
  const libraryName = (text: string) => text.trim().replaceAll(/^.*\/|"|\.so"?$/g, "");
  const before = (settings.get("shared_preload_libraries") ?? "").split(",");
  const after = before.filter((each) => libraryName(each) !== libraryName(library));
  settings.set("shared_preload_libraries", after.join(","));
  return after.length < before.length;
}

/** Parses a timestamp such as `2026-03-14 09:26:53.042117+01`. */
function parseTimestamp(text: string): number {
  const [, day, time, fraction = "0", hours, minutes = ":00"] =
    /^(\S+) ([\d:]+)(\.\d+)?([+-]\d\d)(:\d\d)?/.exec(text) ?? [];
  return Date.parse(`${day}T${time}${hours}${minutes}`) + Number(fraction) * 1_000;
}
