/** Fences a server: stops it, and verifies that no process is left that could write. */
import { readFileSync } from "node:fs";
import type { EngineOutcome } from "../../engine.ts";
import { readControlFile } from "../files/control-file.ts";
import { Deadline } from "../../../os/deadline.ts";
import { raisePriority } from "../../../os/priority.ts";
import { isArchiving, listPossibleWriters, isNonReplicaSender, isWalSender } from "./stopping.ts";
import {
  CannotSeeProcesses,
  isAlive,
  processState,
  serverProcesses,
  signal,
  readProcessTitle,
} from "../../../os/processes.ts";
import { tryFindPostmaster } from "../host/postmaster.ts";
import type { ShutdownCheckpoint } from "./shutdown-checkpoint.ts";
import { until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 3;
const FULL_SCAN_EVERY_MS = 60;
const MAX_PRIORITIZED = 32;

export interface FenceLimits {
  /** After this time, the fast shutdown escalates to an immediate shutdown. */
  fastMs: number;
  /** After this time, every process gets SIGKILL. */
  killMs: number;
  deadlineMs: number;
}

type ShutdownStage = "fast" | "immediate" | "kill";

/**
 * Escalates from a fast shutdown to an immediate shutdown to SIGKILL, and succeeds only when no process is left that
 * could write. The fast shutdown comes first because it disconnects clients at once and lets the replicas receive the
 * rest of the WAL. An archiver in the middle of a copy is never killed. `successor` is the pid of the WAL sender for a
 * switch's target. Waiting for a stream never extends `limits`. Spec: PROOF-2, FENCE-1
 */
export async function fenceServer(
  dataDirectory: string,
  limits: FenceLimits,
  successor: number | null = null,
  checkpoint: ShutdownCheckpoint | null = null,
): Promise<EngineOutcome> {
  const deadline = new Deadline(limits.deadlineMs);
  // The signal is sent before the first process scan, because clients are waiting for the fence to finish.
  let signalled = stageAt(0, limits) === "fast" ? stopFast(dataDirectory) : null;
  let emptyScans = 0;
  let pids: number[] = [];
  let streams: ShutdownStreams | null = null;
  let { fastMs } = limits;
  // Scans are less frequent when there are many processes, because those need the CPU time to exit.
  const everyMs = () => (emptyScans > 0 ? 0 : Math.min(FULL_SCAN_EVERY_MS, Math.max(POLL_EVERY_MS, pids.length / 4)));
  const outcome = await until<EngineOutcome>({ everyMs, asLongAs: () => !deadline.isExpired }, async () => {
    try {
      // In a clean shutdown the postmaster exits last. Until then, scanning all processes would only take CPU time from
      // the shutdown.
      if (signalled === "fast") await waitForPostmasterExit(dataDirectory, checkpoint);
      pids = listPossibleWriters(dataDirectory);
    } catch (error) {
      if (error instanceof CannotSeeProcesses) return stopUnseen(dataDirectory, error);
      throw error;
    }
    // Two empty scans are required, because a scan of the process table is not atomic: it can miss a new child whose
    // parent exits before the scan reaches it.
    emptyScans = pids.length === 0 ? emptyScans + 1 : 0;
    if (emptyScans > 0) return emptyScans === 2 && { ok: true };
    const elapsedMs = limits.deadlineMs - deadline.remainingMs;
    if (signalled === "fast" && hasShutdownCheckpoint(dataDirectory)) {
      streams ??= new ShutdownStreams(successor);
      if (!streams.shouldKeepWaiting(pids)) fastMs = 0;
    }
    if (checkpoint?.isNeedless) fastMs = 0;
    const stage = stageAt(elapsedMs, { ...limits, fastMs });
    signalled = signalStage(dataDirectory, { pids, stage, signalled });
    return null;
  });
  return (
    outcome ?? {
      ok: false,
      code: "processes-left",
      detail: `still there after ${limits.deadlineMs} ms: ${pids.join(", ")}`,
    }
  );
}

/** Requests a fast shutdown, if there is a postmaster that can act on the signal. */
function stopFast(dataDirectory: string): ShutdownStage | null {
  const postmaster = tryFindPostmaster(dataDirectory)?.pid ?? null;
  if (postmaster === null || processState(postmaster) === "T") return null;
  signal(postmaster, "SIGINT");
  raisePriority(postmaster);
  prioritizeProcesses(dataDirectory);
  return "fast";
}

/**
 * Raises the priority of the server's processes, because clients are waiting for them to exit. If there are many, this
 * is skipped, since they could starve the agent of CPU time.
 */
function prioritizeProcesses(dataDirectory: string): void {
  try {
    const pids = serverProcesses(dataDirectory);
    if (pids.length <= MAX_PRIORITIZED) for (const pid of pids) raisePriority(pid);
  } catch {
    // The next scan reports processes that cannot be inspected.
  }
}

async function waitForPostmasterExit(dataDirectory: string, checkpoint: ShutdownCheckpoint | null): Promise<void> {
  const pid = tryFindPostmaster(dataDirectory)?.pid ?? null;
  if (pid === null) return;
  const deadline = new Deadline(FULL_SCAN_EVERY_MS);
  await until({ everyMs: POLL_EVERY_MS }, () => !isAlive(pid) || deadline.isExpired || checkpoint?.probe());
}

/** Whether the shutdown checkpoint is complete. After that the server only sends its remaining WAL. */
function hasShutdownCheckpoint(dataDirectory: string): boolean {
  return readControlFile(dataDirectory)?.state === "stopped";
}

/**
 * Stops the postmaster that the lock file names, for when processes cannot be inspected. This never counts as a
 * successful fence, because other processes may remain unseen.
 */
function stopUnseen(dataDirectory: string, { message }: CannotSeeProcesses): EngineOutcome {
  const postmaster = tryFindPostmaster(dataDirectory);
  if (postmaster) signal(postmaster.pid, "SIGQUIT");
  return { ok: false, code: "cannot-see-processes", detail: message };
}

/** Returns the shutdown stage that applies after `elapsedMs`. Spec: FENCE-1 */
function stageAt(elapsedMs: number, { fastMs, killMs }: FenceLimits): ShutdownStage {
  if (elapsedMs < fastMs) return "fast";
  return elapsedMs < killMs ? "immediate" : "kill";
}

/**
 * Sends the signals of the given stage, requesting each shutdown mode only once. Returns the stage that was actually
 * applied.
 */
function signalStage(
  dataDirectory: string,
  at: { pids: number[]; stage: ShutdownStage; signalled: ShutdownStage | null },
): ShutdownStage | null {
  const postmaster = tryFindPostmaster(dataDirectory)?.pid ?? null;
  // Orphans have no postmaster to signal, and a suspended postmaster forwards no signals, so there is no point in
  // waiting. Spec: FENCE-1
  const cannotForwardSignals = postmaster === null || processState(postmaster) === "T";
  const others = at.pids.filter((pid) => !isArchiving(pid));
  // An immediate shutdown would also kill the running `archive_command`.
  const sparesArchiver = at.stage === "immediate" && others.length < at.pids.length;
  if (cannotForwardSignals || sparesArchiver || at.stage === "kill") {
    killAll(others, postmaster);
    return "kill";
  }
  if (at.signalled !== at.stage) signal(postmaster, at.stage === "fast" ? "SIGINT" : "SIGQUIT");
  if (at.stage === "fast") for (const pid of others.filter(isNonReplicaSender)) signal(pid, "SIGTERM");
  return at.stage;
}

/** The postmaster is suspended first, so that it cannot start new processes. */
export function killAll(pids: number[], postmaster: number | null): void {
  if (postmaster !== null) signal(postmaster, "SIGSTOP");
  for (const pid of pids) if (pid !== postmaster) signal(pid, "SIGKILL");
  if (postmaster !== null) signal(postmaster, "SIGKILL");
}

// The code below decides how long replication streams may continue after a stopping primary has written its shutdown
// checkpoint. There may be a lot left to send: with `archive_mode` on, the server first fills its WAL segment with
// zeros, 16 MB by default.

/** A replica that hangs delays a fence by no more than this. Spec: FENCE-1 */
const STREAMS_GRACE_MS = 500;
/**
 * The stream to a switch's successor may stall for this long in addition to `STREAMS_GRACE_MS`, because the switch is
 * undone if that stream is cut off.
 */
const SUCCESSOR_PAUSE_MS = 1_000;

/** Tracks the progress of the WAL senders during a shutdown. Spec: FENCE-1 */
export class ShutdownStreams {
  readonly #successor: number | null;
  readonly #grace = new Deadline(STREAMS_GRACE_MS);
  readonly #idle = new Deadline(STREAMS_GRACE_MS);
  readonly #pause: Deadline;
  #progress = "";

  /** `successor` is the pid of the WAL sender for a switch's target, if known. */
  constructor(successor: number | null) {
    this.#successor = successor;
    this.#pause = new Deadline(successor === null ? 0 : SUCCESSOR_PAUSE_MS);
  }

  /**
   * Whether the shutdown should keep waiting for the WAL senders among `pids`, because they make progress. In a switch
   * only the successor's sender counts. The others are terminated after the grace period, so that the successor gets
   * all the bandwidth. Spec: FENCE-1
   */
  shouldKeepWaiting(pids: number[]): boolean {
    const senders = pids.filter(isWalSender);
    if (senders.length === 0 && pids.some(isArchiving)) return false;
    const awaited = senders.filter((pid) => this.#successor === null || pid === this.#successor);
    if (this.#grace.isExpired) for (const pid of senders) if (!awaited.includes(pid)) signal(pid, "SIGTERM");
    const progress = awaited.map(readSenderProgress).join("\n");
    if (progress !== this.#progress) this.#pause.restart();
    if (awaited.length > 0 && (progress !== this.#progress || !this.#pause.isExpired)) this.#idle.restart();
    this.#progress = progress;
    return !this.#idle.isExpired;
  }
}

/**
 * Returns a fingerprint of a WAL sender's progress. Its title shows how much it has passed to the kernel. While that
 * data is in transit, each reply from the replica wakes the sender, which increases its context switch count.
 */
function readSenderProgress(pid: number): string {
  try {
    const wakes = /^voluntary_ctxt_switches:.*$/m.exec(readFileSync(`/proc/${pid}/status`, "latin1"))?.[0];
    return `${readProcessTitle(pid)} ${wakes}`;
  } catch {
    // The process has exited.
    return "";
  }
}
