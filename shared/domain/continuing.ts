/** What an agent answers to `rex agent continue`. Spec: ALONE-9 */
import type { MemberName } from "./names.ts";
import type { Epoch } from "./reign.ts";

export type ContinueRefusal =
  | "coordinator-answers"
  | "not-the-primary"
  | "in-maintenance"
  | "server-not-ready"
  | "too-many-epochs"
  | "unknown-member"
  /** Members give no promise, and the operator has not named them. */
  | "promise-missing"
  /** Members know that a successor is being elected, or was. */
  | "reign-superseded"
  | "promotion-failed";

export type ContinueAnswer =
  | {
      ok: true;
      epoch: Epoch;
      without: MemberName[];
      isReopened: boolean;
      /** Too few replicas are left for synchronous durability. */
      commitsWait: boolean;
    }
  /** `members`: those that the code is about. */
  | { ok: false; code: ContinueRefusal; members: MemberName[] };

export function continueCommand(without: readonly string[]): string {
  return `rex agent continue --without ${without.join(",")}`;
}
