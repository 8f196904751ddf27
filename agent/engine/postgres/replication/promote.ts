/** Promotes a standby. */
import type { LogPoint } from "#shared/domain/messages.ts";
import { writeConfiguration, ensureStandbySignal, hasStandbySignal } from "../files/configuration.ts";
import type { Row } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { MayOpen } from "../../engine.ts";
import { markReceived, leaveArchive } from "../archive/promotion.ts";
import { leaveArchiving } from "../archive/ready.ts";
import { assertNotCancelled, assertOk, Refusal, waitFor } from "../../refusal.ts";
import { askOne, patienceOf, type Control } from "../connection/control.ts";
import { repairFork } from "../wal/timeline-fork.ts";
import { reserveTimelines } from "../wal/history.ts";
import { raisePriority } from "../../../os/priority.ts";
import { isServerOf, signal } from "../../../os/processes.ts";
import { RecoveryProgress } from "../host/recovery-progress.ts";
import { awaitsSnapshot } from "../server/awaits-snapshot.ts";
import { standbyLimitsTooLow } from "./standby-limits.ts";
import { isNotLetIn, isOpenByFile, promoteByFile, standbyFromFiles } from "./promote-by-file.ts";
import { ReplayConflicts } from "./replay-conflicts.ts";
import { shutArchive } from "../archive/restore-command.ts";
import { untilReadByAll } from "./follow.ts";

const USUAL_PROMOTION_MS = 100;
const WAKE_EVERY_MS = 25;

const REPLAY_SQL = "SELECT pg_is_in_recovery() AS in_recovery, pg_last_wal_replay_lsn()::text AS replayed";

/** One query for all that a promotion must know, because clients wait for it. */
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
   * Whether the replay was paused when the server last answered. Without it, a server that refuses the agent is not
   * promoted.
   */
  isPaused?: boolean;
  /** Whether a query would wait until the promotion. */
  isBehindLock?: boolean;
  /** Called before the promotion of a server that will archive its log. Never rejects. */
  holdLog?: () => Promise<void>;
}

/**
 * Opens a standby whose log has reached `known`. Fails with `not-in-recovery`, `not-a-standby`, `replay-paused`,
 * `fork-not-reached`, `restore-command-active`, `promotion-not-triggered`, `not-in-time`, and what `mayOpen` refuses.
 * Resolves to false if the server certainly archives nothing.
 * Spec: OPEN-6, OPEN-9, CHOOSE-8
 */
export async function promote(control: Control, promotion: Promotion): Promise<boolean> {
  const { timeline, known, mayOpen, holdLog } = promotion;
  const { dataDirectory } = control.options;
  const { standby, isLetIn } = await lookAtStandby(control, promotion);
  if (standby["in_recovery"] !== true) throw new Refusal("not-in-recovery", "the server is a primary already");
  if (!hasStandbySignal(dataDirectory)) {
    throw new Refusal(
      "not-a-standby",
      "the server recovers without standby.signal: let the recovery end, then start it again",
    );
  }
  if (standby["paused"] === true) {
    const lacking = isLetIn ? await standbyLimitsTooLow(control) : "";
    const remedy = lacking === "" ? "run pg_wal_replay_resume() first" : `${lacking}: its next start raises that`;
    throw new Refusal("replay-paused", `WAL is not replayed: ${remedy}`);
  }
  const missed = known && repairFork(dataDirectory, known);
  if (missed) {
    const detail = `its WAL ends before the fork of timeline ${missed.unreached}: the server forgets that timeline at its next start`;
    throw new Refusal("fork-not-reached", detail);
  }
  const held = standby["archive_mode"] === "on" ? holdLog?.() : null;
  writeConfiguration(dataDirectory, { kind: "none" });
  if (isLetIn) await leaveArchive(control, String(standby["restore_command"]), () => untilReadByAll(control));
  else await shutArchive(dataDirectory);
  // The server takes the first timeline number without a history file, so numbers that another epoch may have used get
  // one.
  reserveTimelines(dataDirectory, { above: Number(standby["timeline"]), below: timeline });
  if (known && standby["archive_mode"] === "on") markReceived(dataDirectory, known);
  const startup = Number(standby["startup"] ?? 0);
  withStartup(dataDirectory, startup, raisePriority);
  await held;
  await assertOk(mayOpen());
  assertNotCancelled(control);
  if (isLetIn) await trigger(control);
  else promoteByFile(dataDirectory);
  leaveArchiving(dataDirectory);
  // A server that is asked just as it starts a receiver sleeps until its next attempt. A reload wakes it.
  const waking = setInterval(() => withStartup(dataDirectory, startup, (pid) => signal(pid, "SIGHUP")), WAKE_EVERY_MS);
  try {
    await untilSignalRemoved(control);
    await untilOpen(control, isLetIn);
  } finally {
    clearInterval(waking);
  }
  return standby["archive_mode"] !== "off";
}

/** Asks the server. If it refuses the agent, and `isPaused` is known from before, its files answer. */
async function lookAtStandby(
  control: Control,
  { isPaused, isBehindLock }: Promotion,
): Promise<{ standby: Row; isLetIn: boolean }> {
  if (isBehindLock === true)
    return { standby: { ...(await standbyFromFiles(control)), paused: isPaused }, isLetIn: false };
  try {
    return { standby: await askOne(control, PROMOTABLE_SQL), isLetIn: true };
  } catch (error) {
    const { dataDirectory } = control.options;
    // A standby can be paused only once it admits sessions.
    const paused = awaitsSnapshot(dataDirectory) ? false : isNotLetIn(error) ? isPaused : undefined;
    if (paused === undefined) throw error;
    return { standby: { ...(await standbyFromFiles(control)), paused }, isLetIn: false };
  }
}

/** Acts on the startup process while it lives. It does the promotion, and ends with it. */
function withStartup(dataDirectory: string, pid: number, act: (pid: number) => unknown): void {
  try {
    if (pid > 0 && isServerOf(pid, dataDirectory)) act(pid);
  } catch {
    // The promotion of a process that cannot be reached only takes longer.
  }
}

async function trigger(control: Control): Promise<void> {
  const { sent } = await askOne(control, "SELECT pg_promote(false) AS sent");
  if (sent !== true) throw new Refusal("promotion-not-triggered", "the server did not take the promotion");
}

/** Most promotions are over in a moment, and questions would only take the processor from them. */
async function untilSignalRemoved(control: Control): Promise<void> {
  const { dataDirectory } = control.options;
  const moment = new Deadline(USUAL_PROMOTION_MS);
  await waitFor("the promotion", patienceOf(control), () => !hasStandbySignal(dataDirectory) || moment.isOver);
  ensureStandbySignal(dataDirectory);
}

/**
 * A promotion removes `standby.signal` right before the server opens. It is written again before a client could notice.
 * Spec: OPEN-4
 */
async function untilOpen(control: Control, isLetIn: boolean): Promise<void> {
  const { dataDirectory } = control.options;
  const conflicts = new ReplayConflicts(control);
  const progress = new RecoveryProgress(dataDirectory);
  let replayed: unknown = null;
  await waitFor("the promotion", patienceOf(control), async () => {
    const standby = isLetIn ? await askOne(control, REPLAY_SQL) : null;
    const isOpen = standby ? standby["in_recovery"] === false : isOpenByFile(dataDirectory);
    ensureStandbySignal(dataDirectory);
    if (isOpen) return true;
    if (standby) await conflicts.look();
    // A replay may take as long as it continues. After a restart it would begin again.
    if (!standby) progress.look(control.deadline);
    else if (standby["replayed"] !== replayed) control.deadline.beginAgain();
    replayed = standby?.["replayed"] ?? null;
    return false;
  });
}
