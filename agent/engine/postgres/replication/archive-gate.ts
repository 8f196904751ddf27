/**
 * Decides when a standby with a new upstream may safely use the WAL archive again.
 *
 * A standby tries `restore_command` before it starts streaming. The old primary may have archived its last segment,
 * with WAL that its successor lacks, and a standby that replays that segment diverges. So the archive stays blocked
 * until the standby streams on a primary's timeline, or cannot continue without the archive. Spec: CHOOSE-8
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";
import { Deadline, withTimeout } from "../../../os/deadline.ts";
import { until } from "../../../os/wait.ts";
import type { Observation } from "../../engine.ts";
import { getErrorCode, type ServerConnection } from "../connection/connection.ts";
import { parseConninfoEndpoint } from "../connection/conninfo.ts";
import { runQuery, type Control } from "../connection/control.ts";
import { configuredConninfo, revealRestoreCommand } from "../files/configuration.ts";
import { parseIdentifySystem } from "../probe/query.ts";
import { isWritable } from "./upstream-writability.ts";
import { readSegmentBytes } from "../wal/extent.ts";
import { newestTimeline, TimelineHistories } from "../wal/history.ts";
import { segmentFileOnLineage, segmentNumberAt } from "../archive/lineage.ts";
import { isArchiveBlocked, unblockArchive } from "../archive/restore-command.ts";

const POLL_EVERY_MS = 500;
const QUERY_TIMEOUT_MS = 2_000;
const REJECTION_WAIT_MS = 500;
/**
 * If a standby gets nothing from its upstream for this long, the archive is unblocked, whatever the cause.
 * Spec: CHOOSE-8
 */
const STANDSTILL_MS = 10_000;
const SEGMENT_REMOVED = "58P01";

export interface GateDeps {
  dataDirectory: string;
  /** In this observation, `receiver.streaming` counts only streaming, not restoring from the archive. */
  observe: () => Promise<Observation>;
  /** Returns a replication connection. */
  connect: (upstream: Endpoint) => ServerConnection;
  /** Runs `work` only if no other task is running, and otherwise skips it. */
  exclusively: (work: (control: Control) => Promise<void>) => Promise<unknown>;
}

export class ArchiveGate {
  readonly #deps: GateDeps;
  readonly #closing = new AbortController();
  #isWatching = false;
  #standstill = new Deadline(STANDSTILL_MS);
  #progress = "";

  constructor(deps: GateDeps) {
    this.#deps = deps;
  }

  /**
   * Starts checking in the background whether the archive can be unblocked, if it is blocked although the server has an
   * upstream. Both facts are in files, so this also works after the agent restarts.
   */
  watch(): void {
    if (this.#isWatching || !isArchiveBlocked(this.#deps.dataDirectory)) return;
    this.#isWatching = true;
    this.#progress = "";
    const polling = { everyMs: POLL_EVERY_MS, signal: this.#closing.signal, ref: false };
    // After an error, the next observation restarts the watch.
    void until(polling, () => this.#check())
      .catch(() => {})
      .finally(() => (this.#isWatching = false));
  }

  close(): void {
    this.#closing.abort();
  }

  /** Returns true once there is nothing left to wait for. */
  async #check(): Promise<boolean> {
    const { dataDirectory, observe, exclusively } = this.#deps;
    const conninfo = configuredConninfo(dataDirectory);
    const upstream = parseConninfoEndpoint(conninfo ?? "");
    if (!upstream || !isArchiveBlocked(dataDirectory)) return true;
    const observation = await observe();
    if (observation.report.state === "stopped") return true;
    const progress = `${conninfo} ${observation.applied}`;
    if (progress !== this.#progress || observation.receiver.streaming || observation.health.delay === "awaited")
      this.#standstill.restart();
    this.#progress = progress;
    if (!this.#standstill.isExpired && !(await this.#mayOpen(observation, upstream))) return false;
    await exclusively(async (control) => {
      // A freeze, a promotion or a change of upstream may have happened in the meantime.
      if (configuredConninfo(dataDirectory) !== conninfo) return;
      const isChanged = revealRestoreCommand(dataDirectory);
      unblockArchive(dataDirectory);
      if (isChanged) await runQuery(control, "SELECT pg_reload_conf()");
    });
    return !isArchiveBlocked(dataDirectory);
  }

  async #mayOpen({ position, receiver }: Observation, upstream: Endpoint): Promise<boolean> {
    const { dataDirectory, connect } = this.#deps;
    if (!position) return false;
    using connection = connect(upstream);
    try {
      if (!receiver.streaming) {
        const tried = connection.tryStream(buildStartReplication(dataDirectory, position), REJECTION_WAIT_MS);
        await withTimeout(tried, QUERY_TIMEOUT_MS, "the upstream");
        return false;
      }
      // A standby may be pointed at a successor that has not been promoted yet.
      if ((await isWritable(connect(upstream), QUERY_TIMEOUT_MS)) !== "writable") return false;
      const end = parseIdentifySystem(await connection.queryWithin("IDENTIFY_SYSTEM", QUERY_TIMEOUT_MS));
      return end?.timeline === position.timeline;
    } catch (error) {
      return getErrorCode(error) === SEGMENT_REMOVED;
    }
  }
}

/**
 * Builds the `START_REPLICATION` command that the WAL receiver would send. For a segment that contains a timeline
 * switch, the receiver requests the newer timeline.
 */
function buildStartReplication(dataDirectory: string, position: Position): string {
  const timeline = newestTimeline(dataDirectory);
  const segmentBytes = readSegmentBytes(dataDirectory, position.timeline) ?? 1;
  const line = { timeline, history: new TimelineHistories(dataDirectory).ancestors(timeline), segmentBytes };
  const wanted = Number.parseInt(segmentFileOnLineage(line, segmentNumberAt(position.lsn, line)).slice(0, 8), 16);
  return `START_REPLICATION PHYSICAL ${position.lsn} TIMELINE ${wanted}`;
}
