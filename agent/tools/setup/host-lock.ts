/**
 * Lets only one command at a time change this host. A second command would apply a plan that the first has made
 * obsolete.
 */
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";
import { describeLockHolder, LockError, lockUntilFreed } from "../../os/lock.ts";
import type { Host } from "./host.ts";
import { SetupError } from "../../os/file-changes.ts";

const RETRY_EVERY_MS = 200;
/**
 * The wait for the lock, as a multiple of `startTimeoutMs`: ten minutes on a real host. It is long because a systemd
 * unit runs setup again after the bootstrap. That run often collides with one that the operator has started, and must
 * not fail.
 */
const TIMEOUT_FACTOR = 20;

/** Returns a function that releases the lock. Throws a SetupError if another command holds it for too long. */
export async function lockHost(host: Host): Promise<() => void> {
  const attempt = (): (() => void) | null => {
    try {
      return lockUntilFreed(host.lockFile);
    } catch (error) {
      throw error instanceof LockError ? new SetupError([error.message]) : error;
    }
  };
  const unlock = attempt();
  if (unlock !== null) return unlock;
  const describeHolder = (): string =>
    `another setup or removal runs on this host (${describeLockHolder(host.lockFile)})`;
  host.writeError(`${describeHolder()}: waiting for its end\n`);
  const deadline = new Deadline(TIMEOUT_FACTOR * host.startTimeoutMs);
  const unlockAfterWait = await until({ everyMs: RETRY_EVERY_MS, deadline }, attempt);
  if (unlockAfterWait) return unlockAfterWait;
  throw new SetupError([`${describeHolder()}. Nothing was changed. Run this command again when that has ended.`]);
}
