/** Runs the jobs that the coordinator orders, alongside the engine's tasks, and reports on them. Spec: JOB-1 */
import { join } from "node:path";
import type { TaskCode } from "#shared/domain/task-codes.ts";
import type { Logger } from "pino";
import type { Task } from "#shared/core/member/state.ts";
import { JOB_NOUNS, type JobKind, newJobRun } from "#shared/domain/jobs.ts";
import { redactPasswords } from "#shared/domain/secret-text.ts";
import { withWarning } from "#shared/domain/warnings.ts";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { Refusal } from "../../engine/refusal.ts";
import { pause } from "../../os/wait.ts";
import { writeDurably } from "../../os/files.ts";
import type { Reply, JobOrders, JobRun, JobRuns } from "#shared/domain/messages.ts";
import { JOB_KINDS, MAX_JOB_TEXT } from "#shared/domain/wire/limits.ts";
import { zJobRun } from "#shared/domain/wire/jobs.ts";

/**
 * How long a switch waits for a job's database sessions to end. Without this wait, the switch would mistake them for
 * long transactions.
 */
const RELEASE_TIMEOUT_MS = 1_000;

/** Work that may conflict with a job: an engine task, or `copy`, which sends a copy of this server to another host. */
export type ConflictingTask = Task["kind"] | "copy";

type JobFindings = Partial<Omit<JobRun, "id" | "state" | "code" | "warnings">>;

export interface JobTask {
  id: string;
  upgrade?: Reply["upgrade"];
  signal: AbortSignal;
  onProgress: (progress: JobFindings) => void;
  warn: (text: string) => void;
}

/** How this host runs one kind of job. */
export interface JobDefinition {
  /** Must end promptly when the signal is aborted. The code of a thrown Refusal becomes the run's code. */
  run: (task: JobTask) => Promise<JobFindings>;
  /** Whether this task cancels a running job, and prevents a new one from starting. */
  yieldsTo: (task: ConflictingTask) => boolean;
  /** Terminates the job's sessions on the server. Called after a Refusal. */
  endSessions?: () => Promise<void>;
  /** Deletes whatever a failed job left behind, including a job that died with its agent. */
  discard?: () => Promise<void>;
  /**
   * Set if repeating the job is harmless. Its run is then not stored on disk, and is reported only while the
   * coordinator's replies ask for the job.
   */
  isRepeatable?: true;
}

interface JobRunnerDeps {
  stateDirectory: string;
  log: Logger;
  /** Called when a job has ended. */
  onEnd: (kind: JobKind) => void;
}

export class JobRunner {
  readonly #slots: JobSlot[];

  constructor(works: Partial<Record<JobKind, JobDefinition>>, deps: JobRunnerDeps) {
    this.#slots = JOB_KINDS.flatMap((kind) => (works[kind] ? new JobSlot(kind, works[kind], deps) : []));
  }

  get report(): JobRuns | undefined {
    const runs = this.#slots.flatMap(({ kind, run }) => (run ? [[kind, run] as const] : []));
    return runs.length === 0 ? undefined : Object.fromEntries(runs);
  }

  /**
   * Starts and cancels jobs according to the coordinator's newest reply. Each job runs once, and is cancelled when a
   * reply no longer lists it.
   */
  applyOrders(orders: JobOrders = {}, upgrade?: Reply["upgrade"]): void {
    for (const slot of this.#slots) slot.applyOrder(orders[slot.kind], upgrade);
  }

  /**
   * Cancels the jobs that conflict with `task`, and runs `work`. Their programs are killed first, but their database
   * sessions may still be ending when `work` starts. Only `prepare`, the first task of a switch, waits for those
   * sessions. Any other task must reach the engine at once, or a later fence could overtake it. Spec: BACKUP-2
   */
  async giveWayTo<T>(task: ConflictingTask, work: () => Promise<T>): Promise<T> {
    const slots = this.#slots.filter((slot) => slot.work.yieldsTo(task));
    for (const slot of slots) {
      slot.end("gave-way", `the server was needed for '${task}': begin another ${slot.noun}`);
      slot.conflicts += 1;
    }
    try {
      const sessions = task === "prepare" ? slots.flatMap(({ released }) => released ?? []) : [];
      if (sessions.length > 0) await Promise.race([Promise.all(sessions), pause(RELEASE_TIMEOUT_MS)]);
      return await work();
    } finally {
      for (const slot of slots) slot.conflicts -= 1;
    }
  }

  async close(): Promise<void> {
    for (const slot of this.#slots)
      slot.end("interrupted", `the agent was stopped during the ${slot.noun}: begin another`);
    await Promise.all(this.#slots.flatMap(({ released }) => released ?? []));
  }
}

/** Runs the jobs of one kind, one at a time. */
class JobSlot {
  readonly kind: JobKind;
  readonly noun: string;
  readonly work: JobDefinition;
  readonly #deps: JobRunnerDeps;
  run: JobRun | undefined;
  /** The number of conflicting tasks in progress. No job starts while there is one. */
  conflicts = 0;
  /** Resolves when the job has no more sessions on the server. Null unless it may have some. */
  released: Promise<unknown> | null = null;
  /** Set until the job has ended and is cleaned up. */
  #ending: AbortController | null = null;

  constructor(kind: JobKind, work: JobDefinition, deps: JobRunnerDeps) {
    this.kind = kind;
    this.noun = JOB_NOUNS[kind];
    this.work = work;
    this.#deps = deps;
    this.run = work.isRepeatable ? undefined : readRun(deps.stateDirectory, kind);
    if (this.run?.state !== "running") return;
    // The job's programs died with the previous agent, but its sessions and files may remain, so it is cleaned up as a
    // failure.
    const interrupted = new Refusal("interrupted", `the agent ended during the ${this.noun}: begin another`);
    void this.#execute(this.run, () => Promise.reject(interrupted));
  }

  applyOrder(id: string | undefined, upgrade: Reply["upgrade"]): void {
    if (id === this.run?.id) return;
    this.end("cancelled", "the coordinator has withdrawn the order");
    // The job cannot start yet. Ignoring it now is safe, because a later reply asks for it again.
    if (this.#ending !== null || this.conflicts > 0) return;
    if (this.work.isRepeatable) this.run = undefined;
    if (id === undefined) return;
    const run = newJobRun(id);
    this.#record(run);
    void this.#execute(run, (task) => this.work.run({ ...task, upgrade }));
  }

  end(code: TaskCode, detail: string): void {
    this.#ending?.abort(new Refusal(code, detail));
  }

  async #execute(initial: JobRun, work: JobDefinition["run"]): Promise<void> {
    const { log, onEnd } = this.#deps;
    const { endSessions, discard } = this.work;
    const ending = new AbortController();
    this.#ending = ending;
    let run = initial;
    const update = (change: Partial<JobRun>): void => {
      if (this.#ending === ending) this.run = run = bounded({ ...run, ...change });
    };
    const warn = (text: string): void => {
      log.warn(redactPasswords(text));
      update({ warnings: withWarning(run.warnings ?? [], text) });
    };
    const ended = work({ id: initial.id, signal: ending.signal, onProgress: update, warn }).then(
      (findings): Partial<JobRun> => ({ detail: "", ...findings, state: "done" }),
      async (error: Error): Promise<Partial<JobRun>> => {
        const wasKilled = error instanceof Refusal;
        // A failure to end the sessions is only logged, because a server that is down has no sessions.
        if (wasKilled) await endSessions?.().catch((why: unknown) => log.debug(String(why)));
        return { state: "failed", code: wasKilled ? error.code : "tool-failed", detail: error.message };
      },
    );
    if (endSessions) this.released = ended;
    const result = await ended;
    this.released = null;
    if (result.state === "failed")
      await discard?.().catch((why: unknown) =>
        log.warn({ why: String(why) }, `a partial ${this.noun} was not deleted`),
      );
    this.#ending = null;
    this.#record(bounded({ ...run, ...result }));
    onEnd(this.kind);
  }

  #record(run: JobRun): void {
    const { stateDirectory, log } = this.#deps;
    const { isRepeatable } = this.work;
    this.run = run;
    const hasFailed = run.state === "failed" && !(isRepeatable && run.code !== "tool-failed");
    log[hasFailed ? "warn" : isRepeatable ? "debug" : "info"](run, `${this.noun} ${run.state}`);
    try {
      if (!isRepeatable) storeRun(stateDirectory, this.kind, run);
    } catch (error) {
      log.warn({ why: String(error) }, `the ${this.noun}'s state was not stored: a restart of the agent may repeat it`);
    }
  }
}

/**
 * Clamps the texts and counts, because the coordinator would reject a whole poll with an overlong text or an invalid
 * count.
 */
function bounded({ label, code, detail, bytes, totalBytes, ...run }: JobRun): JobRun {
  const count = (value: number | null) =>
    value !== null && value >= 0 && value <= Number.MAX_SAFE_INTEGER ? Math.floor(value) : null;
  return {
    ...run,
    bytes: count(bytes),
    totalBytes: count(totalBytes),
    label: label.slice(-MAX_JOB_TEXT.label),
    code: code.slice(0, MAX_JOB_TEXT.code),
    detail: detail.slice(0, MAX_JOB_TEXT.detail),
  };
}

/**
 * Reads this host's newest job of a kind, which is stored so that it survives a restart of the agent.
 * A damaged file is treated as missing, because the coordinator would reject every poll that contained it.
 */
export function readRun(stateDirectory: string, kind: JobKind): JobRun | undefined {
  return zJobRun.safeParse(readJsonIfReadable(join(stateDirectory, `${kind}.json`))).data;
}

/** Throws the system error if the write fails. */
function storeRun(stateDirectory: string, kind: JobKind, run: JobRun): void {
  writeDurably(join(stateDirectory, `${kind}.json`), JSON.stringify(run));
}
