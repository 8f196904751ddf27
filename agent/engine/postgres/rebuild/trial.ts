/**
 * The trial start of a rebuilt data directory. A rewound or copied directory is consistent only after the WAL up to the
 * end of the copy is replayed, and the last of that WAL may exist only on the upstream. So the server streams from
 * there until it answers queries, and is then shut down cleanly. After that it can start without the upstream.
 */
import type { TaskCode } from "#shared/domain/task-codes.ts";
import type { Endpoint } from "#shared/domain/messages.ts";
import { syncDirectory } from "#shared/io/write-file.ts";
import { writeConfiguration, ensureStandbySignal } from "../files/configuration.ts";
import { getErrorCode } from "../connection/connection.ts";
import { primaryConninfo } from "../connection/conninfo.ts";
import { Deadline } from "../../../os/deadline.ts";
import { stopCleanly } from "../server/stop.ts";
import type { PostgresOptions } from "../options.ts";
import { startServer } from "../server/start.ts";
import { Refusal } from "../../refusal.ts";
import type { CopyOptions } from "../../engine.ts";
import { unloggedWarning } from "../probe/tables.ts";
import { markArchiveBlocked, unblockArchive } from "../archive/restore-command.ts";
import { readControlFile } from "../files/control-file.ts";
import { catchUp, untilStarted } from "./catch-up.ts";
import { readSourceTimeline } from "./source.ts";
import { queryOne, waitUntilResponding, type Control } from "../connection/control.ts";

const STOP_IDLE_MS = 50_000;
const MAX_TRIAL_MS = 60_000;

export interface TrialStart extends Control, Pick<CopyOptions, "warn"> {
  upstream: Endpoint;
  /** The code of the Refusal that a failure throws. */
  code: TaskCode;
  onExit: () => void;
  /** False if the data directory and the upstream are known to have all the WAL. */
  needsArchive: boolean;
  isRewound?: boolean;
  /** Set only for a restored backup, which must catch up with its upstream. Called whenever replay makes progress. */
  onReplay?: () => void;
}

/** Returns the deadline for the steps before the trial start, so that some time is left for the trial. */
export function beforeTrial({ remainingMs }: Deadline): Deadline {
  return new Deadline(remainingMs - Math.min(MAX_TRIAL_MS, remainingMs / 5));
}

/**
 * Starts the server once as a standby, stops it, and disconnects it from the upstream and the archive. Throws a Refusal
 * with `code`. Spec: RECOVER-2
 */
export async function runTrialStart(trial: TrialStart): Promise<void> {
  const { options, upstream, code } = trial;
  const { dataDirectory } = options;
  ensureStandbySignal(dataDirectory);
  writeConfiguration(dataDirectory, { kind: "stream", conninfo: primaryConninfo(upstream, options) });
  // The archive is blocked or unblocked explicitly, because a copy inherits the file that blocks it from its source.
  // After a rewind it is always unblocked, because the upstream may have removed WAL since the agent checked that it
  // has all of it.
  if (trial.needsArchive || trial.isRewound === true) unblockArchive(dataDirectory);
  else markArchiveBlocked(dataDirectory);
  const failure = await tryStart(trial);
  const unlogged = failure === null ? await unloggedWarning(dataDirectory, trial.connection) : null;
  if (unlogged !== null) trial.warn?.(unlogged);
  // The server is stopped after a failure too, because one that did not start in time may still be running.
  await stopServer(trial, code);
  if (failure !== null) throw new Refusal(code, `the server fails with the new data directory: ${failure}`);
  writeConfiguration(dataDirectory, { kind: "frozen" });
  ensureStandbySignal(dataDirectory);
  syncDirectory(dataDirectory);
}

async function tryStart(trial: TrialStart): Promise<string | null> {
  const abortStart = new AbortController();
  const started = start({ ...trial, signal: AbortSignal.any([trial.signal, abortStart.signal]) });
  try {
    await (trial.onReplay ? catchUp(trial, started, trial.onReplay) : untilStarted(trial, started));
    return null;
  } catch (error) {
    // A start that is still in progress must not retry.
    abortStart.abort();
    return `${getErrorCode(error)} ${(error as Error).message}`.trim();
  }
}

/**
 * Starts the server, and checks with a query that it is a standby. The query is also needed because a server reports
 * that it is ready before it has opened any database.
 */
async function start(trial: TrialStart): Promise<void> {
  // A rewound server that needs the archive must have it from the beginning, to get the upstream's version of the
  // segment with the fork. Otherwise it would replay its own version, and diverge again.
  const keepsArchiveOpen = trial.isRewound === true && trial.needsArchive;
  const started = await startServer({ ...trial, keepsArchiveOpen, settings: await timelineSettings(trial) });
  if (!started.ok) throw new Error(`${started.code} ${started.detail}`);
  await waitUntilResponding(trial);
  const row = await queryOne(trial, "SELECT pg_is_in_recovery() AS in_recovery");
  if (row["in_recovery"] !== true) throw new Error("it does not start read-only");
}

/**
 * Pins recovery to the current timeline if that is already the upstream's. The archive may contain a later, unrelated
 * timeline, for example from a replica that somebody promoted, and a server that targets `latest` would then refuse to
 * start. A backup from before a failover keeps `latest`, because it must still reach the upstream's timeline.
 */
async function timelineSettings({ options, upstream }: TrialStart): Promise<string[]> {
  const file = readControlFile(options.dataDirectory);
  const own = Math.max(file?.checkpoint.timeline ?? 0, file?.minRecovery?.timeline ?? 0);
  return own === (await readSourceTimeline(upstream, options)) ? ["recovery_target_timeline=current"] : [];
}

/** Stops the server, cleanly if possible. Throws a Refusal with `code` if any process remains. */
export async function stopServer(
  { options, deadline }: Pick<Control, "deadline"> & { options: Pick<PostgresOptions, "dataDirectory"> },
  code: TaskCode,
): Promise<void> {
  const idleMs = Math.min(STOP_IDLE_MS, Math.max(deadline.remainingMs, 1_000));
  const stopped = await stopCleanly(options.dataDirectory, { idleMs, deadline });
  if (!stopped.ok) throw new Refusal(code, `the server does not stop (${stopped.code}): ${stopped.detail}`);
}
