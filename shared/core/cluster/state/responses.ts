/** The common responses to a request: done at once, or refused with the remedy. */
import type { MemberName } from "../../../domain/names.ts";
import type { ClusterStep, OperationRecord, RequestRefusal } from "./state.ts";
import { type StepContext, recordFinishedOperation } from "./context.ts";

export type ClusterResponse = ClusterStep["answer"];

/** `logRequest` writes the command to the event log. A handler calls it once the command has passed its checks. */
export type CommandOptions = { force: boolean; logRequest: () => void };

export function refused(code: RequestRefusal["code"], detail: string): ClusterResponse {
  return { kind: "refused", refusal: { code, detail } };
}

/** Carries out a request that takes no time by calling `action`, and records it as a finished operation. */
export function setAtOnce(
  ctx: StepContext,
  kind: OperationRecord["kind"],
  action: (op: number) => void,
): ClusterResponse {
  const op = recordFinishedOperation(ctx, kind);
  action(op);
  return { kind: "accepted", op };
}

/**
 * Refuses a command because the primary's agent is silent and its lease, granted in MAINTENANCE, does not expire.
 * Neither a fence nor a timeout can end such a reign.
 */
export function refuseEndlessLease({ durable: { dataservice } }: StepContext, primary: MemberName): ClusterResponse {
  return refused(
    "needs-force",
    `the agent of '${primary}@${dataservice}' is silent, and its lease was granted in MAINTENANCE, so it does not expire: if its host is dead, run \`failover --force\``,
  );
}

export function refuseUnknownMember({ durable: { dataservice, members } }: StepContext, name: string): ClusterResponse {
  const known = Object.keys(members).join(", ");
  return refused("unknown-member", `'${name}' is not a member of '${dataservice}': its members are ${known}`);
}

export function refuseNoPrimary({ durable: { dataservice } }: StepContext): ClusterResponse {
  return refused(
    "no-active-primary",
    `dataservice '${dataservice}' has no active primary: \`ls\` says why, and what to run`,
  );
}

/** Refuses because a restored coordinator does not know the current state yet. */
export function refuseWhileRestoring({ durable: { dataservice } }: StepContext): ClusterResponse {
  return refused(
    "coordinator-restoring",
    `the coordinator of '${dataservice}' was restored from a backup, and takes no commands until all members have reported: \`ls\` names those that are missing`,
  );
}

/**
 * Refuses because only one operation runs at a time. A copy can take hours, so the operator is told how to cancel a
 * recovery. Spec: POLICY-7
 */
export function refuseOperationUnderWay({ durable: { operation, op, plan } }: StepContext): ClusterResponse {
  const orCancel = plan?.kind === "recover" ? ", or `cancel` it" : "";
  return refused(
    "operation-under-way",
    `operation ${operation?.op ?? op} is under way: wait for it to finish${orCancel}`,
  );
}
