/**
 * Runs the jobs that the coordinator orders, beside the engine's tasks, and reports them.
 * Spec: JOB-1
 */
import { join } from "node:path";
import type { TaskCode } from "#shared/domain/task-codes.ts";
import type { Logger } from "pino";
import type { Task } from "#shared/core/member/state.ts";
import {
  JOB_KINDS,
  JOB_NOUNS,
  type JobKind,
  type JobOrders,
  type JobRun,
  type JobRuns,
  MAX_JOB_TEXT,
  newRun,
} from "#shared/domain/jobs.ts";
import { withoutPasswords } from "#shared/domain/secret-text.ts";
import { withWarning } from "#shared/domain/warnings.ts";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { zJobRun } from "#shared/protocol/wire.ts";
import { Refusal } from "../../engine/refusal.ts";
import { pause } from "../../os/wait.ts";
import { writeDurably } from "../../os/files.ts";

/** How long a switch waits for a job's sessions to end, which it would take for long transactions. */
const RELEASE_TIMEOUT_MS = 1_000;

/** A task of the engine, or `copy`: that of this server for another host. */
export type Rival = Task["kind"] | "copy";

type Findings = Partial<Omit<JobRun, "id" | "state" | "code" | "warnings">>;

export interface JobTask {
  signal: AbortSignal;
  onProgress: (progress: Findings) => void;
  warn: (text: string) => void;
}

/** How this host does one kind of job. */
export interface Work {
  /** Ends at once when the signal is aborted. The code of a Refusal becomes that of the run. */
  run: (task: JobTask) => Promise<Findings>;
  /** Whether this task ends the job, and keeps one from beginning. */
  yieldsTo: (rival: Rival) => boolean;
  /** Called after a Refusal: terminates its sessions on the server. */
  endSessions?: () => Promise<void>;
  /** Deletes what a failed job has left, also one that died with its agent. */
  discard?: () => Promise<void>;
  /** Set if it may as well be repeated. Its run is then not stored, and is reported only while it is ordered. */
  isRepeatable?: true;
}

interface Surroundings {
  stateDirectory: string;
  log: Logger;
  /** Called when a job has ended. */
  onEnd: () => void;
}

export class JobRunner {
  readonly #slots: Slot[];

  constructor(works: Partial<Record<JobKind, Work>>, surroundings: Surroundings) {
    this.#slots = JOB_KINDS.flatMap((kind) => (works[kind] ? new Slot(kind, works[kind], surroundings) : []));
  }

  get report(): JobRuns | undefined {
    const runs = this.#slots.flatMap(({ kind, run }) => (run ? [[kind, run] as const] : []));
    return runs.length === 0 ? undefined : Object.fromEntries(runs);
  }

  /** `orders`: those of the newest reply. Each job runs once, and only while it is ordered. */
  obey(orders: JobOrders = {}): void {
    for (const slot of this.#slots) slot.obey(orders[slot.kind]);
  }

  /**
   * Kills the jobs' programs before `work` begins; their sessions are terminated meanwhile. Only `prepare` waits for that: any
   * other task must reach the engine at once, or a later fence could overtake it.
   * Spec: BACKUP-2
   */
  async giveWayTo<T>(rival: Rival, work: () => Promise<T>): Promise<T> {
    const slots = this.#slots.filter((slot) => slot.work.yieldsTo(rival));
    for (const slot of slots) {
      slot.end("gave-way", `the server was needed for '${rival}': begin another ${slot.noun}`);
      slot.rivals += 1;
    }
    try {
      const sessions = rival === "prepare" ? slots.flatMap(({ released }) => released ?? []) : [];
      if (sessions.length > 0) await Promise.race([Promise.all(sessions), pause(RELEASE_TIMEOUT_MS)]);
      return await work();
    } finally {
      for (const slot of slots) slot.rivals -= 1;
    }
  }

  async close(): Promise<void> {
    for (const slot of this.#slots)
      slot.end("interrupted", `the agent was stopped during the ${slot.noun}: begin another`);
    await Promise.all(this.#slots.flatMap(({ released }) => released ?? []));
  }
}

/** The jobs of one kind, one after the other. */
class Slot {
  readonly kind: JobKind;
  readonly noun: string;
  readonly work: Work;
  readonly #surroundings: Surroundings;
  run: JobRun | undefined;
  /** How many tasks are under way beside which no job begins. */
  rivals = 0;
  /** Set while the job may have sessions on the server. */
  released: Promise<unknown> | null = null;
  /** Set until the job has ended and is cleaned up. */
  #ending: AbortController | null = null;

  constructor(kind: JobKind, work: Work, surroundings: Surroundings) {
    this.kind = kind;
    this.noun = JOB_NOUNS[kind];
    this.work = work;
    this.#surroundings = surroundings;
    this.run = work.isRepeatable ? undefined : readRun(surroundings.stateDirectory, kind);
    if (this.run?.state !== "running") return;
    // Its programs have died with the previous agent. Its sessions and files may be left.
    const interrupted = new Refusal("interrupted", `the agent ended during the ${this.noun}: begin another`);
    void this.#carryOut(this.run, () => Promise.reject(interrupted));
  }

  obey(id: string | undefined): void {
    if (id === this.run?.id) return;
    this.end("cancelled", "the coordinator has withdrawn the order");
    // A later reply repeats the order.
    if (this.#ending !== null || this.rivals > 0) return;
    if (this.work.isRepeatable) this.run = undefined;
    if (id === undefined) return;
    const run = newRun(id);
    this.#record(run);
    void this.#carryOut(run, this.work.run);
  }

  end(code: TaskCode, detail: string): void {
    this.#ending?.abort(new Refusal(code, detail));
  }

  async #carryOut(begun: JobRun, work: Work["run"]): Promise<void> {
    const { log, onEnd } = this.#surroundings;
    const { endSessions, discard } = this.work;
    const ending = new AbortController();
    this.#ending = ending;
    let run = begun;
    const note = (change: Partial<JobRun>): void => {
      if (this.#ending === ending) this.run = run = bounded({ ...run, ...change });
    };
    const warn = (text: string): void => {
      log.warn(withoutPasswords(text));
      note({ warnings: withWarning(run.warnings ?? [], text) });
    };
    const ended = work({ signal: ending.signal, onProgress: note, warn }).then(
      (findings): Partial<JobRun> => ({ detail: "", ...findings, state: "done" }),
      async (error: Error): Promise<Partial<JobRun>> => {
        const wasKilled = error instanceof Refusal;
        // A server that is down has no sessions.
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
    onEnd();
  }

  #record(run: JobRun): void {
    const { stateDirectory, log } = this.#surroundings;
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

/** A poll with a longer text, or with a count that is none, would be refused as a whole. */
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
 * A damaged file counts as none: with its content the coordinator would refuse every poll.
 */
export function readRun(stateDirectory: string, kind: JobKind): JobRun | undefined {
  return zJobRun.safeParse(readJsonIfReadable(join(stateDirectory, `${kind}.json`))).data;
}

/** Throws the system's error. */
function storeRun(stateDirectory: string, kind: JobKind, run: JobRun): void {
  writeDurably(join(stateDirectory, `${kind}.json`), JSON.stringify(run));
}
