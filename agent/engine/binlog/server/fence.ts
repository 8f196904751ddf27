/** Makes a server unable to write. It is stopped, or in a switch demoted to a replica if that is certain to be safe. */
import { DEMOTED, type StopKind } from "#shared/domain/messages.ts";
import { Deadline, within } from "../../../os/deadline.ts";
import { processSeen } from "../../../os/processes.ts";
import type { Task } from "../../driver.ts";
import type { EngineOutcome } from "../../engine.ts";
import { Refusal } from "../../refusal.ts";
import { type ServerConnection, textOf, type Ask } from "../connection/connection.ts";
import type { Control } from "../control.ts";
import type { Dialect } from "../dialect.ts";
import type { Probe } from "../probe/probe.ts";
import { BufferPool } from "./buffer-pool.ts";
import { Demotion, foreseenObstacle } from "./demotion.ts";
import { readMetadata } from "./metadata.ts";
import { type FenceLimits, fenceProcess } from "./stop.ts";

/**
 * The share of the clean shutdown's time limit that each preparatory step may take. A switch allows three seconds, and
 * MySQL waits for two of them if a session is still open.
 */
const BEFORE_STOP = 1 / 6;
/** The share of that limit for ending the commits in progress. */
const END_COMMITS = 1 / 2;
/** The share of that limit for a demotion. If the demotion fails, the stop gets the rest. */
const FOR_DEMOTION = 1 / 3;
/** The share of a switch's preparation time for flushing dirty pages. */
const FOR_FLUSHING = 1 / 3;

interface Means extends Pick<Control, "options" | "apart"> {
  dialect: Dialect;
  probe: Probe;
  /** A connection that is used only for demotions. */
  holder: ServerConnection;
  /** Runs `work` when the earlier tasks have ended. */
  exclusively: (ms: number, work: (control: Control) => Promise<void>) => Promise<EngineOutcome>;
}

export class Fence {
  readonly demotion: Demotion;
  readonly bufferPool: BufferPool;
  readonly #means: Means;
  /** Set once a switch has been prepared. `blocker` says why the server cannot be demoted. */
  #prepared: { obstacle: string | null } | null = null;

  constructor(means: Means) {
    this.#means = means;
    this.demotion = new Demotion(means.dialect, means.holder);
    this.bufferPool = new BufferPool(means.options.dataDirectory);
  }

  /**
   * Prepares the server for a switch while clients still write. A large binary log file is rotated, so that the newest
   * file is quick to read after the stop, even for an agent that has just started. Fails with `log-stopped`.
   */
  async prepare({ deadline, signal }: Task, { mayDemote, isUrgent }: StopKind): Promise<void> {
    const { probe, dialect, apart } = this.#means;
    await apart(async (connection) => {
      const ask: Ask = (sql) => connection.ask(sql, deadline.remainingMs);
      const obstacle = mayDemote ? await within(this.#obstacle(ask), deadline.remainingMs, "the server") : NOT_PREPARED;
      // This tests a privilege that the stop needs, at a point where a failure does no harm yet.
      await ask("SET GLOBAL innodb_fast_shutdown = @@global.innodb_fast_shutdown");
      if (obstacle !== null && !isUrgent)
        await this.bufferPool
          .flush(ask, { deadline: new Deadline(deadline.remainingMs * FOR_FLUSHING), signal })
          .catch(this.#warn);
      if (await probe.needsNewLogFile("agent")) await ask("FLUSH LOCAL BINARY LOGS");
      const [row] = await ask("SELECT @@version AS version");
      if ((await ask(dialect.logStatus(textOf(row?.["version"])))).length === 0)
        throw new Refusal("log-stopped", "the server writes no binary log: others lack what it has written since");
      if (!signal.aborted) this.#prepared = { obstacle };
    });
  }

  forgetSwitch(): void {
    this.#prepared = null;
  }

  /**
   * Demotes or stops the server. `isBlocked` means that a switch has just terminated all sessions. A failed demotion
   * does not extend the time limits. Spec: PROOF-8
   */
  async run(
    limits: FenceLimits,
    { isBlocked, mayDemote }: { isBlocked: boolean; mayDemote: boolean },
  ): Promise<EngineOutcome> {
    const prepared = this.#prepared;
    this.#prepared = null;
    const how = { isBlocked, isForSwitch: isBlocked || prepared !== null };
    if (!mayDemote) return this.#stop(limits, how);
    const [orderly, deadline] = [new Deadline(limits.fastMs), new Deadline(limits.deadlineMs)];
    const foreseen = prepared && isBlocked ? prepared.obstacle : NOT_PREPARED;
    const detail = foreseen ?? (await this.#demote(limits.fastMs * FOR_DEMOTION));
    if (detail === null) return { ok: true, value: DEMOTED };
    const stopped = await this.#stop({ fastMs: orderly.remainingMs, deadlineMs: deadline.remainingMs }, how);
    return stopped.ok ? { ok: true, detail } : stopped;
  }

  async #obstacle(ask: Ask): Promise<string | null> {
    const { probe, dialect } = this.#means;
    if (await probe.awaitsRestart()) return "a restart was pending";
    return foreseenObstacle(ask, dialect).catch((error: Error) => error.message);
  }

  /** Returns null on success, and otherwise the reason for the failure. */
  async #demote(ms: number): Promise<string | null> {
    const { probe, exclusively } = this.#means;
    if (probe.acknowledgesAlone) return "its binary log had stopped";
    const demoting = exclusively(ms, async (control) => {
      await this.demotion.carryOut(control);
      // A probe that began earlier would report a position that is not final.
      await within(probe.settled(), control.deadline.remainingMs, "the probe");
      probe.unacknowledged.forget();
    });
    const outcome = await within(demoting, ms, "the demotion").catch(() => null);
    if (outcome?.ok) return null;
    return outcome && outcome.code !== "not-in-time"
      ? outcome.detail
      : `it did not become read-only in ${Math.round(ms)} ms`;
  }

  async #stop(
    limits: FenceLimits,
    { isBlocked, isForSwitch }: { isBlocked: boolean; isForSwitch: boolean },
  ): Promise<EngineOutcome> {
    const { probe, dialect, apart, options } = this.#means;
    const { dataDirectory } = options;
    const { fastMs, deadlineMs } = limits;
    const beforeStop = (isBlocked && dialect.beforeSwitchStop) || dialect.beforeStop;
    // The server is killed, because a clean shutdown could release the lock while commits are still waiting for it.
    if (probe.acknowledgesAlone || this.demotion.holdsCommitsBack)
      return fenceProcess(dataDirectory, { fastMs: 0, deadlineMs }).finally(() => this.demotion.abandon());
    this.demotion.abandon();
    if ((beforeStop === null && !isForSwitch) || fastMs === 0 || processSeen(dataDirectory) === null)
      return fenceProcess(dataDirectory, limits);
    probe.isStopping = true;
    const [orderly, deadline] = [new Deadline(fastMs), new Deadline(deadlineMs)];
    try {
      if (await this.#isToBeKilled(fastMs * END_COMMITS, isForSwitch))
        return await fenceProcess(dataDirectory, { fastMs: 0, deadlineMs: deadline.remainingMs });
      // A server that does not respond is stopped anyway.
      await apart(async (connection) => {
        // With this value InnoDB only flushes its redo log, and leaves the tables to crash recovery at the next start.
        if (isForSwitch) await connection.ask("SET GLOBAL innodb_fast_shutdown = 2", fastMs * BEFORE_STOP);
        await beforeStop?.(connection, fastMs * BEFORE_STOP);
      }).catch(() => {});
      return await fenceProcess(dataDirectory, {
        ...limits,
        fastMs: orderly.remainingMs,
        deadlineMs: deadline.remainingMs,
      });
    } finally {
      probe.isStopping = false;
    }
  }

  /**
   * Ends the commits in progress, and returns whether to use SIGKILL. That is the case if SIGTERM would gain nothing,
   * or might report success for a commit that waits for a replica. Spec: FENCE-1
   */
  async #isToBeKilled(ms: number, isForSwitch: boolean): Promise<boolean> {
    const { dialect, apart, options } = this.#means;
    const [{ endCommits }, { dataDirectory }] = [dialect, options];
    if (endCommits === null) return false;
    return apart((connection) => endCommits(connection, ms, { dataDirectory, isForSwitch })).then(
      ({ isDone }) => isDone,
      () => readMetadata(dataDirectory).awaited > 0,
    );
  }

  readonly #warn = (error: unknown): void =>
    this.#means.options.log.warn({ error: String(error) }, "the buffer pool was not flushed");
}

const NOT_PREPARED = "the switch was interrupted";
