/**
 * How long the streams to replicas may go on after a stopping primary has written its shutdown checkpoint. Much may be
 * left to send: with `archive_mode` the server first fills its WAL segment with zeros, 16 MB by default.
 */
import { readFileSync } from "node:fs";
import { Deadline } from "../../../deadline.ts";
import { signal, titleOf } from "../../host/processes.ts";
import { isArchiving, isSender } from "./stopping.ts";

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
