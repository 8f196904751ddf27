/**
 * The first start of a rebuilt data directory. What pg_rewind or a copy leaves is consistent only when the log up to
 * the copy's end is applied, and the last of that log may exist only on the upstream. So the server streams from there
 * until it answers, and is then shut down cleanly. After that it can start without the upstream.
 */
import type { TaskCode } from "#shared/domain/task-codes.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { writeConfiguration, ensureStandbySignal } from "../files/configuration.ts";
import { codeOf } from "../connection/connection.ts";
import { primaryConninfo } from "../connection/conninfo.ts";
import { Deadline } from "../../../os/deadline.ts";
import { stopInOrder } from "../server/stop.ts";
import type { PostgresOptions } from "../options.ts";
import { startServer } from "../server/start.ts";
import { Refusal } from "../../refusal.ts";
import type { Copying } from "../../engine.ts";
import { unloggedWarning } from "../probe/tables.ts";
import { markShut, openArchive } from "../archive/restore-command.ts";
import { readControlFile } from "../files/control-file.ts";
import { catchUp, untilStarted } from "./catch-up.ts";
import { timelineOf } from "./source.ts";
import { askOne, untilAnswering, type Control } from "../connection/control.ts";

const STOP_IDLE_MS = 50_000;
const LONGEST_TRIAL_MS = 60_000;

export interface Trial extends Control, Pick<Copying, "warn"> {
  upstream: Endpoint;
  /** The code of a failure. */
  code: TaskCode;
  onExit: () => void;
  /** False if the data directory and the upstream are known to have all the WAL. */
  needsArchive: boolean;
  isRewound?: boolean;
  /** Set for a restored backup, which must catch up with its upstream. Called while it makes progress. */
  onReplay?: () => void;
}

/** The part of the remaining time that may be spent before the trial. */
export function beforeTrial({ remainingMs }: Deadline): Deadline {
  return new Deadline(remainingMs - Math.min(LONGEST_TRIAL_MS, remainingMs / 5));
}

/**
 * Starts the server once, read-only, stops it, and cuts it off from upstream and archive. Throws a Refusal with `code`.
 * Spec: RECOVER-2
 */
export async function tryOut(trial: Trial): Promise<void> {
  const { options, upstream, code } = trial;
  const { dataDirectory } = options;
  ensureStandbySignal(dataDirectory);
  writeConfiguration(dataDirectory, { kind: "stream", conninfo: primaryConninfo(upstream, options) });
  // A copy has the mark of its source. During a rewind the upstream may have removed WAL that it had at the check.
  if (trial.needsArchive || trial.isRewound === true) openArchive(dataDirectory);
  else markShut(dataDirectory);
  const fault = await faultOf(trial);
  const unlogged = fault === null ? await unloggedWarning(dataDirectory, trial.connection) : null;
  if (unlogged !== null) trial.warn?.(unlogged);
  // A server that did not come up in time may still run.
  await stopServer(trial, code);
  if (fault !== null) throw new Refusal(code, `the server fails with the new data directory: ${fault}`);
  writeConfiguration(dataDirectory, { kind: "frozen" });
  ensureStandbySignal(dataDirectory);
  syncDirectory(dataDirectory);
}

async function faultOf(trial: Trial): Promise<string | null> {
  const ending = new AbortController();
  const started = start({ ...trial, signal: AbortSignal.any([trial.signal, ending.signal]) });
  try {
    await (trial.onReplay ? catchUp(trial, started, trial.onReplay) : untilStarted(trial, started));
    return null;
  } catch (error) {
    // A start that is still under way must not try again.
    ending.abort();
    return `${codeOf(error)} ${(error as Error).message}`.trim();
  }
}

/** A server says that it is ready before it has opened any database. So it must answer a query, too. */
async function start(trial: Trial): Promise<void> {
  // Without the upstream's version of the segment with the fork, the server would replay its own, and diverge again.
  const keepsArchiveOpen = trial.isRewound === true && trial.needsArchive;
  const started = await startServer({ ...trial, keepsArchiveOpen, settings: await timelineSettings(trial) });
  if (!started.ok) throw new Error(`${started.code} ${started.detail}`);
  await untilAnswering(trial);
  const row = await askOne(trial, "SELECT pg_is_in_recovery() AS in_recovery");
  if (row["in_recovery"] !== true) throw new Error("it does not start read-only");
}

/**
 * The archive may hold a later timeline that is not the upstream's, as from a replica that somebody has promoted. A server that
 * aims at the latest would refuse to start. A backup from before a failover must still find the upstream's timeline.
 */
async function timelineSettings({ options, upstream }: Trial): Promise<string[]> {
  const file = readControlFile(options.dataDirectory);
  const own = Math.max(file?.checkpoint.timeline ?? 0, file?.minRecovery?.timeline ?? 0);
  return own === (await timelineOf(upstream, options)) ? ["recovery_target_timeline=current"] : [];
}

/** Stops the server, cleanly if possible. Throws a Refusal with `code` when a process is left. */
export async function stopServer(
  { options, deadline }: Pick<Control, "deadline"> & { options: Pick<PostgresOptions, "dataDirectory"> },
  code: TaskCode,
): Promise<void> {
  const idleMs = Math.min(STOP_IDLE_MS, Math.max(deadline.remainingMs, 1_000));
  const stopped = await stopInOrder(options.dataDirectory, { idleMs, deadline });
  if (!stopped.ok) throw new Refusal(code, `the server does not stop (${stopped.code}): ${stopped.detail}`);
}
