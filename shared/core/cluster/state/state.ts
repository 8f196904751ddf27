/**
 * What the coordinator's state machine knows about one dataservice.
 *
 * The state has three parts. `durable` is written whenever it changes, before any response. `lease` has a row of its
 * own, because it is the only thing that an idle cluster writes. `live` is kept in memory: a coordinator that restarts
 * begins without it, and so starts all its waits again.
 *
 * Names that end in `At` or `Until` are times on the machine's clock, `live.at`. Those that end in `WallMs` are wall
 * times, on which no right to write depends. The keys of `durable` and `lease` are stored, and must not be renamed.
 */
import type { ArchiveWatch } from "../../../domain/archive.ts";
import type { Clocks } from "../../../domain/clocks.ts";
import type { Durability, Policy, Role, State, StateReason } from "../../../domain/datasource.ts";
import type { Loss } from "../../../domain/loss.ts";
import type {
  Command,
  ConnectorOrder,
  Endpoint,
  LogPoint,
  MemberServerReport,
  Peer,
  Poll,
  Reply,
  SyncSet,
  AutomaticRebuild,
  InPlace,
  UpgradeOrder,
} from "../../../domain/messages.ts";
import type { DataserviceName, HostName, MemberName, SiteName } from "../../../domain/names.ts";
import type { ExtraPolls } from "../../../domain/pauses.ts";
import type { EngineName, LogAmount, Position } from "../../../domain/position.ts";
import type { Epoch, ProofKind, Reign } from "../../../domain/reign.ts";
import type { Settings } from "../../../domain/settings.ts";
import type { StandbyPair, PairStatus } from "../../../domain/standby.ts";
import type { InheritedConfig } from "../../../domain/host-replacement.ts";
import type { Voucher } from "../../../domain/voucher.ts";
import type { AbortCode, FailoverCause, LogEvent, SwitchFailure } from "./events.ts";
import type { HostsEvent } from "../../../domain/host-change.ts";
import { type FailoverTimes, NO_FAILOVERS } from "../../../domain/failover-times.ts";
import type { SettingsEvent } from "../../../domain/settings-change.ts";
import type { AwaitedConfirmation, DatasourceCommand, ShownLoss } from "../../../domain/commands.ts";
import type { Backups } from "../../../domain/backup.ts";
import type { HostChecks } from "../../../domain/host-check.ts";
import type { JobEvent } from "../../../domain/jobs.ts";
import type { ConfigState } from "../../../domain/config-change.ts";
import type { ConfigEdit } from "../../../domain/config-rules.ts";
import { initialProfiles, type Profiles } from "../../../domain/server-profile.ts";
import type { UpgradeFailure } from "../../../domain/upgrade.ts";
import { NEW_WATCH, type WatchState } from "../../../domain/watch.ts";

/** The proofs that can end a reign. */
export type EndProof = Exclude<ProofKind, "founded">;

/**
 * The check, before any replica is frozen, whether the old primary's server still accepts writes (failover/inquiry.ts).
 * Spec: UPSTREAM-1
 */
export type Inquiry =
  /** No check is needed, or it has ended without the result `writable`. */
  | { kind: "clear" }
  /** The replicas are asking the old primary's server whether it accepts writes. */
  | { kind: "asking" };

/**
 * Fetching the end of the old primary's log, which its successor has not received, from the old primary's disk
 * (failover/salvage.ts).
 */
export type Salvage =
  /** No fetch has begun, or there is nothing to fetch. */
  | { kind: "none" }
  /** `winner` is fetching this amount of log, up to `until`, from the old primary's agent. */
  | ({ kind: "fetching"; winner: MemberName; from: Peer; until: LogPoint } & LogAmount);

/**
 * An operator's failover to another site. `acceptedLoss` is how much log the winner may lack, or null if no commit may
 * be lost.
 */
export interface SiteOrder {
  site: SiteName;
  acceptedLoss: number | null;
  /** The candidate for which that loss was computed. */
  acceptedWith?: MemberName;
}

/** The phase of the dataservice (failover/phases.ts). In all of them `deposed` is the old primary. */
export type Phase =
  /**
   * The bootstrap: every member must report, and none gets a command. `isForced` means that an operator has named the
   * first primary although another member has more log.
   */
  | { kind: "founding"; primary: MemberName; isForced: boolean }
  /** `primary` holds the lease of `epoch`, or is about to get it. `opened` is true once it was seen writable. */
  | {
      kind: "reigning";
      epoch: Epoch;
      primary: MemberName;
      op: number;
      how: "adopt" | "promote";
      proof: ProofKind;
      timeline: number;
      opened: boolean;
      /** The primary's agent is silent, and the replicas are told to stop acknowledging its commits. */
      isSuspected: boolean;
    }
  /**
   * The primary is told to fence itself, and its lease is not extended. A proof that it has stopped is still missing.
   */
  | { kind: "deposing"; epoch: Epoch; primary: MemberName; op: number; cause: FailoverCause }
  /**
   * `proof` shows that the reign of `epoch` is over. The replicas' positions are collected, and a successor is elected.
   */
  | {
      kind: "collecting";
      epoch: Epoch;
      deposed: MemberName;
      op: number;
      proof: EndProof;
      cause: FailoverCause;
      inquiry: Inquiry;
      salvage: Salvage;
      target: MemberName | null;
      byOperator: boolean;
      /** An operator has forced the target's election. Log that it lacks is lost, and that is reported. */
      isForced: boolean;
      /**
       * An operator continues without replicas that may have acknowledged commits. Commits that only they have are
       * lost.
       */
      mayLose: boolean;
      /** An operator gives up the commits that waited for no replica. */
      isLossAccepted?: true;
      toSite?: SiteOrder;
      /** The wait for members that may have more log has timed out, and is not begun again. */
      hasWaited?: true;
      /**
       * Set if the old primary's server gave no clear answer to an earlier `inquiry`, which is now repeated. Only the
       * result `read-only` then lets the election continue.
       */
      unanswered?: UnclearInquiry;
    }
  /** `proof` shows that the reign of `epoch` is over, but no member can or may take over. `code` says why. */
  | {
      kind: "vacant";
      epoch: Epoch;
      deposed: MemberName;
      op: number;
      proof: EndProof;
      cause: FailoverCause;
      code: AbortCode;
      /** The member that an operator has chosen as the next primary, with `datasource M welcome --force`. */
      welcomed: MemberName | null;
      unanswered?: UnclearInquiry;
    };

/**
 * Recorded if the old primary's server gave no clear answer to whether it accepts writes: it was too slow to respond,
 * or refused the login. It then counts as writable. Spec: UPSTREAM-1
 */
export interface UnclearInquiry {
  /** The address at which it was asked. `times` counts the attempts. */
  at: Endpoint;
  times: number;
}

/**
 * An operation of several steps. Each step is stored as a goal, so that a restarted coordinator can continue it. Until
 * an epoch is started, all of it can be undone.
 */
export type Plan = SwitchPlan | RecoverPlan;

export interface SwitchPlan {
  kind: "switch";
  op: number;
  primary: MemberName;
  target: MemberName;
  step: SwitchStep;
  /** The switch is undone if it would have to terminate a transaction. */
  noKill?: true;
  /** The switch continues although the target would reject some logins. */
  isForced?: true;
  /**
   * No target was named. So while the switch prepares, a replica that is more like the primary may become the target.
   */
  isAnyTarget?: true;
  /** Connectors were told to save their idle sessions. */
  savesIdleSessions?: true;
  /** The switch was not requested in order to restart the primary's server, so that server may keep running. */
  needsNoRestart?: true;
  /** The switch pauses the dataservice for a major upgrade. Its target takes over only if that fails. */
  isUpgrade?: true;
  /** The primary's logical replication slots that the target lacks. */
  missingSlots?: string[];
  /**
   * Set once a transaction has stalled (`drain-rounds.ts`). `ended` counts the sessions that earlier rounds terminated.
   */
  rounds?: { number: number; ended: number; isLast: boolean };
}

/**
 * The stages of a switch's preparation. Long transactions are waited for or terminated, and the target applies what
 * they wrote. Then connectors save their idle sessions.
 */
export type PreparingStage =
  | { kind: "waiting" | "rolling-back"; forMs: number }
  | { kind: "terminating" }
  | { kind: "saving-sessions"; forMs: number }
  | { kind: "applying"; until: Position };

export type SwitchStep =
  /** The primary writes a checkpoint and the target catches up, while clients continue. */
  | { kind: "preparing"; stage?: PreparingStage }
  /** Every connector is told to hold new connections. */
  | { kind: "holding" }
  /** The connectors hold new connections. Those that were accepted just before get time to send their first request. */
  | { kind: "settling" }
  /**
   * New sessions on the primary are blocked, and existing ones are terminated. `usedMs` is the part of `drainMs` that
   * was already spent waiting for the sessions that connectors move to the new primary (`keep_sessions`).
   */
  | { kind: "draining"; usedMs?: number }
  /** No session is left. The target must have all log up to `until`. */
  | { kind: "flushing"; until: Position }
  /** The primary is being stopped, which ends its reign. */
  | { kind: "stopping" }
  /** The target is the primary now. The old primary comes back as a replica. */
  | { kind: "returning" }
  /**
   * The switch has failed, and the primary is told to accept sessions again. With `isOpen` it never blocked them, so no
   * client waits.
   */
  | { kind: "undoing"; code: SwitchFailure; isOpen?: true };

export interface RecoverPlan {
  kind: "recover";
  op: number;
  /** The member that is being recovered. Those in `waiting` come next. */
  member: MemberName;
  step: RecoverStep;
  /** Whether this recovery is for the whole dataservice (`recover`), and not only for one member. */
  isWhole: boolean;
  waiting: MemberName[];
  recovered: MemberName[];
  failed: MemberName[];
  /** The member that was last cloned or restored in this recovery. */
  cloned?: MemberName | undefined;
  /** The operator has asked for a rewind, whatever method the host has. */
  isInPlace?: true;
  /** Set if the servers are only restarted. With `thenSwitch` the primary is restarted last, by a switch. */
  restart?: { thenSwitch: boolean } | undefined;
}

export type RecoverStep =
  /** The member's server must run read-only and report its position. If it is stopped, it is started. */
  | { kind: "verifying"; isRebuilt: boolean }
  /** The member's log has diverged from the primary's, so its data directory is rebuilt. */
  | { kind: "rebuilding"; fork: LogPoint; automatic?: AutomaticRebuild; inPlace?: InPlace }
  /**
   * The member replicates, and must catch up to the primary's position at the start of this step. `until` is null in
   * plans of earlier versions.
   */
  | { kind: "following"; until: Position | null; isRebuilt: boolean }
  /** The member's data directory is replaced by a copy of `source`, or from a backup. */
  | { kind: "provisioning"; source: MemberName; fromBackup?: true; automatic?: AutomaticRebuild; inPlace?: InPlace }
  /** The member's server is stopped cleanly, and started again. */
  | { kind: "restarting" }
  /** An operator has cancelled the copy that the member is making. */
  | { kind: "cancelling" };

/** A major upgrade of PostgreSQL, from its first check until the other version's directories are deleted (upgrade/). */
export interface Upgrade {
  /** The operation that has begun it. */
  op: number;
  /** The operator's request that is running, if any. Switches and recoveries are operations of their own within it. */
  operation: OperationRecord | null;
  to: number;
  /** The primary at the beginning. */
  primary: MemberName;
  step: UpgradeStep;
  oldSystemId: string;
  /** Empty until `pg_upgrade` has succeeded. */
  newSystemId: string;
  forecastMs: number;
  pausedWallMs: number;
  /** The old primary's shutdown checkpoint, once a replica has it. */
  end: Position | null;
  /** The last epoch of the old cluster. */
  oldEpoch: Epoch;
  /** The point of no return has been passed. */
  isCommitted: boolean;
  /** The dataservice stays on the old version, or returns to it. */
  isBack: boolean;
  failure: UpgradeFailure | "";
  /** The job that each host is to run. */
  jobs: Record<MemberName, { id: string; order: UpgradeOrder }>;
  /** The members whose hosts may have another version than the dataservice. */
  waiting: MemberName[];
  turn: UpgradeTurn | null;
  /** How often a member's jobs have failed. */
  failures: Record<MemberName, number>;
  /** No turn begins before this time. */
  retryWallMs: number;
  /** The members that have no usable data, so that their turn needs a primary. */
  needSource: MemberName[];
}

/** upgrade/steps.ts explains the steps. */
export type UpgradeStep =
  | { kind: "checking"; isAll: boolean }
  | { kind: "pausing" | "entering" | "converting" | "returning" | "opening" }
  | { kind: "undoing"; sinceWallMs: number }
  /** `isSeen` is set once the primary's agent has reported the new cluster. */
  | { kind: "starting"; isSeen: boolean }
  | { kind: "moving" | "backing-up" | "kept" | "removing" };

/** The member that is being brought to the dataservice's version. `op` is its latest recovery. */
export type UpgradeTurn =
  | { member: MemberName; stage: "switching" | "linking" }
  | {
      member: MemberName;
      stage: "joining";
      sinceWallMs: number;
      attempts: number;
      op?: number;
      whyClone?: string | undefined;
    };

export type PhaseOf<K extends Phase["kind"]> = Extract<Phase, { kind: K }>;

/** What is stored about a host's agent. It binds the host's token to one agent and one server. */
export interface Identity {
  /** The agent counts its own starts. This is the highest count seen, or 0 before the first poll. */
  startCount: number;
  incarnation: string | null;
  /**
   * The machine, boot and state directory of the agent with the highest start count; null if it did not report them.
   */
  place: string | null;
  systemId: string | null;
  /** The highest epoch that the member has released. It never writes in it again. */
  released: Epoch;
  /** The highest policy version that the host's agent has confirmed. */
  policyVersion: number;
  /**
   * The operation whose rebuild may give the host a new data directory, and so a new `incarnation`; 0 if none is
   * expected.
   */
  rebuildOp: number;
  /**
   * The member's log is from a reign that this coordinator has forgotten, whose epoch number was reused. It must be
   * cloned again.
   */
  isStray: boolean;
  /** The cluster that its host still has after `datasource upgraded`. */
  oldSystemId?: string;
  /** The highest timeline that its server has reported; 0 before the first report. */
  timeline: number;
  /**
   * The agent has lost its state, and it was not checked yet whether the timeline of its server's log belongs to the
   * known history. Spec: ID-15
   */
  isUnproven: boolean;
  /**
   * The recovery operation during which an agent that has lost or replaced its state is accepted for this host; 0 when
   * none is expected.
   */
  readmitOp: number;
  /**
   * After the agent has lost its state: the last epoch in which this member may have written as the primary. Otherwise
   * 0.
   */
  assumedEpoch: Epoch;
  /** Two agents have reported as this host. Both are refused until an operator has resolved that (Spec: ID-10). */
  isForked: boolean;
  /**
   * How often two agents were seen for this host. After that has happened, the member is not assumed to have the
   * commits that it acknowledged earlier.
   */
  forks: number;
  /** The last epoch in which two agents were seen; 0 if never. */
  forkedEpoch: Epoch;
  /**
   * Set after the member's log was found shorter than before: the position that it had once reached. Null again once
   * the log is that long. Spec: ID-14
   */
  lost: Position | null;
  /**
   * How often its log was found shorter than before. After that has happened, the member is not assumed to have the
   * commits that it acknowledged earlier.
   */
  losses: number;
  /** The last epoch in which its log was found shorter; 0 if never. */
  lostEpoch: Epoch;
  /** When the agent first polled after its newest start; 0 if it never has. */
  startedWallMs: number;
  /** The old poll interval, which the agent may still use after it was shortened; 0 once it has polled again. */
  slowPollMs: number;
  /** Whether an operator has set the host's connector to online, draining or offline. */
  connectorOrder: ConnectorOrder;
  /** The protocol version of its agent; 0 before its first poll. */
  protocol: number;
  /**
   * The last automatic repair of a server setting by this agent that is in the event log, so that none is logged twice.
   * Absent before the first.
   */
  repaired?: { startCount: number; seq: number };
  /** The last entry of this agent's journal that is in the event log. */
  journalId?: number | undefined;
  /** The version at which this member's present agent state was first seen, until the primary has seen that version. */
  joinedVersion?: number | undefined;
  site?: SiteName | undefined;
  /** The configuration that a replacement for this host takes over. */
  legacy?: InheritedConfig;
  /**
   * If this host has replaced another under the same name: the id of the old host's data directory (its `incarnation`).
   */
  replaced?: string;
  /**
   * The suffix of the name under which its server replicates, as its agent reports it. It tells a replacement host from
   * the old one (`buildStreamName`).
   */
  streamTag?: string | undefined;
}

export interface SyncPolicy {
  k: number;
  /** `block`: commits wait for a replica to come back. `degrade`: they continue, unprotected. */
  onLoss: "block" | "degrade";
  /** No operator has chosen this policy, so `onLoss` follows the number of members (durability/default.ts). */
  isDefault?: true;
}

/** What a plain `sync` means. */
export const DEFAULT_SYNC_POLICY: SyncPolicy = { k: 1, onLoss: "block" };

/**
 * A sync set (the replicas that may acknowledge commits) as it was given to a server. `tags` has the `streamTag` that
 * each of its members had then.
 */
export interface AssignedSet extends SyncSet {
  tags?: Record<MemberName, string>;
}

/** A sync set under which commits may have been acknowledged. */
export interface OpenSyncSet {
  version: number;
  epoch: Epoch;
  /** The primary that used it. */
  primary: MemberName;
  k: number;
  /**
   * Each member comes with the id of its data directory (`incarnation`). After a rebuild that id is new, and the
   * member's earlier acknowledgements no longer count.
   */
  members: { name: MemberName; incarnation: string }[];
  /** The primary's position when all its sessions were seen to use the set; null until then. */
  from: Position | null;
  /** When a set with a `k` of 0 has replaced another. It is only shown. */
  sinceWallMs?: number;
}

/** A period in which the primary `member` acknowledged commits without waiting for replicas (Spec: WATCH-4). */
export interface SyncGap {
  member: MemberName;
  /** The epoch to which the position `until` belongs, or will belong once it is known. */
  epoch: Epoch;
  /** Where the log ended when commits were seen to wait again; null before. */
  until: Position | null;
}

/** A change of `durability` that an operator asked for, while it is under way (Spec: SYNC-8, SYNC-9). */
export interface DurabilityChange {
  op: number;
  step: DurabilityStep;
}

export type DurabilityStep =
  /** Each replica is given the sync set that it would use if it were promoted. */
  | { kind: "preparing" }
  /**
   * The primary was sent the sync set `set`. Synchronous durability is not guaranteed yet, and an election ignores the
   * set.
   */
  | { kind: "arming"; set: OpenSyncSet }
  /**
   * The primary has used the set since `set.from`. Enough of its members must first receive what was written before
   * that.
   */
  | { kind: "covering"; set: OpenSyncSet }
  /** Durability is synchronous already; only `k` or `onLoss` changes. */
  | { kind: "adjusting" }
  /** Durability is asynchronous already; the primary is told to wait for no replica. */
  | { kind: "relaxing" };

export interface MemberRecord {
  name: MemberName;
  priority: number;
  /** The member replicates and serves readers, but no failover or switch makes it the primary. */
  neverPrimary: boolean;
  /** It has been the primary, or close behind it. Spec: SYNC-16 */
  hasCaughtUp?: true;
  /**
   * Set while the sessions of a SHUNNED replica may continue. If `untilWallMs` is null, they may do so indefinitely.
   */
  drain: { untilWallMs: number | null } | null;
  /** An operator has stopped its replication, or has started it and its agent has not obeyed yet. Spec: REPLICATOR-1 */
  replicator?: "offline" | "starting" | undefined;
  /**
   * An operator has failed this member while it was the primary, although `reason` now says something else. The flag is
   * cleared when `state` or `reason` changes.
   */
  isKeptOut?: true;
  /**
   * The member is FAILED for a silence in which no other member reported either, so it may have been healthy all along.
   */
  isMissedInOutage?: true | undefined;
  /**
   * Writes of this member that the primary lacks. They are listed until an operator acknowledges the loss. Spec: LOSS-1
   */
  lostWrites?: Loss[];
  /** The first sign that the data directory `incarnation` may have rows that the primary lacks. Spec: REBUILD-9 */
  conflict?: { incarnation: string; evidence: string };
  /** The epoch in which an operator acknowledged a definite loss of writes in its current data directory. */
  lossAcknowledgedIn?: Epoch;
  /**
   * The ids (incarnations) of the data directories whose lost writes an operator acknowledged last. They are remembered
   * because the host keeps reporting those losses until its next automatic rebuild.
   */
  acknowledgedLosses?: string[];
  role: Role;
  state: State;
  reason: StateReason;
  sinceWallMs: number;
  endpoint: Endpoint | null;
}

export interface OperationRecord {
  op: number;
  kind: "founding" | "reopening" | OperatorRequest["kind"];
  requestedBy: "automatic" | "operator";
  state: "running" | "succeeded" | "failed";
  code: string;
  startedWallMs: number;
  endedWallMs: number | null;
  /** The hosts that had not confirmed their part when the operation ended. Absent if all had. */
  unconfirmed?: HostName[];
}

/** A request that is stored, and that the hosts have yet to confirm (operations/confirmations.ts). */
export interface Confirmation {
  awaited: AwaitedConfirmation;
  /** The first version of the state that has the request. */
  version: number;
  /** When the wait began, on the clock of the coordinator instance `generation`. */
  since: { generation: number; at: number };
  /** Null for a request that is no operation. */
  operation: OperationRecord | null;
}

export interface DurableState {
  dataservice: DataserviceName;
  /** The durability that is guaranteed now. `durabilityChange` describes a change that is under way. */
  durability: Durability;
  durabilityChange: DurabilityChange | null;
  settings: Settings;
  policy: Policy;
  policyVersion: number;
  /** The highest epoch that was started; never reused. */
  epoch: Epoch;
  /** The highest operation number given out. */
  op: number;
  /** Grows with every durable change. */
  version: number;
  /** The members that may be elected. The primary may not know yet that the `unconfirmed` ones are on this list. */
  electorate: { version: number; members: MemberName[]; unconfirmed: MemberName[] };
  /** How many members must acknowledge in synchronous mode, and what happens if there are fewer. */
  syncPolicy: SyncPolicy;
  /** The highest version of a sync set given out; never reused. */
  syncVersion: number;
  /** The sync set that each member's server was last told to use. Empty if durability was always asynchronous. */
  syncTold: Record<MemberName, AssignedSet>;
  /**
   * The sync sets under which commits may have been acknowledged, oldest first. A set is dropped once the members of a
   * newer set have all commits that were made under it.
   */
  syncSets: OpenSyncSet[];
  /** Set until enough replicas have the commits that the primary acknowledged without waiting for them. */
  syncGap?: SyncGap | undefined;
  /** The same for commits whose clients have opted out of that wait, or that only the primary's own disk may lose. */
  optOutGap?: SyncGap | undefined;
  /** Set while the log of this epoch's primary may lack commits that it has acknowledged. */
  incompleteLog?: { epoch: Epoch; cause: string } | undefined;
  reigns: Reign[];
  members: Record<MemberName, MemberRecord>;
  /** All hosts whose agents may poll: the members, and hosts with only a connector. */
  identities: Record<HostName, Identity>;
  phase: Phase;
  /** The newest command given to each member. */
  commands: Record<MemberName, Command>;
  /** The operation under way, if any. */
  operation: OperationRecord | null;
  /** Absent if no request waits for the hosts. */
  confirmations?: Confirmation[];
  /** The steps of the operation under way, if it has any. */
  plan: Plan | null;
  /**
   * The policy version that ended the last MAINTENANCE, or 0. A member that has confirmed only a lower version may
   * still believe that its lease never ends. So the coordinator does not treat that member's lease as expiring.
   */
  endlessBelow: number;
  /**
   * When the automatic failovers within `budgetWindowMs` happened. They only limit flapping, so wall times are good
   * enough.
   */
  failoversWallMs: number[];
  /**
   * The last epoch that ended on purpose or by a clean stop. Elections for its successor do not count towards the limit
   * on repeated failovers (`budget`).
   */
  orderlyEndOf?: Epoch;
  failoverTimes: FailoverTimes;
  /** Set while this state is, or may be, outdated: the storage was restored or lost. Null if no such thing is known. */
  restoration: Restoration | null;
  installation: Installation;
  /** The active and the standby coordinator. Absent if the dataservice never had a standby, and was never moved. */
  pair?: StandbyPair;
  /** When an operator last changed the dataservice while it had a standby. Spec: STANDBY-5 */
  operatedWallMs?: number;
  /** Absent until a backup is asked for. */
  backups?: Backups;
  /** The servers' common configuration (config/); absent until it is first changed. */
  config?: ConfigState;
  upgrade?: Upgrade;
  /** The system identifier since the last major upgrade. Vouchers carry it, for a coordinator that is restored. */
  upgradedSystemId?: string;
  /** Set from a failover to another site until replicas outside that site stream again. Spec: SITE-4 */
  isSiteLost?: true;
  /** The hosts whose tokens were revoked, oldest first (identity/barred-hosts.ts). Absent if there are none. */
  barred?: HostName[];
  /**
   * Set while the dataservice is only watched (watch/). The phase is then `founding`, and names the primary that was
   * observed last.
   */
  watch?: WatchState;
}

/**
 * Identifies this coordinator among copies of it, such as a standby or a restored backup. Each takeover by a copy
 * begins a new installation, with a higher number (coordinators/installation.ts).
 */
export interface Installation {
  /** Each takeover gives a higher number, and agents obey the highest. It is 0 before the first. */
  number: number;
  /**
   * The machine and directory where this coordinator was last started. Null on Cloudflare, which makes no copies, and
   * in older states.
   */
  place: string | null;
  /**
   * Whether the members have confirmed the takeover. `forced` means not yet, but an operator asserts that no other
   * coordinator runs.
   */
  standing: "unconfirmed" | "forced" | "confirmed";
  /**
   * The number of the coordinator that has taken over from this one, or of which this one is the standby. Null while
   * there is none.
   */
  supersededBy: number | null;
  /**
   * The earlier coordinators from whose state this state descends, oldest first. Each has its number, and the last
   * known version of its state.
   */
  past: PastInstallation[];
}

export interface PastInstallation {
  number: number;
  version: number;
  /**
   * The highest epoch, operation number and sync set version at that version of the state. Absent if the version is
   * known only from a voucher, the signed summary that members return.
   */
  orders?: { epoch: Epoch; op: number; syncVersion: number };
}

export const FIRST_INSTALLATION: Installation = {
  number: 0,
  place: null,
  standing: "confirmed",
  supersededBy: null,
  past: [],
};

export type Restoration =
  /**
   * Members know of a later state than the stored one. The coordinator commands nothing until each has reported.
   * `known` combines the vouchers (signed summaries of the coordinator's state) that they have returned so far. A
   * voucher with a version above `ownVersion` is from the time that the restore has lost.
   */
  | { kind: "reporting"; ownVersion: number; known: Voucher }
  /** The state was reconstructed from the members' reports. An operator must check it, and set the policy. */
  | { kind: "unconfirmed" };

/** The newest grant of the primary's lease. `serial` grows with every grant and extension. */
export interface LeaseRecord {
  member: MemberName;
  epoch: Epoch;
  /**
   * How long the holder may write after this grant. If `ttlMs` was lowered, this includes the rest of an earlier,
   * longer lease.
   */
  ttlMs: number;
  /** The safety margin that applied at the grant. */
  marginMs: number;
  /** How long a fence may take after the lease ends: the larger of the holder's own bound and the setting. */
  fenceMs: number;
  /** Whether a lease firewall closes the server's port when the lease ends. The wait then needs no time for a fence. */
  hasLeaseDoor: boolean;
  /**
   * Where the agent that was granted this epoch runs: machine, boot and state directory. An agent that runs elsewhere
   * may not open in this epoch. Null if it was not reported.
   */
  place: string | null;
  /** Identifies that agent's machine, across reboots. Absent if it was not reported. */
  machine?: string | undefined;
  serial: number;
  /** The holder's last reported position, by which a successor's loss is measured. */
  position: Position | null;
  /**
   * How many bytes of log hold no records, and so cannot be lost. They end at `paddingEnd`, or at `position` if that is
   * absent.
   */
  paddingBytes: number;
  paddingEnd?: string | undefined;
  /** When the holder was last known to be alive, by the last grant or extension; wall time. No right to write depends on it. */
  grantedWallMs: number;
}

/**
 * A witness is an agent whose own clocks confirm that a lease has expired. `base` is the reading of those clocks when
 * the agent received its first reply after the grant with this `serial`.
 */
export interface Witness {
  startCount: number;
  serial: number;
  base: Clocks;
}

export interface LiveHost {
  poll: Poll;
  /** The report about its server, if that has a major upgrade's other version. `poll` then has no position. */
  otherCluster: MemberServerReport | null;
  handledAt: number;
  /**
   * The earliest time at which that poll can have been sent. It may have waited in a socket while the coordinator hung.
   */
  sentAt: number;
  /**
   * The newest nonces sent to this host, each with its time, the lease's serial at that time, and the epoch of the
   * reply's route for writers if it had one.
   */
  issued: { nonce: string; serial: number; at: number; wallMs: number; routeEpoch: Epoch | null }[];
  witness: Witness | null;
  /** The newest nonce of this coordinator instance that the running agent has returned; null before the first. */
  returned: string | null;
  /** The last command that was sent, so that it is not repeated with every poll. */
  sent: { id: string; at: number } | null;
  /** Since when a replica has had no stream; null while it streams. */
  stalledAt: number | null;
  /** How far this replica has followed the primary; null if there is no primary to follow yet. */
  replay: Replay | null;
  /** The host's log last grew between the polls at these two times; null if it has not grown. */
  received: { after: number; at: number } | null;
  /**
   * The times of the first and the last consecutive poll that reported its open server as unresponsive; null once that
   * responds.
   */
  unanswered: { from: number; to: number } | null;
  /** Null while its server runs, and has read its log. */
  downtime: Downtime | null;
  /** The furthest position that its present data directory was seen to reach; null if none is known. */
  furthest: Position | null;
  /** The route for writers that its connector was last told; null if it has none, or was told nothing. */
  writersRoute: WritersRoute | null;
  /** The members on which replies have let its connector open sessions for writers. */
  admissions: Record<MemberName, Admission>;
  /** When the newest reply with a route for writers was sent that it is known to have received, and that route's epoch. */
  confirmedRoute: { at: number; epoch: Epoch } | null;
  /** When the last of the promises ends that its agent gave before it was restarted; 0 if there is none. */
  promisedUntil: number;
  /** The reply to `poll`; null if it was refused. */
  reply: ReplyBody | null;
}

/** What is known about a server that is stopped or starting (more-log.ts). */
export interface Downtime {
  /** The best report on its log. With `isRead` its position is the end of that log. */
  server: MemberServerReport;
  isRead: boolean;
  /** Its start has made progress since the poll before. */
  isAdvancing: boolean;
}

/** When a replica left the sync set because it acknowledged nothing, and for how long it stays out (degrade.ts). */
export interface SyncPause {
  at: number;
  forMs: number;
}

/** A position in the primary's log, as the number that `ls` shows, and when the primary reported it. */
export interface PrimaryMark {
  lsn: number;
  at: number;
}

/** How far a replica has followed the primary (members/replication.ts). Positions are the numbers that `ls` shows. */
export interface Replay {
  /** The reign that is followed. */
  epoch: Epoch;
  /** When the replica polled last. */
  at: number;
  /** Since when the replica has been tracked, with a primary that is open. */
  since: number;
  /**
   * The replica has applied everything that the primary had at this time. Null if it has applied nothing of this reign.
   */
  freshAt: number | null;
  /**
   * Positions of the primary that the replica has not applied yet, oldest first. Applying one moves `freshAt` to its
   * time.
   */
  marks: readonly PrimaryMark[];
  /** The replica's position at its last poll. `hasAll` says whether the primary had no more. */
  received: number;
  hasAll: boolean;
  /** The end of the primary's log at that poll. `isClose` says whether the replica had reached that of the poll before. */
  primaryEnd: number;
  isClose: boolean;
  /**
   * The highest `streamOffset` (progress within a transaction that is still being received) since `received` last
   * changed. Keeping the highest ensures that a stream that keeps restarting does not count as progress.
   */
  streamOffset: number;
  /** The replica's applied position at its last poll. `appliedAt` is when that last advanced. */
  applied: number;
  appliedAt: number;
  /** When it last received or applied more log, or was up to date. */
  movedAt: number;
  /**
   * For how long it has made no progress while the primary was open. `streamlessMs` is for how long it had no stream.
   */
  stillMs: number;
  streamlessMs: number;
}

/** An agent process that has polled although a later one had replaced it, and its clocks at that poll. */
export interface ReplacedStart {
  startCount: number;
  place: string | null;
  clocks: Clocks;
}

/** When a reply last let a connector open sessions on a primary, and when all proofs that it got have run out. */
export interface Admission {
  at: number;
  until: number;
}

/** What a connector does with writers: whether new ones must wait, and which primary it leads to. */
export interface WritersRoute {
  hold: boolean;
  target: MemberName | null;
  /** The round of a switch in which the waiting writers are let in. */
  round?: number;
}

export interface LiveState {
  generation: number;
  /**
   * A number from 0 to less than 1, drawn at the start. It keeps two copies of a coordinator from taking over with the
   * same number.
   */
  random: number;
  /** The machine's clock, in milliseconds since this coordinator instance started. It never goes back. */
  at: number;
  /**
   * The time, on the clock that events carry, at which `at` was 0. It is moved when a takeover ends, which restarts all
   * waits.
   */
  originAt: number;
  /** The wall time of the current event. No right to write depends on it. */
  wallMs: number;
  /** When the newest grant or extension was handled; for an inherited lease, the start of this instance. */
  leaseAt: number;
  /** When the current phase began, or when its timeout was last restarted. */
  phaseAt: number;
  /** When a step last logged an event. */
  eventAt: number;
  /** The quick polls that each host has sent for one occasion, such as a step of a switch (reply/poll-interval.ts). */
  extraPolls?: { occasion: string; hosts: Record<HostName, ExtraPolls & { hurriedAt: number | null }> };
  /** When this instance first saw the current plan. `stepAt` is the same for its current step. */
  planAt: number;
  stepAt: number;
  /** Grows while a copy makes progress, or while a switch saves sessions. The step does not time out meanwhile. */
  progressMark: number;
  nonceCounter: number;
  /**
   * The newest nonce when the last reign ended. If an agent had received a later nonce before it probed its server,
   * that probe was made after the reign's end.
   */
  endNonce: number;
  /** The newest nonce when the plan's current step began. */
  stepNonce: number;
  /**
   * The nonce of the last reply to a connector's host that had no route for readers, and so left the old route in
   * place.
   */
  routelessNonce: number;
  hosts: Record<HostName, LiveHost>;
  /** Commands to start a stopped server: how many in a row, and when the next may be given. */
  restarts: Record<MemberName, { attempts: number; notBefore: number }>;
  /** Agent processes that have polled after they were replaced, the newest last. */
  replacedStarts: Record<HostName, readonly ReplacedStart[]>;
  /** The highest timeline that any agent has reported, even a refused one. New reigns get a higher number. */
  timelineSeen: number;
  /** When a member polled again after none had for a whole lease; null if that never happened. */
  awayUntil: number | null;
  /** When a member polled again after none had for several poll intervals. */
  unheardUntil?: number;
  /** The end of the last gap without any event, in which the coordinator itself must have been paused or cut off. */
  quietUntil: number;
  /** The hosts that were already silent when that gap began. */
  silentBeforeQuiet: readonly HostName[];
  /**
   * The agents whose polls are being refused. This is shown by `ls`; only `datasource M upgraded` bases a decision on
   * it.
   */
  refused: Record<HostName, RefusedAgent>;
  /** Recoveries that began without an operator: how many in a row in `epoch`, and when the next may begin. */
  rejoins: Record<MemberName, { attempts: number; epoch: Epoch; notBefore: number; isCancelled?: true }>;
  syncPauses: Record<MemberName, SyncPause>;
  /** How many switches were begun for a host that is stopping its server. */
  switchesBeforeStop: Record<MemberName, number>;
  /** The agent process whose restart was announced. Its silence is expected until `until`. */
  agentRestart: { host: HostName; startCount: number; until: number } | null;
  /**
   * The primary of epoch `to` has every commit of epoch `from`, after a switch or a failover that lost nothing. Null if
   * this instance has seen neither.
   */
  handedOver: { from: Epoch; to: Epoch } | null;
  /**
   * The completed failover whose sessions are not counted yet. `to` was seen open at `openedAt`, and `from` is the last
   * epoch that was open before it. `routedAt` is when each host first polled since then, and so got the new route.
   */
  awaitedMoves: { op: number; from: Epoch; to: Epoch; openedAt: number; routedAt: Record<HostName, number> } | null;
  /** Where the old primary's log ended in the latest switch; null if this instance has not seen that. */
  switchEnd: { op: number; epoch: Epoch; position: Position } | null;
  standby: StandbyWatch;
  archive: ArchiveWatch;
  checks: HostChecks;
  profiles: Profiles;
  /** The events that `emitOnce` has already logged. */
  reported: string[];
}

/** What the active and the standby coordinator know of each other (coordinators/standby.ts). */
export interface StandbyWatch {
  /** On the active coordinator: when the standby was last seen to have the current state; null if never. */
  currentAt: number | null;
  isMissed: boolean;
  /**
   * When polls arrived again after an outage in which the standby may have begun to take over; null if there was none.
   */
  returnedAt: number | null;
  /** On the standby: since when it is the standby. `polls` has the newest poll of each host that has turned to it. */
  since: number;
  polls: Record<HostName, { poll: Poll; at: number }>;
}

export interface ClusterState {
  durable: DurableState;
  lease: LeaseRecord | null;
  live: LiveState;
}

/** Every event carries `at`, a time that never goes back within one coordinator instance, and the wall time. */
export type ClusterEvent =
  /**
   * `voucher` is the signed summary of a coordinator's state that the agent has returned. `installation` is the highest
   * coordinator number that the agent has seen. Both are present only if their signatures are valid.
   */
  | { kind: "poll"; at: number; wallMs: number; poll: Poll; voucher?: Voucher | null; installation?: number }
  /**
   * The first event after each start of the coordinator. `place` says where it runs, and `random` is from 0 to less
   * than 1.
   */
  | { kind: "placed"; at: number; wallMs: number; place: string | null; random: number }
  /**
   * News about the other coordinator of an active and standby pair. `other` is null if that one lacks this dataservice,
   * or was not asked. `isLate` says that it has not copied an operator's change in time.
   */
  | { kind: "paired"; at: number; wallMs: number; pair: StandbyPair; other: PairStatus | null; isLate?: true }
  | { kind: "tick"; at: number; wallMs: number }
  /** A host is about to restart its agent. */
  | { kind: "agent-restart"; at: number; wallMs: number; host: HostName }
  | SettingsEvent
  | HostsEvent
  | JobEvent
  /**
   * An operator's command. `by` names the operator for the event log. `force` overrides those checks that can be
   * overridden.
   */
  | { kind: "command"; at: number; wallMs: number; command: OperatorRequest; by: string; force: boolean };

export type OperatorRequest =
  | {
      kind: "failover";
      to: MemberName | null;
      site?: SiteName | undefined;
      acceptLoss?: boolean | ShownLoss | undefined;
    }
  | { kind: "switch"; to: MemberName | null; site?: SiteName | undefined; noKill?: boolean | undefined }
  | { kind: "recover" }
  /** Begins to manage a watched dataservice. */
  | { kind: "adopt" }
  /** The operator says that the storage was restored, or ends the wait for members that have not reported. */
  | { kind: "coordinator-restored" }
  /** Makes this coordinator take over from its copies. `random` is from 0 to less than 1. */
  | { kind: "coordinator-takeover"; random: number }
  | { kind: "set-policy"; policy: Policy }
  /** `sync` says how many members must acknowledge; null asks for asynchronous durability. */
  | { kind: "set-durability"; sync: SyncPolicy | null }
  /**
   * `drainMs` is how long open sessions may continue, or null for indefinitely. Without it they are terminated at once.
   */
  | { kind: DatasourceRequest; member: MemberName; drainMs?: number | null | undefined; inPlace?: boolean | undefined }
  /** Rebuilds a member's data directory, as a copy of `from`; null for the least busy replica. */
  | { kind: "datasource-provision"; member: MemberName; from: MemberName | null; inPlace?: boolean | undefined }
  | { kind: "datasource-restore"; member: MemberName }
  | { kind: "replicator-offline" | "replicator-online"; member: MemberName }
  /** Restarts the servers of all replicas, one after the other, and then the primary's. */
  | { kind: "restart"; onlyPending: boolean }
  /** Changes the servers' configuration. With `restart`, servers may be restarted to apply it. */
  | ({ kind: "config"; restart: boolean } & ConfigEdit)
  | { kind: "config-undo"; restart: boolean }
  /** Upgrades PostgreSQL to this major version. With `check` it is only rehearsed. */
  | { kind: "upgrade"; version: number; check: boolean }
  | { kind: "upgrade-finish" | "upgrade-undo" }
  /** Ends the operation under way, if it can still be undone. With `op`, only that one. */
  | { kind: "cancel"; op?: number | undefined };

export type DatasourceRequest = Exclude<DatasourceCommand, "datasource-provision" | "datasource-restore">;

/** What is noted of an agent whose polls are refused. */
export interface RefusedAgent {
  code: RequestRefusal["code"];
  at: number;
  startCount: number;
  systemId: string | null;
  server: Poll["server"];
  /** Another agent was admitted as this host between two of these refusals. */
  hasRival: boolean;
  /** Set if the agent runs another engine than the dataservice: the one that it should run. */
  needed?: EngineName;
}

/** Why a poll or a command was refused. It has changed nothing. */
export interface RequestRefusal {
  code:
    | "unknown-member"
    | "agent-too-old"
    | "unsupported-protocol"
    | "stale-poll"
    | "second-agent"
    | "wrong-system"
    | "wrong-incarnation"
    | "forked-identity"
    | "not-founded"
    | "only-watched"
    | "not-adoptable"
    | "primary-is-healthy"
    | "operation-under-way"
    | "primary-is-live"
    | "no-active-primary"
    | "no-candidate"
    | "target-not-eligible"
    | "needs-force"
    | "proof-awaited"
    | "loss-not-accepted"
    | "coordinator-restoring"
    | "coordinator-taking-over"
    | "coordinator-superseded"
    | "coordinator-standby"
    | "not-supported"
    | "config-refused"
    | "wrong-state";
  detail: string;
  /** With `loss-not-accepted`: the possible loss. The operator consents to it by sending it back as `acceptLoss`. */
  loss?: ShownLoss;
  /** The refused agent must stop its server. */
  mustFence?: true;
}

/** The reply to a poll, before the shell adds what only it can make: the MACs and the key of the peer channel. */
export type ReplyBody = Omit<Reply, "mac" | "leaseEnded" | "peerKey" | "installation"> & {
  installation?: { number: number; decides: boolean };
  leaseEndedEpoch: Epoch | null;
  voucher: Voucher;
};

export type ClusterEffect =
  /** Insert or replace an operation's record. */
  | { kind: "operation"; record: OperationRecord }
  /** Append an event to an operation's transcript. */
  | { kind: "transcript"; op: number; entry: LogEvent };

/**
 * The result of one step. Before it responds, the shell stores these in one transaction: `durable` if it is a new
 * object, `lease` if it is a new object or `confirm` is set, the effects and the events.
 */
export interface ClusterStep {
  state: ClusterState;
  effects: ClusterEffect[];
  events: LogEvent[];
  /**
   * The reply grants a right or gives a command. It may be sent only after a write to storage for this event has
   * succeeded, which shows that this instance is still the current one.
   */
  confirm: boolean;
  answer:
    | { kind: "none" }
    | { kind: "reply"; reply: ReplyBody }
    | { kind: "accepted"; op: number }
    | { kind: "refused"; refusal: RequestRefusal };
}

/** What a new dataservice is created from. */
export interface DataserviceSpec {
  dataservice: DataserviceName;
  members: { name: MemberName; priority: number; neverPrimary?: boolean }[];
  primary: MemberName;
  routers: HostName[];
  settings: Settings;
  durability: Durability;
  syncPolicy: SyncPolicy;
  wallMs: number;
  /**
   * The members were bootstrapped by a coordinator whose storage is lost, so they must report before anything is
   * decided.
   */
  isRestored?: boolean;
  /** The dataservice is only watched: it is not bootstrapped until an operator runs `adopt`. */
  isWatched?: boolean;
}

/** A host of which nothing is known yet. */
export const NEW_IDENTITY: Identity = {
  startCount: 0,
  incarnation: null,
  place: null,
  systemId: null,
  released: 0,
  policyVersion: 0,
  rebuildOp: 0,
  isStray: false,
  timeline: 0,
  isUnproven: false,
  readmitOp: 0,
  assumedEpoch: 0,
  isForked: false,
  forks: 0,
  forkedEpoch: 0,
  lost: null,
  losses: 0,
  lostEpoch: 0,
  startedWallMs: 0,
  slowPollMs: 0,
  connectorOrder: "online",
  protocol: 0,
};

/** The state of a dataservice that was just created: no member has reported, and nothing is commanded. Spec: ID-12 */
export function bootstrapState(spec: DataserviceSpec): DurableState {
  const names = spec.members.map((member) => member.name);
  return {
    dataservice: spec.dataservice,
    durability: spec.durability,
    durabilityChange: null,
    settings: spec.settings,
    policy: "automatic",
    policyVersion: 1,
    epoch: 0,
    op: 0,
    version: 1,
    electorate: { version: 1, members: names, unconfirmed: [] },
    syncPolicy: spec.syncPolicy,
    syncVersion: 0,
    syncTold: {},
    syncSets: [],
    reigns: [],
    members: Object.fromEntries(
      spec.members.map((member): [MemberName, MemberRecord] => [
        member.name,
        {
          name: member.name,
          priority: member.priority,
          neverPrimary: member.neverPrimary ?? false,
          drain: null,
          role: member.name === spec.primary ? "primary" : "replica",
          state: "offline",
          reason: { kind: "none" },
          sinceWallMs: spec.wallMs,
          endpoint: null,
        },
      ]),
    ),
    identities: Object.fromEntries([...names, ...spec.routers].map((name) => [name, NEW_IDENTITY])),
    phase: { kind: "founding", primary: spec.primary, isForced: false },
    commands: {},
    operation: null,
    plan: null,
    endlessBelow: 0,
    failoversWallMs: [],
    failoverTimes: NO_FAILOVERS,
    restoration: spec.isRestored === true ? { kind: "reporting", ownVersion: 0, known: NOTHING_KNOWN } : null,
    installation: FIRST_INSTALLATION,
    ...(spec.isWatched === true && { watch: NEW_WATCH }),
  };
}

const NOTHING_KNOWN: Voucher = {
  installation: 0,
  version: 1,
  epoch: 0,
  mintedWallMs: 0,
  op: 0,
  timeline: 0,
  policy: "automatic",
  policyVersion: 1,
  electorateVersion: 1,
  syncVersion: 0,
  sync: "unknown",
  aside: [],
};

/**
 * The in-memory state of a coordinator that has just started. It has seen no grant, so all its waits begin now.
 * Spec: LEASE-5, SWITCH-8
 */
export function newLiveState(generation: number, wallMs: number, random = 0): LiveState {
  return {
    generation,
    random,
    at: 0,
    originAt: 0,
    wallMs,
    leaseAt: 0,
    phaseAt: 0,
    eventAt: 0,
    planAt: 0,
    stepAt: 0,
    progressMark: 0,
    // The nonce counter starts at the wall time. After a restore of the storage the same `generation` is used again,
    // and its nonces must differ from the earlier ones.
    nonceCounter: Math.floor(wallMs),
    endNonce: Math.floor(wallMs),
    stepNonce: Math.floor(wallMs),
    routelessNonce: 0,
    hosts: {},
    restarts: {},
    awayUntil: null,
    quietUntil: 0,
    silentBeforeQuiet: [],
    replacedStarts: {},
    timelineSeen: 0,
    refused: {},
    rejoins: {},
    syncPauses: {},
    switchesBeforeStop: {},
    agentRestart: null,
    checks: {},
    profiles: initialProfiles(wallMs),
    handedOver: null,
    awaitedMoves: null,
    switchEnd: null,
    standby: { currentAt: null, isMissed: false, returnedAt: null, since: 0, polls: {} },
    archive: { seen: null, failures: {} },
    reported: [],
  };
}

/**
 * How long the old primary's server may take to say whether it is writable. A paused server does not respond at all.
 */
export const UPSTREAM_CHECK_TIMEOUT_MS = 200;

type Untimed<Event> = Event extends unknown ? Omit<Event, "at" | "wallMs"> : never;

/** An event without its time, which the shell adds. */
export type ClusterRequest = Untimed<ClusterEvent>;
