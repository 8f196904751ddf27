/**
 * The types of the member's state machine: its state, events and effects.
 *
 * The state has three parts. `durable` is on the host's disk before anything that depends on it happens. `live` is lost
 * when the agent exits. The phase says whether the server may be writable.
 */
import type { TaskCode } from "../../domain/task-codes.ts";
import type { Objection } from "../../domain/agent-status.ts";
import type { Clocks } from "../../domain/clocks.ts";
import type { ContinueResult } from "../../domain/continuing.ts";
import type { Policy } from "../../domain/datasource.ts";
import {
  UNKNOWN_HEALTH,
  type Command,
  type CommandResult,
  type Endpoint,
  type HostOrder,
  type LocalReign,
  type LogPoint,
  type LongPromiseId,
  type PromiseRequest,
  type PromiseTerms,
  type Peer,
  type PeerLog,
  type ReleaseCause,
  type Reply,
  type ServerHealth,
  type ServerReport,
  type SignedInstallation,
  type SwitchStopOptions,
  type SyncSet,
  type Upstream,
  type WitnessedReigns,
  type AutomaticRebuild,
  type InPlace,
  type JournalEntry,
  type LocalOutage,
  type TransactionOrder,
  type Transactions,
} from "../../domain/messages.ts";
import type { DataserviceName, HostName, MemberName } from "../../domain/names.ts";
import type { EngineName, Lsn, Position } from "../../domain/position.ts";
import type { Epoch } from "../../domain/reign.ts";

/**
 * A lease as its holder counts it, valid within one boot of the kernel. `base` is when the poll that brought it was
 * sent. If promises have extended it, `base` is when the oldest of their requests was sent.
 */
export interface HeldLease {
  epoch: Epoch;
  ttlMs: number;
  base: Clocks;
  bootId: string;
  /**
   * Whether the lease was granted with a lease firewall. The coordinator then relies on the firewall, and does not wait
   * for a fence.
   */
  hasLeaseDoor: boolean;
}

/** How the kernel treats the traffic of the server's port. */
export type FirewallRule =
  /** No firewall: everything passes. */
  | { kind: "none" }
  /** Everything passes until this lease expires, and nothing after that. */
  | { kind: "lease"; lease: HeldLease }
  /** Everything passes without a deadline, because a lease does not expire in MAINTENANCE. */
  | { kind: "endless" };

/** The lease firewall as this process knows it. */
export interface FirewallState {
  /** Whether this agent installs a firewall before it makes its server writable. */
  isEnabled: boolean;
  /** Whether clients can reach the server by a Unix socket. The firewall then still closes TCP, but polls report none. */
  canBeBypassed: boolean;
  /** Whether the configuration forbids making the server writable without a firewall. */
  isRequired: boolean;
  /** The rule requested last; null if it must be requested again. */
  requested: FirewallRule | null;
  requestId: number;
  /** The rule that is installed. Null if that is unknown, in which case old rules may be blocking the port. */
  installed: FirewallRule | null;
  /** `installed` is only assumed: the previous agent set it, and the kernel has not responded to this agent yet. */
  isPresumed: boolean;
}

/**
 * A promise that this member has given: for `bindsMs` it will not replace `holder` merely because that member's lease
 * has timed out.
 */
export interface GivenPromise extends Pick<PromiseRequest, "holder" | "epoch" | "bindsMs"> {
  base: Clocks;
  bootId: string;
  /**
   * Set for a promise that lasts longer than requested. Once the agent `asker` has stopped relying on it, it binds only
   * for `firmMs` more.
   */
  long?: { asker: string; firmMs: number } | undefined;
  /** Set while no coordinator is known to have recorded `epoch`, which its holder starts by itself. */
  isLocal?: true | undefined;
}

/** The promises that the primary has received for one epoch. */
export interface ReceivedPromises {
  epoch: Epoch;
  /** For each member, when the newest request that it answered with a promise was sent. */
  by: Record<MemberName, Clocks>;
  /**
   * For each member that promised for longer than requested, until when the primary may rely on it without a further
   * response.
   */
  longUntil?: Record<MemberName, Clocks>;
}

/** A member's response in a `PromiseRound`. A promise has no `refusal`. */
export interface PromiseAnswer {
  refusal?: string;
  log?: PeerLog | undefined;
}

/** One request to all other members, and their responses so far. */
export interface PromiseRound {
  epoch: Epoch;
  since: Clocks;
  purpose: PromiseRequest["purpose"];
  answers: Record<MemberName, PromiseAnswer>;
}

/** A pending `rex agent continue`. `without` lists the members that the operator has excused from promising. */
export interface ContinueOrder extends PromiseRound {
  without: MemberName[];
  /** Once the promotion has begun: the members whose log was not compared before it. */
  uncompared?: MemberName[];
}

export interface MemberDurable {
  dataservice: DataserviceName;
  host: HostName;
  startCount: number;
  /**
   * Identifies the content of the data directory. It is new after a clone, a restore, a rewind or a lost state file.
   */
  incarnation: string;
  /**
   * The id of the host and state directory when the coordinator last replied (see `getHostIdentity`). If the present id
   * differs, this state may be a copy. Null before the first reply.
   */
  place: string | null;
  systemId: string | null;
  /** Whether the member is bootstrapped. Until then the agent only observes. */
  founded: boolean;
  /** The highest epoch and operation of any command. Commands with lower ones are refused. */
  epochSeen: Epoch;
  opSeen: number;
  /** The highest epoch in which this member has begun to make its server writable. */
  attempted: Epoch;
  /**
   * The last epoch in which the server was seen to become writable. If `attempted` is higher, that promotion may still
   * be running.
   */
  opened: Epoch;
  /** The last epoch in which this server may have written to its own log; 0 if the log holds no such writes. */
  ownEpoch: Epoch;
  /** The server was seen writable without a lease. What it wrote then belongs to no reign. */
  wroteOutsideReign: boolean;
  /** A rebuild has begun to replace the data directory, which is unusable until a rebuild finishes. */
  isDamaged: boolean;
  /** This member guarantees that its server will never again accept writes in this epoch or an earlier one. */
  released: Epoch;
  releaseCause: ReleaseCause;
  version: number;
  /**
   * The coordinator's signed summary of its state at `version` (the voucher). Polls send it back, which reveals a
   * coordinator that was restored from an old backup.
   */
  mac: string;
  /**
   * The highest number of any coordinator that has replied. Each takeover by another coordinator raises it. Null while
   * none has taken over.
   */
  installation: SignedInstallation | null;
  policy: Policy;
  policyVersion: number;
  electorate: { version: number; members: MemberName[] };
  /** The newest sync set (the replicas that acknowledge commits) that this member has received; version 0 if none. */
  syncSet: SyncSet;
  /** The operation that froze this member. Only a `follow` of this or a later one ends the freeze. */
  frozenOp: number | null;
  /** The epoch whose successor was being elected when this member was frozen; null if unknown. */
  frozenEpoch: Epoch | null;
  upstream: Upstream | null;
  lease: HeldLease | null;
  /** For how long the promises that this member requests must bind their givers; 0 until a lease has set it. */
  promiseBindsMs: number;
  /** The last promise given; null once it has expired. */
  promise: GivenPromise | null;
  /**
   * The members that an operator has excused from promising (`rex agent continue`), until a coordinator grants a lease
   * again.
   */
  waived?: MemberName[] | undefined;
  /** The epochs that this member has started by itself, until a coordinator has learned of them. */
  localReigns?: LocalReign[] | undefined;
  /** The local epochs for which this member has promised, until a coordinator has learned of them. */
  witnessed?: WitnessedReigns | undefined;
  /** All members of the dataservice, by the newest reply; absent until one has listed them. */
  members?: MemberName[] | undefined;
  /** The replicas of `syncSet` for which commits do not wait, by an operator's order (see `getEffectiveSyncSet`). */
  unawaited?: MemberName[] | undefined;
  /** What has happened since the last reply, until a coordinator has learned of it. */
  journal?: JournalEntry[] | undefined;
  /** The furthest position that the log of this data directory has reached; null if unknown. */
  furthest: Position | null;
}

/** The server as last observed by its engine. */
export interface ServerView {
  /**
   * Set if this view's data may be older than the observation that returned it. It comes from a slow probe that an
   * earlier observation started. That probe still began after the last task ended.
   */
  isLate?: true;
  engine: EngineName;
  report: ServerReport;
  engineVersion: string;
  systemId: string | null;
  /** The end of the log, as last known; null until the server has read its own log to the end. */
  position: Position | null;
  /** Whether the server has read all of the log in its data directory, so that `position` is really the end. */
  isWhole: boolean;
  /** How far the log is applied, as a number for display. */
  applied: number | null;
  /** Age of the newest applied change in milliseconds, 0 when all that was received is applied. */
  latencyMs: number | null;
  /** Whether the server's receiver streams now, and from which address it is configured to stream. */
  receiver: { streaming: boolean; configured: Endpoint | null };
  /** Where the shutdown checkpoint of a clean shutdown begins; null while the server runs, and after a crash. */
  shutdownLsn: Lsn | null;
  /**
   * Where a dead server's log ends, read from its files. Null if the server runs, was shut down cleanly, or the files
   * are unreadable.
   */
  tail: LogPoint | null;
  health: ServerHealth;
  /** The data directory is empty, as on a new host or when its disk is not mounted. */
  isEmpty?: boolean;
  /**
   * The binary log has no gap, and holds no write that the primary lacks. This is only checked for a member that counts
   * as diverged.
   */
  hasNoOwnWrite?: true;
  /** What the host's service manager wants of the server. The engine does not know it: the shell adds it. */
  hostOrder?: HostOrder | undefined;
}

export type TaskKind =
  | "adopt"
  | "promote"
  | "follow"
  | "freeze"
  | "fence"
  | "settle"
  | "start"
  | "prepare"
  | "shut"
  | "reopen"
  | "ask-upstream"
  | "fetch-tail"
  | "rebuild"
  | "provision"
  | "restart"
  | "sync";

/** Work for the engine. Its end comes back as a `finished` event with the same id. */
export type Task =
  | { id: number; kind: "freeze" | "reopen"; deadlineMs: number }
  | ({
      id: number;
      kind: "prepare";
      transactions?: TransactionOrder | undefined;
      deadlineMs: number;
    } & SwitchStopOptions)
  /** With `isAlone` the server starts without replication, even if it had an upstream before. */
  | { id: number; kind: "start"; isAlone: boolean; deadlineMs: number }
  /**
   * With `needsFirewall` the server is touched only when the kernel has applied the firewall rule that was requested
   * last.
   */
  | { id: number; kind: "adopt"; needsFirewall: boolean; deadlineMs: number }
  /**
   * A clean shutdown gets `patienceMs`. Then the fence turns to force, and must be done within `deadlineMs`. With
   * `mayDemote` the server may keep running as a replica.
   */
  | { id: number; kind: "fence"; patienceMs: number; mayDemote?: true; deadlineMs: number }
  /** Waits until no process of the old server can write. A server that was restarted read-only is left alone. */
  | { id: number; kind: "settle"; deadlineMs: number }
  | {
      id: number;
      kind: "shut";
      drainMs: number;
      successor: MemberName;
      stallMs?: number | undefined;
      deadlineMs: number;
    }
  | { id: number; kind: "ask-upstream"; upstream: Upstream; deadlineMs: number }
  | { id: number; kind: "fetch-tail"; from: Peer; epoch: Epoch; until: LogPoint; deadlineMs: number }
  | {
      id: number;
      kind: "rebuild";
      upstream: Upstream;
      fork: LogPoint;
      automatic?: AutomaticRebuild;
      inPlace?: InPlace;
      deadlineMs: number;
    }
  | {
      id: number;
      kind: "provision";
      upstream: Upstream;
      fromBackup?: true;
      automatic?: AutomaticRebuild;
      inPlace?: InPlace;
      deadlineMs: number;
    }
  | { id: number; kind: "restart"; isAlone: boolean; deadlineMs: number }
  /** Makes every process of the running server use this sync set. This task runs concurrently with any other. */
  | { id: number; kind: "sync"; set: SyncSet; deadlineMs: number }
  /** With `mayLackLog`, a replica that is configured to follow this server may have more log. */
  | { id: number; kind: "promote"; timeline: number; mayLackLog?: true; needsFirewall: boolean; deadlineMs: number }
  | { id: number; kind: "follow"; upstream: Upstream; deadlineMs: number };

/** A running task, and the command that gets its result, if any. */
export interface RunningTask {
  id: number;
  kind: TaskKind;
  command: { id: string; op: number } | null;
}

/** A command that waits for the running task, with the lease that came with it. */
export interface QueuedCommand {
  command: Command;
  lease: HeldLease | null;
}

/** Client sessions are blocked for a switch, and replication continues. The block ends by itself after `forMs`. */
export interface SessionBlockState {
  base: Clocks;
  forMs: number;
}

export type MemberPhase =
  | { kind: "observing" }
  /** The server is read-only or down, and will never again write in any epoch that it has attempted. */
  | { kind: "closed"; running: RunningTask | null; queued: QueuedCommand | null }
  | { kind: "opening"; epoch: Epoch; running: RunningTask }
  | { kind: "open"; epoch: Epoch; running: RunningTask | null; sessionBlock: SessionBlockState | null }
  /**
   * The server is being made unable to write. Once that is certain, the epoch `releases` is released, and with
   * `restart` the server is started read-only. With `isGentle` the agent only waits for the old processes to exit
   * (MAINTENANCE).
   */
  | {
      kind: "fencing";
      releases: Epoch;
      cause: ReleaseCause;
      running: RunningTask;
      restart: boolean;
      isGentle: boolean;
    };

export interface MemberLive {
  /** Whether the last reply said that the dataservice is only watched; absent before the first. */
  isWatched?: boolean;
  bootId: string;
  /** Identifies the state directory under this boot of the kernel; null if unknown. */
  place: string | null;
  /** Identifies the state directory across reboots; absent if this host cannot be distinguished from copies of it. */
  machine?: string | undefined;
  fenceMs: number;
  endpoint: Endpoint;
  view: ServerView;
  results: CommandResult[];
  nextTaskId: number;
  /** The number of the newest poll that got a reply. Replies to older polls are dropped. */
  answeredSeq: number;
  nonce: string | null;
  nonceClocks: Clocks | null;
  /**
   * The nonce of the coordinator's newest reply at the time when the observation behind `view` began; null before the
   * first reply. It tells the coordinator how recent the observation is.
   */
  lookedAfter: string | null;
  nextPollMs: number;
  /**
   * The operation whose freeze this process has carried out, while that freeze lasts. `durable.frozenOp` is the freeze
   * that was ordered.
   */
  frozenOp: number | null;
  /** The version of the sync set that the running server was seen to use, and the task that is applying a newer one. */
  sync: { applied: number; taskId: number | null };
  /** Whether the data directory was already damaged when the running rebuild began. */
  wasDamaged: boolean;
  /** The last rebuild was to delete the old data before its copy. */
  isDiscarding?: boolean;
  /**
   * The time of sending the newest poll that the active coordinator answered. Until there is one, the time when this
   * process started.
   */
  lastAnsweredAt: Clocks | null;
  /** The newest reply came from a coordinator that is still taking over, and extends no lease. */
  isUndecided: boolean;
  /** When the coordinator last refused this agent as one of two with the same name. */
  turnedAwayAt: Clocks | null;
  /**
   * When the server was last seen to write or receive log. If an outage began while the coordinator was unreachable,
   * this tells it when.
   */
  logGrew?: Clocks;
  /** When `view` arrived. */
  observedAt?: Clocks;
  /** Since when the server has been stopped, with no task that could start it. */
  stoppedSince: Clocks | null;
  /** The server was stopped when this process began, and has been since. */
  isFoundStopped?: boolean;
  /** How many times in quick succession this process has started its server by itself, and when it last did. */
  localStarts?: { count: number; at: Clocks };
  /** When promises were last requested. */
  promisesRequestedAt: Clocks | null;
  promised: ReceivedPromises;
  /** When `durable.witnessed` last changed in this process. */
  witnessedAt?: Clocks;
  /** How many promises this process has given. */
  promisesGiven: number;
  /** The long promises that the newest reply told this primary to stop relying on. The next poll confirms them. */
  returnedPromises: LongPromiseId[];
  continuing: ContinueOrder | null;
  /** The running attempt of the last primary to resume, and why the one before it has failed. */
  resuming: (PromiseRound & { objections: Objection[] }) | null;
  /** The time without writes that began after the last reply, and has not ended. `sinceWallMs` is null if unknown. */
  outage: (Pick<LocalOutage, "epoch" | "cause" | "isAtMost"> & { sinceWallMs: number | null }) | null;
  /** How many entries this process has added to its journal, and when it added the last. */
  journaled?: { count: number; at: Clocks };
  /** When this process last started an epoch by itself. */
  reopenedAt: Clocks | null;
  /** The members whose promises are missing in this epoch, or were missing when the lease expired; null if none are. */
  missing: { epoch: Epoch; of: MemberName[] } | null;
  /** The hosts that an operator has barred, according to the newest reply. They get no promise and no route. */
  barred: readonly HostName[];
  leaseFirewall: FirewallState;
}

export interface MemberState {
  durable: MemberDurable;
  phase: MemberPhase;
  live: MemberLive;
}

/** Each event carries the three clocks, read when it is passed to the state machine. */
export type MemberEvent =
  /** A task has ended. The shell has observed the server afterwards, and has delivered that observation first. */
  | {
      kind: "finished";
      clocks: Clocks;
      taskId: number;
      /**
       * `value` is what the task has found or counted. For a rebuild it is the new id of the data directory's content.
       */
      outcome: ({ ok: true; value?: string; detail?: string } | { ok: false; code: TaskCode; detail: string }) & {
        transactions?: Transactions;
      };
    }
  /** The progress of a task that copies data. It is reported as the value of the command's result. */
  | { kind: "progressed"; clocks: Clocks; taskId: number; value: string }
  /** A rebuild is about to replace the content of the data directory. */
  | { kind: "replacing"; clocks: Clocks; taskId: number }
  /** `after` is the nonce of the coordinator's newest reply when the observation began. */
  | { kind: "observed"; clocks: Clocks; view: ServerView; after: string | null }
  /** The reply to a poll that was sent at `sent`. */
  | { kind: "replied"; clocks: Clocks; sent: Clocks; reply: Reply }
  /** The coordinator has refused a poll, because another agent reports under this host's name. */
  | { kind: "turned-away"; clocks: Clocks }
  /** A primary requests a promise. The same step produces the response. */
  | { kind: "asked-to-promise"; clocks: Clocks; request: PromiseRequest }
  /**
   * A member has answered the request sent at `sent` with a promise. It binds for the requested `bindsMs` plus
   * `extraMs`.
   */
  | ({
      kind: "promised";
      clocks: Clocks;
      sent: Clocks;
      by: MemberName;
      epoch: Epoch;
      bindsMs: number;
      purpose?: PromiseRequest["purpose"];
    } & PromiseTerms)
  | { kind: "not-promised"; clocks: Clocks; by: MemberName; epoch: Epoch; refusal: string }
  /**
   * An operator guarantees that these members will not be promoted while the coordinator is unreachable. A later step
   * produces the response.
   */
  | { kind: "told-to-continue"; clocks: Clocks; without: MemberName[] }
  /** The kernel has set, or refused, the rule of the effect `id`. */
  | {
      kind: "firewall-set";
      clocks: Clocks;
      id: number;
      outcome: { ok: true } | { ok: false; code: TaskCode; detail: string };
    }
  | { kind: "tick"; clocks: Clocks };

export type MemberEffect =
  | { kind: "run"; task: Task }
  /**
   * Cancels the copy of a `rebuild`, `provision` or `fetch-tail`, or a `follow` that waits for its backlog. That task
   * then fails.
   */
  | { kind: "cancel-copy" }
  /** Makes the kernel apply the rule. The outcome comes back as `firewall-set` with the same id. */
  | { kind: "firewall"; id: number; rule: FirewallRule }
  /**
   * Polls at once. With `concernsOthers`, other hosts are asked to poll too after the reply, because the coordinator
   * may now have commands for them.
   */
  | { kind: "poll"; concernsOthers: boolean }
  /** Asks each of these members for a promise, at once. */
  | { kind: "ask-promises"; of: MemberName[]; request: PromiseRequest }
  /** The response to a request for a promise. A null `refusal` means that the promise is given. */
  | ({ kind: "answer-promise"; refusal: PromiseRefusal | null } & PromiseTerms)
  | { kind: "answer-continue"; answer: ContinueResult };

/** Why something changed on the host, for its log and for tests. */
export type MemberLogEvent =
  | { kind: "started"; phase: MemberPhase["kind"] }
  | { kind: "founded" }
  | { kind: "command-taken"; command: Command["kind"]; id: string }
  | { kind: "command-refused"; command: Command["kind"]; id: string; code: RefusalCode }
  | { kind: "opening"; epoch: Epoch }
  | { kind: "opened"; epoch: Epoch }
  | { kind: "lease-extended"; epoch: Epoch }
  /** All members that could be elected have promised, so the primary keeps writing without the coordinator. */
  | { kind: "promises-held"; epoch: Epoch; by: MemberName[] }
  /** These members have not answered a request for a promise. Without them the lease expires in `leftMs`. */
  | { kind: "promise-missing"; epoch: Epoch; of: MemberName[]; leftMs: number }
  | { kind: "continued"; epoch: Epoch; without: MemberName[] }
  | { kind: "waiver-ended"; of: MemberName[] }
  | { kind: "starting-alone" }
  | { kind: "resumed"; epoch: Epoch }
  | { kind: "not-resumed"; objections: Objection[] }
  /** Commits no longer wait for these replicas. If there are none, they wait for the whole sync set again. */
  | { kind: "sync-lowered"; without: MemberName[] }
  | { kind: "promise-given"; holder: MemberName; epoch: Epoch }
  | { kind: "promise-refused"; holder: MemberName; epoch: Epoch; code: PromiseRefusal }
  | { kind: "fencing"; releases: Epoch; cause: ReleaseCause }
  /** The log ends at `has`, but had reached `had` before. So the data directory is an older copy. */
  | { kind: "log-lost"; had: Position; has: Position }
  | { kind: "fence-failed"; code: TaskCode; detail: string }
  | { kind: "released"; epoch: Epoch; cause: ReleaseCause }
  | { kind: "task-ended"; task: TaskKind; ok: boolean; code: TaskCode | "" }
  | { kind: "door-opened" }
  | { kind: "lease-door"; stands: FirewallRule["kind"] }
  | { kind: "lease-door-failed"; code: TaskCode; detail: string }
  /** A coordinator with this number has taken over. From now on none with a lower number is obeyed. */
  | { kind: "coordinator-chosen"; installation: number }
  | { kind: "late-reply-dropped"; answersSeq: number };

export type RefusalCode =
  | "operation-superseded"
  | "epoch-superseded"
  | "already-attempted"
  | "no-lease"
  | "no-door"
  | "server-down"
  | "server-writable"
  | "wrong-phase"
  | "damaged"
  | "policy"
  | "promised"
  | "not-founded";

/** Why a member refuses to promise. */
export type PromiseRefusal =
  | "not-founded"
  /** Its state is at a new location, where no coordinator has replied yet, so it may be a copy. */
  | "maybe-a-copy"
  | "own-request"
  /** An operator has revoked the last token of the requesting host. */
  | "token-revoked"
  | "epoch-superseded"
  | "promotion-under-way"
  | "frozen-for-a-successor"
  /** The last two are refusals only of an epoch that its holder starts without an operator. */
  | "hears-coordinator"
  /** An operator has left AUTOMATIC, or has excluded the holder. */
  | "operator-decides";

/**
 * The result of one step. If `durable` is a different object than before, the shell writes it, with fsync if `fsync` is
 * set. Only then does it perform the effects, in order.
 */
export interface MemberStep {
  state: MemberState;
  fsync: boolean;
  effects: MemberEffect[];
  events: MemberLogEvent[];
}

/** The view of a server that has not been observed yet, or of a host without a server. */
export const UNOBSERVED_SERVER: ServerView = {
  engine: "postgres",
  report: { state: "stopped" },
  engineVersion: "",
  systemId: null,
  position: null,
  isWhole: false,
  applied: null,
  latencyMs: null,
  receiver: { streaming: false, configured: null },
  shutdownLsn: null,
  tail: null,
  health: UNKNOWN_HEALTH,
};

/** The firewall state of a host that has no firewall rules, and cannot install any. */
export const NO_LEASE_FIREWALL: FirewallState = {
  isEnabled: false,
  canBeBypassed: false,
  isRequired: false,
  requested: { kind: "none" },
  requestId: 0,
  installed: { kind: "none" },
  isPresumed: false,
};

/** The `live` state of a new process. */
export function freshLive(
  initial: Pick<MemberLive, "bootId" | "fenceMs" | "endpoint" | "view" | "nextPollMs" | "machine"> & { place?: string },
): MemberLive {
  return {
    ...initial,
    place: initial.place ?? null,
    leaseFirewall: NO_LEASE_FIREWALL,
    results: [],
    nextTaskId: 1,
    barred: [],
    answeredSeq: 0,
    nonce: null,
    nonceClocks: null,
    lookedAfter: null,
    frozenOp: null,
    sync: NO_SYNC,
    wasDamaged: false,
    lastAnsweredAt: null,
    isUndecided: false,
    turnedAwayAt: null,
    promisesRequestedAt: null,
    promised: { epoch: 0, by: {} },
    promisesGiven: 0,
    returnedPromises: [],
    continuing: null,
    resuming: null,
    outage: null,
    reopenedAt: null,
    missing: null,
    stoppedSince: null,
  };
}

/** The running server has not been seen to use a sync set yet. */
export const NO_SYNC: MemberLive["sync"] = { applied: 0, taskId: null };

/** The `durable` state of an agent that has no state file yet. */
export function freshDurable(
  names: { dataservice: DataserviceName; host: HostName },
  incarnation: string,
): MemberDurable {
  return {
    ...names,
    startCount: 0,
    incarnation,
    place: null,
    systemId: null,
    founded: false,
    epochSeen: 0,
    opSeen: 0,
    attempted: 0,
    opened: 0,
    ownEpoch: 0,
    wroteOutsideReign: false,
    isDamaged: false,
    released: 0,
    releaseCause: "none",
    version: 0,
    mac: "",
    installation: null,
    policy: "automatic",
    policyVersion: 0,
    electorate: { version: 0, members: [] },
    syncSet: { version: 0, k: 0, members: [] },
    frozenOp: null,
    frozenEpoch: null,
    upstream: null,
    lease: null,
    promiseBindsMs: 0,
    promise: null,
    furthest: null,
  };
}
