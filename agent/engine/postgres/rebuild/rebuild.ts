/**
 * Rebuilds the data directory of a member whose WAL has diverged from the primary's. The WAL that will be discarded is
 * saved first. The host's own configuration decides whether a rebuild is allowed, and by which method.
 */
import { isLackOfRoom } from "#shared/domain/auto-rebuild.ts";
import type { Endpoint, LogPoint } from "#shared/domain/messages.ts";
import { parseLsn } from "#shared/domain/position.ts";
import type { CopyOptions } from "../../engine.ts";
import { getErrorCode } from "../connection/connection.ts";
import { readControlFile } from "../files/control-file.ts";
import type { RebuildOptions } from "../options.ts";
import { clone, assertCanClone } from "./clone.ts";
import { describeCommits } from "./commits.ts";
import { clearRewindMarker, findRewindProcesses, unfinishedRewind } from "./unfinished-rewind.ts";
import { carryConfiguration } from "./files.ts";
import { discardLog, isRedundant, keepLog } from "./keep-wal.ts";
import { assertCanRewind, rewind } from "./rewind.ts";
import { Refusal } from "../../refusal.ts";
import { waitUntilResponding, type Control } from "../connection/control.ts";
import { listPossibleWriters } from "../server/stopping.ts";

const QUERY_TIMEOUT_MS = 5_000;

export interface Rebuilding extends Control, CopyOptions {
  upstream: Endpoint;
  /** The position at which the server's WAL diverges from the upstream's. */
  fork: LogPoint;
  /** The furthest position that the server's WAL is known to reach, or null if that is unknown. */
  end: LogPoint | null;
  /** Called when the postmaster exits. */
  onExit: () => void;
}

/** A rebuild method: rewind or clone. */
interface RebuildStrategy {
  /** The code for any failure that happens before something was changed. */
  refusal: "rewind-not-possible" | "clone-failed";
  checkPreconditions: () => Promise<void>;
  /** Returns a description for the operator. `kept` is the directory of the saved WAL. */
  run: (kept: string) => Promise<string>;
}

/**
 * Returns a description for the operator of how the rebuild was done and where the WAL is saved.
 *
 * Throws a Refusal. After `rebuild-not-allowed`, `log-not-kept`, `rewind-not-possible`, `clone-failed` and `called-off`
 * the data is unchanged, though the server may be stopped. After `rewind-failed` and `clone-stuck` the data directory
 * must not be trusted.
 */
export async function rebuild(control: Rebuilding): Promise<string> {
  const { options, inPlace } = control;
  const keepDirectory = options.rebuild?.keepDirectory ?? options.keepDirectory;
  if (!inPlace || keepDirectory === undefined) return rebuildAsAllowed(control);
  const byRewind = { ...control, options: { ...options, rebuild: { kind: "rewind", keepDirectory } } } as const;
  if (inPlace === "always") return rebuildAsAllowed(byRewind);
  return rebuildAsAllowed(control).catch((error: Error) => {
    const isTooBig = error instanceof Refusal && error.code === "clone-failed" && isLackOfRoom(error.message);
    if (!isTooBig) throw error;
    control.warn?.(`${error.message}. It is rewound instead`);
    return rebuildAsAllowed(byRewind).catch((refusal: Error) => {
      refusal.message = `${error.message}, and a rewind has failed: ${refusal.message}`;
      throw refusal;
    });
  });
}

async function rebuildAsAllowed(control: Rebuilding): Promise<string> {
  const { options } = control;
  const isTooOld = isOnlyTooOld(control);
  const allowed = assertRebuildAllowed(control, isTooOld);
  const strategy = selectStrategy(control, allowed);
  const unfinished = await orRefuse(strategy, async () => {
    await assertNoWriters(control);
    return unfinishedRewind(allowed.keepDirectory, options.dataDirectory);
  });
  if (unfinished !== null && allowed.kind === "rewind") {
    throw new Refusal(
      strategy.refusal,
      `an earlier pg_rewind has left the data directory half done (its WAL is kept in ${unfinished}): set server.rebuild = "clone"`,
    );
  }
  await orRefuse(strategy, strategy.checkPreconditions);
  const kept =
    unfinished ?? (await keepLog({ ...options, ...allowed, ...control, isTooOld, end: findKnownWalEnd(control) }));
  const commits = isTooOld ? null : await describeCommits(kept, control.connection, findKnownWalEnd(control));
  try {
    const summary = await orRefuse(strategy, () => strategy.run(kept));
    if (unfinished !== null) clearRewindMarker(unfinished);
    const what = isTooOld
      ? "its configuration"
      : `the WAL beyond ${control.fork.lsn}${commits === null ? "" : ` (${commits})`}`;
    return `${summary}; ${what} is kept in ${kept}`;
  } catch (error) {
    // The saved WAL is removed only if it is redundant. The shutdown before a rewind may have recycled segments that
    // now exist only in the copy.
    const locations = { ...options, ...allowed, fork: control.fork };
    if (unfinished === null && isDataUnchanged(error) && isRedundant(kept, locations)) await discardLog(kept);
    throw error;
  }
}

function assertRebuildAllowed({ options, fork }: Rebuilding, isTooOld: boolean): RebuildOptions {
  const { rebuild: allowed } = options;
  if (allowed && !(isTooOld && allowed.kind === "rewind")) return allowed;
  throw new Refusal(
    "rebuild-not-allowed",
    isTooOld
      ? `its WAL ends at ${fork.lsn}, and what comes next is gone from the primary: set server.rebuild to "clone", because pg_rewind cannot help there`
      : `its WAL has diverged, and this host's configuration does not allow discarding it: set server.rebuild to "rewind" or "clone"`,
  );
}

/**
 * Whether the server is only too far behind, and has no WAL that the upstream lacks. One byte is tolerated, because if
 * the WAL ends at a segment boundary, the fork may be given as that segment's last byte. A primary that was shut down
 * cleanly has diverged, because it wrote a shutdown checkpoint.
 */
function isOnlyTooOld({ fork, end, options }: Rebuilding): boolean {
  if (end === null || readControlFile(options.dataDirectory)?.state === "stopped") return false;
  return parseLsn(end.lsn) - parseLsn(fork.lsn) <= 1n;
}

function selectStrategy(control: Rebuilding, allowed: RebuildOptions): RebuildStrategy {
  switch (allowed.kind) {
    case "rewind":
      return {
        refusal: "rewind-not-possible",
        checkPreconditions: () => assertCanRewind(control),
        run: (kept) => rewind(control, kept),
      };
    case "clone": {
      const { command } = allowed;
      return {
        refusal: "clone-failed",
        checkPreconditions: async () => assertCanClone(control),
        run: () => {
          const configure = (fresh: string) => carryConfiguration(control.options.dataDirectory, fresh);
          return clone({ ...control, command, oldAs: "diverged", configure });
        },
      };
    }
  }
}

/** Throws if the server accepts writes, or if pg_rewind is working on its data directory. */
export async function assertNoWriters(control: Control): Promise<void> {
  const { dataDirectory } = control.options;
  const [rewindPid] = findRewindProcesses(dataDirectory);
  if (rewindPid !== undefined) throw new Error(`pg_rewind is at work there already (process ${rewindPid}): let it end`);
  if (listPossibleWriters(dataDirectory).length === 0) return;
  // The control file is read before any query is tried, because a standby that lacks the WAL to reach consistency never
  // answers one.
  if (readControlFile(dataDirectory)?.runsAs === "standby") return;
  await waitUntilResponding(control);
  const waitMs = Math.min(QUERY_TIMEOUT_MS, control.deadline.remainingMs);
  const [row] = await control.connection.queryWithin("SELECT pg_is_in_recovery() AS in_recovery", waitMs);
  if (row?.["in_recovery"] !== true) throw new Error("the server accepts writes: fence it first");
}

/** Runs `work`, and turns any unexpected error into a Refusal with the strategy's code for "nothing was changed". */
async function orRefuse<T>({ refusal }: RebuildStrategy, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (error instanceof Refusal && OWN_CODES.has(error.code)) throw error;
    throw new Refusal(refusal, `${getErrorCode(error)} ${(error as Error).message}`.trim());
  }
}

const UNCHANGED_CODES = ["rebuild-not-allowed", "log-not-kept", "rewind-not-possible", "clone-failed", "called-off"];
const OWN_CODES = new Set([...UNCHANGED_CODES, "rewind-failed", "clone-stuck"]);

function isDataUnchanged(error: unknown): boolean {
  return error instanceof Refusal && UNCHANGED_CODES.includes(error.code);
}

/**
 * Returns the observed end of the WAL, or else the last checkpoint. A checkpoint before the fork says nothing about the
 * end, and gives null.
 */
function findKnownWalEnd({ end, fork, options }: Rebuilding): LogPoint | null {
  const checkpoint = readControlFile(options.dataDirectory)?.checkpoint;
  return end ?? (checkpoint && parseLsn(checkpoint.lsn) > parseLsn(fork.lsn) ? checkpoint : null);
}
