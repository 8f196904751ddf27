/**
 * Periodic maintenance of the operator's WAL archive, which every member runs. It uses only `archive_command` and
 * `restore_command`, so it works with any archiving tool.
 */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import { type Observation, problemReport } from "../../engine.ts";
import { isDiskFull } from "../../space.ts";
import { readControlFile } from "../files/control-file.ts";
import type { PostgresOptions } from "../options.ts";
import { readSegmentBytes } from "../wal/extent.ts";
import { archiveReservedTimelines, newestTimeline, TimelineHistories } from "../wal/history.ts";
import { type Archive, getArchive, removeStaleWorkDirectories } from "./command.ts";
import { isOnLineage, type Lineage, segmentNumberAt, parseSegmentNumber } from "./lineage.ts";
import {
  archiveLeftoverWal,
  isArchivingLeftoverWal,
  stopArchivingLeftoverWal,
  type SurvivingWalFilter,
} from "./leftover-wal.ts";
import { removeArchivedWal } from "./make-room.ts";
import { ArchiveSamples } from "./samples.ts";
import { drainSpool, listSpooled } from "./spool.ts";
import { walPath, markDone, listReadyFiles, wakeArchiver } from "./status.ts";
import { ArchivedTimelines } from "./timelines.ts";

const CHECK_EVERY_MS = 15_000;
/** The first check after a promotion or a start waits this long, so that it does not compete with clients. */
const SETTLE_MS = 2_000;
const HISTORY_EVERY_MS = 200;

export class ArchiveKeeper {
  readonly #options: PostgresOptions;
  readonly #isDamaged: () => boolean;
  readonly #closing = new AbortController();
  readonly #timelines = new ArchivedTimelines();
  readonly #samples = new ArchiveSamples();
  #nextCheckMs = 0;
  #isChecking = false;
  #roleAndTimeline = "";
  /** The file that the primary's archiver had to copy next at the last check. */
  #nextReadyFile: string | undefined;
  #spoolError: string | null = null;
  /** A timeline higher than this primary's that a check found in the archive during this reign. */
  #foreignTimeline: number | null = null;

  /**
   * `isDamaged` returns whether an unfinished pg_rewind has left the data directory inconsistent, perhaps with a
   * half-written segment.
   */
  constructor(options: PostgresOptions, isDamaged: () => boolean) {
    this.#options = options;
    this.#isDamaged = isDamaged;
  }

  /**
   * Returns the archive's known problems, and starts a check in the background if one is due. Never blocks or throws.
   * `mayCheck` is true if the server is a member and no task is running.
   */
  update(observation: Observation, mayCheck: boolean): { troubles: ProblemReport[]; archivedTimeline: number } {
    const roleAndTimeline = `${getRole(observation)} ${observation.position?.timeline}`;
    if (roleAndTimeline !== this.#roleAndTimeline)
      [this.#nextCheckMs, this.#foreignTimeline] = [performance.now() + SETTLE_MS, null];
    this.#roleAndTimeline = roleAndTimeline;
    if (mayCheck && !this.#isChecking && performance.now() >= this.#nextCheckMs) {
      this.#isChecking = true;
      this.#nextCheckMs = performance.now() + CHECK_EVERY_MS;
      this.#check(observation)
        .catch((error: unknown) =>
          this.#options.log.debug({ error: String(error) }, "the check of the WAL archive failed"),
        )
        .finally(() => (this.#isChecking = false));
    }
    const troubles: ProblemReport[] = [];
    if (this.#spoolError !== null) troubles.push(problemReport("archive-failing", this.#spoolError));
    if (this.#foreignTimeline !== null)
      troubles.push(problemReport("archive-foreign-timeline", String(this.#foreignTimeline)));
    const { problem } = this.#samples;
    if (problem && getRole(observation) === "primary") troubles.push(problem);
    return { troubles, archivedTimeline: this.#timelines.highest };
  }

  /**
   * Archives the missing timeline history files after a promotion. A restore cannot reach the new timeline until the
   * history files of all lower timelines are archived. Never rejects.
   */
  async afterPromotion(fence: AbortSignal): Promise<void> {
    const { dataDirectory, log } = this.#options;
    const signal = AbortSignal.any([fence, this.#closing.signal]);
    try {
      const archive = getArchive(this.#options, signal);
      // Without a `restore_command` the archive cannot be queried. So the empty history files of all timeline numbers
      // that the promotion skipped are archived.
      if (!archive?.fetch) return archiveReservedTimelines(dataDirectory);
      const timeline = newestTimeline(dataDirectory);
      const lineage = { timeline, history: new TimelineHistories(dataDirectory).ancestors(timeline) };
      const pollOptions = { everyMs: HISTORY_EVERY_MS, deadline: new Deadline(CHECK_EVERY_MS), signal, ref: false };
      await until(pollOptions, () => this.#timelines.archiveMissingHistories(archive, dataDirectory, lineage));
    } catch (error) {
      log.debug({ error: String(error) }, "the timeline histories are left to the next look");
    }
  }

  close(): void {
    this.#closing.abort();
    stopArchivingLeftoverWal(this.#options.dataDirectory);
  }

  async #check(observation: Observation): Promise<void> {
    const options = this.#options;
    const { dataDirectory } = options;
    const { signal } = this.#closing;
    const [role, roleAndTimeline] = [getRole(observation), this.#roleAndTimeline];
    // An operator may be working in the data directory of a stopped server, so it is left alone unless WAL waits to be
    // archived, or has filled its disk.
    const isFull = role !== "primary" && isDiskFull(walPath(dataDirectory, ""));
    if (role === "down" && !isFull && listReadyFiles(dataDirectory).length === 0) return;
    if (role === "down" && this.#isDamaged()) return;
    const archive = getArchive(options, signal);
    if (!archive) return void (this.#spoolError = null);
    const timeline = (observation.position ?? readControlFile(dataDirectory)?.checkpoint)?.timeline;
    const segmentBytes = timeline && readSegmentBytes(dataDirectory, timeline);
    if (!timeline || !segmentBytes) return;
    await removeStaleWorkDirectories(dataDirectory);
    await this.#timelines.probe(archive, timeline);
    if (roleAndTimeline !== this.#roleAndTimeline) return;
    const { later } = this.#timelines;
    // A standby that is not streaming may have diverged, so its own position cannot be trusted. The history of the
    // later timeline in the archive shows where it forked.
    const position = role === "primary" || role === "streaming" ? observation.position : null;
    // If all disks are full, no primary opens. The archive then gets what a working archiver would have had long ago.
    const known = later ?? observation.position;
    if (isFull)
      await removeArchivedWal(options, archive, (file) => !!known && isOnLineage({ ...known, segmentBytes }, file));
    const surviving = position ?? later;
    if (!surviving) return;
    const survives = beforeLastFork({ timeline: surviving.timeline, history: surviving.history, segmentBytes });
    if (position && role === "primary") {
      this.#foreignTimeline = later?.timeline ?? null;
      await this.#timelines.archiveMissingHistories(archive, dataDirectory, position);
      await this.#unblockArchiver(archive);
      if (archive.has && options.isArchiveListed !== true)
        await this.#samples.check(archive.has, dataDirectory, { ...position, segmentBytes });
    } else if (!isArchivingLeftoverWal(dataDirectory) && listReadyFiles(dataDirectory).some(survives)) {
      archiveLeftoverWal({ options, signal }, survives);
    }
    // Archives the spool, which holds copies of an old primary's unarchived segments. That waits until the server is on
    // a later timeline than all of them. Before that, as after a restore, it cannot tell which of them belong to the
    // current primary's history.
    if (position && listSpooled(options).every((file) => Number.parseInt(file.slice(0, 8), 16) < timeline))
      this.#spoolError = await drainSpool(options, archive, { systemId: position.systemId, survives });
  }

  /**
   * If the archiver is stuck, marks as done the files that another member has already archived. A command that never
   * overwrites a file would fail for them forever.
   */
  async #unblockArchiver({ find }: Archive): Promise<void> {
    const { dataDirectory } = this.#options;
    const ready = listReadyFiles(dataDirectory);
    const isStuck = ready[0] === this.#nextReadyFile;
    this.#nextReadyFile = ready[0];
    for (const file of isStuck ? ready : []) {
      if ((await find?.(walPath(dataDirectory, file))) !== "same") return;
      markDone(dataDirectory, file);
      wakeArchiver(dataDirectory);
    }
  }
}

function getRole({ report, receiver }: Observation): "primary" | "streaming" | "apart" | "down" {
  if (report.state !== "running") return "down";
  if (!report.inRecovery) return "primary";
  return receiver.streaming ? "streaming" : "apart";
}

/** Selects the segments before the last timeline fork. The primary's own archiver handles the later ones. */
function beforeLastFork(lineage: Lineage): SurvivingWalFilter {
  const fork = lineage.history.at(-1);
  return (file) =>
    fork !== undefined &&
    isOnLineage(lineage, file) &&
    parseSegmentNumber(file, lineage) < segmentNumberAt(fork.endLsn, lineage);
}
