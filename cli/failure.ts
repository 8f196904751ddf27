/** The errors that an operator sees. Each has a stable code, says what happened, and says what to do about it. */
import type { ShownLoss } from "#shared/domain/commands.ts";
import type { ContinueRefusal } from "#shared/domain/continuing.ts";
import { RECOVERY_CODES, type RecoveryCode } from "#shared/domain/recovery.ts";
import type { ErrorCode } from "#shared/protocol/errors.ts";

/** The failures that the console itself detects. */
export type LocalCode =
  | RecoveryCode
  | ContinueRefusal
  | "usage"
  | "unknown-command"
  | "invalid-configuration"
  | "unreachable"
  | "timed-out"
  | "unexpected-answer"
  | "needs-confirmation"
  | "not-confirmed"
  | "operation-failed"
  | "operation-still-running"
  | "not-in-time"
  | "interrupted"
  | "not-carried"
  | "invalid-backup"
  | "backup-failed"
  | "verify-failed"
  | "not-installed";

export interface FailureParts {
  code: ErrorCode | LocalCode;
  /** One sentence that names the field or thing, and its value. */
  detail: string;
  /** What the operator can do. Empty if the detail already says it. */
  remedy: string;
  /** Whether a retry can help. */
  retryable: boolean;
  /** What a refused failover would lose. */
  loss?: ShownLoss;
}

/** An expected failure of a command. It is printed without a stack trace, and the exit status is 1. */
export class Failure extends Error {
  readonly parts: FailureParts;

  constructor(parts: FailureParts) {
    super(parts.detail);
    this.name = "Failure";
    this.parts = parts;
  }
}

/** Builds a failure that the console itself has detected, and that a retry cannot fix. */
export function failure(code: LocalCode, detail: string, remedy: string): Failure {
  return new Failure({ code, detail, remedy, retryable: false });
}

/** Builds the Failure for invalid arguments. `usage` is the command's usage line. */
export function usageFailure(detail: string, usage: string): Failure {
  return failure("usage", detail, `usage: ${usage}`);
}

/** The remedy for each error code of the coordinator's API. */
export const REMEDIES: Record<ErrorCode, string> = {
  "invalid-request": "correct the named field; if you did not supply it, upgrade rex",
  "unsupported-protocol": "upgrade the coordinator first, then the agents",
  "invalid-settings": "settings that depend on each other are changed together: `set NAME VALUE NAME VALUE`",
  unauthorized: "give a valid token: --token-file, REX_TOKEN, or token in the configuration file",
  "host-replaced": "run `rex agent remove --apply` on the old host",
  "host-barred": "give the host a new token, or run `rex agent remove --apply` on it",
  forbidden: "use a token of a kind that may do this: viewer reads, operator commands, admin creates",
  "url-not-allowed":
    "give an https address that the internet can reach; on your own coordinator, REX_ALLOW_INSECURE_WEBHOOKS=true allows others",
  "confirmation-missing": "confirm with the name of what is to be deleted",
  "not-found":
    "check --url: it must be the coordinator's address, with a path only behind a proxy; an older coordinator lacks newer commands",
  "method-not-allowed": "upgrade the coordinator: it does not support this command",
  "unknown-dataservice": "check --service; `rex create` makes a new dataservice",
  "unknown-member": "`rex ls` shows the members",
  "unknown-operation": "`rex operations` lists the operations",
  "unknown-token": "`rex token ls` shows the tokens",
  "unknown-webhook": "`rex webhook ls` shows the webhooks",
  "unknown-delivery": "`rex webhook deliveries ID` shows those that are kept",
  "dataservice-exists": "choose another name, or use the one that exists",
  "stale-poll": "nothing to do: a newer poll has been answered",
  "second-agent": "stop the other agent of this host",
  "forked-identity": "end one of the two agents, then `set force true` and `datasource MEMBER recover`",
  "wrong-system": "correct data_directory in the agent's configuration, or put a copy of the primary there",
  "wrong-incarnation": "`set force true`, `datasource MEMBER recover` readmits an agent that has lost its state file",
  "not-founded":
    "start the agent of every member: the bootstrap waits until each has reported; `rex ls` shows what is missing",
  "only-watched": "`rex validate` says what `rex adopt` still lacks",
  "not-adoptable": "nothing was changed; `rex validate` lists what `rex adopt` still needs",
  "primary-is-healthy":
    "a primary that serves is moved with `rex switch`; to fail it over: `rex datasource PRIMARY fail`",
  "primary-is-live": "move the primary to another member first: `rex switch`",
  "no-active-primary": "`rex ls` says why, and what to run",
  "operation-under-way": "`rex operations` shows it, and `rex cancel` ends it if it can still be undone",
  "no-candidate": "see `rex ls` for the states and `rex events` for why each member was refused",
  "target-not-eligible": "`rex ls` shows the members and their states",
  "proof-awaited": "try again in a few seconds",
  "loss-not-accepted": "add --accept-loss, if that is what you mean",
  "needs-force": "`set force true` first, or --force, if that is what you mean",
  "coordinator-restoring":
    "wait until every member's agent has reported; for one that never will: `set force true`, `restored`",
  "coordinator-taking-over":
    "give every member's agent this coordinator's address; `rex ls` names those that are missing",
  "coordinator-superseded": "give --url the address of the other coordinator; to keep this one instead: `rex takeover`",
  "coordinator-standby":
    "if the active coordinator does not answer, `rex ls` shows whether this standby waits for a member, and what to run then",
  "wrong-secret":
    "give it the backup's secret first. On a new host: `rex coordinator setup --from FILE --apply`. On Cloudflare: `jq -r .secret FILE | npx wrangler secret put SECRET`, which voids the tokens of other dataservices there",
  "config-refused": "nothing was changed; `help config` shows the commands",
  "agent-too-old": "upgrade that agent first: `rex ls` shows the versions",
  "too-many-tokens": "revoke one first: `rex token ls`, `rex token revoke ID`",
  "too-many-webhooks": "delete one first: `rex webhook ls`, `rex webhook delete ID`",
  "wrong-state": "`rex ls` shows the state of everything",
  "not-supported": "upgrade the coordinator, or see `rex help` for what this version does",
  "idempotency-key-reused": "send the request with a new key",
  "too-many-requests": "wait a second; give every program a token of its own",
  "payload-too-large": "send less at once",
  "coordinator-unavailable": "try again; a healthy primary keeps serving meanwhile",
  internal: "try again, and report it with the coordinator's log",
};

/** Returns the remedy for an operation that failed with `code`, a code of the cluster's state machine. */
export function operationRemedy(code: string, op: number): string {
  const known = Object.hasOwn(OPERATION_REMEDIES, code) ? OPERATION_REMEDIES[code] : undefined;
  return known ?? `see \`rex operations ${op}\` and \`rex events\` for what led to it`;
}

/**
 * The remedies for failed operations. They do not say whether a primary is serving now, because the failure code does
 * not tell. The transcript of a failed switch says so.
 */
const OPERATION_REMEDIES: Record<string, string> = {
  "no-candidate": REMEDIES["no-candidate"],
  "not-adoptable": "no server was changed: correct what the lines above name, and run `rex adopt` again",
  "adoption-incomplete":
    "Interrex manages the dataservice despite this failure, so leave the other manager off: `rex ls` says what to run",
  "no-candidate-in-site": "`rex why` says why each member cannot be promoted, and which site could take over",
  "loss-not-accepted": "more would be lost than was stated: run it again without --accept-loss to see how much",
  "promotion-failed":
    "see its server's error log, and `rex ls`: another member may have taken over; if not, `rex failover`",
  "candidates-diverged":
    "the members have diverged: for the member whose writes you give up, run `rex datasource MEMBER shun`, then `rex failover`",
  "loss-exceeds-limit": "bring back a more advanced member, or accept the loss: `rex failover`",
  "commits-missing":
    "bring back the old primary, which alone may have the last commits, or give them up: `rex failover --accept-loss`",
  "target-not-eligible": "see `rex events` for why, or leave out the target",
  "target-behind": "leave out the target: the most advanced member is then chosen",
  "upstream-writable":
    "the old primary's server still accepts writes: stop it or switch its host off, then `rex failover --force`",
  "read-quorum-missing":
    "bring back the members it names: one of them may hold the last acknowledged writes; to continue without them, `rex failover --accept-loss`",
  "not-automatic": "the policy allows no automatic failover: `rex failover`, or `rex set policy automatic`",
  "coordinator-restored": "its storage was restored: see `rex ls`, then `rex set policy automatic`",
  "operators-word": "an operator took the primary out: `rex datasource MEMBER online`, or `rex failover`",
  "operator-went-first": "the recovery restarts automatically; `rex datasource MEMBER recover` does it now",
  "members-awaited":
    "the failover waits for members that are down and may have newer writes; `rex ls` says how to continue without them",
  "catch-up-timed-out":
    "end any query that holds up the target's replay, name another target, or switch again when the write load is lower",
  "target-lost": "see `rex ls` for the target, or name another",
  "target-unreachable": "no other member can connect to the target's server: `ls` says what to check; or name another",
  "target-refuses-logins":
    "make the target like the primary (`rex config diff`), or name another; `rex switch --force` accepts that these logins fail",
  "target-unfit": "repair what the lines above name, or name another target; `rex switch --force` accepts it",
  "target-not-applying": "repair the target as the lines above say, or name another; --force cannot help",
  "target-not-serving":
    "the target is the primary, but too few replicas stream from it, and clients may not be able to commit: see `rex ls`",
  "primary-lost": "see `rex ls`: its failure is handled as the policy says",
  "prepare-failed": "`events` and the log of its agent say why the primary was not ready to stop in time",
  "open-transactions":
    "switch again when the transactions have ended, or wait longer (`rex set transaction_wait 10min`); without --no-kill they are terminated",
  "hold-timed-out": "see `rex ls` for connectors that do not answer",
  "drain-failed": "end the sessions that are still open in a transaction, and switch again",
  "flush-timed-out": "the target applies too slowly: switch again when the write load is lower",
  "switch-timed-out": "switch again, and see `rex events` for what took so long",
  "stop-not-clean": "see `rex ls` for who is the primary, and its agent's log for why it did not stop cleanly",
  "target-incomplete": "see `rex ls` for who is the primary; switch again when the target keeps up",
  "too-few-replicas": "see `rex ls` for the replica that has gone: recover it, then ask again, or ask for fewer",
  "durability-timed-out": "see `rex events`, and the agents' logs for why a server has not applied its sync settings",
  "condition-broken": "repeat the same `rex set durability`: it names the setting and the fix",
  "durability-superseded": "another `set durability` came in between",
  "no-active-primary": REMEDIES["no-active-primary"],
  "manager-stopped": "start the member's agent, then recover it again",
  "identity-forked": "end one of the two agents, then `set force true` and `datasource MEMBER recover`",
  "server-does-not-start": "the member's error log says why, and `rex ls` what to do",
  "rebuild-refused": "`rex ls` says why, and whether the configuration of the member's agent can allow it",
  "rebuild-failed": "its data directory is unusable now: `datasource MEMBER provision` copies another member",
  "does-not-stream":
    "the member's error log says why; the primary may no longer have the WAL or binary log that the member needs",
  "some-not-recovered": "the lines above say which, and why; `rex datasource MEMBER recover` tries one again",
  "provision-failed": "its data directory is as it was; the lines above say why, and `rex ls` what to do",
  "config-rejected": "nothing was changed: correct what the lines above name, and run it again",
  "restart-needed":
    "add --restart: the replicas are then restarted one after the other, and the primary by a switch to one of them",
  "config-failed": "the lines above say on which member and why; `rex config` shows what each member holds",
  cancelled: "an operator has cancelled it",
  "not-in-time": "recover it again; `rex events` shows which step took too long",
};

/** Returns the failure for an error of the agent's recovery module, or null if that error is unexpected. */
export function toRecoveryFailure(error: unknown) {
  const { code, found, remedy = "" } = error as { code?: unknown; found?: string; remedy?: string };
  const known = RECOVERY_CODES.find((each) => each === code);
  return known && found !== undefined ? failure(known, found, remedy) : null;
}
