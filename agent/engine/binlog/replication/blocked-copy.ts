/**
 * Resolves two deadlocks on a synchronous primary that has too few replicas. In the first, a new replica's copy of the
 * data waits for the commits in progress, while those commits wait for that replica. In the second, the waiting commits
 * use up all connections, so that no replica can log in.
 *
 * The sessions of the waiting commits are terminated. Their clients see no success, and do not learn the outcome, as
 * after a crash. The commits take effect, so they count as unacknowledged. Later commits wait as before.
 *
 * Semi-synchronous replication is never turned off for this, not even briefly. A commit in that moment would succeed
 * without a replica, and so would all later ones if the agent died. Spec: REBUILD-7
 */
import { awakeMs } from "../../../os/awake-clock.ts";
import { Deadline } from "../../../os/deadline.ts";
import { runQuery, type Control } from "../control.ts";
import type { SemiSyncDialect } from "./semi-sync.ts";

const CHECK_EVERY_MS = 2_000;
/** A blocked copy still sends keepalives, so fewer bytes than this do not count as progress. */
const MIN_PROGRESS_BYTES = 16_384;
/** `mariadb-backup` alone opens four connections. */
const MIN_FREE_CONNECTIONS = 5;
/** How long the coordinator may take beyond `degradeMs` to hear of the wait, and to end it. */
const DEGRADE_SLACK_MS = 5_000;

export class BlockedCopy {
  /** With `degrade`, the waiting commits succeed after this long, unless the coordinator is away. */
  degradeMs: number | null = null;
  #starvedSinceMs: number | null = null;
  readonly #semiSync: SemiSyncDialect;
  readonly #pause = new Deadline(CHECK_EVERY_MS);
  #sentBytes: number | null = null;

  constructor(semiSync: SemiSyncDialect) {
    this.#semiSync = semiSync;
  }

  /**
   * Whether `check` should run now, which it does at intervals while `isStarved` is true. That means that commits are
   * waiting, and too few replicas are connected. Call this after each probe.
   */
  isCheckDue(isStarved: boolean): boolean {
    this.#starvedSinceMs = isStarved ? (this.#starvedSinceMs ?? awakeMs()) : null;
    const starvedMs = awakeMs() - (this.#starvedSinceMs ?? 0);
    if (!isStarved || (this.degradeMs !== null && starvedMs < this.degradeMs + DEGRADE_SLACK_MS)) {
      this.#sentBytes = null;
      this.#pause.restart();
    }
    if (!this.#pause.isExpired) return false;
    this.#pause.restart();
    return true;
  }

  /** Whether the waiting commits must be given up. */
  async check(control: Control): Promise<boolean> {
    const before = this.#sentBytes;
    const rows = await runQuery(control, this.#semiSync.copiesSql);
    const sent = rows.length === 0 ? null : rows.reduce((sum, row) => sum + Number(row["sent"]), 0);
    this.#sentBytes = sent;
    const isBlocked = sent !== null && before !== null && Math.abs(sent - before) < MIN_PROGRESS_BYTES;
    return isBlocked || isOutOfConnections(control);
  }
}

async function isOutOfConnections(control: Control): Promise<boolean> {
  const [row] = await runQuery(
    control,
    "SELECT @@global.max_connections AS most, COUNT(*) AS used FROM information_schema.processlist",
  );
  return Number(row?.["most"]) - Number(row?.["used"]) < MIN_FREE_CONNECTIONS;
}
