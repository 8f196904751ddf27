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
  | "promotion-failed";

export type ContinueResult =
  | {
      ok: true;
      epoch: Epoch;
      without: MemberName[];
      isReopened: boolean;
      /** Too few replicas are left for synchronous durability. */
      commitsWait: boolean;
    }
  /** `members` lists the members that the code refers to. */
  | { ok: false; code: ContinueRefusal; members: MemberName[] };

export function formatContinueCommand(without: readonly string[]): string {
  return `rex agent continue --without ${without.join(",")}`;
}
