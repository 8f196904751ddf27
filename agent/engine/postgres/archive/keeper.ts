/**
 * Periodic maintenance of the operator's WAL archive, which every member runs. It uses only `archive_command` and
 * `restore_command`, so it works with any archiving tool.
 */
import type { ProblemReport } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import { type Observation, problemReport } from "../../engine.ts";
import { readControlFile } from "../files/control-file.ts";
import type { PostgresOptions } from "../options.ts";
import { segmentBytesOf } from "../wal/extent.ts";
import { archiveReservedTimelines, newestTimeline, TimelineHistories } from "../wal/history.ts";
import { type Archive, archiveOf, removeWorkplaces } from "./command.ts";
import { isOn, type Line, numberAt, numberOf } from "./line.ts";
import { archiveWhatIsLeft, isArchivingWhatIsLeft, leaveArchiving, type Survives } from "./ready.ts";
import { ArchiveSamples } from "./samples.ts";
import { drainSpool, spooled } from "./spool.ts";
import { inLog, markDone, readyFiles, wakeArchiver } from "./status.ts";
import { ArchivedTimelines } from "./timelines.ts";

const LOOK_EVERY_MS = 15_000;
/** The first check after a promotion or a start waits this long, so that it does not compete with clients. */
const SETTLE_MS = 2_000;
const HISTORY_EVERY_MS = 200;

export class ArchiveKeeper {
  readonly #options: PostgresOptions;
  readonly #isDamaged: () => boolean;
  readonly #closing = new AbortController();
  readonly #timelines = new ArchivedTimelines();
  readonly #samples = new ArchiveSamples();
  #nextLookMs = 0;
  #isLooking = false;
  #standing = "";
  /** The file that the primary's archiver had to copy next at the last check. */
  #next: string | undefined;
  #spoolFault: string | null = null;
  /** A timeline higher than this primary's that a check found in the archive during this reign. */
  #foreign: number | null = null;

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
  after(seen: Observation, mayLook: boolean): { troubles: ProblemReport[]; archivedTimeline: number } {
    const standing = `${roleOf(seen)} ${seen.position?.timeline}`;
    if (standing !== this.#standing) [this.#nextLookMs, this.#foreign] = [performance.now() + SETTLE_MS, null];
    this.#standing = standing;
    if (mayLook && !this.#isLooking && performance.now() >= this.#nextLookMs) {
      this.#isLooking = true;
      this.#nextLookMs = performance.now() + LOOK_EVERY_MS;
      this.#look(seen)
        .catch((error: unknown) =>
          this.#options.log.debug({ error: String(error) }, "the check of the WAL archive failed"),
        )
        .finally(() => (this.#isLooking = false));
    }
    const troubles: ProblemReport[] = [];
    if (this.#spoolFault !== null) troubles.push(problemReport("archive-failing", this.#spoolFault));
    if (this.#foreign !== null) troubles.push(problemReport("archive-foreign-timeline", String(this.#foreign)));
    const { trouble } = this.#samples;
    if (trouble && roleOf(seen) === "primary") troubles.push(trouble);
    return { troubles, archivedTimeline: this.#timelines.highest };
  }

  /**
   * Archives the history files after a promotion. A restore cannot reach the new timeline until the history files of
   * all lower numbers are archived. Never rejects.
   */
  async promoted(fence: AbortSignal): Promise<void> {
    const { dataDirectory, log } = this.#options;
    const signal = AbortSignal.any([fence, this.#closing.signal]);
    try {
      const archive = archiveOf(this.#options, signal);
      // Without a `restore_command` the archive cannot be queried, so all reserved timelines are archived.
      if (!archive?.fetch) return archiveReservedTimelines(dataDirectory);
      const timeline = newestTimeline(dataDirectory);
      const line = { timeline, history: new TimelineHistories(dataDirectory).before(timeline) };
      const patience = { everyMs: HISTORY_EVERY_MS, deadline: new Deadline(LOOK_EVERY_MS), signal, ref: false };
      await until(patience, () => this.#timelines.complete(archive, dataDirectory, line));
    } catch (error) {
      log.debug({ error: String(error) }, "the timeline histories are left to the next look");
    }
  }

  close(): void {
    this.#closing.abort();
    leaveArchiving(this.#options.dataDirectory);
  }

  async #look(seen: Observation): Promise<void> {
    const options = this.#options;
    const { dataDirectory } = options;
    const { signal } = this.#closing;
    const [role, standing] = [roleOf(seen), this.#standing];
    // An operator may be working in the data directory of a stopped server, so it is left alone unless WAL waits to be
    // archived.
    if (role === "down" && readyFiles(dataDirectory).length === 0) return;
    if (role === "down" && this.#isDamaged()) return;
    const archive = archiveOf(options, signal);
    if (!archive) return void (this.#spoolFault = null);
    const timeline = (seen.position ?? readControlFile(dataDirectory)?.checkpoint)?.timeline;
    const segmentBytes = timeline && segmentBytesOf(dataDirectory, timeline);
    if (!timeline || !segmentBytes) return;
    await removeWorkplaces(dataDirectory);
    await this.#timelines.look(archive, timeline);
    if (standing !== this.#standing) return;
    const { later } = this.#timelines;
    // A standby that is not streaming may have diverged, so its own position cannot be trusted. The history of the
    // later timeline in the archive shows where it forked.
    const position = role === "primary" || role === "streaming" ? seen.position : null;
    const surviving = position ?? later;
    if (!surviving) return;
    const survives = beforeLastFork({ timeline: surviving.timeline, history: surviving.history, segmentBytes });
    if (position && role === "primary") {
      this.#foreign = later?.timeline ?? null;
      await this.#timelines.complete(archive, dataDirectory, position);
      await this.#unblock(archive);
      if (archive.has && options.isArchiveListed !== true)
        await this.#samples.look(archive.has, dataDirectory, { ...position, segmentBytes });
    } else if (!isArchivingWhatIsLeft(dataDirectory) && readyFiles(dataDirectory).some(survives)) {
      archiveWhatIsLeft({ options, signal }, survives);
    }
    // A server that is not past the spooled timelines yet, such as a restored one, cannot tell which segments belong to
    // the surviving history.
    if (position && spooled(options).every((file) => Number.parseInt(file.slice(0, 8), 16) < timeline))
      this.#spoolFault = await drainSpool(options, archive, { systemId: position.systemId, survives });
  }

  /**
   * If the archiver is stuck, marks as done the files that another member has already archived. A command that never
   * overwrites a file would fail for them forever.
   */
  async #unblock({ find }: Archive): Promise<void> {
    const { dataDirectory } = this.#options;
    const ready = readyFiles(dataDirectory);
    const isStuck = ready[0] === this.#next;
    this.#next = ready[0];
    for (const file of isStuck ? ready : []) {
      if ((await find?.(inLog(dataDirectory, file))) !== "same") return;
      markDone(dataDirectory, file);
      wakeArchiver(dataDirectory);
    }
  }
}

function roleOf({ report, receiver }: Observation): "primary" | "streaming" | "apart" | "down" {
  if (report.state !== "running") return "down";
  if (!report.inRecovery) return "primary";
  return receiver.streaming ? "streaming" : "apart";
}

/** Selects the segments before the last timeline fork. The primary's own archiver handles the later ones. */
function beforeLastFork(line: Line): Survives {
  const fork = line.history.at(-1);
  return (file) => fork !== undefined && isOn(line, file) && numberOf(file, line) < numberAt(fork.endLsn, line);
}
