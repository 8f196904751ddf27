/** A host's jobs, as far as the coordinator concerns them. Each runs while the newest reply orders it. Spec: JOB-1 */
import type { BackupReport } from "#shared/domain/backup.ts";
import { JOB_KINDS, type JobKind, type JobOrders, type JobRun, type JobRuns, newRun } from "#shared/domain/jobs.ts";
import type { Random } from "./random.ts";
import type { World } from "./world.ts";

export const BACKUP_TOOL: BackupReport = { tool: "command", needsPrimary: false, canRestore: true };

export class Jobs {
  /** When the last complete job of each kind was begun. */
  readonly doneFromMs = new Map<JobKind, number>();
  runs: JobRuns = {};
  readonly #world: World;
  readonly #random: Random;

  constructor(world: World, random: Random) {
    this.#world = world;
    this.#random = random;
  }

  running(kind: JobKind): JobRun | null {
    const run = this.runs[kind];
    return run?.state === "running" ? run : null;
  }

  obey(orders: JobOrders = {}): void {
    for (const kind of JOB_KINDS) {
      const [id, running] = [orders[kind], this.running(kind)];
      if (id === this.runs[kind]?.id) continue;
      if (running) this.#end(kind, this.#random.between(10, 1_500), { state: "failed", code: "cancelled" });
      else if (id !== undefined) {
        this.#set(kind, newRun(id));
        this.#end(kind, this.#random.between(300, 8_000), this.#outcomeOf(kind));
      }
    }
  }

  /** They die with their agent. */
  interrupt(): void {
    for (const kind of JOB_KINDS) {
      const run = this.running(kind);
      if (run) this.#set(kind, { ...run, state: "failed", code: "interrupted" });
    }
  }

  #outcomeOf(kind: JobKind): Partial<JobRun> {
    if (kind === "check") return { state: "done", results: [] };
    return this.#random.chance(0.2) ? { state: "failed", code: "tool-failed" } : { state: "done" };
  }

  #end(kind: JobKind, afterMs: number, outcome: Partial<JobRun>): void {
    const [run, fromMs] = [this.runs[kind], this.#world.nowMs];
    this.#world.after(afterMs, () => {
      if (!run || this.runs[kind] !== run) return;
      this.#set(kind, { ...run, ...outcome });
      if (outcome.state === "done") this.doneFromMs.set(kind, fromMs);
    });
  }

  #set(kind: JobKind, run: JobRun): void {
    this.runs = { ...this.runs, [kind]: run };
  }
}
