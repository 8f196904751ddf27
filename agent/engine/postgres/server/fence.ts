/** Ends a server for certain. */
import { readFileSync } from "node:fs";
import type { EngineOutcome } from "../../engine.ts";
import { readControlFile } from "../files/control-file.ts";
import { Deadline } from "../../../os/deadline.ts";
import { raisePriority } from "../../../os/priority.ts";
import { isArchiving, possibleWriters, servesNoReplica, isSender } from "./stopping.ts";
import { CannotSeeProcesses, isAlive, processState, serverProcesses, signal, titleOf } from "../../../os/processes.ts";
import { postmasterSeen } from "../host/postmaster.ts";
import type { ShutdownCheckpoint } from "./shutdown-checkpoint.ts";
import { until } from "../../../os/wait.ts";

const POLL_EVERY_MS = 3;
const LOOK_AT_ALL_EVERY_MS = 60;
const MAX_HURRIED = 32;

export interface FenceLimits {
  /** After this time, an immediate stop. */
  fastMs: number;
  /** After this time, SIGKILL. */
  killMs: number;
  deadlineMs: number;
}

type Stage = "fast" | "immediate" | "kill";

/**
 * Fast stop, immediate stop, SIGKILL of every process; ok only when no process is left that could write. The fast stop
 * comes first because it turns clients away at once and lets the replicas receive the rest of the log. An archiver in
 * the middle of a copy is never killed. `successor`: the WAL sender of a switch's target. No stream extends `limits`.
 * Spec: PROOF-2, FENCE-1
 */
export async function fenceServer(
  dataDirectory: string,
  limits: FenceLimits,
  successor: number | null = null,
  checkpoint: ShutdownCheckpoint | null = null,
): Promise<EngineOutcome> {
  const deadline = new Deadline(limits.deadlineMs);
  // Before the first scan, because clients are waiting for the end.
  let signalled = stageAt(0, limits) === "fast" ? stopFast(dataDirectory) : null;
  let emptyScans = 0;
  let pids: number[] = [];
  let streams: LastStreams | null = null;
  let { fastMs } = limits;
  // The exit of many processes needs the processor time that a scan of them takes.
  const everyMs = () => (emptyScans > 0 ? 0 : Math.min(LOOK_AT_ALL_EVERY_MS, Math.max(POLL_EVERY_MS, pids.length / 4)));
  const outcome = await until<EngineOutcome>({ everyMs, asLongAs: () => !deadline.isOver }, async () => {
    try {
      // A clean shutdown ends with the postmaster. Until then, scans of all processes would only take time from it.
      if (signalled === "fast") await untilPostmasterEnds(dataDirectory, checkpoint);
      pids = possibleWriters(dataDirectory);
    } catch (error) {
      if (error instanceof CannotSeeProcesses) return stopUnseen(dataDirectory, error);
      throw error;
    }
    // One scan of the process table is no snapshot: it can miss a new child whose parent ends before the scan reaches
    // it.
    emptyScans = pids.length === 0 ? emptyScans + 1 : 0;
    if (emptyScans > 0) return emptyScans === 2 && { ok: true };
    const elapsedMs = limits.deadlineMs - deadline.remainingMs;
    if (signalled === "fast" && hasWrittenItsLast(dataDirectory)) {
      streams ??= new LastStreams(successor);
      if (!streams.goOn(pids)) fastMs = 0;
    }
    if (checkpoint?.isNeedless) fastMs = 0;
    const stage = stageAt(elapsedMs, { ...limits, fastMs });
    signalled = press(dataDirectory, { pids, stage, signalled });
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

/** Sends the fast stop to a postmaster that can act on it. */
function stopFast(dataDirectory: string): Stage | null {
  const postmaster = postmasterSeen(dataDirectory)?.pid ?? null;
  if (postmaster === null || processState(postmaster) === "T") return null;
  signal(postmaster, "SIGINT");
  raisePriority(postmaster);
  hurryOthers(dataDirectory);
  return "fast";
}

/** Clients wait for their end. Many of them could keep the agent itself from the processor. */
function hurryOthers(dataDirectory: string): void {
  try {
    const pids = serverProcesses(dataDirectory);
    if (pids.length <= MAX_HURRIED) for (const pid of pids) raisePriority(pid);
  } catch {
    // The next scan reports what cannot be seen.
  }
}

async function untilPostmasterEnds(dataDirectory: string, checkpoint: ShutdownCheckpoint | null): Promise<void> {
  const pid = postmasterSeen(dataDirectory)?.pid ?? null;
  if (pid === null) return;
  const deadline = new Deadline(LOOK_AT_ALL_EVERY_MS);
  await until({ everyMs: POLL_EVERY_MS }, () => !isAlive(pid) || deadline.isOver || checkpoint?.probe());
}

/** Whether the shutdown checkpoint is written. After it the server only sends the rest of its log. */
function hasWrittenItsLast(dataDirectory: string): boolean {
  return readControlFile(dataDirectory)?.state === "stopped";
}

/**
 * Stops the postmaster that the lock file names. This never counts as a fence, because other processes may be left
 * unseen.
 */
function stopUnseen(dataDirectory: string, { message }: CannotSeeProcesses): EngineOutcome {
  const postmaster = postmasterSeen(dataDirectory);
  if (postmaster) signal(postmaster.pid, "SIGQUIT");
  return { ok: false, code: "cannot-see-processes", detail: message };
}

/** Spec: FENCE-1 */
function stageAt(elapsedMs: number, { fastMs, killMs }: FenceLimits): Stage {
  if (elapsedMs < fastMs) return "fast";
  return elapsedMs < killMs ? "immediate" : "kill";
}

/** Sends the signals of the stage, each stop only once. Returns the stage that was sent. */
function press(dataDirectory: string, at: { pids: number[]; stage: Stage; signalled: Stage | null }): Stage | null {
  const postmaster = postmasterSeen(dataDirectory)?.pid ?? null;
  // Orphans have no postmaster to signal, and a stopped one passes no signal on: there is nothing to wait for.
  const isDeaf = postmaster === null || processState(postmaster) === "T";
  const others = at.pids.filter((pid) => !isArchiving(pid));
  // An immediate stop would also end the archive command.
  const sparesArchiver = at.stage === "immediate" && others.length < at.pids.length;
  if (isDeaf || sparesArchiver || at.stage === "kill") {
    killAll(others, postmaster);
    return "kill";
  }
  if (at.signalled !== at.stage) signal(postmaster, at.stage === "fast" ? "SIGINT" : "SIGQUIT");
  if (at.stage === "fast") for (const pid of others.filter(servesNoReplica)) signal(pid, "SIGTERM");
  return at.stage;
}

/** The postmaster is frozen first, so that it starts no new process. */
export function killAll(pids: number[], postmaster: number | null): void {
  if (postmaster !== null) signal(postmaster, "SIGSTOP");
  for (const pid of pids) if (pid !== postmaster) signal(pid, "SIGKILL");
  if (postmaster !== null) signal(postmaster, "SIGKILL");
}

// How long the streams to replicas may continue after a stopping primary has written its shutdown checkpoint. Much may be
// left to send: with `archive_mode` the server first fills its WAL segment with zeros, 16 MB by default.

/** A replica that hangs delays a fence by no more than this. */
const STREAMS_GRACE_MS = 500;
/** Without its successor's stream a switch is undone. So that one may pause for this much longer. */
const SUCCESSOR_PAUSE_MS = 1_000;

/** Spec: FENCE-1 */
export class LastStreams {
  readonly #successor: number | null;
  readonly #grace = new Deadline(STREAMS_GRACE_MS);
  readonly #idle = new Deadline(STREAMS_GRACE_MS);
  readonly #pause: Deadline;
  #seen = "";

  /** `successor`: the WAL sender of a switch's target, if that is known. */
  constructor(successor: number | null) {
    this.#successor = successor;
    this.#pause = new Deadline(successor === null ? 0 : SUCCESSOR_PAUSE_MS);
  }

  /**
   * Whether the server's processes `pids` are still worth waiting for. In a switch only the successor's stream is. After
   * the grace the others are terminated, so that it has the link for itself.
   */
  goOn(pids: number[]): boolean {
    const senders = pids.filter(isSender);
    if (senders.length === 0 && pids.some(isArchiving)) return false;
    const awaited = senders.filter((pid) => this.#successor === null || pid === this.#successor);
    if (this.#grace.isOver) for (const pid of senders) if (!awaited.includes(pid)) signal(pid, "SIGTERM");
    const seen = awaited.map(progressOf).join("\n");
    if (seen !== this.#seen) this.#pause.beginAgain();
    if (awaited.length > 0 && (seen !== this.#seen || !this.#pause.isOver)) this.#idle.beginAgain();
    this.#seen = seen;
    return !this.#idle.isOver;
  }
}

/**
 * The title says how much a sender has handed to the kernel. While that is on its way, each reply of the replica wakes
 * the sender.
 */
function progressOf(pid: number): string {
  try {
    const wakes = /^voluntary_ctxt_switches:.*$/m.exec(readFileSync(`/proc/${pid}/status`, "latin1"))?.[0];
    return `${titleOf(pid)} ${wakes}`;
  } catch {
    // It has exited.
    return "";
  }
}
