/**
 * A simulated server, of any engine: a process that starts in recovery, a log made of timelines, streaming replication, and
 * clients that write whenever they can.
 *
 * It also imitates the inconvenient behaviour of a real one. Two promotions from one position choose the same timeline
 * number, unless numbers are reserved. A replica compares only these numbers. The unsent end of the log is lost with a
 * killed server. MariaDB and MySQL differ: they count transactions, do not sync what they receive, and let an
 * administrator write on a replica. On MySQL a commit that waits for replicas is in the log, and not applied.
 */
import { type Endpoint, MIN_ACK_WAIT_MS, type ServerHealth, type ProblemReport } from "#shared/domain/messages.ts";
import type { EngineName, Position } from "#shared/domain/position.ts";
import type { ServerView } from "#shared/core/member/state.ts";
import * as logs from "./log.ts";
import type { Log } from "./log.ts";
import type { Network } from "./network.ts";
import type { Random } from "./random.ts";
import { ServerConfig } from "./server-config.ts";
import { SyncResets } from "./sync-resets.ts";
import { Defects } from "./defects.ts";
import type { World } from "./world.ts";

const RECONNECT_MS = 200;
/** A receiver that hears nothing for this long ends its stream. */
const RECEIVER_TIMEOUT_MS = 2_500;
const KEEPALIVE_MS = 500;
const LONGEST_READ_MS = 5_000;
/** An agent reports `wasDiskFull` for this long after the disk has room again. */
const SPACE_RETRY_MS = 70_000;
/** How much log a slow replica receives in a millisecond. That is a third more than clients write. */
const SLOW_RECEPTION = { bytes: 7, transactions: 0.012 };

/** A client's write. `isGuarded`: replicas had to acknowledge it before its client got success. */
export interface Write {
  branch: number;
  lsn: number;
  isGuarded: boolean;
}

/** The replicas that a commit waits for. */
export interface SyncNames {
  k: number;
  members: readonly string[];
}

type Process =
  | { kind: "stopped" }
  | { kind: "starting"; life: number }
  | { kind: "running"; life: number; inRecovery: boolean };

interface Stream {
  upstream: Server;
  heardAtMs: number;
}

/** A replica that receives log without replaying it. Everything after `from` is not applied. */
interface HeldReplay {
  from: number;
  sinceMs: number;
  /** Whether a person has paused the replay, which the server reports. Otherwise a long query delays it. */
  isPaused: boolean;
}

/** A data directory, and the major version of the programs that run on it. */
export type Directory = Pick<Server, "major" | "log" | "isEmpty" | "shutdownLsn" | "syncNames" | "conninfo">;

export interface ServerPorts {
  world: World;
  network: Network;
  random: Random;
  engine: EngineName;
  /** Whether the end of a dead server's log can be read. */
  readsTails: boolean;
  /** The longest delay of log on its way to a replica. */
  streamsTakeMs: number;
  /** Returns a new branch number, which is never used twice. */
  nextBranch: () => number;
  serverAt: (endpoint: Endpoint) => Server | null;
  /** Called when the process or its stream has ended, or when the server begins or ceases to accept writes. */
  onChange: (server: Server) => void;
  /** Whether the lease firewall blocks all traffic to the server's port. */
  isCutOff: (server: Server) => boolean;
  /** Called when a stream begins. */
  onConnect: (replica: Server, upstream: Server) => void;
  /** Called when the server acknowledges a client's write. */
  onAcknowledge: (server: Server, write: Write) => void;
}

export class Server {
  readonly name: string;
  readonly endpoint: Endpoint;
  process: Process;
  log: Log = logs.FIRST_LOG;
  major = 18;
  conninfo: Endpoint | null = null;
  /** Whether the next start ends in recovery. Only a server that was never managed lacks the signal file. */
  standbySignal: boolean;
  isHung = false;
  isAsleep = false;
  withholdsAcks = false;
  receivesSlowly = false;
  /** Client sessions are terminated. Sometimes a client still completes a write. */
  isSessionBlocked = false;
  /** A person has opened the server with `pg_promote()`, and Interrex does not know it. */
  isByHand = false;
  /** Its data directory holds no data. */
  isEmpty = false;
  /** Why the server refuses its own agent's connections. All other clients are served. */
  refusal: ProblemReport | null = null;
  /** Where the last orderly stop's shutdown checkpoint begins. Null after any other end, and while the server runs. */
  shutdownLsn: number | null = null;
  /** Stored in the data directory. */
  syncNames: SyncNames = { k: 0, members: [] };
  /** From its agent's configuration. */
  streamTag: string | undefined;
  /** The name under which it acknowledges, if that is not its host's. */
  streamName: string | undefined;
  readonly config = new ServerConfig();
  readonly syncResets = new SyncResets();
  /** The acknowledged writes of this server's own clients. */
  readonly acknowledged: Write[] = [];
  stream: Stream | null = null;
  /** The log before somebody wrote on this replica. It receives nothing more until it is rebuilt. */
  #beforeOwn: Log | null = null;
  readonly #ports: ServerPorts;
  readonly #followers = new Set<Server>();
  /** Writes that wait for replicas, and how far each replica has reported to have flushed. */
  #waiting: Write[] = [];
  #flushed = new Map<string, number>();
  /** When the last commit was completed, or the first one began to wait after that. */
  #waitingSinceMs = 0;
  /** When a probe first saw the wait that began at `forWait`. */
  #waitSeen: { forWait: number; atMs: number } | null = null;
  #receivedAtMs = 0;
  /** MariaDB syncs its relay log only while it acknowledges commits. */
  #syncsReceived = false;
  /** The log of which a loss of power has last taken the end. */
  #beforePowerLoss: Log | null = null;
  #lives = 1;
  /** The number of starts when it was given its data directory. */
  #livesBefore = 0;
  #position: { log: Log; position: Position } | null = null;
  /** Since when the server has completed nothing, because its disk or the whole server hangs. */
  #stuckSinceMs: number | null = null;
  #isDiskStuck = false;
  /** Since when its disk has no space: it writes and receives nothing, and answers as before. */
  #fullSinceMs: number | null = null;
  #freedAtMs = Number.NEGATIVE_INFINITY;
  /** Since when the network has kept this replica from its upstream. */
  #unreachedSinceMs: number | null = null;
  /** The upstream that it has reached since it began to follow it. An agent reports the loss of no other. */
  #reachedUpstream: Server | null = null;
  /** Since when the postmaster alone hangs: sessions and streams continue, and no new one begins. */
  #closedSinceMs: number | null = null;
  /** Killed while the disk hangs. Processes that wait for the disk end only when it continues. */
  #isDying = false;
  readonly defects = new Defects();
  #heldReplay: HeldReplay | null = null;
  #lastView: ServerView | null = null;
  #isConnecting = false;
  /** Until then the agent reads MariaDB's log to find how an orderly stop has ended. */
  #isReadAtMs = 0;

  constructor(
    ports: ServerPorts,
    name: string,
    options: { endpoint: Endpoint; inRecovery: boolean; standbySignal: boolean },
  ) {
    this.#ports = ports;
    this.name = name;
    this.endpoint = options.endpoint;
    this.standbySignal = options.standbySignal;
    this.process = { kind: "running", life: 1, inRecovery: options.inRecovery };
    this.#writeSoon();
  }

  /** Whether the server would acknowledge a client's write at this moment. */
  get accepts(): boolean {
    return this.isAnswering && !this.#isDiskStuck && this.process.kind === "running" && !this.process.inRecovery;
  }

  /** Whether the server answers clients that can connect. */
  get isAnswering(): boolean {
    const isAwake = !this.isHung && !this.isAsleep && !this.#isDying;
    return this.process.kind === "running" && isAwake && !this.isCutOff;
  }

  /** For how long commits have been waiting while none was completed. */
  get unacknowledgedForMs(): number {
    return this.#waiting.length === 0 ? 0 : this.#ports.world.nowMs - this.#waitingSinceMs;
  }

  get isDiskStuck(): boolean {
    return this.#isDiskStuck;
  }

  /** For how long its disk, or the whole server, has hung; null while neither does. */
  get stuckForMs(): number | null {
    return this.#stuckSinceMs === null ? null : this.#ports.world.nowMs - this.#stuckSinceMs;
  }

  /** Whether it was killed, and some processes still exist. */
  get isDying(): boolean {
    return this.#isDying;
  }

  /** Whether its port is closed to everybody. */
  get isCutOff(): boolean {
    return this.#ports.isCutOff(this);
  }

  /** Something outside the process has changed whether the server can be reached. */
  lookAgain(): void {
    this.#changed();
  }

  /** The number of the server's current start; null while it is stopped. */
  get life(): number | null {
    return this.process.kind === "stopped" ? null : this.process.life;
  }

  get timeline(): number {
    return logs.timelineOf(this.log);
  }

  get position(): Position {
    if (this.#position?.log !== this.log) this.#position = { log: this.log, position: this.#positionNow() };
    return this.#position.position;
  }

  #positionNow(): Position {
    const position = logs.positionOf(this.#beforeOwn ?? this.log, this.#ports.engine);
    return this.#beforeOwn === null ? position : { ...position, own: `0-1-${this.log.end}` };
  }

  get #isBinlog(): boolean {
    return this.#ports.engine !== "postgres";
  }

  /** The first of MySQL's commits that wait. */
  get #uncommitted(): Write | undefined {
    return this.#ports.engine === "mysql" ? this.#waiting[0] : undefined;
  }

  /** How far the log is applied. */
  get applied(): number {
    if (this.#beforeOwn !== null) return this.#beforeOwn.end;
    if (this.#uncommitted) return this.#uncommitted.lsn - 1;
    return this.#heldReplay ? Math.min(this.#heldReplay.from, this.log.end) : this.log.end;
  }

  /** Whether it takes long to apply what it has received, and continues with it. */
  get isApplying(): boolean {
    return this.#heldReplay?.isPaused === false && this.applied < this.log.end;
  }

  /** Whether its log contains a write that this or another server has acknowledged. */
  holds({ lsn, branch }: Write): boolean {
    return lsn <= this.log.end && logs.branchAt(this.log, lsn) === branch;
  }

  /** An operator runs `pg_upgrade` on the stopped server's data. False if it runs, or did not stop in good order. */
  upgrade(systemId: string): boolean {
    if (this.process.kind !== "stopped" || this.shutdownLsn === null) return false;
    this.log = logs.upgraded(this.log, systemId);
    this.#lastView = null;
    return true;
  }

  get directory(): Directory {
    const { major, log, isEmpty, shutdownLsn, syncNames, conninfo } = this;
    return { major, log, isEmpty, shutdownLsn, syncNames, conninfo };
  }

  /** Whether it has been started since `use`. */
  get hasStarted(): boolean {
    return this.#lives > this.#livesBefore;
  }

  /** Its agent is pointed to another data directory. */
  use(directory: Directory): void {
    this.kill();
    Object.assign(this, directory);
    [this.standbySignal, this.#lastView, this.#livesBefore] = [true, null, this.#lives];
  }

  /** The operator continues with the cluster from before a `pg_upgrade`. */
  goBackTo(before: Log): void {
    if (before.systemId === this.log.systemId) return;
    this.kill();
    this.log = before;
    this.#lastView = null;
  }

  /** An operator stops the server, and gives its agent an empty data directory. */
  empty(): void {
    this.kill();
    this.isEmpty = true;
    this.#lastView = null;
  }

  /** What a probe observes. For a server that does not answer it is the last observation, without a stream. */
  view(): ServerView {
    if (this.process.kind === "running" && !this.isHung && !this.#isDying && this.refusal === null) {
      const { applied } = this;
      if (!this.process.inRecovery) this.#restoreSoon();
      this.#lastView = {
        engine: this.#ports.engine,
        report: { state: "running", inRecovery: this.process.inRecovery, writable: !this.process.inRecovery },
        engineVersion: `${this.major}.0`,
        systemId: this.log.systemId ?? logs.SYSTEM_ID,
        position: this.position,
        isWhole: true,
        applied,
        latencyMs: this.#latencyMs,
        receiver: { streaming: this.stream !== null, configured: this.conninfo },
        shutdownLsn: null,
        tail: null,
        health: { ...this.#health(), ...this.#measureAckWait() },
      };
      return this.#lastView;
    }
    const isDown = this.process.kind === "stopped";
    const isRead = this.#ports.world.nowMs >= this.#isReadAtMs;
    const endOfStopped = isDown && isRead && this.shutdownLsn !== null ? logs.lsnText(this.shutdownLsn) : null;
    const hasTail = isDown && this.shutdownLsn === null && this.#ports.readsTails && !this.isEmpty;
    const state = isDown ? "stopped" : this.process.kind === "starting" ? "starting" : "unresponsive";
    return {
      engine: this.#ports.engine,
      report: { state },
      engineVersion: `${this.major}.0`,
      systemId: this.isEmpty ? null : (this.log.systemId ?? logs.SYSTEM_ID),
      position: hasTail ? this.position : this.#lastPosition(endOfStopped),
      isWhole: hasTail,
      applied: this.#lastView?.applied ?? null,
      latencyMs: null,
      receiver: { streaming: false, configured: this.conninfo },
      shutdownLsn: endOfStopped,
      tail: hasTail ? { timeline: this.timeline, lsn: logs.lsnText(this.log.end) } : null,
      health: this.#health(),
      ...(this.isEmpty && { isEmpty: true }),
    };
  }

  /** The age of the newest applied data. Without a stream the server does not know whether there is more. */
  get #latencyMs(): number {
    const isPrimary = this.process.kind === "running" && !this.process.inRecovery;
    if (isPrimary || (this.stream !== null && this.applied === this.log.end)) return 0;
    return this.#ports.world.nowMs - (this.#heldReplay?.sinceMs ?? this.log.writtenAtMs);
  }

  #health(): ServerHealth {
    const { process, log } = this;
    const isPrimary = process.kind === "running" && !process.inRecovery;
    const isWaiting = isPrimary && this.refusal === null && this.#stuckSinceMs !== null;
    const wasDiskFull = this.#fullSinceMs !== null || this.#ports.world.nowMs - this.#freedAtMs < SPACE_RETRY_MS;
    return {
      troubles: this.#troubles(),
      commitWaitMs: isWaiting ? this.#ports.world.nowMs - (this.#stuckSinceMs ?? 0) : null,
      logStart: logs.lsnText(log.start),
      paddingBytes: log.end - log.recordsEnd,
      ...(isPrimary && this.#closedSinceMs !== null && { acceptWaitMs: this.#ports.world.nowMs - this.#closedSinceMs }),
      ...(this.#fullSinceMs !== null && { noSpaceMs: this.#ports.world.nowMs - this.#fullSinceMs }),
      ...(wasDiskFull && { wasDiskFull }),
      ...(this.#wantsStream &&
        this.#unreachedSinceMs !== null && { upstreamWaitMs: this.#ports.world.nowMs - this.#unreachedSinceMs }),
      ...(this.syncResets.repairs.length > 0 && { repairs: this.syncResets.repairs }),
    };
  }

  /** Like a real probe, this counts from the first time that it sees a wait. */
  #measureAckWait(): Pick<ServerHealth, "ackWaitMs"> {
    const { nowMs } = this.#ports.world;
    if (this.#waiting.length === 0) return {};
    if (this.#waitSeen?.forWait !== this.#waitingSinceMs)
      this.#waitSeen = { forWait: this.#waitingSinceMs, atMs: nowMs };
    const ackWaitMs = Math.round(nowMs - this.#waitSeen.atMs);
    return ackWaitMs < MIN_ACK_WAIT_MS ? {} : { ackWaitMs };
  }

  #troubles(): ProblemReport[] {
    const paused = this.#heldReplay?.isPaused ? [{ code: "replay-paused" as const, detail: "" }] : [];
    const isPrimary = this.process.kind === "running" && !this.process.inRecovery;
    const full = this.#fullSinceMs === null ? [] : [{ code: "disk-full" as const, detail: "" }];
    return [
      ...(this.refusal ? [this.refusal] : []),
      ...paused,
      ...full,
      ...this.defects.troubles,
      ...(isPrimary ? this.syncResets.troubles : []),
    ];
  }

  /** A probe finds the reset. The agent restores the setting, sometimes only after failed attempts. */
  #restoreSoon(): void {
    const { world, random } = this.#ports;
    const reset = this.syncResets.current;
    if (!reset || reset.isSeen) return;
    reset.isSeen = true;
    world.after(random.between(5, random.chance(0.3) ? 8_000 : 300), () => {
      if (this.syncResets.current === reset) this.waitFor(reset.before);
    });
  }

  #lastPosition(endOfStopped: string | null): Position | null {
    return endOfStopped === null ? (this.#lastView?.position ?? null) : { ...this.position, lsn: endOfStopped };
  }

  /** An orderly stop: clients are ended first, then the followers get all log, the shutdown checkpoint last. */
  stopInOrder(): void {
    if (this.process.kind !== "running" || this.isHung || this.#isDiskStuck) return this.kill();
    // MySQL would acknowledge it.
    if (this.#uncommitted) return this.kill();
    const wasPrimary = !this.process.inRecovery;
    const { end } = this.log;
    if (wasPrimary) {
      if (!this.#isBinlog) this.log = logs.extended(this.log, 0x78, this.#ports.world.nowMs);
      this.#feed();
    }
    this.kill();
    // MariaDB writes no last record: whoever has the last transaction has all.
    this.shutdownLsn = wasPrimary ? end - Number(this.#isBinlog) : null;
    const { random, world } = this.#ports;
    if (this.#isBinlog && random.chance(0.3)) this.#isReadAtMs = world.nowMs + random.whole(0, LONGEST_READ_MS);
  }

  /** Makes a primary read-only. Its streams continue, and waiting commits lose their clients. False if it cannot. */
  demote(): boolean {
    const { process } = this;
    if (process.kind !== "running" || this.stuckForMs !== null || this.refusal !== null) return false;
    // The session block has ended a moment before.
    if (this.#ports.random.chance(0.5)) this.#write();
    if (this.#uncommitted) return false;
    this.process = { ...process, inRecovery: true };
    this.isSessionBlocked = false;
    this.#waiting = [];
    this.#flushed = new Map();
    this.#changed();
    return true;
  }

  /** Replaces the data directory by an older copy, while the server is down. */
  putBack(copy: Log): void {
    this.kill();
    this.#beforeOwn = null;
    this.log = copy;
    this.shutdownLsn = null;
    this.standbySignal = true;
  }

  /** Replaces the data directory by a copy of another server's. The log that was there is lost. */
  becomeCopyOf(source: Server): void {
    this.kill();
    this.#beforeOwn = null;
    this.log = source.log;
    this.isEmpty = source.isEmpty;
    this.syncNames = source.syncNames;
    this.shutdownLsn = null;
    this.conninfo = null;
    this.standbySignal = true;
    this.#lastView = null;
  }

  /** Becomes a copy of another machine's disk. With `isRunning` its memory is copied too, and the server continues. */
  becomeImageOf(original: Server, isRunning: boolean): void {
    this.log = original.log;
    this.syncNames = original.syncNames;
    this.shutdownLsn = original.shutdownLsn;
    this.conninfo = original.conninfo;
    this.standbySignal = original.standbySignal;
    const { process } = original;
    this.process = isRunning && process.kind === "running" ? { ...process, life: this.#lives } : { kind: "stopped" };
    if (this.process.kind === "running" && !this.process.inRecovery)
      this.log = logs.branchedOff(this.log, this.#ports.nextBranch(), this.timeline);
    this.#changed();
    this.#connectSoon();
  }

  /**
   * Takes the log that a dead server's disk holds beyond its own, or a share of it, and returns the number of bytes.
   * Null if it cannot: the logs differ, or it is no standby that could take it.
   */
  takeTail(dead: Server, share: number): number | null {
    const isIdleReplica = this.process.kind === "running" && this.process.inRecovery && this.stream === null;
    if (
      !isIdleReplica ||
      this.isHung ||
      this.#beforeOwn !== null ||
      this.timeline !== dead.timeline ||
      !this.isPrefixOf(dead)
    )
      return null;
    if (this.log.end < dead.log.start) return null;
    const bytes = Math.floor((dead.log.end - this.log.end) * share);
    this.log = logs.cutAt(dead.log, this.log.end + bytes);
    this.#feed();
    return bytes;
  }

  /**
   * Ends every process of the server at once, and the streams that it fed. While the disk hangs, some processes
   * wait for it, and end when it continues.
   */
  kill(): void {
    if (this.process.kind === "stopped" || this.#isDying) return;
    this.#isDying = this.#isDiskStuck;
    if (!this.#isDying) this.process = { kind: "stopped" };
    this.shutdownLsn = null;
    this.isSessionBlocked = false;
    this.isHung = false;
    this.#noteStuck();
    this.isByHand = false;
    this.#closedSinceMs = null;
    this.refusal = null;
    this.#heldReplay = null;
    this.stream = null;
    this.#waiting = [];
    this.#flushed = new Map();
    this.#dropFollowers();
    this.#changed();
  }

  /** The machine has lost its power, whatever state its disk was in. */
  losePower(): void {
    this.#isDiskStuck = false;
    this.#isDying = false;
    this.#stuckSinceMs = null;
    const isUnsynced = this.#isBinlog && this.#heldReplay !== null && this.#beforeOwn === null;
    if (isUnsynced && !this.#syncsReceived) {
      this.#beforePowerLoss = this.log;
      this.log = logs.cutAt(this.log, this.applied);
    }
    this.kill();
  }

  /** Starts the process, in recovery if the signal file exists. Does nothing if the server already runs. */
  start(takesMs: number): void {
    if (this.process.kind !== "stopped" || this.isEmpty) return;
    this.#lives += 1;
    const life = this.#lives;
    this.process = { kind: "starting", life };
    const starts = this.config.start();
    const begin = (): void => {
      if (this.process.kind !== "starting" || this.process.life !== life) return;
      if (this.#isDiskStuck) return void this.#ports.world.after(50, begin);
      if (!starts) return this.kill();
      this.process = { kind: "running", life, inRecovery: this.standbySignal };
      this.#changed();
      this.#connectSoon();
    };
    this.#ports.world.after(takesMs, begin);
  }

  /**
   * Opens the server on a new timeline, with a number above those that it knows and those that are reserved. False if
   * this start of the server has ended, or is not in recovery.
   */
  promote(life: number, reservedTimeline: number): boolean {
    const { process } = this;
    if (process.kind !== "running" || process.life !== life || !process.inRecovery || this.#isDying) return false;
    this.stream = null;
    // Received log is replayed first, even if a person had paused the replay.
    this.#heldReplay = null;
    const timeline = Math.max(reservedTimeline, logs.highestTimeline(this.log)) + 1;
    // What somebody has written on this replica belongs to the reign that follows.
    const before = this.#beforeOwn === null ? this.log : logs.countedWith(this.log, timeline);
    const forked = logs.branchedOff(before, this.#ports.nextBranch(), timeline);
    this.#beforeOwn = null;
    this.log = logs.extended(forked, this.#isBinlog ? 1 : 0x70, this.#ports.world.nowMs);
    this.process = { ...process, inRecovery: false };
    this.#changed();
    return true;
  }

  /** A person types `select pg_promote()`. False if that has no effect. */
  promoteByHand(): boolean {
    const isReplica = this.process.kind === "running" && this.process.inRecovery;
    if (this.life === null || !isReplica || !this.isAnswering || this.#isDiskStuck) return false;
    this.isByHand = true;
    this.isByHand = this.promote(this.life, 0);
    return this.isByHand;
  }

  /** An administrator writes on a replica that nobody follows, in spite of `read_only`. */
  writeOnReplica(): void {
    const isReplica = this.process.kind === "running" && this.process.inRecovery && this.isAnswering;
    if (!isReplica || !this.#isBinlog || this.#beforeOwn !== null || this.#heldReplay !== null) return;
    if (this.#followers.size > 0) return;
    const before = this.log;
    const forked = logs.branchedOff(before, this.#ports.nextBranch(), this.timeline);
    this.log = logs.extended(forked, 1, this.#ports.world.nowMs);
    this.#beforeOwn = before;
    this.stream = null;
    this.#changed();
  }

  /** A person or a backup ends the current log file early. */
  endLogFile(): void {
    if (!this.accepts || this.#isBinlog) return;
    this.log = logs.withFileEnded(this.log);
    this.#feed();
  }

  /** A checkpoint removes the log before `position`. */
  removeLogBefore(position: number): void {
    if (this.accepts && !this.#isBinlog) this.log = logs.withoutFilesBefore(this.log, position);
  }

  /** Sets the server that this one follows. Null stops the receiver durably. */
  follow(upstream: Endpoint | null): void {
    if (upstream?.host !== this.conninfo?.host) this.#reachedUpstream = null;
    this.conninfo = upstream;
    this.stream = null;
    this.#unreachedSinceMs = null;
    this.#connectSoon();
  }

  setHung(isHung: boolean): void {
    if (this.process.kind !== "running" || this.isHung === isHung) return;
    this.isHung = isHung;
    this.#noteStuck();
    this.#changed();
  }

  /** The postmaster alone hangs, or continues. */
  setClosed(isClosed: boolean): void {
    if (this.process.kind !== "running") return;
    this.#closedSinceMs = isClosed ? (this.#closedSinceMs ?? this.#ports.world.nowMs) : null;
  }

  setDiskFull(isFull: boolean): void {
    if (!isFull && this.#fullSinceMs !== null) this.#freedAtMs = this.#ports.world.nowMs;
    this.#fullSinceMs = isFull ? (this.#fullSinceMs ?? this.#ports.world.nowMs) : null;
  }

  get #admits(): boolean {
    return this.isAnswering && this.#closedSinceMs === null;
  }

  /** The disk hangs, or continues. Everything that needs it waits, and a killed server ends only afterwards. */
  setDiskStuck(isStuck: boolean): void {
    if (this.#isDiskStuck === isStuck) return;
    this.#isDiskStuck = isStuck;
    this.#noteStuck();
    if (!this.#isDying) {
      this.#changed();
      return this.#write();
    }
    this.#isDying = false;
    this.kill();
  }

  #noteStuck(): void {
    const isStuck = this.isHung || this.#isDiskStuck;
    this.#stuckSinceMs = isStuck ? (this.#stuckSinceMs ?? this.#ports.world.nowMs) : null;
  }

  /** Stops the replay of a replica that continues receiving; null starts it again. */
  holdReplay(how: { isPaused: boolean } | null): void {
    const isReplica = this.process.kind === "running" && this.process.inRecovery;
    this.#heldReplay = how && isReplica ? { ...how, from: this.applied, sinceMs: this.#ports.world.nowMs } : null;
  }

  /** Lets a replica whose replay is held apply a little more. */
  replayOneByte(): void {
    if (this.#heldReplay) this.#heldReplay = { ...this.#heldReplay, from: this.applied + 1 };
  }

  /** Makes the server refuse its agent's connections for this reason; null admits them again. */
  refuseAgent(refusal: ProblemReport | null): void {
    if (this.process.kind !== "running" && refusal !== null) return;
    this.refusal = refusal;
    this.#changed();
  }

  setAsleep(isAsleep: boolean): void {
    this.isAsleep = isAsleep;
    this.#changed();
  }

  /** This server's answer to a host `from` that asks whether it accepts writes. */
  answerTo(from: string): "writable" | "read-only" | "no-answer" {
    const { network } = this.#ports;
    if (!this.#admits || !network.reaches(from, this.name) || !network.reaches(this.name, from)) return "no-answer";
    return this.process.kind === "running" && this.process.inRecovery ? "read-only" : "writable";
  }

  /** The server at an address. */
  serverAt(endpoint: Endpoint): Server | null {
    return this.#ports.serverAt(endpoint);
  }

  /** Whether this server's log is identical to the other's, up to the end of its own. */
  isPrefixOf(other: Server): boolean {
    return logs.isPrefixOf(this.log, other.log);
  }

  /** Whether the other has all that this one held before somebody wrote on it as a replica. */
  hasHandedAllTo(other: Server): boolean {
    return logs.isPrefixOf(this.#beforeOwn ?? this.log, other.log);
  }

  /** Whether it has all of the other's log, or had before it lost its power, which its last report may not know yet. */
  hasReceivedAll({ log }: Server): boolean {
    return [this.log, this.#beforePowerLoss].some((own) => own !== null && logs.isPrefixOf(log, own));
  }

  #changed(): void {
    this.#ports.onChange(this);
  }

  #writeSoon(): void {
    const { world, random } = this.#ports;
    world.after(random.between(20, 200), () => {
      if (!this.isSessionBlocked || random.chance(0.05)) this.#write();
      this.#writeSoon();
    });
  }

  #write(): void {
    if (!this.accepts || this.#fullSinceMs !== null) return;
    const bytes = this.#ports.random.whole(0x40, 0x400);
    this.log = logs.extended(this.log, this.#isBinlog ? 1 : bytes, this.#ports.world.nowMs);
    const { end } = this.log;
    if (this.#waiting.length === 0) this.#waitingSinceMs = this.#ports.world.nowMs;
    this.#waiting.push({ branch: logs.branchAt(this.log, end), lsn: end, isGuarded: false });
    this.#release();
    this.#feed();
  }

  #feed(): void {
    for (const replica of this.#followers) this.#send(replica);
  }

  /** Sends a replica all log that it lacks. The log counts only if the same stream still exists when it arrives. */
  #send(replica: Server): void {
    const { world, network, random } = this.#ports;
    const stream = replica.stream;
    if (stream?.upstream !== this || this.isCutOff || !network.reaches(this.name, replica.name)) return;
    const { log } = this;
    world.after(random.between(0.5, this.#ports.streamsTakeMs), () => replica.#receive(stream, log));
  }

  #receive(stream: Stream, sent: Log): void {
    if (this.stream !== stream || this.isHung || this.isAsleep || this.#isDiskStuck) return;
    stream.heardAtMs = this.#ports.world.nowMs;
    if (sent.end <= this.log.end || this.#fullSinceMs !== null) return;
    // The log that it needs next was removed while it hung.
    if (this.log.end < sent.start) return this.#lose(stream);
    const end = this.receivesSlowly ? this.log.end + this.#slowAllowance() : sent.end;
    if (end === this.log.end) return;
    this.log = end < sent.end ? logs.cutAt(sent, end) : sent;
    this.#receivedAtMs = this.#ports.world.nowMs;
    this.#confirm(stream);
    this.#feed();
  }

  #slowAllowance(): number {
    const elapsedMs = Math.min(2 * KEEPALIVE_MS, this.#ports.world.nowMs - this.#receivedAtMs);
    return Math.round(elapsedMs * SLOW_RECEPTION[this.#isBinlog ? "transactions" : "bytes"]);
  }

  /** Reports how far this replica has flushed. A report on its way can arrive after the receiver has stopped. */
  #confirm({ upstream }: Stream): void {
    const { world, network, random } = this.#ports;
    const { end } = this.log;
    const { life } = upstream;
    const name = this.streamName ?? this.name;
    this.#syncsReceived = upstream.syncNames.members.includes(name);
    if (this.withholdsAcks || !network.reaches(this.name, upstream.name)) return;
    world.after(random.between(0.5, 8), () => {
      if (life === null || upstream.life !== life || !upstream.isAnswering) return;
      upstream.#flushed.set(name, Math.max(end, upstream.#flushed.get(name) ?? 0));
      upstream.#release();
    });
  }

  /** Whether a replica has reported to have flushed the whole log. */
  isConfirmedBy(name: string): boolean {
    return (this.#flushed.get(name) ?? 0) >= this.log.end;
  }

  /** Acknowledges the writes that enough replicas have flushed. */
  #release(): void {
    const { k, members } = this.syncNames;
    const isDone = ({ lsn }: Write): boolean =>
      members.filter((name) => (this.#flushed.get(name) ?? 0) >= lsn).length >= k;
    while (this.#waiting[0] && isDone(this.#waiting[0])) {
      const write = { ...(this.#waiting.shift() as Write), isGuarded: k > 0 };
      this.acknowledged.push(write);
      this.#waitingSinceMs = this.#ports.world.nowMs;
      if (this.syncResets.current) this.syncResets.current.lastUnguarded = write;
      this.#ports.onAcknowledge(this, write);
    }
  }

  /** Sets `synchronous_standby_names`. */
  waitFor(syncNames: SyncNames): void {
    this.syncResets.end();
    this.syncNames = syncNames;
    if (this.accepts) this.#release();
  }

  /** A person types `ALTER SYSTEM RESET ALL` on a primary whose commits wait, and reloads. */
  resetSyncNames(): void {
    if (!this.accepts || this.syncNames.k === 0) return;
    this.syncResets.begin(this.syncNames);
    this.syncNames = { k: 0, members: [] };
    this.#release();
  }

  #connectSoon(): void {
    if (this.#isConnecting || !this.#wantsStream) return;
    this.#isConnecting = true;
    const { world, random } = this.#ports;
    world.after(RECONNECT_MS + random.between(0, 300), () => {
      this.#isConnecting = false;
      this.#connect();
    });
  }

  get #wantsStream(): boolean {
    const isReplica = this.process.kind === "running" && this.process.inRecovery && !this.#isDying;
    return isReplica && this.conninfo !== null && this.stream === null;
  }

  #connect(): void {
    if (!this.#wantsStream || !this.conninfo) return;
    const upstream = this.#ports.serverAt(this.conninfo);
    if (upstream && this.#reaches(upstream)) this.#reachedUpstream = upstream;
    const isUnreached = upstream !== null && upstream === this.#reachedUpstream && !this.#reaches(upstream);
    this.#unreachedSinceMs = isUnreached ? (this.#unreachedSinceMs ?? this.#ports.world.nowMs) : null;
    const isStill = this.isHung || this.isAsleep || this.#isDiskStuck;
    if (!this.config.streams) return;
    if (!upstream || isStill || !this.#mayStreamFrom(upstream)) return this.#connectSoon();
    if (this.log.end < upstream.log.start) return this.#flicker(upstream);
    this.stream = { upstream, heardAtMs: this.#ports.world.nowMs };
    upstream.#followers.add(this);
    this.#ports.onConnect(this, upstream);
    upstream.#send(this);
    this.#confirm(this.stream);
    this.#ports.onChange(this);
    this.#watch(this.stream);
  }

  /** The log that the replica needs next is gone. It streams for a moment, gets an error, and tries again. */
  #flicker(upstream: Server): void {
    const { world, random } = this.#ports;
    const stream = { upstream, heardAtMs: world.nowMs };
    this.stream = stream;
    if (random.chance(0.2)) this.#changed();
    world.after(random.between(1, 40), () => this.#lose(stream));
  }

  /** The check that a real server makes. It compares only numbers. */
  #mayStreamFrom(upstream: Server): boolean {
    if (!upstream.#admits || this.#beforeOwn !== null || upstream.#beforeOwn !== null || !this.#reaches(upstream))
      return false;
    return logs.mayContinueFrom(this.log, upstream.log);
  }

  #reaches({ name }: Server): boolean {
    const { network } = this.#ports;
    return network.reaches(this.name, name) && network.reaches(name, this.name);
  }

  /** Ends the stream if the upstream is gone or was silent for too long. Sends log that was missed meanwhile. */
  #watch(stream: Stream): void {
    const { world, network, random } = this.#ports;
    const life = stream.upstream.life;
    const check = (): void => {
      if (this.stream !== stream) return;
      const { upstream } = stream;
      const isSameLife = upstream.process.kind === "running" && upstream.life === life && !upstream.isDying;
      const isReachable = network.reaches(upstream.name, this.name) && !upstream.isCutOff;
      if (isReachable && !isSameLife) return this.#lose(stream);
      if (isReachable && !upstream.isHung && !upstream.isAsleep) {
        stream.heardAtMs = world.nowMs;
        upstream.#send(this);
      }
      if (world.nowMs - stream.heardAtMs > RECEIVER_TIMEOUT_MS) return this.#lose(stream);
      world.after(KEEPALIVE_MS, check);
    };
    world.after(random.between(0, KEEPALIVE_MS), check);
  }

  #lose(stream: Stream): void {
    if (this.stream !== stream) return;
    this.stream = null;
    stream.upstream.#followers.delete(this);
    this.#ports.onChange(this);
    this.#connectSoon();
  }

  /** The followers' sockets are reset when the process ends. They notice soon, if the network still reaches them. */
  #dropFollowers(): void {
    const { world, network, random } = this.#ports;
    for (const replica of this.#followers) {
      const { stream } = replica;
      if (stream?.upstream !== this) this.#followers.delete(replica);
      else if (network.reaches(this.name, replica.name) && !this.isCutOff)
        world.after(random.between(1, 20), () => replica.#lose(stream));
    }
  }
}
