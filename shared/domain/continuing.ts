/**
 * An agent's response to `rex agent continue`, with which an operator lets the primary write while the coordinator is
 * unreachable. Spec: ALONE-9
 */
import type { MemberName } from "./names.ts";
import type { Epoch } from "./reign.ts";

export type ContinueRefusal =
  | "coordinator-answers"
  | "not-the-primary"
  | "in-maintenance"
  | "server-not-ready"
  | "too-many-epochs"
  | "unknown-member"
  /** Some members have not given a promise, and the operator did not list them in `--without`. */
  | "promise-missing"
  /** Some members know that a successor is being elected, or has been elected. */
  | "reign-superseded"
  /** Some members have log that this server lacks. */
  | "member-has-more"
  | "promotion-failed";

export type ContinueResult =
  | {
      ok: true;
      epoch: Epoch;
      without: MemberName[];
      isReopened: boolean;
      /** Too few replicas are left for synchronous durability. */
      commitsWait: boolean;
      /** With `degrade`, the time after which they stop waiting. */
      releaseInMs?: number;
      /** The members whose log could not be compared before the server was opened. */
      uncompared?: MemberName[];
    }
  /** `members` lists the members that the code refers to. */
  | { ok: false; code: ContinueRefusal; members: MemberName[] };

export function formatContinueCommand(without: readonly string[]): string {
  return `rex agent continue --without ${without.join(",")}`;
}

/**
 * With `degrade`, `rex agent continue` releases commits once the coordinator has not replied for this long. If that
 * primary then dies, nobody can report it. So the coordinator assumes it of a primary that may have been without a
 * reply for `SUSPECTED_RELEASE_MS`, which leaves a wide margin for the clocks. Spec: ALONE-13
 */
export const RELEASE_AFTER_MS = 120_000;
export const SUSPECTED_RELEASE_MS = 100_000;
