/** Keeps the backup process running, and passes requests to it. Spec: PROC-5 */
import { fileURLToPath } from "node:url";
import type { Logger } from "pino";
import type { MemberState } from "#shared/core/member/state.ts";
import type {
  ArchivingMember,
  JobFindings,
  FromBackup,
  BackupProgress,
  BackupProcessRequest,
  ToBackup,
} from "../../backup/messages.ts";
import type { ServerConfig } from "../../config/config.ts";
import { Refusal } from "../../engine/refusal.ts";
import { bootNowMs } from "../../os/clocks.ts";
import { Deadline } from "../../os/deadline.ts";
import { setAwakeTimeout } from "../../os/awake-clock.ts";
import { Child, HUNG_MS, ProcessHealth, spawnChild } from "../child.ts";

const IS_SOURCE = import.meta.url.endsWith(".ts");
const PROGRAM = fileURLToPath(new URL(IS_SOURCE ? "../../backup/main.ts" : "backup.cjs", import.meta.url));
const TICK_MS = 1_000;
/**
 * How long the backup process has to kill the programs of a cancelled call. After that it is killed together with them.
 */
const CANCEL_TIMEOUT_MS = 2_000;

export interface CallOptions {
  signal?: AbortSignal;
  onProgress?: (progress: BackupProgress) => void;
}

type BackupReply = Exclude<FromBackup, { kind: "status" }>;

export class BackupLink {
  readonly health = new ProcessHealth("backup");
  /** The latest status, which is kept after the process exits. */
  status: Extract<FromBackup, { kind: "status" }> | null = null;
  readonly #start: { server: ServerConfig; host: string };
  readonly #log: Logger;
  readonly #timer: NodeJS.Timeout;
  readonly #calls = new Map<number, (reply: BackupReply) => void>();
  #child: Child<FromBackup, ToBackup> | null = null;
  #state: MemberState | null = null;
  #restartDelay = new Deadline(0);
  #lastId = 0;
  #isClosed = false;

  /** The process starts only with the first tick or call, so that it does not compete with the agent's first poll. */
  constructor(start: { server: ServerConfig; host: string }, log: Logger) {
    this.#start = start;
    this.#log = log;
    this.#timer = setInterval(() => this.#tick(), TICK_MS);
  }

  /**
   * Takes the member's new state. A change of its role or data directory is sent to the backup process at once. A new
   * log position waits for the next tick.
   */
  observe(state: MemberState): void {
    const hasChanged = this.#state === null || computeRoleKey(state) !== computeRoleKey(this.#state);
    this.#state = state;
    if (hasChanged) this.#sendMember();
  }

  /**
   * Sends a request to the backup process, and returns its result. Settles only when the request's programs have ended.
   * After an abort it rejects with the signal's reason.
   */
  async call(request: BackupProcessRequest, { signal, onProgress }: CallOptions = {}): Promise<JobFindings> {
    signal?.throwIfAborted();
    const [child, id] = [this.#ensureChild(), ++this.#lastId];
    let cancelKill = (): void => {};
    const cancel = (): void => {
      child.send({ kind: "cancel", id });
      cancelKill = setAwakeTimeout(CANCEL_TIMEOUT_MS, () => child.kill("does not cancel its work"));
    };
    signal?.addEventListener("abort", cancel);
    this.#sendMember();
    child.send({ kind: "call", id, request });
    const end = await new Promise<Extract<BackupReply, { kind: "done" | "failed" }>>((resolve) =>
      this.#calls.set(id, (reply) => {
        if (reply.kind === "cancelling") cancelKill();
        else if (reply.kind !== "progress") resolve(reply);
        else if (!signal?.aborted) onProgress?.(reply.progress);
      }),
    );
    cancelKill();
    this.#calls.delete(id);
    signal?.removeEventListener("abort", cancel);
    if (end.kind === "done") return end.findings;
    signal?.throwIfAborted();
    throw end.code === undefined ? new Error(end.detail) : new Refusal(end.code, end.detail);
  }

  close(): void {
    this.#isClosed = true;
    clearInterval(this.#timer);
    this.#child?.disconnect();
  }

  #tick(): void {
    if (!this.#child && !this.#restartDelay.isExpired) return;
    const child = this.#ensureChild();
    // During a call, a silent process is killed after the lock timeout at the latest. Its backup tool may hold a lock
    // on the server, and a hung process no longer enforces that timeout.
    const lockMs = this.#calls.size > 0 ? this.#start.server.backup_lock_timeout_ms : Infinity;
    if (child.isSilent && child.silentMs >= Math.min(HUNG_MS, lockMs)) child.kill("does not answer");
    this.#sendMember();
  }

  #ensureChild(): Child<FromBackup, ToBackup> {
    if (this.#isClosed) throw new Refusal("interrupted", "the agent is stopping");
    if (this.#child) return this.#child;
    const cwd = this.#start.server.state_directory ?? "/";
    this.#child = new Child(spawnChild({ program: PROGRAM, env: process.env, cwd, rank: "tool" }, this.#log), {
      health: this.health,
      log: this.#log,
      onMessage: (message) => {
        if (message.kind === "status") this.status = message;
        else this.#calls.get(message.id)?.(message);
      },
      onClose: () => this.#onExit(),
    });
    this.#child.send({ kind: "start", ...this.#start });
    return this.#child;
  }

  #onExit(): void {
    this.#child = null;
    this.#restartDelay = new Deadline(this.health.recordExit());
    const detail = "the backup process has exited: see the agent's log, and try again";
    for (const [id, receive] of this.#calls) receive({ kind: "failed", id, code: "interrupted", detail });
  }

  #sendMember(): void {
    if (this.#state) this.#child?.send({ kind: "member", member: archivingPart(this.#state), atBootMs: bootNowMs() });
  }
}

function archivingPart({ phase, durable, live }: MemberState): ArchivingMember {
  const { founded, systemId, isDamaged, incarnation, wroteOutsideReign } = durable;
  const { engine, report, position, applied, receiver } = live.view;
  return {
    phase,
    durable: { founded, systemId, isDamaged, incarnation, wroteOutsideReign },
    live: { view: { engine, report, position, applied, receiver } },
  };
}

function computeRoleKey({ phase, durable, live: { view } }: MemberState): string {
  const { report, receiver, position } = view;
  const data = [
    durable.isDamaged,
    durable.incarnation,
    durable.wroteOutsideReign,
    position?.timeline,
    position?.own === undefined,
  ];
  return [phase.kind, report.state, receiver.streaming, ...data].join();
}
