/** Promotes a standby. */
import type { LogPoint } from "#shared/domain/messages.ts";
import { writeConfiguration, ensureStandbySignal, hasStandbySignal } from "../files/configuration.ts";
import type { Row } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { MayOpen } from "../../engine.ts";
import { markReceivedAsArchived, stopRestoringFromArchive } from "../archive/promotion.ts";
import { stopArchivingLeftoverWal } from "../archive/leftover-wal.ts";
import { assertNotCancelled, assertOk, Refusal, waitFor } from "../../refusal.ts";
import { queryOne, getPollOptions, type Control } from "../connection/control.ts";
import { repairFork } from "../wal/timeline-fork.ts";
import { reserveTimelines } from "../wal/history.ts";
import { raisePriority } from "../../../os/priority.ts";
import { isServerPid, signal } from "../../../os/processes.ts";
import { RecoveryProgress } from "../host/recovery-progress.ts";
import { isWaitingForSnapshot } from "../server/awaits-snapshot.ts";
import { replayPaused, resumeReplay } from "./resume-replay.ts";
import { isConnectionRejected, isOpenByFile, promoteByFile, standbyFromFiles } from "./promote-by-file.ts";
import { ReplayConflicts } from "./replay-conflicts.ts";
import { blockArchive } from "../archive/restore-command.ts";
import { reloadAllProcesses } from "./follow.ts";

const USUAL_PROMOTION_MS = 100;
const WAKE_EVERY_MS = 25;

const REPLAY_SQL = "SELECT pg_is_in_recovery() AS in_recovery, pg_last_wal_replay_lsn()::text AS replayed";

/** A single query fetches everything that a promotion needs, because clients are waiting. */
const PROMOTABLE_SQL = `
  SELECT pg_is_in_recovery() AS in_recovery,
    CASE WHEN pg_is_in_recovery() THEN pg_is_wal_replay_paused() END AS paused,
    greatest((SELECT timeline_id FROM pg_control_checkpoint()),
             (SELECT min_recovery_end_timeline FROM pg_control_recovery())) AS timeline,
    current_setting('restore_command') AS restore_command,
    current_setting('archive_mode') AS archive_mode,
    (SELECT pid FROM pg_stat_activity WHERE backend_type = 'startup' LIMIT 1) AS startup`;

export interface Promotion {
  timeline: number;
  known: LogPoint | null;
  mayOpen: MayOpen;
  /**
   * Whether replay was paused when the server last answered. If this is unknown, a server that rejects the agent is not
   * promoted.
   */
  isPaused?: boolean;
  /** Whether a lock replayed from the old primary would block any query until the promotion. */
  isBehindLock?: boolean;
  /**
   * Keeps the server from removing WAL that the archive may still lack. Called before the promotion if `archive_mode`
   * is on. Never rejects.
   */
  holdLog?: () => Promise<void>;
}

/**
 * Promotes a standby whose WAL has reached `known`. Resolves to false if the server certainly does not archive.
 *
 * Fails with `not-in-recovery`, `not-a-standby`, `replay-paused`, `fork-not-reached`, `restore-command-active`,
 * `promotion-not-triggered`, `not-in-time`, or the refusal of `mayOpen`. Spec: OPEN-6, OPEN-9, CHOOSE-8
 */
export async function promote(control: Control, promotion: Promotion): Promise<boolean> {
  const { timeline, known, mayOpen, holdLog } = promotion;
  const { dataDirectory } = control.options;
  const { standby, isLetIn } = await inspectStandby(control, promotion);
  if (standby["in_recovery"] !== true) throw new Refusal("not-in-recovery", "the server is a primary already");
  if (!hasStandbySignal(dataDirectory)) {
    throw new Refusal(
      "not-a-standby",
      "the server recovers without standby.signal: let the recovery end, then start it again",
    );
  }
  if (standby["paused"] === true) {
    if (!isLetIn) throw replayPaused("run pg_wal_replay_resume() first");
    await resumeReplay(control);
  }
  const missed = known && repairFork(dataDirectory, known);
  if (missed) {
    const detail = `its WAL ends before the fork of timeline ${missed.unreached}: the server forgets that timeline at its next start`;
    throw new Refusal("fork-not-reached", detail);
  }
  const held = standby["archive_mode"] === "on" ? holdLog?.() : null;
  writeConfiguration(dataDirectory, { kind: "none" });
  if (isLetIn)
    await stopRestoringFromArchive(control, String(standby["restore_command"]), () => reloadAllProcesses(control));
  else await blockArchive(dataDirectory);
  // Make the server pick `timeline`. It takes the first number that has no history file, so the lower numbers, which
  // other epochs may have used, get an empty one.
  reserveTimelines(dataDirectory, { above: Number(standby["timeline"]), below: timeline });
  if (known && standby["archive_mode"] === "on") markReceivedAsArchived(dataDirectory, known);
  const startup = Number(standby["startup"] ?? 0);
  withStartupProcess(dataDirectory, startup, raisePriority);
  await held;
  await assertOk(mayOpen());
  assertNotCancelled(control);
  if (isLetIn) await trigger(control);
  else promoteByFile(dataDirectory);
  stopArchivingLeftoverWal(dataDirectory);
  // If the promotion arrives just as the standby starts its WAL receiver, the startup process sleeps until its next
  // retry. SIGHUP wakes it.
  const wakeTimer = setInterval(
    () => withStartupProcess(dataDirectory, startup, (pid) => signal(pid, "SIGHUP")),
    WAKE_EVERY_MS,
  );
  try {
    await untilSignalRemoved(control);
    await untilOpen(control, isLetIn);
  } finally {
    clearInterval(wakeTimer);
  }
  return standby["archive_mode"] !== "off";
}

/**
 * Queries the standby. If it cannot be queried, the facts come from its files, provided that it is known whether replay
 * is paused. Spec: CHOOSE-8
 */
async function inspectStandby(
  control: Control,
  { isPaused, isBehindLock }: Promotion,
): Promise<{ standby: Row; isLetIn: boolean }> {
  if (isBehindLock === true)
    return { standby: { ...(await standbyFromFiles(control)), paused: isPaused }, isLetIn: false };
  try {
    return { standby: await queryOne(control, PROMOTABLE_SQL), isLetIn: true };
  } catch (error) {
    const { dataDirectory } = control.options;
    // Replay can be paused only once the standby accepts connections.
    const paused = isWaitingForSnapshot(dataDirectory) ? false : isConnectionRejected(error) ? isPaused : undefined;
    if (paused === undefined) throw error;
    return { standby: { ...(await standbyFromFiles(control)), paused }, isLetIn: false };
  }
}

/** Calls `act` if the startup process is still running. That process performs the promotion, and then exits. */
function withStartupProcess(dataDirectory: string, pid: number, act: (pid: number) => unknown): void {
  try {
    if (pid > 0 && isServerPid(pid, dataDirectory)) act(pid);
  } catch {
    // If the process cannot be reached, the promotion only takes longer.
  }
}

async function trigger(control: Control): Promise<void> {
  const { sent } = await queryOne(control, "SELECT pg_promote(false) AS sent");
  if (sent !== true) throw new Refusal("promotion-not-triggered", "the server did not take the promotion");
}

/**
 * Waits until the promotion has removed `standby.signal`, but at most the 100 ms that most promotions take, and
 * recreates the file. It sends no queries, which would take CPU time from the server.
 */
async function untilSignalRemoved(control: Control): Promise<void> {
  const { dataDirectory } = control.options;
  const usualDuration = new Deadline(USUAL_PROMOTION_MS);
  await waitFor(
    "the promotion",
    getPollOptions(control),
    () => !hasStandbySignal(dataDirectory) || usualDuration.isExpired,
  );
  ensureStandbySignal(dataDirectory);
}

/**
 * Waits until the server accepts writes. A promotion removes `standby.signal` just before that, and the file is
 * recreated before a client could notice. If the server dies in the few milliseconds without the file, and somebody
 * else starts it, it starts writable. Spec: OPEN-4
 */
async function untilOpen(control: Control, canQuery: boolean): Promise<void> {
  const { dataDirectory } = control.options;
  const conflicts = new ReplayConflicts(control);
  const progress = new RecoveryProgress(dataDirectory);
  let replayed: unknown = null;
  await waitFor("the promotion", getPollOptions(control), async () => {
    const standby = canQuery ? await queryOne(control, REPLAY_SQL) : null;
    const isOpen = standby ? standby["in_recovery"] === false : isOpenByFile(dataDirectory);
    ensureStandbySignal(dataDirectory);
    if (isOpen) return true;
    if (standby) await conflicts.step();
    // The timeout restarts as long as replay makes progress. Restarting the server would only make replay begin again.
    if (!standby) progress.check(control.deadline);
    else if (standby["replayed"] !== replayed) control.deadline.restart();
    replayed = standby?.["replayed"] ?? null;
    return false;
  });
}
