/** A host's backup tool, as far as operators' commands concern it. It runs while the newest reply orders it. Spec: BACKUP-1 */
import type { BackupReport, BackupRun } from "#shared/domain/backup.ts";
import type { Random } from "./random.ts";
import type { World } from "./world.ts";

export class BackupTool {
  /** When the last complete backup was begun. */
  madeFromMs = -Infinity;
  readonly #world: World;
  readonly #random: Random;
  #run: BackupRun | undefined;

  constructor(world: World, random: Random) {
    this.#world = world;
    this.#random = random;
  }

  get report(): BackupReport {
    return { tool: "command", needsPrimary: false, canRestore: true, run: this.#run };
  }

  /** The run that is under way. */
  get running(): BackupRun | null {
    return this.#run?.state === "running" ? this.#run : null;
  }

  obey(id: string | undefined): void {
    if (id === this.#run?.id) return;
    if (this.running) return this.#end(this.running, this.#random.between(10, 1_500), "cancelled");
    if (id === undefined) return;
    this.#run = { id, state: "running", bytes: null, totalBytes: null, label: "", code: "", detail: "" };
    this.#end(this.#run, this.#random.between(300, 8_000), this.#random.chance(0.2) ? "tool-failed" : "");
  }

  /** The tool dies with its agent. */
  interrupt(): void {
    if (this.running) this.#run = { ...this.running, state: "failed", code: "interrupted" };
  }

  #end(run: BackupRun, afterMs: number, code: string): void {
    const fromMs = this.#world.nowMs;
    this.#world.after(afterMs, () => {
      if (this.#run !== run) return;
      this.#run = { ...run, state: code === "" ? "done" : "failed", code };
      if (code === "") this.madeFromMs = fromMs;
    });
  }
}
