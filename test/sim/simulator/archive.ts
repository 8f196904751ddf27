/**
 * The archive that all members share, what each agent reports of it, and the check of what the coordinator makes of that. A host
 * that is not the primary reports nonsense, which must show nowhere.
 * Spec: WINDOW-1, WINDOW-2, WINDOW-3
 */
import { archiveGap, archiveSummary } from "#shared/core/cluster/jobs/archive.ts";
import { activePrimary } from "#shared/core/cluster/members/datasources.ts";
import { getBackups, SCHEDULE } from "#shared/core/cluster/jobs/records.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import type { MemberState } from "#shared/core/member/state.ts";
import type { Random } from "./random.ts";
import type { World } from "./world.ts";
import type { ArchiveReport, BackupReport } from "#shared/domain/messages.ts";

const NONSENSE = { windows: [{ fromWallMs: 1, toWallMs: Number.MAX_SAFE_INTEGER }], gap: { detail: "nonsense" } };
const FIRST_WALL_MS = 2;
const FIRST_LOOK_MS = 2_000;
/** A new primary may see a gap, or fail, for so long without anything being wrong. */
const SETTLING_MS = 8_000;
/** A scheduled backup that gives way is begun again. */
const TRIES = 3;

export class Archive {
  /** Whether a piece is lost, so that no backup helps; and whether timers run. */
  readonly #isBroken: boolean;
  readonly #hasTimers: boolean;
  readonly #world: World;
  readonly #openedMs = new Map<number, number>();
  /** The latest end of a window that each host has reported as the primary. */
  readonly #reached = new Map<string, number>();

  constructor(world: World, random: Random) {
    this.#world = world;
    this.#isBroken = random.chance(0.6);
    this.#hasTimers = random.chance(0.7);
  }

  reportOf({ phase, durable }: MemberState, wallMs: number): Pick<BackupReport, "archive" | "hasTimer"> {
    const hasTimer = this.#hasTimers;
    if (phase.kind !== "open") return { hasTimer, archive: { ...NONSENSE, failing: null, ageMs: 0 } };
    const { epoch } = phase;
    const forMs = Math.floor(this.#world.nowMs - (this.#openedMs.get(epoch) ?? this.#world.nowMs));
    if (!this.#openedMs.has(epoch)) this.#openedMs.set(epoch, this.#world.nowMs);
    // Its first polls carry what it saw as a replica.
    if (forMs < FIRST_LOOK_MS) return { hasTimer, archive: { ...NONSENSE, failing: null, ageMs: 0 } };
    const toWallMs = Math.max(FIRST_WALL_MS, Math.floor(wallMs));
    this.#reached.set(durable.host, Math.max(toWallMs, this.#reached.get(durable.host) ?? 0));
    const isSettling = forMs < SETTLING_MS;
    const archive: ArchiveReport = {
      windows: [{ fromWallMs: FIRST_WALL_MS, toWallMs }],
      failing: isSettling ? { forMs, detail: "settling" } : null,
      gap: this.#isBroken || isSettling ? { detail: "missing" } : null,
      ageMs: 0,
      epoch,
    };
    return { hasTimer, archive };
  }

  /** Whether the primary reports a gap, for which the schedule has begun no backup yet. */
  owesBackup(state: ClusterState): boolean {
    const isReported = this.#isBroken && archiveSummary(state)?.archive.isCurrent === true;
    return isReported && this.#hasTimers && !getBackups(state).records.some(({ by }) => by === SCHEDULE);
  }

  /** What is wrong with the coordinator's conclusions; null if nothing is. */
  flawIn(state: ClusterState): string | null {
    const { windows = [], member = "", isCurrent = false, failingOn = [] } = archiveSummary(state)?.archive ?? {};
    const reached = this.#reached.get(member) ?? 0;
    if (windows.some(({ fromWallMs, toWallMs }) => fromWallMs < FIRST_WALL_MS || toWallMs > reached))
      return `a window is shown that ${member} has not observed as the primary`;
    if (isCurrent && activePrimary(state) !== member) return `the windows of ${member} count as current`;
    if (failingOn.length > 0) return "a passing failure of the archive is a problem";
    const gap = archiveGap(state);
    if (gap !== null && (!this.#isBroken || gap !== "missing")) return "a gap is a problem that is none";
    const made = getBackups(state).records.filter(({ by }) => by === SCHEDULE);
    const isAllowed = this.#isBroken && this.#hasTimers;
    if (
      made.length > (isAllowed ? TRIES : 0) ||
      made.slice(1).some(({ code, state: now }) => code !== "gave-way" && now !== "done")
    )
      return `${made.length} backups were begun for one gap at most`;
    return null;
  }
}
