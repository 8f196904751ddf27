/** How requests are answered: carried out at once, accepted as an operation, or refused with the remedy. */
import type { MemberName } from "../../domain/names.ts";
import type { ClusterStep, OperationRecord, RequestRefusal } from "./state.ts";
import { type StepContext, tellOperation } from "./context.ts";

export type Answer = ClusterStep["answer"];

export type CommandOptions = { force: boolean; tell: () => void };

export function refused(code: RequestRefusal["code"], detail: string): Answer {
  return { kind: "refused", refusal: { code, detail } };
}

/** Carries out a request that needs no time, and records it as a finished operation. */
export function setAtOnce(ctx: StepContext, kind: OperationRecord["kind"], deed: (op: number) => void): Answer {
  const op = tellOperation(ctx, kind);
  deed(op);
  return { kind: "accepted", op };
}

/** The primary's agent is silent and its lease has no end: neither a fence nor time can end such a reign. */
export function withoutEnd({ durable: { dataservice } }: StepContext, primary: MemberName): Answer {
  return refused(
    "needs-force",
    `the agent of '${primary}@${dataservice}' is silent, and its lease was granted in MAINTENANCE, so it does not expire: if its host is dead, run \`failover --force\``,
  );
}

export function unknownMember({ durable: { dataservice, members } }: StepContext, name: string): Answer {
  const known = Object.keys(members).join(", ");
  return refused("unknown-member", `'${name}' is not a member of '${dataservice}': its members are ${known}`);
}

export function noPrimary({ durable: { dataservice } }: StepContext): Answer {
  return refused(
    "no-active-primary",
    `dataservice '${dataservice}' has no active primary: \`ls\` says why, and what to run`,
  );
}

/** A restored coordinator does not know the present state. */
export function restoring({ durable: { dataservice } }: StepContext): Answer {
  return refused(
    "coordinator-restoring",
    `the coordinator of '${dataservice}' was restored from a backup, and takes no commands until all members have reported: \`ls\` names those that are missing`,
  );
}

/** One operation runs at a time. A copy can take hours, so an operator is told how to end a recovery. Spec: POLICY-7 */
export function underWay({ durable: { operation, op, plan } }: StepContext): Answer {
  const orCancel = plan?.kind === "recover" ? ", or `cancel` it" : "";
  return refused(
    "operation-under-way",
    `operation ${operation?.op ?? op} is under way: wait for it to finish${orCancel}`,
  );
}
