/** Makes a server unable to write. It is stopped, or in a switch demoted to a replica if that is certain to be safe. */
import { DEMOTED, type SwitchStopOptions } from "#shared/domain/messages.ts";
import { Deadline, withTimeout } from "../../../os/deadline.ts";
import { tryFindServerProcess } from "../../../os/processes.ts";
import type { TaskContext } from "../../driver.ts";
import type { EngineOutcome } from "../../engine.ts";
import { Refusal } from "../../refusal.ts";
import { type ServerConnection, columnText, type QueryFn } from "../connection/connection.ts";
import type { Control } from "../control.ts";
import type { Dialect } from "../dialect.ts";
import type { Probe } from "../probe/probe.ts";
import { BufferPool } from "./buffer-pool.ts";
import { Demotion, findDemotionBlocker } from "./demotion.ts";
import { readMetadata } from "./metadata.ts";
import { type FenceLimits, fenceProcess } from "./stop.ts";

/**
 * The share of the clean shutdown's time limit that each step before the signal may take. In a switch that limit is
 * three seconds, and MySQL's shutdown alone takes two of them if a session is still open.
 */
const PRE_STOP_SHARE = 1 / 6;
/** The share of that limit for ending the commits in progress. */
const END_COMMITS_SHARE = 1 / 2;
/** The share of that limit for a demotion. If the demotion fails, the stop gets the rest. Spec: PROOF-8 */
const DEMOTION_SHARE = 1 / 3;
/** The share of a switch's preparation time for flushing dirty pages. */
const FLUSH_SHARE = 1 / 3;

interface FenceDeps extends Pick<Control, "options" | "withExtraConnection"> {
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
  readonly #deps: FenceDeps;
  /** Set once a switch has been prepared. `blocker` says why the server cannot be demoted. */
  #prepared: { blocker: string | null } | null = null;

  constructor(deps: FenceDeps) {
    this.#deps = deps;
    this.demotion = new Demotion(deps.dialect, deps.holder);
    this.bufferPool = new BufferPool(deps.options.dataDirectory);
  }

  /**
   * Prepares the server for a switch while clients still write. A large binary log file is rotated, so that the newest
   * file is quick to read after the stop, even for an agent that has just started. Fails with `log-stopped`.
   *
   * Dirty pages are flushed only if the server cannot be demoted, so a demotion that fails leaves all of them to crash
   * recovery. Nothing is flushed for a host that shuts down (`isUrgent`), which may have only seconds. Spec: SWITCH-11
   */
  async prepare({ deadline, signal }: TaskContext, { mayDemote, isUrgent }: SwitchStopOptions): Promise<void> {
    const { probe, dialect, withExtraConnection } = this.#deps;
    await withExtraConnection(async (connection) => {
      const query: QueryFn = (sql) => connection.query(sql, deadline.remainingMs);
      const blocker = mayDemote
        ? await withTimeout(this.#findBlocker(query), deadline.remainingMs, "the server")
        : NOT_PREPARED;
      // This tests a privilege that the stop needs, at a point where a failure does no harm yet.
      await query("SET GLOBAL innodb_fast_shutdown = @@global.innodb_fast_shutdown");
      if (blocker !== null && !isUrgent)
        await this.bufferPool
          .flush(query, { deadline: new Deadline(deadline.remainingMs * FLUSH_SHARE), signal })
          .catch(this.#warn);
      // A log for which commits wait has not stopped.
      if (!(await dialect.semiSync.isLogLocked?.(query))) {
        if (await probe.needsNewLogFile("agent")) await query("FLUSH LOCAL BINARY LOGS");
        const [row] = await query("SELECT @@version AS version");
        if ((await query(dialect.logStatusSql(columnText(row?.["version"])))).length === 0)
          throw new Refusal("log-stopped", "the server writes no binary log: others lack what it has written since");
      }
      if (!signal.aborted) this.#prepared = { blocker };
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
    const stopKind = { isBlocked, isForSwitch: isBlocked || prepared !== null };
    if (!mayDemote) return this.#stop(limits, stopKind);
    const [cleanShutdown, deadline] = [new Deadline(limits.fastMs), new Deadline(limits.deadlineMs)];
    const knownBlocker = prepared && isBlocked ? prepared.blocker : NOT_PREPARED;
    const detail = knownBlocker ?? (await this.#demote(limits.fastMs * DEMOTION_SHARE));
    if (detail === null) return { ok: true, value: DEMOTED };
    const stopped = await this.#stop({ fastMs: cleanShutdown.remainingMs, deadlineMs: deadline.remainingMs }, stopKind);
    return stopped.ok ? { ok: true, detail } : stopped;
  }

  async #findBlocker(query: QueryFn): Promise<string | null> {
    const { probe, dialect } = this.#deps;
    if (await probe.isRestartPending()) return "a restart was pending";
    return findDemotionBlocker(query, dialect).catch((error: Error) => error.message);
  }

  /** Returns null on success, and otherwise the reason for the failure. */
  async #demote(ms: number): Promise<string | null> {
    const { probe, exclusively } = this.#deps;
    if (probe.commitsBypassReplicas) return "its binary log had stopped";
    const demoting = exclusively(ms, async (control) => {
      await this.demotion.run(control);
      // A probe that began earlier would report a position that is not final.
      await withTimeout(probe.settled(), control.deadline.remainingMs, "the probe");
      probe.unacknowledged.reset();
    });
    const outcome = await withTimeout(demoting, ms, "the demotion").catch(() => null);
    if (outcome?.ok) return null;
    return outcome && outcome.code !== "not-in-time"
      ? outcome.detail
      : `it did not become read-only in ${Math.round(ms)} ms`;
  }

  async #stop(
    limits: FenceLimits,
    { isBlocked, isForSwitch }: { isBlocked: boolean; isForSwitch: boolean },
  ): Promise<EngineOutcome> {
    const { probe, dialect, withExtraConnection, options } = this.#deps;
    const { dataDirectory } = options;
    const { fastMs, deadlineMs } = limits;
    const beforeStop = (isBlocked && dialect.beforeSwitchStop) || dialect.beforeStop;
    // Kill the server if only the agent's global read lock holds commits back. A clean shutdown could release that lock
    // while commits are still waiting for it. Spec: PROOF-8
    if (probe.commitsBypassReplicas || this.demotion.holdsCommitsBack)
      return fenceProcess(dataDirectory, { fastMs: 0, deadlineMs }).finally(() => this.demotion.abandon());
    this.demotion.abandon();
    if (fastMs === 0 || tryFindServerProcess(dataDirectory) === null) return fenceProcess(dataDirectory, limits);
    probe.isStopping = true;
    const [cleanShutdown, deadline] = [new Deadline(fastMs), new Deadline(deadlineMs)];
    try {
      if (await this.#shouldKill(fastMs * END_COMMITS_SHARE, isForSwitch))
        return await fenceProcess(dataDirectory, { fastMs: 0, deadlineMs: deadline.remainingMs });
      // A server that does not respond is stopped anyway.
      await withExtraConnection(async (connection) => {
        // With this value InnoDB only flushes its redo log, and leaves the tables to crash recovery at the next start.
        if (isForSwitch) await connection.query("SET GLOBAL innodb_fast_shutdown = 2", fastMs * PRE_STOP_SHARE);
        await beforeStop?.(connection, fastMs * PRE_STOP_SHARE);
      }).catch(() => {});
      return await fenceProcess(dataDirectory, {
        ...limits,
        fastMs: cleanShutdown.remainingMs,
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
  async #shouldKill(ms: number, isForSwitch: boolean): Promise<boolean> {
    const { dialect, withExtraConnection, options } = this.#deps;
    const [{ endCommits }, { dataDirectory }] = [dialect, options];
    return withExtraConnection((connection) => endCommits(connection, ms, { dataDirectory, isForSwitch })).then(
      ({ isDone }) => isDone,
      () => readMetadata(dataDirectory).awaited > 0,
    );
  }

  readonly #warn = (error: unknown): void =>
    this.#deps.options.log.warn({ error: String(error) }, "the buffer pool was not flushed");
}

const NOT_PREPARED = "the switch was interrupted";
