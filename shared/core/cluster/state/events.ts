/**
 * The events that say why something changed. Every transition of the coordinator's state machine emits one, for the
 * event log, the transcripts of operations and the tests. Events hold only data; their text is made where they are
 * displayed.
 */
import type { UpgradeEvent } from "../../../domain/upgrade.ts";
import type { Durability, Policy, Role, State, StateReason } from "../../../domain/datasource.ts";
import type {
  Guarantee,
  LogPoint,
  ReleaseCause,
  UnloggedTables,
  CutCount,
  LocalEvent,
  Transactions,
} from "../../../domain/messages.ts";
import type { DirectSessions } from "../../../domain/direct-sessions.ts";
import type { HostName, MemberName } from "../../../domain/names.ts";
import type { LogAmount, Lsn } from "../../../domain/position.ts";
import type { Epoch, ProofKind } from "../../../domain/reign.ts";
import type { TransactionFate } from "../../../domain/transactions.ts";
import type { AwaitedConfirmation } from "../../../domain/commands.ts";
import type { HostChanged } from "../../../domain/host-change.ts";
import type { SettingChanged } from "../../../domain/settings-change.ts";
import type { JobChanged } from "../../../domain/jobs.ts";
import type { ConfigEvent } from "../../../domain/config-change.ts";
import type { TargetDiffers } from "../../../domain/differences.ts";
import type { AdoptionEvent, WatchEvent } from "../../../domain/watch.ts";

/** Why a reign is being ended, or has ended by itself. */
export type FailoverCause =
  | "server-died"
  | "lease-lost"
  | "agent-silent"
  | "operator-failed"
  | "operator-shunned"
  | "operator-offline"
  | "operator-asserted"
  | "operator-restart"
  | "switch"
  | "switch-undone"
  | "promotion-failed"
  | "promotion-timed-out"
  | "release-unexplained"
  | "identity-forked"
  | "log-lost"
  /** The agent's own test commit has not returned for too long, so the disk hangs. */
  | "commit-stalled"
  /** The primary's server has answered no new connection for too long. */
  | "not-accepting"
  /** The primary's commits wait for replicas that cannot connect to it. */
  | "cut-off"
  | "disk-full"
  /** The primary's host has stopped the server without a switch. */
  | "stopped-by-host"
  | "retry";

/**
 * What revealed that two agents use one host's identity.
 * - `nonce`: a newer poll returned an older nonce than an earlier poll did.
 * - `clock`: the clocks of two polls contradict their order.
 * - `state`: a newer poll knew less than an earlier one.
 * - `place`: a poll came from another machine, boot or state directory.
 * - `start`: an agent process was still polling after a later one had replaced it.
 */
export type DuplicateEvidence = "nonce" | "clock" | "state" | "place" | "start";

/** Why a failover could not finish. */
export type AbortCode =
  | "no-candidate"
  /** Only members in other sites could take over. */
  | "no-candidate-in-site"
  /** A failover to another site would lose more than the operator has accepted. */
  | "loss-not-accepted"
  | "promotion-failed"
  | "candidates-diverged"
  | "loss-exceeds-limit"
  /** With synchronous durability: the best candidate may lack commits that waited for no replica. */
  | "commits-missing"
  | "target-not-eligible"
  | "target-behind"
  | "upstream-writable"
  | "not-automatic"
  | "coordinator-restored"
  | "operators-word"
  /** All members were down at once, and some that may have more log are not back. */
  | "members-awaited"
  /** Too few of the members that may have acknowledged the last commits have reported their positions. */
  | "read-quorum-missing";

/** Why a switch was rolled back. */
export type SwitchFailure =
  /** The step `preparing` has timed out. */
  | "catch-up-timed-out"
  /** The target is no longer ONLINE, reporting and streaming, or did not open after the stop. Spec: SWITCH-1 */
  | "target-lost"
  /** No other member can connect to the target's server. */
  | "target-unreachable"
  /** The target would reject logins that the primary accepts. */
  | "target-refuses-logins"
  /** The target has some other defect that would hurt its clients. */
  | "target-unfit"
  /** The target's replay is paused, or has stopped at an error. */
  | "target-not-applying"
  /** The target is the primary now, but too few replicas stream from it to show that clients can commit. */
  | "target-not-serving"
  | "primary-lost"
  /** The primary could not prepare its stop, for example because a checkpoint failed. */
  | "prepare-failed"
  /** The switch would have had to terminate a transaction, and the operator had forbidden that. */
  | "open-transactions"
  /** A connector has not confirmed in time that it makes new connections wait. */
  | "hold-timed-out"
  /** The primary's sessions have not ended in time, or its agent has refused to block them. */
  | "drain-failed"
  /** The target has not applied the rest of the log within `flushMs`. */
  | "flush-timed-out"
  /** The steps before the stop have taken longer than `switchMs`. */
  | "switch-timed-out"
  /** The primary was stopped, but the end of its log is unknown. It is opened again. Spec: SWITCH-4 */
  | "stop-not-clean"
  /** The target lacks the end of the stopped primary's log. The old primary is opened again. Spec: SWITCH-4 */
  | "target-incomplete"
  | "cancelled";

/** Why a change between synchronous and asynchronous durability, or of its parameters, did not finish. */
export type DurabilityFailure =
  | "primary-lost"
  | "too-few-replicas"
  /** A server has a setting that would keep commits from waiting for replicas as promised. */
  | "condition-broken"
  | "durability-timed-out"
  /** The operator has requested another durability in the meantime. */
  | "durability-superseded";

/** Why a member could not be recovered. */
export type RecoverFailure =
  | "no-active-primary"
  | "manager-stopped"
  | "server-does-not-start"
  | "rebuild-refused"
  | "rebuild-failed"
  | "does-not-stream"
  | "some-not-recovered"
  | "identity-forked"
  /** The recovery was automatic, and has yielded to an operator's command. */
  | "operator-went-first"
  /** The copy could not be made. The data directory is unchanged. */
  | "provision-failed"
  | "cancelled"
  | "not-in-time";

/**
 * Why a coordinator takes over. `unanswered` means that it was the standby, and the active coordinator stopped
 * answering the members.
 */
export type TakeoverCause = "moved" | "created" | "operator" | "unanswered";

export type LogEvent =
  | SettingChanged
  | HostChanged
  | JobChanged
  | ConfigEvent
  | WatchEvent
  | AdoptionEvent
  | { kind: "coordinator-started"; generation: number }
  /**
   * This coordinator has begun to take over from another copy of itself. It has chosen a higher `installation` number,
   * by which agents rank coordinators, and waits for the members to confirm it.
   */
  | { kind: "coordinator-taking-over"; installation: number; cause: TakeoverCause }
  /**
   * This coordinator makes the decisions from now on. `waived` lists the members that had not confirmed the takeover
   * when an operator forced it.
   */
  | { kind: "coordinator-took-over"; installation: number; waived: MemberName[] }
  /**
   * Another coordinator has taken over, so this one no longer decides. `installation` is the other one's number, which
   * is higher. `host` is the host that reported this, or null if the other coordinator did so itself.
   */
  | { kind: "coordinator-superseded"; installation: number; host: HostName | null }
  | { kind: "standby-changed"; url: string; to: "current" | "missing" | "removed" }
  | { kind: "coordinator-behind-members"; host: HostName; epochSeen: Epoch; opSeen: number; version: number }
  /**
   * The coordinator's outdated state was reconstructed from the members' reports. `waived` lists the members that had
   * not reported when an operator ended the wait.
   */
  | {
      kind: "coordinator-restated";
      epoch: Epoch;
      op: number;
      primary: MemberName | null;
      policy: Policy;
      aside: MemberName[];
      waived: MemberName[];
    }
  /**
   * A member's log comes from a reign that the coordinator has forgotten, and whose epoch number was then used again.
   * Positions cannot tell the logs of the two reigns apart.
   */
  | { kind: "member-strayed"; member: MemberName; epoch: Epoch }
  /** An operator has let this host's agent back in, although the agent has lost its stored state. */
  | { kind: "agent-readmitted"; host: HostName; startCount: number; assumedEpoch: Epoch }
  | { kind: "agent-started"; host: HostName; startCount: number }
  /**
   * Two agents use the identity of this host, and both are refused. `identity-settled` follows when an operator has
   * resolved that.
   */
  | { kind: "identity-forked"; host: HostName; startCount: number; evidence: DuplicateEvidence }
  | { kind: "identity-settled"; host: HostName }
  /**
   * The member's log ends at `has`, but once reached `had`. Its data is an older copy, so its acknowledgements do not
   * count.
   */
  | { kind: "log-lost"; member: MemberName; had: LogPoint; has: LogPoint }
  /** After `log-lost`, the member's log has reached `had` again, or continues on a later timeline. */
  | { kind: "log-regained"; member: MemberName; had: LogPoint; has: LogPoint }
  | { kind: "founding-blocked"; why: BootstrapBlocker; members: MemberName[] }
  | { kind: "founded"; primary: MemberName; how: "adopt" | "promote" }
  | { kind: "epoch-minted"; epoch: Epoch; member: MemberName; parent: Epoch; proof: ProofKind; op: number }
  | { kind: "primary-opened"; epoch: Epoch; member: MemberName; op: number }
  /**
   * `silentMs` is how long the primary's agent had been silent when the reign ended. It is unknown for how much of that
   * time clients could write.
   */
  | { kind: "reign-ended"; epoch: Epoch; member: MemberName; proof: ProofKind; cause: ReleaseCause; silentMs?: number }
  /**
   * While the coordinator was unreachable, the reign ended because a member's promise was missing. `detail` names that
   * member.
   */
  | { kind: "promise-missing"; epoch: Epoch; member: MemberName; detail: string }
  /** An entry of a member's journal, from a time when the coordinator did not reply to it. */
  | { kind: "acted-alone"; member: MemberName; atWallMs: number; event: LocalEvent }
  /** A server has begun to refuse its agent's login. */
  | { kind: "login-refused"; member: MemberName; detail: string; remedy: string }
  | {
      kind: "datasource-changed";
      member: MemberName;
      role: Role;
      from: State;
      to: State;
      reason: StateReason;
      /** The server did not stop by itself: its agent fenced it because the lease ended. */
      isLeaseLost?: true;
    }
  | { kind: "failover-started"; op: number; epoch: Epoch; deposed: MemberName; cause: FailoverCause }
  /** An operator's failover to `site`. With `mayLose` the operator has accepted that acknowledged commits may be lost. */
  | {
      kind: "site-failover";
      op: number;
      site: string;
      deposed: MemberName;
      proof: ProofKind;
      mayLose: boolean;
      lacksReplicas: boolean;
    }
  | { kind: "primary-fencing"; op: number; epoch: Epoch; member: MemberName; cause: FailoverCause }
  | { kind: "positions-collecting"; op: number; mode: "natural" | "explicit"; candidates: MemberName[] }
  | {
      kind: "candidate-position";
      op: number;
      member: MemberName;
      lsn: Lsn;
      timeline: number;
      /** For display: how far the log was applied, and the age of the newest applied change. */
      applied: number | null;
      latencyMs: number | null;
    }
  | { kind: "candidate-passed-over"; op: number; member: MemberName; why: Ineligible }
  | { kind: "candidate-chosen"; op: number; member: MemberName; lsn: Lsn; timeline: number }
  | ({ kind: "possible-loss"; op: number; member: MemberName; isUnacknowledged?: true } & LogAmount)
  /**
   * The three stages of a new sync set: it is sent to the primary, its server uses it, and it is the only set that a
   * failover has to consider.
   */
  | { kind: "sync-set-told"; member: MemberName; version: number; k: number; members: MemberName[] }
  | { kind: "sync-set-taken"; member: MemberName; version: number }
  | { kind: "sync-sets-covered"; version: number; retired: number[] }
  /**
   * Only `available` of the `k` requested replicas can acknowledge. With `block`, commits wait. Old events have no
   * `onLoss`.
   */
  | { kind: "acknowledgements-missed"; member: MemberName; members: MemberName[]; forMs: number }
  | { kind: "sync-degraded"; member: MemberName; k: number; available: number; onLoss?: "block" | "degrade" }
  /**
   * An agent has restored something that was changed in its server. The guarantees in `breaks` did not hold for at most
   * `gapMs`.
   */
  | { kind: "condition-restored"; member: MemberName; code: string; detail: string; breaks: Guarantee[]; gapMs: number }
  /**
   * The primary's commits did not wait for replicas as promised. `durability-regained` follows when they do again, and
   * enough replicas have the commits of that gap.
   */
  | { kind: "durability-broken"; member: MemberName; code: string; detail: string }
  | { kind: "durability-regained"; member: MemberName }
  /**
   * The winner may lack commits that the old primary acknowledged while its commits did not wait for replicas
   * (`durability-broken`). `op` is absent if this became known after the election.
   */
  | { kind: "commits-unprotected"; op?: number; member: MemberName; deposed: MemberName }
  /**
   * The old primary's server did not answer its agent during the last `forMs` of its reign. If its commits did not wait
   * for replicas in that time, nobody would have noticed.
   */
  | { kind: "durability-unobserved"; op: number; member: MemberName; deposed: MemberName; forMs: number }
  /** The durability is being changed. `k` members are to acknowledge each commit. */
  | {
      kind: "durability-changing";
      op: number;
      from: Durability;
      to: Durability;
      k: number;
      formerK?: number;
      formerSync?: string;
      dropsDegrade?: true;
    }
  | { kind: "durability-changed"; op: number; to: Durability; mayDegrade?: true }
  /** The default durability has followed the number of members. */
  | { kind: "durability-adapted"; count: number; onLoss: "block" | "degrade" }
  /** The change of durability failed before the new durability was guaranteed. */
  | { kind: "durability-unchanged"; op: number; code: DurabilityFailure }
  /**
   * The requested durability is stored, but was not yet seen in force everywhere. That will follow without an operator.
   */
  | { kind: "durability-awaited"; op: number; to: Durability; code: DurabilityFailure }
  | { kind: "primary-suspected"; op: number; epoch: Epoch; member: MemberName }
  | { kind: "suspicion-over"; op: number; epoch: Epoch; member: MemberName }
  | { kind: "read-quorum-awaited"; op: number; sets: number[]; missing: MemberName[] }
  | { kind: "read-quorum-overridden"; op: number; member: MemberName; missing: MemberName[] }
  /**
   * The dead primary's disk has log that the winner has not received. The winner fetches this end of the log (the tail)
   * from the old primary's agent.
   */
  | ({ kind: "tail-fetching"; op: number; member: MemberName; from: HostName } & LogAmount)
  | ({ kind: "tail-salvaged"; op: number; member: MemberName; from: HostName } & LogAmount)
  /** The winner continues without the end of the old primary's log. `code` says why. */
  | ({ kind: "tail-lost"; op: number; member: MemberName; from: HostName; code: string } & LogAmount)
  /** The limit on repeated failovers delays this one for `forMs`, unless the old primary returns first. */
  | { kind: "failover-held-back"; op: number; forMs: number }
  /** All members were down at once. The failover waits at most `forMs` for these members. */
  | { kind: "members-awaited"; members: MemberName[]; forMs: number }
  | { kind: "failover-completed"; op: number; member: MemberName; deposed: MemberName; epoch: Epoch }
  | { kind: "failover-aborted"; op: number; deposed: MemberName; code: AbortCode; members: MemberName[] }
  | { kind: "command-issued"; member: MemberName; command: string; id: string; op: number }
  | { kind: "command-result"; member: MemberName; id: string; outcome: string; code: string; detail: string }
  | { kind: "unexpectedly-writable"; member: MemberName; epoch: Epoch }
  | {
      kind: "operator-command";
      command: string;
      member: MemberName | null;
      by: string;
      force: boolean;
      site?: string;
      acceptLoss?: true;
    }
  /** The primary is silent and its lease does not expire, so only an operator's assertion can end its reign. */
  | { kind: "lease-without-end"; member: MemberName; epoch: Epoch }
  /** The lease has expired, but these members have promised the primary not to take over yet. */
  | { kind: "promises-outstanding"; epoch: Epoch; members: MemberName[] }
  /** The connectors of these silent hosts may still lead writers to `member`, a former primary. Spec: READ-5 */
  | { kind: "connectors-awaited"; epoch: Epoch; member: MemberName; hosts: HostName[] }
  /**
   * No other member can be elected. Such a reign does not end by a timeout, only by a release or an operator's
   * assertion.
   */
  | { kind: "electorate-empty"; epoch: Epoch; member: MemberName }
  /**
   * A request has ended without the confirmation of these hosts. `awaited` says what was missing. `work` means that the
   * hosts may still be working on a cancelled operation. `start` means that their servers were stopped on the hosts
   * themselves, and a recovery does not start such servers.
   */
  | {
      kind: "hosts-unconfirmed";
      hosts: HostName[];
      awaited: AwaitedConfirmation["kind"] | "work" | "start";
    }
  | { kind: "policy-changed"; from: Policy; to: Policy; policyVersion: number }
  /**
   * The result of a `datasource` command. It exists for the transcript, because operators' scripts wait for that line.
   */
  | { kind: "datasource-set"; op: number; member: MemberName; to: State }
  /** An operator's `replicator` command was stored. The member's agent has not received it yet. */
  | { kind: "replicator-set"; op: number; member: MemberName; to: "offline" | "online" }
  /** An operation of several steps reserves the dataservice, and later frees it. The policy itself does not change. */
  | { kind: "operation-locked"; op: number; policy: Policy }
  | { kind: "operation-unlocked"; op: number; policy: Policy }
  | { kind: "savepoint-created"; op: number; operation: "switch" | "failover"; wallMs: number }
  | { kind: "direct-sessions"; op: number; member: MemberName; sessions: DirectSessions[] }
  | ({ kind: "open-transactions"; op: number; member: MemberName } & TransactionFate & Transactions)
  | { kind: "connectors-holding"; op: number; waitedFor: HostName[] }
  /** A transaction has stalled, so a switch lets the clients in that it holds. */
  | { kind: "clients-let-in"; op: number; member: MemberName }
  | { kind: "sessions-purging"; op: number; member: MemberName }
  | { kind: "sessions-purged"; op: number; member: MemberName; count: number }
  /** The connectors are about to cut `count` read-only sessions that are open on the target of a switch. */
  | { kind: "readers-cut"; op: number; member: MemberName; count: number }
  /** During its promotion, the member has terminated these readers' sessions on its own server. */
  | ({ kind: "readers-terminated"; op: number; member: MemberName } & Transactions)
  /**
   * How many sessions the connectors with `keep_sessions` have moved to the new primary in a switch, and how many they
   * have cut. `parked` sessions had not reached the new primary when the switch ended.
   */
  | { kind: "sessions-moved"; op: number; moved: number; parked: number; cut: CutCount[] }
  | { kind: "transactions-flushing"; op: number; member: MemberName }
  /**
   * The old primary of a switch is returning as a replica. `stoppedFor` says why its agent stopped the server although
   * it was allowed to keep it running.
   */
  | { kind: "prior-primary-returning"; op: number; member: MemberName; stoppedFor?: string; isDemoted?: true }
  | { kind: "prior-primary-not-back"; op: number; member: MemberName }
  /** The target was opened, but its reign ended before the switch did. */
  | { kind: "switch-target-failed"; op: number; member: MemberName }
  /**
   * The target of a switch lacks logical replication slots of the primary. `slots-lost` follows if it takes over
   * without them.
   */
  | { kind: "slots-missing"; op: number; member: MemberName; slots: string[] }
  | { kind: "slots-lost"; op: number; member: MemberName; slots: string[] }
  /** A switch is about to empty the unlogged tables of the primary `member`. */
  | ({ kind: "unlogged-tables-emptied"; op: number; member: MemberName } & UnloggedTables)
  | { kind: "switch-completed"; op: number; member: MemberName }
  | { kind: "switch-rolled-back"; op: number; member: MemberName; step: string; code: SwitchFailure }
  /**
   * A failed switch away from `member` has ended. `serving` is the member that was seen to serve clients after the
   * failure, or null.
   */
  | { kind: "switch-undone"; op: number; member: MemberName; serving: MemberName | null }
  | { kind: "replicator-frozen"; op: number; member: MemberName }
  | { kind: "catching-up"; op: number; member: MemberName; upstream: MemberName }
  | { kind: "most-advanced"; op: number; member: MemberName }
  | { kind: "replicator-awaited"; op: number; member: MemberName }
  | { kind: "replicator-degraded"; op: number; member: MemberName }
  | { kind: "upstream-asked"; op: number; member: MemberName; answer: string }
  | { kind: "service-recovering"; op: number }
  | { kind: "recovery-found"; op: number; member: MemberName }
  | { kind: "recovery-started"; op: number; member: MemberName }
  | { kind: "recovery-verifying"; op: number; member: MemberName }
  /** `bytes` is how much the starting server has read and written. */
  | { kind: "server-still-starting"; op: number; member: MemberName; forMs: number; bytes: number }
  | { kind: "recovery-verified"; op: number; member: MemberName }
  | ({ kind: "recovery-rebuilding"; op: number; member: MemberName; fork: LogPoint; end: Lsn } & LogAmount)
  /** An automatic rebuild is about to discard writes that clients may have seen committed. */
  | { kind: "writes-lost"; member: MemberName; amount: LogAmount | null }
  | { kind: "loss-acknowledged"; op: number; member: MemberName }
  | { kind: "recovery-rebuilt"; op: number; member: MemberName; how: string }
  /**
   * The member's data directory is being rebuilt as a copy of `source`. `own` is the part of its log that the primary
   * lacks.
   */
  | {
      kind: "provision-started";
      op: number;
      member: MemberName;
      source: MemberName;
      fromBackup?: true;
      isInPlace?: true;
      own: ({ fork: LogPoint; end: Lsn } & LogAmount) | null;
    }
  | { kind: "server-restarting"; op: number; member: MemberName }
  | (TargetDiffers & { op: number })
  /** Each entry of `defects` says what was found and what to do. */
  | { kind: "target-has-defects"; op: number; member: MemberName; defects: string[] }
  | { kind: "delay-awaited"; op: number; member: MemberName }
  /** A rolling restart skips this member, because it is not ONLINE. */
  | { kind: "restart-left-out"; op: number; member: MemberName; state: State }
  | { kind: "operation-cancelled"; op: number; by: string }
  /**
   * After `pg_upgrade`, an operator has confirmed that the cluster with this new system identifier belongs to the
   * dataservice.
   */
  | UpgradeEvent
  | { kind: "system-accepted"; op: number; member: MemberName; systemId: string }
  | { kind: "recovery-using"; op: number; member: MemberName; primary: MemberName }
  | { kind: "role-changed"; op: number; member: MemberName; from: Role; to: Role }
  | { kind: "recovery-completed"; op: number; member: MemberName }
  | {
      kind: "recovery-failed";
      op: number;
      member: MemberName;
      code: RecoverFailure;
      detail: string;
      agentCode?: string;
    }
  | { kind: "service-recovered"; op: number; count: number }
  | { kind: "no-active-primary"; op: number };

export type BootstrapBlocker =
  | "several-systems"
  | "member-has-an-epoch"
  | "another-member-is-writable"
  | "another-member-is-unclear"
  | "primary-not-running"
  | "another-member-is-ahead"
  | "commits-would-wait"
  | "server-id-reset"
  | "host-only-watches"
  | "not-synchronous";

/** Why a member cannot be elected. */
export type Ineligible =
  | "not-in-electorate"
  | "never-primary"
  | "shunned"
  | "offline"
  | "failed-by-operator"
  | "identity-forked"
  | "of-another-life"
  | "no-report"
  | "silent"
  | "server-down"
  | "server-writable"
  | "damaged"
  | "no-position"
  | "not-on-lineage"
  /** Its data directory is an older copy, and lacks log that the member once had. */
  | "log-lost"
  /** The same as `log-lost`, except that its server may not have read all of its log yet. */
  | "log-unread"
  | "replicator-offline"
  | "still-receiving"
  | "not-frozen"
  /** Its server was not yet seen to use the sync set that it would need as the primary. */
  | "sync-unsettled"
  | "not-seen-since";
