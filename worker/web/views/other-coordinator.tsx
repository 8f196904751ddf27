/** Leads from a coordinator that is lost, or that does not decide, to the other one of its pair. */
import type { Status } from "#shared/protocol/api.ts";
import { otherCoordinatorOf } from "../verdict.ts";

/** `isLost`: the status is the last one that was answered. The token stays here: the visitor signs in again. */
export function OtherCoordinator({ status, isLost }: { status: Status; isLost: boolean }) {
  const other = otherCoordinatorOf(status, isLost);
  if (other === null) return null;
  return (
    <p class="card other">
      {other.why} <a href={`${other.url}#${status.dataservice}`}>Open {other.url}</a>
    </p>
  );
}
