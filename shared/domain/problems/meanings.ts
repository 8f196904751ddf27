/**
 * Every problem, and what it means for writes, `validate`, switches, elections and readers. A code that has no row here
 * does not compile. The texts are in the other files of this folder.
 */
import type { DefectKind } from "./harms.ts";

/** What several problems have in common, for the code that treats them alike. */
export type Trait =
  /** The member is out of service, or does not replicate. All such problems of a member share one alert. */
  | "out-of-service"
  /** The member is in service, but cannot take over or will fall behind. */
  | "unfit"
  /** It is computed from the reports of the member's agent, and so cannot be seen while that is silent. */
  | "measured"
  /** A running server refuses its agent. Other clients may still be able to connect. */
  | "refuses-agent"
  /** The agent reports, but cannot give its server's position. */
  | "no-position"
  /** In AUTOMATIC this outage ends when a member returns that has enough log. */
  | "ends-by-return"
  /** Commits are unprotected by their client's own choice, or only on the server's own disk. It blocks no failover. */
  | "opt-out"
  /** It is not shown while another tool manages the servers, because it is that tool's doing or is reported otherwise. */
  | "unwatched"
  /** It is only a consequence if the coordinator refuses the member's agent. */
  | "follows-refusal"
  /** These say why the checks of a host fail. */
  | "no-data"
  | "server-down"
  | "agent-down"
  | "no-response";

export interface Meaning<Code = ProblemCode> {
  /** What happens to clients' writes while the problem is critical. `wait` ends by itself, with a failover. */
  writes: "continue" | "may-fail" | "refused" | "hang" | "wait" | "stop";
  validate: "fails" | "warns";
  /**
   * How it would hurt the member's clients, which decides for switches, elections and readers (harms.ts). Null if it
   * would not, or if the member is ineligible anyway. Spec: DEFECT-1
   */
  defect: DefectKind | null;
  traits?: readonly Trait[];
  /** The same member's problems that this one causes. They are not shown beside it. */
  explains?: readonly Code[];
}

const HANGS: DefectKind = ["fails-as-primary", "would let commits wait for nobody"];
const REFUSES_AGENT: DefectKind = ["cannot-open", "refuses its agent"];
const READ_ONLY: DefectKind = ["fails-as-primary", "would refuse writes"];
const UNSAFE: DefectKind = ["may-fail-later", "may lose commits in a crash"];

function defineMeanings<const T extends Record<keyof T, Meaning<keyof T>>>(table: T): T {
  return table;
}

// prettier-ignore
export const MEANINGS = defineMeanings({
  // The primary, and why there is none.
  "primary-opening": { writes: "wait", validate: "fails", defect: null },
  "primary-silent": { writes: "may-fail", validate: "fails", defect: null, traits: ["agent-down"] },
  "primary-not-writable": { writes: "stop", validate: "fails", defect: null },
  "primary-ending": { writes: "wait", validate: "fails", defect: null },
  "failover-under-way": { writes: "wait", validate: "fails", defect: null },
  "commits-wait": { writes: "hang", validate: "fails", defect: null },
  "sync-degraded": { writes: "continue", validate: "fails", defect: null },
  "not-accepting": { writes: "may-fail", validate: "fails", defect: null },
  "commit-stalled": { writes: "hang", validate: "fails", defect: null },
  "no-candidate": { writes: "stop", validate: "fails", defect: null },
  "no-candidate-in-site": { writes: "stop", validate: "fails", defect: null, traits: ["ends-by-return"] },
  "loss-not-accepted": { writes: "stop", validate: "fails", defect: null, traits: ["ends-by-return"] },
  "members-awaited": { writes: "stop", validate: "fails", defect: null },
  "not-automatic": { writes: "stop", validate: "fails", defect: null },
  "operators-word": { writes: "stop", validate: "fails", defect: null },
  "promotion-failed": { writes: "stop", validate: "fails", defect: null, traits: ["ends-by-return"] },
  "candidates-diverged": { writes: "stop", validate: "fails", defect: null },
  "loss-exceeds-limit": { writes: "stop", validate: "fails", defect: null, traits: ["ends-by-return"] },
  "commits-missing": { writes: "stop", validate: "fails", defect: null },
  "target-not-eligible": { writes: "stop", validate: "fails", defect: null },
  "target-behind": { writes: "stop", validate: "fails", defect: null },
  "upstream-writable": { writes: "stop", validate: "fails", defect: null },
  "read-quorum-missing": { writes: "stop", validate: "fails", defect: null },
  "coordinator-restored": { writes: "stop", validate: "fails", defect: null },

  // Members, their agents and their streams.
  offline: { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "dataserver-stopped": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "server-down"] },
  "manager-stopped": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "agent-down", "follows-refusal"] },
  "not-replicating": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "log-removed": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  diverged: { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "needs-provision": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "no-data"] },
  "identity-forked": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "follows-refusal"] },
  "log-lost": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "manually-failed": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "no-response"] },
  "manually-shunned": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "failed-over-to": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "no-response"] },
  "failsafe-shun": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "agent-silent": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "agent-down", "follows-refusal"] },
  "token-revoked": { writes: "may-fail", validate: "fails", defect: null, traits: ["unfit"] },
  unreachable: { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "stopped-by-host": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "other-version": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "no-data"] },
  "replicator-offline": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"], explains: ["replica-behind"] },
  "no-answer": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"], explains: ["replica-behind"] },
  provisioning: { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "no-data"] },
  "recovery-failed": { writes: "continue", validate: "fails", defect: null },
  "writes-lost": { writes: "continue", validate: "warns", defect: null },
  "connector-offline": { writes: "continue", validate: "fails", defect: null },
  "process-silent": { writes: "continue", validate: "fails", defect: null },
  "process-not-listening": { writes: "continue", validate: "fails", defect: null },
  "process-restarted": { writes: "continue", validate: "fails", defect: null },
  "process-fault": { writes: "continue", validate: "fails", defect: null },
  "router-missing": { writes: "continue", validate: "fails", defect: null },
  "agent-restarted": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "second-agent": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "forked-identity": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "wrong-incarnation": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "wrong-system": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "coordinator-superseded": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "unsupported-protocol": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "unknown-member": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },
  "replica-behind": { writes: "continue", validate: "warns", defect: null, traits: ["out-of-service"] },
  "replication-refused": { writes: "continue", validate: "fails", defect: ["fails-as-primary", "would let no replica stream"] },
  "primary-not-sending": { writes: "continue", validate: "fails", defect: null, traits: ["unfit"] },

  // What an agent reports about its server.
  "disk-full": { writes: "hang", validate: "fails", defect: ["fails-as-primary", "has a full disk"], traits: ["unfit"], explains: ["not-streaming", "not-replicating", "slot-refused"] },
  "data-missing": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "no-data"], explains: ["dataserver-stopped", "needs-provision", "start-failed", "recovery-failed"] },
  "data-deleted": { writes: "may-fail", validate: "fails", defect: ["wrong-results", "runs without its files"], traits: ["unfit"], explains: ["acknowledgements-changed", "persisted-variables", "login-refused", "question-refused", "lock-file-missing", "not-replicating", "not-streaming"] },
  "disk-low": { writes: "continue", validate: "fails", defect: ["may-fail-later", "has a nearly full disk"] },
  "archive-failing": { writes: "continue", validate: "warns", defect: null },
  "archive-lacks-wal": { writes: "continue", validate: "warns", defect: null },
  "archive-foreign-timeline": { writes: "continue", validate: "warns", defect: null },
  "certificate-ends": { writes: "continue", validate: "fails", defect: ["may-fail-later", "has a certificate that expires soon"] },
  "server-stopping": { writes: "may-fail", validate: "fails", defect: null, traits: ["out-of-service", "unwatched", "server-down"] },
  "hot-standby-off": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "lock-file-missing": { writes: "continue", validate: "fails", defect: null },
  "start-failed": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "read-only-default": { writes: "refused", validate: "fails", defect: READ_ONLY },
  "storage-read-only": { writes: "refused", validate: "fails", defect: null },
  "wraparound-near": { writes: "continue", validate: "warns", defect: null },
  wraparound: { writes: "refused", validate: "fails", defect: null },
  "no-connection-free": { writes: "may-fail", validate: "fails", defect: ["fails-as-replica", "has no free connection"], traits: ["unfit", "refuses-agent", "no-response"] },
  "login-refused": { writes: "continue", validate: "fails", defect: REFUSES_AGENT, traits: ["unfit", "refuses-agent", "no-response"] },
  "question-refused": { writes: "continue", validate: "fails", defect: REFUSES_AGENT, traits: ["unfit", "refuses-agent"] },
  "not-streaming": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service", "unwatched"], explains: ["replica-behind"] },
  "replay-paused": { writes: "continue", validate: "fails", defect: ["stopped-replay", "does not apply what it receives"], traits: ["out-of-service"], explains: ["replica-behind"] },
  "restart-pending": { writes: "continue", validate: "fails", defect: null },
  "config-overridden": { writes: "continue", validate: "fails", defect: null },
  "promise-missing": { writes: "may-fail", validate: "fails", defect: null },
  "commits-released": { writes: "continue", validate: "fails", defect: null },
  "own-standby-names": { writes: "hang", validate: "fails", defect: HANGS, traits: ["unwatched"] },
  "own-semi-sync": { writes: "hang", validate: "fails", defect: HANGS, traits: ["unwatched"] },
  "slot-let-go": { writes: "continue", validate: "fails", defect: null },
  "slot-refused": { writes: "continue", validate: "fails", defect: null },
  "slot-holds-log": { writes: "continue", validate: "fails", defect: null },
  "slot-consumer-lags": { writes: "continue", validate: "fails", defect: null },
  "global-lock": { writes: "continue", validate: "fails", defect: null },
  "other-manager-back": { writes: "may-fail", validate: "fails", defect: null },
  "hook-failed": { writes: "continue", validate: "fails", defect: null },
  "restore-command-hangs": { writes: "continue", validate: "fails", defect: null },
  "start-refused": { writes: "continue", validate: "fails", defect: null },
  "replay-failed": { writes: "continue", validate: "fails", defect: ["stopped-replay", "has stopped applying at an error"], traits: ["out-of-service"], explains: ["replica-behind", "not-replicating"] },
  "log-reset": { writes: "continue", validate: "fails", defect: null },
  "was-filtered": { writes: "continue", validate: "fails", defect: ["may-lack-rows", "has replicated with a filter"] },
  "offline-mode": { writes: "refused", validate: "fails", defect: ["fails-as-replica", "is in offline_mode"] },
  "named-connection": { writes: "continue", validate: "fails", defect: null, traits: ["no-position"] },
  "outside-source": { writes: "continue", validate: "fails", defect: null },
  "log-incomplete": { writes: "continue", validate: "fails", defect: null, traits: ["no-position"] },
  "log-stopped": { writes: "may-fail", validate: "fails", defect: null, traits: ["no-position"] },
  "several-domains": { writes: "may-fail", validate: "fails", defect: null, traits: ["unfit", "no-position"] },
  "server-id-reset": { writes: "continue", validate: "fails", defect: null, traits: ["unwatched"] },
  "events-disabled": { writes: "continue", validate: "fails", defect: null },
  "no-service-table": { writes: "continue", validate: "fails", defect: null, traits: ["no-position"] },
  "errant-transactions": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"], explains: ["replay-failed"] },
  "unlogged-transactions": { writes: "may-fail", validate: "fails", defect: ["wrong-results", "lacks transactions that the primary has not logged"], traits: ["unfit"] },

  // The conditions that an agent monitors. It sends their texts.
  "upgrade-unfinished": { writes: "continue", validate: "fails", defect: null },
  "acknowledgements-changed": { writes: "continue", validate: "fails", defect: null },
  "acknowledgements-miscounted": { writes: "continue", validate: "fails", defect: null },
  "binlog-error-action": { writes: "continue", validate: "fails", defect: null, traits: ["opt-out"] },
  "binlog-format": { writes: "continue", validate: "fails", defect: null },
  "commits-do-not-wait": { writes: "continue", validate: "fails", defect: null, traits: ["opt-out"] },
  "foreign-acknowledger": { writes: "continue", validate: "fails", defect: null },
  "frozen-replica-follows": { writes: "continue", validate: "fails", defect: null },
  "fsync-off": { writes: "continue", validate: "fails", defect: UNSAFE, traits: ["opt-out"] },
  "gtid-domain-id": { writes: "continue", validate: "fails", defect: ["fails-as-primary", "would write in a second GTID domain"] },
  "gtid-mode": { writes: "continue", validate: "fails", defect: null },
  "gtid-strict-mode": { writes: "continue", validate: "fails", defect: null },
  "innodb-flush-log-at-trx-commit": { writes: "continue", validate: "fails", defect: UNSAFE, traits: ["opt-out"] },
  "log-in-memory": { writes: "continue", validate: "fails", defect: null, traits: ["opt-out"] },
  "other-data-directory": { writes: "continue", validate: "fails", defect: null },
  "persisted-globals-load": { writes: "continue", validate: "fails", defect: null },
  "persisted-variables": { writes: "continue", validate: "fails", defect: null },
  "primary-has-upstream": { writes: "continue", validate: "fails", defect: null },
  "reader-blocks-stream": { writes: "continue", validate: "fails", defect: null },
  "recovery-target-set": { writes: "continue", validate: "fails", defect: null },
  "relay-log-unsynced": { writes: "continue", validate: "fails", defect: null },
  "replica-exec-mode": { writes: "continue", validate: "fails", defect: null },
  "replica-preserve-commit-order": { writes: "continue", validate: "fails", defect: null, traits: ["opt-out"] },
  "replica-skip-errors": { writes: "continue", validate: "fails", defect: null },
  "replica-waits": { writes: "continue", validate: "fails", defect: null },
  "replication-filters": { writes: "continue", validate: "fails", defect: ["may-lack-rows", "has replication filters"] },
  "restarts-after-crash": { writes: "continue", validate: "fails", defect: null },
  "semi-sync-changed": { writes: "continue", validate: "fails", defect: null },
  "sessions-do-not-wait": { writes: "continue", validate: "fails", defect: null, traits: ["opt-out"] },
  "settings-file-changed": { writes: "continue", validate: "fails", defect: null, traits: ["opt-out"] },
  "slave-exec-mode": { writes: "continue", validate: "fails", defect: null },
  "slave-skip-errors": { writes: "continue", validate: "fails", defect: null },
  "standby-names-changed": { writes: "continue", validate: "fails", defect: null },
  "standby-signal-missing": { writes: "continue", validate: "fails", defect: null },
  "stranger-streams": { writes: "continue", validate: "fails", defect: null },
  "stream-misnamed": { writes: "continue", validate: "fails", defect: null },
  "subscriptions-do-not-wait": { writes: "continue", validate: "fails", defect: null },
  "super-read-only": { writes: "continue", validate: "fails", defect: null },
  "sync-binlog": { writes: "continue", validate: "fails", defect: UNSAFE, traits: ["opt-out"] },
  "unacknowledged-commits": { writes: "continue", validate: "fails", defect: null },

  // What would hurt a failover.
  "failover-held-back": { writes: "continue", validate: "fails", defect: null },
  "promises-in-use": { writes: "continue", validate: "fails", defect: null },
  "replay-late": { writes: "continue", validate: "fails", defect: null, traits: ["measured"] },
  "settings-conflict": { writes: "continue", validate: "fails", defect: null },
  "clock-differs": { writes: "continue", validate: "fails", defect: null, traits: ["measured"] },
  "host-check": { writes: "continue", validate: "fails", defect: null },
  "check-timed-out": { writes: "continue", validate: "fails", defect: null },
  "check-missing": { writes: "continue", validate: "fails", defect: null },
  "check-old": { writes: "continue", validate: "fails", defect: null },
  "collation-mismatch": { writes: "continue", validate: "fails", defect: ["wrong-results", "has indexes that another version of a collation has built"] },
  "members-differ": { writes: "continue", validate: "fails", defect: ["other-settings", "is not configured like the primary"] },
  "members-differ-slightly": { writes: "continue", validate: "fails", defect: null },
  "replica-older": { writes: "continue", validate: "fails", defect: null },
  "not-compared": { writes: "continue", validate: "fails", defect: null },
  "config-not-applied": { writes: "continue", validate: "fails", defect: null },

  // Backups and sites.
  "archive-unavailable": { writes: "continue", validate: "warns", defect: null, traits: ["measured"] },
  "archive-gap": { writes: "continue", validate: "warns", defect: null },
  "backup-missing": { writes: "continue", validate: "warns", defect: null },
  "backup-unscheduled": { writes: "continue", validate: "warns", defect: null },
  "backup-old": { writes: "continue", validate: "warns", defect: null },
  "backup-tool-missing": { writes: "continue", validate: "warns", defect: null },
  "backup-failed": { writes: "continue", validate: "warns", defect: null },
  "coordinator-backup-outdated": { writes: "continue", validate: "warns", defect: null },
  "verification-failed": { writes: "continue", validate: "warns", defect: null },
  "verification-overdue": { writes: "continue", validate: "warns", defect: null },
  "site-missing": { writes: "continue", validate: "fails", defect: null },
  "site-without-members": { writes: "continue", validate: "fails", defect: null },
  "sync-site-unmet": { writes: "continue", validate: "fails", defect: null },
  "sync-site-unused": { writes: "continue", validate: "fails", defect: null },
  "sync-in-one-site": { writes: "continue", validate: "fails", defect: null },
  "too-few-outside-site": { writes: "continue", validate: "fails", defect: null },
  "coordinator-in-passive-site": { writes: "continue", validate: "fails", defect: null },
  "coordinator-in-active-site": { writes: "continue", validate: "fails", defect: null },
  "coordinator-site-unknown": { writes: "continue", validate: "fails", defect: null },

  // The coordinator, and the time before it takes control.
  "coordinator-taking-over": { writes: "continue", validate: "fails", defect: null },
  "coordinator-standby": { writes: "continue", validate: "fails", defect: null },
  "standby-waits": { writes: "may-fail", validate: "fails", defect: null },
  "standby-removed": { writes: "continue", validate: "fails", defect: null },
  "standby-missing": { writes: "continue", validate: "fails", defect: null },
  "standby-unknown": { writes: "continue", validate: "fails", defect: null },
  "no-member-heard": { writes: "may-fail", validate: "fails", defect: null },
  "coordinator-restoring": { writes: "continue", validate: "fails", defect: null },
  "plain-http": { writes: "continue", validate: "warns", defect: null },
  "not-founded": { writes: "continue", validate: "fails", defect: null },
  "several-systems": { writes: "continue", validate: "fails", defect: null },
  "member-has-an-epoch": { writes: "continue", validate: "fails", defect: null },
  "another-member-is-writable": { writes: "continue", validate: "fails", defect: null },
  "another-member-is-unclear": { writes: "continue", validate: "fails", defect: null },
  "primary-not-running": { writes: "continue", validate: "fails", defect: null },
  "another-member-is-ahead": { writes: "continue", validate: "fails", defect: null },
  "commits-would-wait": { writes: "continue", validate: "fails", defect: null },
  "host-only-watches": { writes: "continue", validate: "fails", defect: null },
  "not-synchronous": { writes: "continue", validate: "fails", defect: null },
  "other-manager": { writes: "continue", validate: "fails", defect: null },
  "manager-unseen": { writes: "continue", validate: "fails", defect: null },
  "host-not-ready": { writes: "continue", validate: "fails", defect: null },
  "replica-cascades": { writes: "continue", validate: "fails", defect: null },
  "adoption-blocked": { writes: "continue", validate: "fails", defect: null },
  "watched-no-primary": { writes: "may-fail", validate: "fails", defect: null },
  "several-writable": { writes: "may-fail", validate: "fails", defect: null },
  "watched-unreported": { writes: "continue", validate: "fails", defect: null },
  "watched-silent": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "watched-server-down": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
  "watched-not-replicating": { writes: "continue", validate: "fails", defect: null, traits: ["out-of-service"] },
});

export type ProblemCode = keyof typeof MEANINGS;

/**
 * A code as it arrives from another program, which may be newer. The extra member stands for all unknown codes: with
 * `string`, a comparison with a misspelt code would compile.
 */
export type ReceivedCode = ProblemCode | "(unknown)";

const UNKNOWN: Meaning = { writes: "may-fail", validate: "fails", defect: null };

export function meaningOf(code: ReceivedCode): Meaning {
  return Object.hasOwn(MEANINGS, code) ? MEANINGS[code as ProblemCode] : UNKNOWN;
}

export function hasTrait({ code }: { code: ReceivedCode }, ...traits: Trait[]): boolean {
  return meaningOf(code).traits?.some((trait) => traits.includes(trait)) === true;
}

export function listCodes(matches: (problem: { code: ProblemCode }) => boolean): ProblemCode[] {
  return (Object.keys(MEANINGS) as ProblemCode[]).filter((code) => matches({ code }));
}
