/**
 * Rebuilds the data directory of a member whose WAL has diverged from the primary's. The WAL that will be discarded is
 * saved first. The host's own configuration decides whether a rebuild is allowed, and by which method.
 */
import type { Endpoint, LogPoint } from "#shared/domain/messages.ts";
import { lsnBytes } from "#shared/domain/position.ts";
import type { Copying } from "../../engine.ts";
import { codeOf } from "../connection/connection.ts";
import { readControlFile } from "../files/control-file.ts";
import type { RebuildOptions } from "../options.ts";
import { clone, mayClone } from "./clone.ts";
import { describeCommits } from "./commits.ts";
import { markEnded, rewindersOf, unfinishedRewind } from "./damage.ts";
import { carryConfiguration } from "./files.ts";
import { discardLog, isRedundant, keepLog } from "./log.ts";
import { mayRewind, rewind } from "./rewind.ts";
import { Refusal } from "../../refusal.ts";
import { untilAnswering, type Control } from "../connection/control.ts";
import { possibleWriters } from "../server/stopping.ts";

const ANSWER_MS = 5_000;

export interface Rebuilding extends Control, Copying {
  upstream: Endpoint;
  /** The position at which the server's WAL diverges from the upstream's. */
  fork: LogPoint;
  /** The furthest position that the server's WAL is known to reach, or null if that is unknown. */
  end: LogPoint | null;
  /** Called when the postmaster exits. */
  onExit: () => void;
}

/** A rebuild method: rewind or clone. */
interface Way {
  /** The code for any failure that happens before something was changed. */
  refusal: "rewind-not-possible" | "clone-failed";
  mayBegin: () => Promise<void>;
  /** Returns a description for the operator. `kept` is the directory of the saved WAL. */
  carryOut: (kept: string) => Promise<string>;
}

/**
 * Returns a description for the operator of how the rebuild was done and where the WAL is saved.
 *
 * Throws a Refusal. After `rebuild-not-allowed`, `log-not-kept`, `rewind-not-possible`, `clone-failed` and `called-off`
 * the data is unchanged, though the server may be stopped. After `rewind-failed` and `clone-stuck` the data directory
 * must not be trusted.
 */
export async function rebuild(control: Rebuilding): Promise<string> {
  const { options } = control;
  const isTooOld = isOnlyTooOld(control);
  const allowed = mustBeAllowed(control, isTooOld);
  const way = wayOf(control, allowed);
  const unfinished = await orRefuse(way, async () => {
    await mustBeAtRest(control);
    return unfinishedRewind(allowed.keepDirectory, options.dataDirectory);
  });
  if (unfinished !== null && allowed.kind === "rewind") {
    throw new Refusal(
      way.refusal,
      `an earlier pg_rewind has left the data directory half done (its WAL is kept in ${unfinished}): set server.rebuild = "clone"`,
    );
  }
  await orRefuse(way, way.mayBegin);
  const kept = unfinished ?? (await keepLog({ ...options, ...allowed, ...control, isTooOld, end: reachOf(control) }));
  const commits = isTooOld ? null : await describeCommits(kept, control.connection, reachOf(control));
  try {
    const how = await orRefuse(way, () => way.carryOut(kept));
    if (unfinished !== null) markEnded(unfinished);
    const what = isTooOld
      ? "its configuration"
      : `the WAL beyond ${control.fork.lsn}${commits === null ? "" : ` (${commits})`}`;
    return `${how}; ${what} is kept in ${kept}`;
  } catch (error) {
    // The saved WAL is removed only if it is redundant. The shutdown before a rewind may have recycled segments that
    // now exist only in the copy.
    const places = { ...options, ...allowed, fork: control.fork };
    if (unfinished === null && leavesAll(error) && isRedundant(kept, places)) await discardLog(kept);
    throw error;
  }
}

function mustBeAllowed({ options, fork }: Rebuilding, isTooOld: boolean): RebuildOptions {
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
  return lsnBytes(end.lsn) - lsnBytes(fork.lsn) <= 1n;
}

function wayOf(control: Rebuilding, allowed: RebuildOptions): Way {
  switch (allowed.kind) {
    case "rewind":
      return {
        refusal: "rewind-not-possible",
        mayBegin: () => mayRewind(control),
        carryOut: (kept) => rewind(control, kept),
      };
    case "clone": {
      const { command } = allowed;
      return {
        refusal: "clone-failed",
        mayBegin: async () => mayClone(control),
        carryOut: () => {
          const configure = (fresh: string) => carryConfiguration(control.options.dataDirectory, fresh);
          return clone({ ...control, command, oldAs: "diverged", configure });
        },
      };
    }
  }
}

/** Throws if the server accepts writes, or if pg_rewind is working on its data directory. */
export async function mustBeAtRest(control: Control): Promise<void> {
  const { dataDirectory } = control.options;
  const [rewinder] = rewindersOf(dataDirectory);
  if (rewinder !== undefined) throw new Error(`pg_rewind is at work there already (process ${rewinder}): let it end`);
  if (possibleWriters(dataDirectory).length === 0) return;
  // The control file is enough here, because a standby that lacks the WAL to reach consistency never answers a query.
  if (readControlFile(dataDirectory)?.runsAs === "standby") return;
  await untilAnswering(control);
  const waitMs = Math.min(ANSWER_MS, control.deadline.remainingMs);
  const [row] = await control.connection.askWithin("SELECT pg_is_in_recovery() AS in_recovery", waitMs);
  if (row?.["in_recovery"] !== true) throw new Error("the server accepts writes: fence it first");
}

/** Runs `work`, and gives any unexpected error the method's code for "nothing was changed". */
async function orRefuse<T>({ refusal }: Way, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    if (error instanceof Refusal && OWN_CODES.has(error.code)) throw error;
    throw new Refusal(refusal, `${codeOf(error)} ${(error as Error).message}`.trim());
  }
}

const UNTOUCHED = ["rebuild-not-allowed", "log-not-kept", "rewind-not-possible", "clone-failed", "called-off"];
const OWN_CODES = new Set([...UNTOUCHED, "rewind-failed", "clone-stuck"]);

function leavesAll(error: unknown): boolean {
  return error instanceof Refusal && UNTOUCHED.includes(error.code);
}

/**
 * Returns the observed end of the WAL, or else the last checkpoint. A checkpoint before the fork says nothing about the
 * end, and gives null.
 */
function reachOf({ end, fork, options }: Rebuilding): LogPoint | null {
  const checkpoint = readControlFile(options.dataDirectory)?.checkpoint;
  return end ?? (checkpoint && lsnBytes(checkpoint.lsn) > lsnBytes(fork.lsn) ? checkpoint : null);
}
