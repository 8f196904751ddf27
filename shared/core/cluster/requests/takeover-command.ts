/** The operator's commands for a coordinator that takes over from another. */
import {
  beginTakeover,
  beginToDecide,
  isDeciding,
  refuseNotDeciding,
  unconfirmedMembers,
} from "../coordinators/installation.ts";
import { setAndConfirm } from "../operations/confirmations.ts";
import type { StepContext } from "../state/context.ts";
import { type ClusterResponse, refused, refuseOperationUnderWay, setAtOnce } from "../state/responses.ts";
import { isRestoring } from "../state/voucher.ts";

/** An operator's `takeover`. With `force` the operator vouches that no other coordinator runs. Spec: ONE-4 */
export function takeOver(
  ctx: StepContext,
  request: { random: number; force: boolean; logRequest: () => void },
): ClusterResponse {
  const { random, force, logRequest } = request;
  const { standing, supersededBy } = ctx.durable.installation;
  const isUnderWay = standing === "unconfirmed" && supersededBy === null;
  if (isDeciding(ctx) && ctx.durable.operation !== null) return refuseOperationUnderWay(ctx);
  if (isUnderWay && !force) {
    return refused(
      "needs-force",
      `the coordinator of '${ctx.durable.dataservice}' waits for ${unconfirmedMembers(ctx).join(", ")}: give their agents its address, or \`set force true\` to vouch that no other coordinator runs`,
    );
  }
  logRequest();
  const begin = (): void => {
    if (!isUnderWay) beginTakeover(ctx, { random, cause: "operator" });
    if (force) beginToDecide(ctx, unconfirmedMembers(ctx));
  };
  if (force) return setAtOnce(ctx, "coordinator-takeover", begin);
  return setAndConfirm(ctx, { kind: "coordinator-takeover", awaited: { kind: "takeover" } }, begin);
}

/**
 * Lets `restore` run while a takeover waits for the members' confirmation. That is safe, because the members that the
 * operator declares dead in `restore` cannot be opened by another coordinator. Spec: ONE-4
 */
export function restoreDuringTakeover(ctx: StepContext, restore: () => ClusterResponse): ClusterResponse {
  if (ctx.durable.installation.supersededBy !== null) return refuseNotDeciding(ctx);
  const waived = unconfirmedMembers(ctx);
  const result = restore();
  if (result.kind === "accepted" && !isRestoring(ctx)) beginToDecide(ctx, waived);
  return result;
}
