/** A host's jobs, as far as the coordinator concerns them. Each runs while the newest reply orders it. Spec: JOB-1 */
import type { DurableState, ReplyBody } from "#shared/core/cluster/state/state.ts";
import { isRestoring } from "#shared/core/cluster/state/voucher.ts";
import { type JobKind, newJobRun } from "#shared/domain/jobs.ts";
import type { Random } from "./random.ts";
import type { World } from "./world.ts";
import type { UpgradingHost } from "./upgrading-host.ts";
import type { BackupReport, JobOrders, JobRun, JobRuns, UpgradeOrder } from "#shared/domain/messages.ts";
import { JOB_KINDS } from "#shared/domain/wire/limits.ts";

export const BACKUP_TOOL: BackupReport = { tool: "command", needsPrimary: false, canRestore: true };

/** Ends the label of a backup that its tool has called good, and that cannot be restored. */
const DAMAGED = "-damaged";

/** The label of the newest backup on the storage that a world's hosts share. */
const NEWEST = new WeakMap<World, string>();

export class Jobs {
  /** When the last complete job of each kind was begun. */
  readonly doneFromMs = new Map<JobKind, number>();
  runs: JobRuns = {};
  readonly #world: World;
  readonly #random: Random;
  readonly #upgrading: UpgradingHost;

  constructor(world: World, random: Random, upgrading: UpgradingHost) {
    this.#upgrading = upgrading;
    this.#world = world;
    this.#random = random;
  }

  running(kind: JobKind): JobRun | null {
    const run = this.runs[kind];
    return run?.state === "running" ? run : null;
  }

  obey(orders: JobOrders = {}, upgrade?: UpgradeOrder): void {
    for (const kind of JOB_KINDS) {
      const [id, running] = [orders[kind], this.running(kind)];
      if (id === this.runs[kind]?.id) continue;
      if (running) this.#end(kind, this.#random.between(10, 1_500), () => ({ state: "failed", code: "cancelled" }));
      else if (id !== undefined) {
        this.#set(kind, newJobRun(id));
        const { takesMs, end } = kind === "upgrade" ? this.#upgrading.begin(upgrade) : this.#begin(kind, id);
        this.#end(kind, takesMs, end);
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

  #begin(kind: JobKind, id: string): { takesMs: number; end: () => Partial<JobRun> } {
    const [takesMs, outcome] = [this.#random.between(300, 8_000), this.#outcomeOf(kind, id)];
    return { takesMs, end: () => outcome };
  }

  #outcomeOf(kind: JobKind, id: string): Partial<JobRun> {
    if (kind === "check") return { state: "done", results: [] };
    if (kind === "backup") {
      if (this.#random.chance(0.2)) return { state: "failed", code: "tool-failed" };
      return { state: "done", label: `/backups/${id}${this.#random.chance(0.4) ? DAMAGED : ""}` };
    }
    const label = NEWEST.get(this.#world) ?? "/backups/earlier";
    if (this.#random.chance(0.3)) return { state: "failed", code: "no-space", label };
    return label.endsWith(DAMAGED) ? { state: "failed", code: "damaged", label } : { state: "done", label };
  }

  #end(kind: JobKind, afterMs: number, end: () => Partial<JobRun>): void {
    const [run, fromMs] = [this.runs[kind], this.#world.nowMs];
    this.#world.after(afterMs, () => {
      if (!run || this.runs[kind] !== run) return;
      const outcome = end();
      this.#set(kind, { ...run, ...outcome });
      if (outcome.state !== "done") return;
      this.doneFromMs.set(kind, fromMs);
      if (kind === "backup") NEWEST.set(this.#world, outcome.label ?? "");
    });
  }

  #set(kind: JobKind, run: JobRun): void {
    this.runs = { ...this.runs, [kind]: run };
  }
}

/** What is wrong with the jobs of a reply, or with the verdicts on backups; null if nothing. Spec: BACKUP-2, VERIFY-2 */
export function wrongAboutJobs({ jobs, version, installation }: ReplyBody, durable: DurableState): string | null {
  const { plan, phase, backups: { records = [], verifications = [] } = {} } = durable;
  const isChanging = plan?.kind === "switch" || phase.kind === "deposing" || phase.kind === "collecting";
  const isInForce = version === durable.version && installation?.decides !== false && !isRestoring({ durable });
  const { upgrade: _, ...others } = jobs ?? {};
  if (Object.keys(others).length > 0 && isChanging && isInForce)
    return `${JSON.stringify(jobs)} is ordered during a switch or a failover`;
  for (const { label, verified } of records) {
    const isDamaged = label.endsWith(DAMAGED);
    if (verified === (isDamaged ? "passed" : "failed")) return `the verification of ${label} counts as ${verified}`;
  }
  const [last] = verifications;
  const isForgiven =
    last?.code === "damaged" && records.some(({ label, verified }) => label === last.label && !verified);
  return isForgiven ? `${last.label} has failed its verification, and counts as good` : null;
}
