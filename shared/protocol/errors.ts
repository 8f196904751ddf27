import type { ShownLoss } from "../domain/commands.ts";
import type { CoordinatorAddress } from "../domain/messages.ts";

/**
 * Every error of the HTTP API: its stable code, its status, and whether a retry can help. Codes are never renamed, but
 * titles may change.
 */
export const ERRORS = {
  "invalid-request": { status: 400, retryable: false, title: "The request is not of the documented shape" },
  "unsupported-protocol": { status: 400, retryable: false, title: "This poll protocol version is not supported" },
  "invalid-settings": { status: 400, retryable: false, title: "The settings contradict each other" },
  unauthorized: { status: 401, retryable: false, title: "No valid token" },
  "host-replaced": { status: 401, retryable: false, title: "Another host has taken this one's name" },
  "host-barred": { status: 401, retryable: false, title: "This host was removed, or its last token revoked" },
  forbidden: { status: 403, retryable: false, title: "This token may not do that" },
  "url-not-allowed": { status: 400, retryable: false, title: "Webhooks are not delivered to such an address" },
  "confirmation-missing": { status: 400, retryable: false, title: "An irreversible action must be confirmed by name" },
  "not-found": { status: 404, retryable: false, title: "No such thing" },
  "method-not-allowed": { status: 405, retryable: false, title: "This method is not allowed at this address" },
  "unknown-dataservice": { status: 404, retryable: false, title: "No such dataservice" },
  "unknown-member": { status: 404, retryable: false, title: "No such member" },
  "unknown-operation": { status: 404, retryable: false, title: "No such operation" },
  "unknown-token": { status: 404, retryable: false, title: "No such token" },
  "unknown-webhook": { status: 404, retryable: false, title: "No such webhook" },
  "unknown-delivery": { status: 404, retryable: false, title: "No such delivery" },
  "dataservice-exists": { status: 409, retryable: false, title: "A dataservice of this name exists" },
  "stale-poll": { status: 409, retryable: false, title: "A newer poll of this agent has been answered" },
  "second-agent": { status: 409, retryable: false, title: "Another agent already reports as this host" },
  "forked-identity": { status: 409, retryable: false, title: "Two agents have reported as this host" },
  "wrong-system": { status: 409, retryable: false, title: "The server is not the one that was bootstrapped" },
  "wrong-incarnation": { status: 409, retryable: false, title: "The agent has lost or changed its state" },
  "not-founded": { status: 409, retryable: true, title: "The dataservice is not bootstrapped yet" },
  "only-watched": { status: 409, retryable: false, title: "The dataservice is only watched" },
  "not-adoptable": { status: 409, retryable: false, title: "The dataservice cannot be adopted as it is" },
  "primary-is-healthy": { status: 409, retryable: false, title: "The primary is healthy: use switch" },
  "primary-is-live": { status: 409, retryable: false, title: "The primary is live and would be lost" },
  "no-active-primary": { status: 409, retryable: true, title: "The dataservice has no active primary" },
  "operation-under-way": { status: 409, retryable: true, title: "Another operation is under way" },
  "no-candidate": { status: 409, retryable: true, title: "No member can be promoted" },
  "target-not-eligible": { status: 409, retryable: false, title: "The named member cannot be promoted" },
  "needs-force": { status: 409, retryable: false, title: "This needs the operator's explicit force" },
  "proof-awaited": { status: 409, retryable: true, title: "It is not proved yet that the primary has stopped" },
  "loss-not-accepted": { status: 409, retryable: false, title: "The failover may lose acknowledged writes" },
  "coordinator-restoring": { status: 409, retryable: true, title: "The coordinator was restored from an older state" },
  "coordinator-taking-over": { status: 409, retryable: true, title: "Members have not confirmed this coordinator yet" },
  "coordinator-superseded": { status: 409, retryable: false, title: "Another coordinator has taken over" },
  "coordinator-standby": { status: 409, retryable: true, title: "This coordinator is the standby of another" },
  "wrong-secret": { status: 409, retryable: false, title: "The copy is of a coordinator with another secret" },
  "wrong-state": { status: 409, retryable: false, title: "The member's state does not allow that" },
  "config-refused": {
    status: 400,
    retryable: false,
    title: "This change to the servers' configuration is not allowed",
  },
  "agent-too-old": { status: 409, retryable: false, title: "An agent is too old for this request" },
  "too-many-tokens": { status: 409, retryable: false, title: "No more tokens of this kind can be live at once" },
  "too-many-webhooks": { status: 409, retryable: false, title: "The dataservice has all the webhooks it can have" },
  "not-supported": { status: 400, retryable: false, title: "This command is not supported" },
  "idempotency-key-reused": { status: 422, retryable: false, title: "The Idempotency-Key belongs to another request" },
  "too-many-requests": { status: 429, retryable: true, title: "This token sends too many requests" },
  "payload-too-large": { status: 413, retryable: false, title: "The request is too large" },
  "coordinator-unavailable": { status: 503, retryable: true, title: "The coordinator cannot answer now" },
  internal: { status: 500, retryable: true, title: "The coordinator had an internal error; nothing was changed" },
} as const satisfies Record<string, { status: number; retryable: boolean; title: string }>;

export type ErrorCode = keyof typeof ERRORS;

/** RFC 9457 problem details. `detail` names the field, the value and the remedy. */
export interface ProblemDetails {
  type: string;
  title: string;
  status: number;
  code: ErrorCode;
  detail: string;
  retryable: boolean;
  /** The address of the coordinator that decides. A standby sets it, and so does the old coordinator after a move. */
  coordinator?: CoordinatorAddress;
  /** With `loss-not-accepted`: the value for `acceptLoss` that accepts this loss and no greater one. */
  loss?: ShownLoss;
  /**
   * For an agent that has lost its state: the signed order to stop its server, which is writable although another
   * member is the primary.
   */
  fenceOrder?: string;
}

export function problem(code: ErrorCode, detail: string): ProblemDetails {
  const { status, retryable, title } = ERRORS[code];
  return { type: `urn:interrex:error:${code}`, title, status, code, detail, retryable };
}
