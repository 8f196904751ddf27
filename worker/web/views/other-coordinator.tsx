/** Links from a coordinator that is unreachable or not active to the other coordinator of its pair. */
import type { Status } from "#shared/protocol/api.ts";
import { findOtherCoordinator } from "../verdict.ts";

/**
 * `isLost` means that the coordinator no longer responds, and `status` is its last response. The token is not passed
 * on, so the visitor signs in again.
 */
export function OtherCoordinator({ status, isLost }: { status: Status; isLost: boolean }) {
  const other = findOtherCoordinator(status, isLost);
  if (other === null) return null;
  return (
    <p class="card other">
      {other.why} <a href={`${other.url}#${status.dataservice}`}>Open {other.url}</a>
    </p>
  );
}
