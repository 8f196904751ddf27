/**
 * The poll that an agent sends and the coordinator's reply, as the two state machines see them. The wire schemas in
 * `protocol/` describe the same shapes, and the compiler checks them against these types. The field names are part of
 * the protocol.
 *
 * Every time in a reply is a duration that the agent counts from when it sent the poll. Clock times of different hosts
 * are never compared.
 */
import type { ReceivedCode } from "./problems/meanings.ts";
import type { AutomaticRebuild, InPlace, RebuildReport } from "./auto-rebuild.ts";
import type { Coordinators } from "./standby.ts";
import type { CutForecast } from "./cut-forecast.ts";
import type { ClientGroup, ConnectorOrigin } from "./direct-sessions.ts";
import type { SessionMoves } from "./kept-sessions.ts";
import type { Clocks } from "./clocks.ts";
import type { Policy, State } from "./datasource.ts";
import type { Errant } from "./errant.ts";
import type { DataserviceName, HostName, MemberName } from "./names.ts";
import type { EngineName, Lsn, Position } from "./position.ts";
import type { Epoch, ProofKind } from "./reign.ts";
import type { AgentKeys } from "./host-replacement.ts";
import type { TransactionOrder, Transactions } from "./transactions.ts";
import type { ReachResult } from "./reach.ts";
import type { BackupReport } from "./backup.ts";
import type { JobOrders, JobRuns } from "./jobs.ts";
import type { ConfigOrder, ConfigReport } from "./server-config.ts";
import type { ProfileOrder, ProfileReport } from "./server-profile.ts";
import type { SecretsOrder, SecretsReport } from "./secrets.ts";
import type { WatchReport } from "./watch.ts";
import type { ProcessProblems } from "./processes.ts";
import type { JournalEntry } from "./local-events.ts";
import type { ServerExit } from "./server-exit.ts";

/** Where clients and replicas reach a server. */
export interface Endpoint {
  host: string;
  port: number;
}

export interface Upstream extends Endpoint {
  member: MemberName;
}

/** The TLS key of a server, as its own agent sees it. Protocol version 8. */
export interface ServerKey {
  /** The SHA-256 of the public key, as base64url. It is null if the server has no TLS. */
  hash: string | null;
  /** Setup has made the certificate, so the applications were written for a server without TLS. */
  isFromSetup: boolean;
}

export interface MemberKey extends Upstream, ServerKey {}

/** Orders an agent to test a connection to a server: immediately when `id` is new, and then every `everyMs`. */
export interface ReachOrder {
  server: Upstream;
  id: string;
  everyMs: number;
}

/** The server as its agent sees it. */
export type ServerReport =
  | { state: "stopped" }
  | { state: "starting" }
  | { state: "unresponsive" }
  /** `inRecovery`: read-only and able to replicate. `writable`: accepts a client's writes at this moment. */
  | { state: "running"; inRecovery: boolean; writable: boolean };

/** Whether a server runs in recovery: read-only, and able to replicate. */
export function isInRecovery(report: ServerReport | undefined): report is Extract<ServerReport, { state: "running" }> {
  return report?.state === "running" && report.inRecovery;
}

/** The state of the server's replication receiver (the WAL receiver, or the I/O thread). */
export type Receiver =
  /** Receiving from `upstream`. */
  | { state: "streaming"; upstream: MemberName | null }
  /**
   * Configured to follow `upstream`, but not receiving. The received position does not change until it streams again.
   */
  | { state: "ended"; upstream: MemberName | null }
  /** Stopped by the `freeze` command of operation `op`, in a way that survives a restart. */
  | { state: "frozen"; op: number }
  /** Follows no server. */
  | { state: "none" };

/**
 * The phase of the member's state machine. In `observing` the member is not bootstrapped yet. In `closed` its server is
 * read-only or down. `opening`, `open` and `fencing` each belong to an epoch.
 */
export type MemberPhase = "observing" | "closed" | "opening" | "open" | "fencing";

/** Why the member's last reign ended, as its own agent saw it. */
export type ReleaseCause =
  | "server-died"
  | "lease-lost"
  | "commanded"
  | "found-in-recovery"
  | "promotion-failed"
  | "unexpectedly-writable"
  /** The open server's log is shorter than it was: its data directory is an older copy. */
  | "log-lost"
  | "none";

/** Whether an agent that has released its epoch for this cause never starts its server at once. */
export function isLeftStopped(cause: ReleaseCause): boolean {
  return cause === "server-died" || cause === "commanded" || cause === "found-in-recovery";
}

export interface CommandResult {
  id: string;
  op: number;
  outcome: "accepted" | "done" | "failed" | "refused";
  /** A stable code for a failure or refusal; empty otherwise. */
  code: string;
  /** The command's result in a form that the coordinator parses; empty if there is none. */
  value: string;
  /** For people; no decision depends on it. */
  detail: string;
  /** The transactions that `prepare` found, or that `prepare` or `shut` terminated. */
  transactions?: Transactions | undefined;
}

/** The state of the connector that an agent runs. */
export interface ConnectorReport {
  pid: number;
  state: "online" | "offline" | "on-hold";
  /** How many connections were accepted since the connector started, and how many of them are open. */
  created: number;
  active: number;
  /** The same counts for each member that served the connections. */
  targets: { member: MemberName; created: number; active: number }[];
  /** Absent with `send_proxy`, and until every connector process has reported. */
  origin?: ConnectorOrigin | undefined;
  /** Present with `keep_sessions`, from the first switch on. */
  sessions?: SessionMoves | undefined;
  /** The sessions that a switch would cut. */
  forecast?: CutForecast | undefined;
  /** Present while a switch holds new connections. */
  round?: RoundReport | undefined;
}

export interface RoundReport {
  /** The latest `DrainRound` whose waiting clients have been let in. */
  number: number;
  /** The longest time that a transaction has been idle whose session is still to be saved. */
  stalledMs: number;
}

/** The maximum length of a command result's `value` and `detail` in a poll, in characters. */
export const MAX_RESULT_TEXT = { value: 200, detail: 2_000 } as const;

/**
 * A promise not to take over that this member has given to the primary `holder`, and that has not expired
 * (Spec: ALONE-4).
 */
export interface PromiseReport {
  holder: MemberName;
  epoch: Epoch;
  remainingMs: number;
  /**
   * Set for a long promise, which a member gives for longer than one lease while it reaches no coordinator either. The
   * holder can return it early, which ends it. `asker` is copied from the `PromiseRequest`.
   */
  long?: { id: string; asker: string } | undefined;
}

/** Identifies a long promise (see `PromiseReport.long`), and the member that gave it. Spec: ALONE-8 */
export interface LongPromiseId {
  by: MemberName;
  id: string;
}

/** An epoch that a primary started without the coordinator, on an operator's command (Spec: ALONE-9). */
export interface LocalReign {
  epoch: Epoch;
  timeline: number;
  fork: Position;
  /** Every other member's log was compared with `fork`, and none had more. */
  isCompared?: true | undefined;
}

/**
 * The local epochs of another member, as its requests for promises have listed them. Its replicas follow it into these
 * epochs, so the coordinator must learn of them even if that member is lost.
 */
export interface WitnessedReigns {
  holder: MemberName;
  reigns: LocalReign[];
}

/** How many epochs in a row a primary can start without a coordinator. */
export const MAX_LOCAL_REIGNS = 10;

/**
 * The replicas of which `k` must acknowledge each commit. If `k` is 0, commits are asynchronous. Within a dataservice
 * `version` only grows, and is never reused.
 */
export interface SyncSet {
  version: number;
  k: number;
  members: MemberName[];
}

/**
 * The request for a promise not to take over. A primary that cannot reach the coordinator sends it to all other members
 * that could be elected.
 */
export interface PromiseRequest {
  holder: MemberName;
  epoch: Epoch;
  /** How long the promise is binding, counted from when the other member receives the request. */
  bindsMs: number;
  /**
   * Identifies the holder's host: its `Poll.machine`, or else its `Poll.place`. Only agents that can return long
   * promises send it.
   */
  asker?: string | undefined;
  /**
   * Set if the holder started `epoch` without the coordinator. The value is the holder's last epoch that a coordinator
   * started.
   */
  continues?: Epoch | undefined;
  /**
   * With a purpose, the response describes the giver's log. `resume` is for an epoch that the holder starts by itself,
   * and `trial` only asks whether that promise would be given. `continue` is for one that an operator has ordered. With
   * `catch-up` an open primary wants to know whether its commits can wait for the giver again.
   */
  purpose?: "trial" | "resume" | "continue" | "catch-up" | undefined;
  /** The holder's local epochs. With `resume` the last is the one that it is about to start. */
  localReigns?: LocalReign[] | undefined;
}

/** What a member says about its own log, in response to a request with a `purpose`. */
export interface PeerLog {
  /** The present end of the log, and the furthest that it has reached, as far as they are known. */
  ends: Position[];
  applied: number | null;
  /** The server runs and has read all of its log, so it has nothing beyond `ends`. */
  isWhole: boolean;
  /** It streams from the member that asks. */
  isStreaming: boolean;
}

/** What comes with a promise. `extraMs` is set if it lasts longer than requested. */
export interface PromiseTerms {
  extraMs?: number | undefined;
  log?: PeerLog | undefined;
}

/** A problem that an agent has found with its server. The message texts are in `problems/servers.ts`. */
export interface ProblemReport {
  /** A stable code, such as `login-refused` or `replay-paused`. */
  code: ReceivedCode;
  /** What was observed, for people; the server's own message if there is one. */
  detail: string;
  /** The settings, standbys or slots that the problem is about. */
  names?: string[] | undefined;
  /** The remedy, if only the agent can know it. */
  remedy?: string | undefined;
  /** The guarantees that do not hold while the problem lasts. */
  breaks?: Guarantee[] | undefined;
}

/** The guarantees of the specification that depend on a server's settings. */
export const GUARANTEES = ["G1", "G2", "G3", "G4", "G5", "G6", "G7"] as const;
export type Guarantee = (typeof GUARANTEES)[number];

/** A required condition of the server that somebody else changed, and that the agent has restored. */
export interface Repair {
  /** Counts the repairs since the agent's start, from 1. */
  seq: number;
  code: string;
  /** What was found and what was done, for people. */
  detail: string;
  /** The guarantees that did not hold until the repair. */
  breaks: Guarantee[];
  /** An upper bound on how long the condition was broken, counted from when it was last seen to hold. */
  gapMs: number;
}

/** What an agent knows about its server besides state and position. */
export interface ServerHealth {
  /** The problems that the agent currently finds with its server. */
  troubles: ProblemReport[];
  /** How long the agent's own test commit has been waiting on this primary; null if none is waiting. */
  commitWaitMs: number | null;
  /**
   * For how long this primary's commits have had to wait for replicas, while none was acknowledged. Absent below
   * `MIN_ACK_WAIT_MS`.
   */
  ackWaitMs?: number | undefined;
  /** How long this primary has not responded to new connections; absent while it responds. */
  acceptWaitMs?: number | undefined;
  /** How long this replica's agent has been unable to connect to an upstream that it had reached before. */
  upstreamWaitMs?: number | undefined;
  /** The address that the agent has been trying during `upstreamWaitMs`. */
  unreached?: Endpoint | undefined;
  /** How long the disk of the data directory, or of the binary log, has been completely full. */
  noSpaceMs?: number | undefined;
  /** A disk of the server is full, or was so recently that the server may still be waiting for space. */
  wasDiskFull?: boolean | undefined;
  /** The primary's client sessions. */
  clients?: ClientGroup[] | undefined;
  /** The oldest position that this server still has on disk. A replica that needs earlier log cannot stream from it. */
  logStart: Lsn | null;
  /**
   * How many bytes of the log contain no records, because the latest complete log files were switched before they were
   * full.
   */
  paddingBytes: number;
  /**
   * Where those bytes without records (the padding) end, if records follow them. If there are two stretches of padding,
   * the records between them count as following the padding. If this is absent, the padding ends at the server's
   * position.
   */
  paddingEnd?: Lsn | undefined;
  /**
   * How many bytes before the position belong to an incomplete record, which ends after the position. Protocol version
   * 3.
   */
  partialBytes?: number | undefined;
  /** The latest repairs, oldest first. */
  repairs?: Repair[] | undefined;
  /** The transactions that this server has and the primary named in `Reply.diverged` does not. */
  errant?: Errant | undefined;
  /**
   * How many transactions this replica is missing that its primary has but never logged, so that replication cannot
   * deliver them.
   */
  unlogged?: number | undefined;
  /**
   * How long the server has been starting, and how many bytes it has read and written in that time.
   */
  start?: { forMs: number; bytes: number } | undefined;
  /** The highest timeline above the server's own that its agent has found in the WAL archive. */
  archivedTimeline?: number | undefined;
  /**
   * Increases while this replica receives its upstream's binary log, even in the middle of a transaction. Protocol
   * version 5.
   */
  streamOffset?: number | undefined;
  /**
   * PostgreSQL's logical replication slots. A replica lists only the usable copies of its primary's slots. Protocol
   * version 5.
   */
  logicalSlots?: string[] | undefined;
  /**
   * Present on a delayed replica. `awaited` means that it cannot stream until it has applied what it already received.
   */
  delay?: "set" | "awaited" | undefined;
  /** Present on a PostgreSQL primary that has such tables. Protocol version 8. */
  unloggedTables?: UnloggedTables | undefined;
  /** A commit before this position has ended its wait, although no replica has acknowledged it. Protocol version 8. */
  cancelledUntil?: Lsn | undefined;
}

/** The number of unlogged tables that have rows, and the first few of them as `DATABASE.SCHEMA.TABLE`. */
export interface UnloggedTables {
  count: number;
  names: string[];
}

export function formatUnloggedTables({ count, names }: UnloggedTables): string {
  return names.join(", ") + (count > names.length ? ` and ${count - names.length} more` : "");
}

/** A shorter wait for acknowledgements is not reported, because each report costs a poll. */
export const MIN_ACK_WAIT_MS = 2_000;

export type Padding = Pick<ServerHealth, "paddingBytes" | "paddingEnd">;

/** Copies only the padding fields. Without input, it returns a padding of 0 bytes. */
export function pickPadding(known: Padding | null | undefined): Padding {
  const { paddingBytes = 0, paddingEnd } = known ?? {};
  return paddingEnd === undefined ? { paddingBytes } : { paddingBytes, paddingEnd };
}

/** The health that is assumed for a server that has not been observed yet. */
export const UNKNOWN_HEALTH: ServerHealth = { troubles: [], commitWaitMs: null, logStart: null, paddingBytes: 0 };

/**
 * The limits of `ServerHealth` in a poll: the number of problems, repairs and names, and the length of a `detail` and
 * of a name in characters.
 */
export const MAX_HEALTH_REPORT = { count: 16, detail: 500, repairs: 4, names: 32, name: 100 } as const;

export interface MemberServerReport {
  phase: MemberPhase;
  endpoint: Endpoint;
  engine: EngineName;
  engineVersion: string;
  systemId: string | null;
  report: ServerReport;
  /** The newest known position; null until the server has responded once. */
  position: Position | null;
  /**
   * Whether `position` is the true end of the log. It is false while the data directory may hold log that the server
   * has not read yet.
   */
  isWhole: boolean;
  /** The furthest position that this data directory was seen to reach, as its agent remembers it; null if unknown. */
  furthest: Position | null;
  /** How far the log is applied, as a number in the form of `positionNumber`. */
  applied: number | null;
  /** The age of the newest applied change; 0 if everything that was received is applied. */
  latencyMs: number | null;
  receiver: Receiver;
  /**
   * The newest nonce that the agent had when it began this probe of the server. It proves that the probe was made after
   * the reply with that nonce. Null before the first nonce, and from older agents.
   */
  lookedAfter: string | null;
  /**
   * The start of the last shutdown checkpoint, if the server was shut down cleanly. Everything that clients wrote comes
   * before it. Null while the server runs, and after a crash.
   */
  shutdownLsn: Lsn | null;
  /**
   * The end of a dead server's log, read from its files. After a crash `position` is the same; after a clean
   * shutdown that is the start of the shutdown checkpoint. Null while the server runs, and if the log could not be read.
   */
  tail: LogPoint | null;
  /**
   * Whether a switch blocks client sessions: `shut` while the agent terminates every one of them. Replication
   * continues. This is unrelated to the lease firewall (`hasLeaseDoor`).
   */
  door: "open" | "shut";
  /** A rebuild of the data directory was begun and not finished: nothing in it can be trusted. */
  isDamaged: boolean;
  /** The sync set that every process of the server was seen to use since its last start; null if there was none. */
  sync: SyncSet | null;
  /**
   * Whether the server was seen to accept writes outside a reign, for example after a manual promotion. Its log may
   * then hold records that no other server has, under a timeline number that other servers also use. Only a rebuild
   * clears this.
   */
  wroteOutsideReign: boolean;
  health: ServerHealth;
}

/**
 * The number that a coordinator chose when it took over from another, with its signature. Agents obey the coordinator
 * with the highest number. Spec: ONE-2
 */
export interface SignedInstallation {
  number: number;
  mac: string;
}

/**
 * What the host's service manager is doing with the server: `stop` for `systemctl stop` or a shutdown of the host,
 * `start` for `systemctl start`.
 */
export type HostOrder = "stop" | "start";

export interface Poll {
  protocol: number;
  dataservice: DataserviceName;
  host: HostName;
  /** How many times this agent has started. It is fsynced before the first poll of each start. */
  startCount: number;
  /** Increases with every poll since that start. */
  seq: number;
  /** The nonce of the newest reply received, and the clocks when it was received; null before the first. */
  nonce: string | null;
  nonceClocks: Clocks | null;
  /** The clocks when the poll is sent. */
  clocks: Clocks;
  /** The highest epoch and operation number that this agent has seen. */
  epochSeen: Epoch;
  opSeen: number;
  /** The highest epoch in which this member has begun to open its server. */
  attempted: Epoch;
  /** The last epoch in which this member may itself have written to its log; 0 if there is none, as after a rebuild. */
  ownEpoch: Epoch;
  /** The highest epoch that this member has released: it will never write in it again. */
  released: Epoch;
  releaseCause: ReleaseCause;
  version: number;
  mac: string;
  /** The id of the data directory's content. It changes with every rebuild. */
  incarnation: string;
  /**
   * Identifies where this agent runs: the kernel's current boot, and the agent's state directory. A copy of that state
   * that is started elsewhere reports a different value. Null from older agents.
   */
  place: string | null;
  /** The longest time that this agent may need to fence its server. */
  fenceMs: number;
  /**
   * Whether the host has a lease firewall ("door"), which closes the server's port when the lease ends. The coordinator
   * then does not wait for a fence.
   */
  hasLeaseDoor: boolean;
  electorateVersion: number;
  policyVersion: number;
  /**
   * Set if the policy is MAINTENANCE, but the lease firewall may still close the port automatically. Protocol version
   * 4.
   */
  awaitsFirewall?: true | undefined;
  /** The version of the newest sync set that this member has received. */
  syncSeen: number;
  /** The remaining time of the lease; null without a lease. */
  leaseRemainingMs: number | null;
  /** The member's server; null on a host that runs only a connector. */
  server: MemberServerReport | null;
  connector: ConnectorReport | null;
  /** Where this agent's peer channel listens; null when it has none. */
  peer: Endpoint | null;
  results: CommandResult[];
  promises: PromiseReport[];
  /**
   * The long promises (see `PromiseReport.long`) that were given to this agent, and that it no longer relies on.
   */
  returnedPromises?: LongPromiseId[] | undefined;
  /**
   * Identifies the host like `place`, but does not change with a reboot. Absent if the host cannot be distinguished
   * from its copies.
   */
  machine?: string | undefined;
  /**
   * The members that an operator has excused from promising, with `rex agent continue --without`.
   */
  waived?: MemberName[] | undefined;
  /**
   * The epochs that this member started without a coordinator, oldest first. They are sent until a coordinator has
   * replied.
   */
  localReigns?: LocalReign[] | undefined;
  /** With `unansweredMs`: for how long at most this primary has completed no writes. */
  outageMs?: number | undefined;
  /** Sent until a coordinator has replied. */
  witnessed?: WitnessedReigns | undefined;
  /** What happened while no coordinator replied, oldest first. */
  journal?: JournalEntry[] | undefined;
  /**
   * The highest coordinator number that this host has seen, and the members that may be elected, as far as the host
   * knows.
   */
  installation?: (SignedInstallation & { electorate: MemberName[] }) | undefined;
  /** How long no active coordinator has replied; absent if one replied to the last poll. */
  unansweredMs?: number | undefined;
  /** Sent with `unansweredMs`: how long ago the agent last saw its server write or receive log. */
  logGrewMsAgo?: number | undefined;
  /**
   * The hosts that may have a running route for writers from this agent itself (Spec: DOOR-6). `unknown` while a route
   * from an earlier agent process may run.
   */
  routedHosts?: HostName[] | "unknown" | undefined;
  /** The `id` of the `Coordinators` addresses that this host has stored. */
  coordinatorsId?: number | undefined;
  /** Absent until the agent has seen its server. */
  serverKey?: ServerKey | undefined;
  /** The agent's progress with `Reply.secrets`. */
  secrets?: SecretsReport | undefined;
  /**
   * What the host's service manager is doing with the server. `stop` is reported until the next start or boot, and
   * `start` until the server runs.
   */
  hostOrder?: HostOrder | undefined;
  /** Absent while all of the host's processes are healthy. */
  processes?: ProcessProblems | undefined;
  serverExit?: ServerExit | undefined;
  rebuild?: RebuildReport | undefined;
  backup?: BackupReport | undefined;
  jobs?: JobRuns | undefined;
  /** The keys of agent.toml that a replacement for this host inherits. */
  agentKeys?: AgentKeys | undefined;
  /** Sent by a host that has replaced another: see `buildStreamName`. */
  streamTag?: string | undefined;
  /**
   * The host's state in `rex config`. Absent if it has never had a configuration document, nor been told to try or
   * apply one.
   */
  config?: ConfigReport | undefined;
  /** The results of `Reply.reach`; absent if the host cannot test connections. */
  reach?: ReachResult[] | undefined;
  /** Absent on a host without a server. */
  profile?: ProfileReport | undefined;
  /** Whether a member's host is ready to be managed, and who else manages it. */
  watch?: WatchReport | undefined;
}

/**
 * The fields of every command. `id` is never reused. `deadlineMs` counts from when the agent sent the poll whose reply
 * brought the command.
 */
interface CommandHead {
  id: string;
  op: number;
  epoch: Epoch;
  deadlineMs: number;
}

/** What the coordinator can command a member to do. */
export type Command =
  /** Bootstrap this member as the primary while its server is already serving clients. No session is interrupted. */
  | ({ kind: "adopt" } & CommandHead)
  /**
   * Open the server in `epoch`; always sent together with the lease of that epoch. The log continues on timeline
   * `timeline` or a higher one, which no earlier epoch can have used.
   */
  | ({ kind: "promote"; proof: ProofKind; timeline: number } & CommandHead)
  /** Stream from `upstream`. This ends a freeze by this or an earlier operation. */
  | ({ kind: "follow"; upstream: Upstream } & CommandHead)
  /** Stop receiving log, in a way that survives a restart, and report the final position. */
  | ({ kind: "freeze"; proof: ProofKind } & CommandHead)
  /**
   * Make certain that the server cannot write, and report `released`. A clean shutdown may take up to `patienceMs`, but
   * no longer than the lease runs. After that the fence escalates. With `mayDemote` the server may
   * keep running as a replica instead, and the result's value is then `DEMOTED`.
   */
  | ({ kind: "fence"; patienceMs: number; mayDemote?: true | undefined } & CommandHead)
  /**
   * Write a checkpoint while clients continue, so that the following shutdown is short, and report long transactions.
   * `transactions` is sent only to an agent that has reported some.
   */
  | ({ kind: "prepare"; transactions?: TransactionOrder | undefined } & SwitchStopOptions & CommandHead)
  /**
   * Block sessions. New and idle sessions are terminated immediately, and the others when their transaction ends or
   * after `drainMs`. The command is done when no session is left. `heir` is the successor. The result's value says how
   * many sessions were terminated, and whether the successor has confirmed all of their writes
   * (`shared/domain/session-block.ts`). The block ends automatically at the deadline. With `stallMs` (protocol version
   * 6) it also ends, and reports a stall, when a transaction has been idle for that long.
   */
  | ({ kind: "shut"; drainMs: number; heir: MemberName; stallMs?: number | undefined } & CommandHead)
  /** Lift the session block. */
  | ({ kind: "reopen" } & CommandHead)
  /** Query whether `upstream` accepts writes. The result's value is `writable`, `read-only` or `no-answer`. */
  | ({ kind: "ask-upstream"; upstream: Upstream } & CommandHead)
  /**
   * Discard what this server's log holds beyond `fork`, and rebuild the data directory from `upstream`, by the method
   * that the agent's configuration allows. The discarded log is first copied aside. Leaves the server stopped.
   */
  | ({
      kind: "rebuild";
      upstream: Upstream;
      fork: LogPoint;
      automatic?: AutomaticRebuild | undefined;
      inPlace?: InPlace | undefined;
    } & CommandHead)
  /**
   * Fetch from the agent `from` the log that its dead server has beyond this server's, up to `until`. The command's
   * epoch is that of the dead server. The command is done when the log is replayed, and its value is the number of
   * bytes.
   */
  | ({ kind: "fetch-tail"; from: Peer; until: LogPoint } & CommandHead)
  /** Start a stopped server, read-only. */
  | ({ kind: "start" } & CommandHead)
  /**
   * Replace the data directory with a copy of `upstream`, whatever it contains. The old content is kept next to it.
   * Leaves the server stopped. While the copy runs, the result's value comes from `encodeCopyProgress`
   * (`shared/domain/copy-progress.ts`). With `fromBackup` the host's newest backup is restored instead; that is sent
   * only to an agent that reports `canRestore`.
   */
  | ({
      kind: "provision";
      upstream: Upstream;
      fromBackup?: true | undefined;
      inPlace?: InPlace | undefined;
      automatic?: AutomaticRebuild | undefined;
    } & CommandHead)
  /** Shut a read-only server down cleanly, and start it again. */
  | ({ kind: "restart" } & CommandHead)
  /** Abort the copy that a `provision` or `rebuild` is making. The command is done when no copy is running. */
  | ({ kind: "cancel" } & CommandHead);

/**
 * The right to write in `epoch` for `ttlMs`, counted from when the agent sent the poll whose reply brought the lease.
 */
export interface Lease {
  epoch: Epoch;
  ttlMs: number;
  /**
   * Whether the holder has a lease firewall ("door"). The coordinator then does not wait for a fence when the lease
   * ends.
   */
  hasLeaseDoor: boolean;
  /** The members that may be elected, and the version of that list. */
  electorateVersion: number;
  electorate: MemberName[];
  /** How long a promise to the holder is binding. It equals the coordinator's whole wait for this lease to expire. */
  promiseBindsMs: number;
}

/** A position in a log. */
export interface LogPoint {
  timeline: number;
  lsn: Lsn;
}

/** Where a connector sends traffic. The route is valid for `validMs`, counted from when the agent sent the poll. */
export type Route =
  /** While `hold` is set, open sessions continue and new connections wait. */
  | {
      service: "read-write";
      epoch: Epoch;
      target: Upstream | null;
      hold: boolean;
      validMs: number;
      /** How long ago the target last polled. */
      heardMsAgo?: number | undefined;
      /** The target of the switch for which new connections wait. */
      switchTo?: MemberName | undefined;
      /** For how much longer clients are to wait for a primary, even beyond `hold_timeout_ms`. */
      holdMs?: number | undefined;
      /** The switch for which the connector is to save idle sessions, while clients continue. */
      prepareFor?: SessionPreparation | undefined;
      /** Set while the primary does not block sessions yet, so that clients may be let in. */
      round?: DrainRound | undefined;
      /**
       * Set if this epoch began with a switch from that earlier epoch, and so has all of its commits. Protocol version
       * 3.
       */
      inherits?: Epoch | undefined;
      /** No commit waits for a replica, so no cancel can end such a wait. Protocol version 8. */
      isAsync?: true | undefined;
    }
  /** The replicas that may serve readers. None has data older than `maxLatencyMs`. */
  | { service: "read-only"; epoch: Epoch; targets: Upstream[]; maxLatencyMs: number; validMs: number };

/**
 * The request with which a connector that cannot reach the coordinator asks whether a replica may serve readers in this
 * primary's reign.
 */
export interface ReaderRequest {
  primary: MemberName;
  epoch: Epoch;
  maxLatencyMs: number;
}

/** Another agent of the dataservice. */
export interface Peer {
  host: HostName;
  endpoint: Endpoint;
}

/**
 * Another member still needs all log from `from` on. While that position is unknown, `from` is null and no log may be
 * removed.
 */
export interface LogNeed {
  member: MemberName;
  from: Lsn | null;
}

/**
 * The agent's own member as the dataservice sees it. The agent uses this only to respond to load balancers' health
 * checks.
 */
export interface OwnDatasource {
  state: State;
  /** Whether connectors route readers to this member. */
  isReadable: boolean;
  /** Whether this member is in the sync set. */
  isSync: boolean;
  /** The end of the primary's log at its last poll; null while there is no primary. */
  primaryEnd: Lsn | null;
}

/** Sent to a MariaDB or MySQL member that has diverged. Its agent then reports the errant transactions. */
export interface Divergence {
  primary: Upstream;
  /** Whether a `rebuild` may skip the clone if the agent finds that the errant transactions changed no data. */
  mayRepair: boolean;
}

/**
 * With `drain` the connector refuses new clients, and open sessions continue. With `offline` it also ends the open
 * sessions.
 */
export type ConnectorOrder = "online" | "drain" | "offline";

/** What operators have requested for a host's connector. */
export interface ConnectorOrders {
  order: ConnectorOrder;
  /** Replicas that get no new sessions. The read-only route still lists them, so that open sessions continue. */
  draining: MemberName[];
  /** Members in other sites, which get readers only if no other replica can serve them. */
  remote?: MemberName[] | undefined;
}

export interface Reply {
  protocol: number;
  /** The sequence number of the poll that this reply is for. */
  answersSeq: number;
  nonce: string;
  version: number;
  mac: string;
  nextPollMs: number;
  policy: Policy;
  policyVersion: number;
  /** Set if this reply grants or extends a lease. Null does not shorten or end the current lease. */
  lease: Lease | null;
  /**
   * Says that the member's reign in this epoch is over. Only this field definitely refuses a lease. A null `lease` does
   * not.
   */
  leaseEnded: { epoch: Epoch; mac: string } | null;
  commands: Command[];
  /** The sync set for this member's server, used immediately or when it becomes the primary. Null means no change. */
  sync: SyncSet | null;
  /** With `degrade`, how long this primary's commits wait before the coordinator lowers its sync set. */
  degradeMs?: number | undefined;
  /** Whether a MariaDB member's agent is too old to repeat a lost acknowledgement; absent if unknown. Protocol version 8. */
  hasOldAgents?: boolean | undefined;
  /** The log that the other members need; absent while it is unknown. */
  logNeeds?: LogNeed[] | undefined;
  /** Absent on a host without a server. */
  datasource?: OwnDatasource | undefined;
  diverged?: Divergence | undefined;
  routes: Route[];
  /** Absent while nothing is ordered. */
  connector?: ConnectorOrders | undefined;
  /** The jobs that the agent is to run; it runs no others. */
  jobs?: JobOrders | undefined;
  config?: ConfigOrder | undefined;
  /**
   * The response to `Poll.hostOrder` being `stop`: the host need not wait for a switch, and may stop the server.
   */
  mayStop?: true | undefined;
  /** The servers to which the agent is to test connections. */
  reach?: ReachOrder[] | undefined;
  /** Sent only if the poll had `profile`, and while the server may be queried. */
  profile?: ProfileOrder | undefined;
  /** The dataservice is only watched, so the reply has no commands and no routes. */
  watched?: true | undefined;
  /** The long promises (see `PromiseReport.long`) that this host holds, and is to give back. */
  returnPromises?: LongPromiseId[] | undefined;
  /** The `id` of the long promise that this host gave, once the primary has given it back. */
  promiseReturned?: string | undefined;
  /** All members of the dataservice. The last primary needs the promise of each to resume. */
  members?: MemberName[] | undefined;
  /** The local epoch for which this host has given a promise, once the coordinator has recorded it. */
  knownLocalEpoch?: Epoch | undefined;
  /** The hosts that were removed, or whose last token was revoked. */
  barred?: HostName[] | undefined;
  /**
   * The hosts that the agent is to nudge if this poll reported a change: those that the operation is waiting for, or
   * that must react immediately.
   */
  call: HostName[];
  /** The other agents that can be reached, and the key that all of them share. */
  peers: Peer[];
  peerKey: string;
  /** The keys that the members' agents report. */
  serverKeys?: MemberKey[] | undefined;
  /** The secrets that the host is to hold, until it has confirmed them. */
  secrets?: SecretsOrder | undefined;
  /**
   * The number of this coordinator, by which agents rank coordinators. Absent if it never took over from another. While
   * `decides` is false, the coordinator is not active yet: it sends no lease, command or route, and the reply's policy
   * and version must be ignored.
   */
  installation?: (SignedInstallation & { decides: boolean }) | undefined;
  /**
   * The addresses of the active and the standby coordinator. Sent only while the host has stored different ones.
   */
  coordinators?: Coordinators | undefined;
}

/** The result value of a fence that left the server running read-only. Spec: PROOF-8 */
export const DEMOTED = "demoted";

/** How a MariaDB or MySQL primary will be stopped in a switch, so that it can prepare for that. */
export interface SwitchStopOptions {
  mayDemote?: true | undefined;
  /** The host is about to stop the server, whether or not the switch has finished. */
  isUrgent?: true | undefined;
}

export interface SessionPreparation {
  op: number;
  target: MemberName;
  /**
   * How long readers on the target have to finish their transactions before the connector makes new clients wait. If
   * absent, the switch waits for those readers while clients are already waiting.
   */
  readersMs?: number | undefined;
}

/** One attempt of a switch to wait for the open transactions. Every round after round 0 lets the waiting clients in. */
export interface DrainRound {
  op: number;
  number: number;
  /** Clients that arrive within this time are let in too. */
  openMs: number;
  /** For how long a connector may let statements outside of transactions pass. */
  forMs: number;
}
