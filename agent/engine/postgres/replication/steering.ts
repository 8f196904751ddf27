/** Promote, adopt, follow and freeze: what the agent does with a running server. */
import type { Endpoint, LogPoint } from "#shared/domain/messages.ts";
import { writeConfiguration, writeFixedSettings, writeSetting, type Feed } from "../files/configuration.ts";
import type { Row } from "../connection/connection.ts";
import { primaryConninfo } from "../connection/conninfo.ts";
import { Deadline } from "../../../deadline.ts";
import { syncDirectory } from "../../../whole-file.ts";
import type { MayOpen } from "../../engine.ts";
import { markReceived } from "../archive/marks.ts";
import { archiveWhatIsLeft, leaveArchiving } from "../archive/ready.ts";
import { mustNotBeFenced, assertOk, Refusal } from "../../host/refusal.ts";
import { ask, askOne, pauseUntilNextLook, type Control } from "../connection/control.ts";
import { ensureStandbySignal, hasStandbySignal } from "../files/standby-signal.ts";
import { mendFork } from "../wal/timeline-fork.ts";
import { archiveReservedTimelines, reserveTimelines } from "../wal/history.ts";
import { goAhead } from "../../../priority.ts";
import { isAlive, isServerOf, signal } from "../../host/processes.ts";
import { RecoveryProgress } from "../host/recovery-progress.ts";
import { awaitsSnapshot } from "../server/awaits-snapshot.ts";
import { lackingRoom } from "./lacking-room.ts";
import { isNotLetIn, isOpenByFile, promoteByFile, standbyFromFiles } from "./promote-by-file.ts";
import { ReplayConflicts } from "./replay-conflicts.ts";
import { isInterruptible, openArchive, shutArchive } from "../archive/restore-command.ts";
import { leaveArchive } from "../archive/leave.ts";

/** A receiver that has not ended by itself after this time is terminated. */
const RECEIVER_PATIENCE_MS = 30;
/** While the startup process is busy, the receiver must have been absent for this long. */
const ABSENCE_MS = 100;
const USUAL_PROMOTION_MS = 100;
const WAKE_EVERY_MS = 25;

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
  const { timeline, known, mayOpen, isPaused, holdLog } = promotion;
  const { dataDirectory } = control.options;
  const { standby, isLetIn } = await lookAtStandby(control, isPaused);
  if (standby["in_recovery"] !== true) throw new Refusal("not-in-recovery", "the server is a primary already");
  if (!hasStandbySignal(dataDirectory)) {
    throw new Refusal(
      "not-a-standby",
      "the server recovers without standby.signal: let the recovery end, then start it anew",
    );
  }
  if (standby["paused"] === true) {
    const lacking = isLetIn ? await lackingRoom(control) : "";
    const remedy = lacking === "" ? "run pg_wal_replay_resume() first" : `${lacking}: its next start raises that`;
    throw new Refusal("replay-paused", `the log is not applied: ${remedy}`);
  }
  const missed = known && mendFork(dataDirectory, known);
  if (missed) {
    const detail = `its log ends before the fork of timeline ${missed.unreached}, which it knows of: its next start forgets it`;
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
  withStartup(dataDirectory, startup, goAhead);
  await held;
  await assertOk(mayOpen());
  mustNotBeFenced(control);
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
  const mayArchive = standby["archive_mode"] !== "off";
  if (mayArchive) archiveReservedTimelines(dataDirectory);
  return mayArchive;
}

/** Asks the server. If it refuses the agent, and `isPaused` is known from before, its files answer. */
async function lookAtStandby(
  control: Control,
  isPaused: boolean | undefined,
): Promise<{ standby: Row; isLetIn: boolean }> {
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
  while (hasStandbySignal(dataDirectory) && !moment.isOver) await pauseUntilNextLook(control, "the promotion");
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
  for (;;) {
    const standby = isLetIn ? await askOne(control, REPLAY_SQL) : null;
    const isOpen = standby ? standby["in_recovery"] === false : isOpenByFile(dataDirectory);
    ensureStandbySignal(dataDirectory);
    if (isOpen) return;
    if (standby) await conflicts.look();
    // A replay may take as long as it goes on. After a restart it would begin anew.
    if (!standby) progress.look(control.deadline);
    else if (standby["replayed"] !== replayed) control.deadline.beginAgain();
    replayed = standby?.["replayed"] ?? null;
    await pauseUntilNextLook(control, "the promotion");
  }
}

/** Takes over a running primary without touching its sessions. Fails with `in-recovery`, `not-in-time`. Spec: OPEN-6 */
export async function adopt(control: Control): Promise<void> {
  if (await isInRecovery(control)) throw new Refusal("in-recovery", "the server is no primary: promote it instead");
  ensureStandbySignal(control.options.dataDirectory);
  await configure(control, { kind: "none" }, ["restart_after_crash", "off"]);
}

/** Restores the settings that are the same for every member. */
export async function settleAgain(control: Control): Promise<void> {
  writeFixedSettings(control.options.dataDirectory);
  await ask(control, "SELECT pg_reload_conf()");
}

const REPLAY_SQL = "SELECT pg_is_in_recovery() AS in_recovery, pg_last_wal_replay_lsn()::text AS replayed";

/** The setting exists since PostgreSQL 17. */
const COPIES_SLOTS_SQL = "SELECT current_setting('sync_replication_slots', true) AS value";

/** Streams from `upstream` by `slot`; null for the operator's own slot. Fails with `not-in-recovery`, `not-in-time`. */
export async function follow(control: Control, upstream: Endpoint, slot: string | null): Promise<void> {
  await mustBeInRecovery(control, "the server is a primary: fence it and start it first");
  const { options } = control;
  const copiesSlots = await askOne(control, COPIES_SLOTS_SQL);
  const slotDatabase = copiesSlots["value"] === "on" ? options.database : null;
  const conninfo = primaryConninfo(upstream, { ...options, slotDatabase });
  openArchive(control.options.dataDirectory);
  const copying = slotDatabase !== null;
  const feed: Feed = { kind: "stream", conninfo, copiesSlots: copying, slot };
  await configure(control, feed, ["primary_conninfo", conninfo]);
  archiveWhatIsLeft(control);
}

/** Makes a standby stream without a slot. It would ask for ever for one that its upstream does not have. */
export async function leaveSlot(control: Control): Promise<void> {
  const isChanged = writeSetting(control.options.dataDirectory, { name: "primary_slot_name", value: "" });
  if (isChanged) await ask(control, "SELECT pg_reload_conf()");
}

/**
 * Stops receiving. That no receiver is seen proves nothing: the startup process may be about to start one with the old
 * settings. So it must have read the new ones first. Two steps make that certain:
 *
 * 1. Three reloads, each requested when the one before has reached this session. The first may be an operator's, from
 *    before the settings were written. With the second, the postmaster tells its children of the new settings. With the
 *    third, as it does one thing at a time, it has told all of them.
 * 2. The startup process is seen waiting for its next attempt, and no receiver is there: before that attempt it reads
 *    its settings again. Or, while it is busy with replay, no receiver has been there for a while.
 *
 * A standby that still reads its own log does not know yet where that ends, so it must be seen waiting. Fails with
 * `not-in-recovery`, `restore-command-active`, `not-in-time`.
 * Spec: FREEZE-2
 */
export async function freeze(control: Control): Promise<void> {
  await mustBeInRecovery(control, "the server is a primary: it receives from nobody");
  const isWrapped = isInterruptible(await restoreCommandOf(control));
  await configure(control, { kind: isWrapped ? "none" : "frozen" }, ["primary_conninfo", ""]);
  if (isWrapped) {
    await shutArchive(control.options.dataDirectory);
    syncDirectory(control.options.dataDirectory);
  }
  await untilReadByAll(control);
  if (!isWrapped && (await restoreCommandOf(control)) !== "") {
    throw new Refusal(
      "restore-command-active",
      "this server changes restore_command only at a restart: restart it, or remove the command",
    );
  }
  await untilNoReceiver(control);
}

/** Three reloads, as `freeze` explains. */
async function untilReadByAll(control: Control): Promise<void> {
  const look = () => pauseUntilNextLook(control, "the reload");
  for (let round = 0; round < 3; round += 1) await untilReloaded((sql) => ask(control, sql), look);
}

/**
 * Has the server reload its settings, and waits until this session has read them. `look` pauses, and throws when it is
 * too late.
 */
export async function untilReloaded(asking: (sql: string) => Promise<Row[]>, look: () => Promise<void>): Promise<void> {
  const loadedAt = async () => (await asking("SELECT pg_conf_load_time()::text AS at"))[0]?.["at"];
  const before = await loadedAt();
  await asking("SELECT pg_reload_conf()");
  while ((await loadedAt()) === before) await look();
}

const RECEIVER_SQL = `
  SELECT (SELECT pid FROM pg_stat_activity WHERE backend_type = 'walreceiver' LIMIT 1) AS receiver,
    EXISTS (SELECT FROM pg_stat_wal_receiver) AS has_row,
    pg_last_wal_receive_lsn() IS NOT NULL AS has_received,
    (SELECT wait_event FROM pg_stat_activity WHERE backend_type = 'startup' LIMIT 1) AS startup_waits_for`;

async function untilNoReceiver(control: Control): Promise<void> {
  const beganMs = performance.now();
  let lastSeenMs = beganMs;
  for (;;) {
    const row = await askOne(control, RECEIVER_SQL);
    const nowMs = performance.now();
    const receiver = Number(row["receiver"] ?? 0);
    if (receiver > 0 || row["has_row"] === true) {
      lastSeenMs = nowMs;
      // A startup process with a backlog keeps its receiver until it has applied the backlog.
      if (receiver > 0 && nowMs - beganMs > RECEIVER_PATIENCE_MS) endReceiver(receiver);
    } else {
      if (row["startup_waits_for"] === "RecoveryRetrieveRetryInterval") return;
      if (row["has_received"] === true && nowMs - lastSeenMs >= ABSENCE_MS) return;
    }
    await pauseUntilNextLook(control, "the end of the receiver");
  }
}

/** On SIGTERM a receiver flushes what it has received. */
function endReceiver(pid: number): void {
  if (isAlive(pid)) process.kill(pid, "SIGTERM");
}

async function mustBeInRecovery(control: Control, otherwise: string): Promise<void> {
  if (!(await isInRecovery(control))) throw new Refusal("not-in-recovery", otherwise);
}

async function restoreCommandOf(control: Control): Promise<string> {
  return String((await askOne(control, "SELECT current_setting('restore_command') AS value"))["value"]);
}

async function isInRecovery(control: Control): Promise<boolean> {
  return (await askOne(control, "SELECT pg_is_in_recovery() AS value"))["value"] === true;
}

/**
 * Writes Interrex's settings and reloads them, until one of them has the expected value. If an ALTER SYSTEM that began
 * earlier puts the old file back, they are written again.
 */
async function configure(control: Control, feed: Feed, [name, value]: [string, string]): Promise<void> {
  writeConfiguration(control.options.dataDirectory, feed);
  await ask(control, "SELECT pg_reload_conf()");
  while ((await askOne(control, `SELECT current_setting('${name}') AS value`))["value"] !== value) {
    await pauseUntilNextLook(control, `${name} to take effect`);
    if (writeConfiguration(control.options.dataDirectory, feed)) await ask(control, "SELECT pg_reload_conf()");
  }
}
