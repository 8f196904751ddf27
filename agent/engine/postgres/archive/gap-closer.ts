/**
 * A hook that runs before a data directory is rebuilt. A backup tool that can list the archive registers a "gap closer"
 * here, which archives the segments that the archive lacks and that directory still has. Spec: SLOT-2
 */
import { once } from "node:events";
import type { LogPoint } from "#shared/domain/messages.ts";
import type { Control } from "../connection/control.ts";
import { pause } from "../../../os/wait.ts";

/** A rebuild waits no longer than this for the listing, or for one segment. */
const STEP_TIMEOUT_MS = 10_000;

/** Archives the complete segments before `fork` that are missing from the archive. */
export type GapCloser = (fork: LogPoint, progress: { signal: AbortSignal; onStored: () => void }) => Promise<void>;

const closers = new Map<string, GapCloser>();

export function registerGapCloser(dataDirectory: string, closer: GapCloser): void {
  closers.set(dataDirectory, closer);
}

/**
 * Runs the registered gap closer, if there is one, for the WAL before the fork. `findFork` returns the point up to
 * which this server's WAL is part of the primary's history, or null if that is unknown. Never rejects, because a
 * failing archive must not keep a member from rejoining.
 *
 * The commands `provision` and `restore` name no fork, so `findFork` then compares this server's history with that of
 * the command's upstream. Spec: SLOT-2
 */
export async function closeGapsBefore(
  { options, signal, deadline }: Pick<Control, "options" | "signal" | "deadline">,
  findFork: () => Promise<LogPoint | null>,
): Promise<void> {
  const closer = closers.get(options.dataDirectory);
  const fork = closer && (await findFork());
  if (!fork || signal.aborted) return;
  const timeout = new AbortController();
  const timer = setTimeout(() => timeout.abort(), STEP_TIMEOUT_MS);
  const abortSignal = AbortSignal.any([signal, timeout.signal]);
  const onStored = (): void => {
    timer.refresh();
    deadline.restart();
  };
  const closed = closer(fork, { signal: abortSignal, onStored }).catch((error: unknown) =>
    options.log.warn(
      { error: String(error) },
      "it is not known whether the archive lacks WAL that the rebuild removes",
    ),
  );
  await Promise.race([closed, once(abortSignal, "abort")]);
  // The gap closer's temporary files must be gone before pg_rewind lists the directory.
  await Promise.race([closed, pause(STEP_TIMEOUT_MS, { signal, ref: false })]);
  clearTimeout(timer);
  deadline.restart();
}
