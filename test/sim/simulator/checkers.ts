/**
 * Checks what must never happen. The checkers watch the servers and disks from outside, and do not rely on what the
 * state machines report.
 */
import { leaseRemainingMs } from "#shared/core/member/lease.ts";
import type { ClusterStep, DurableState, LeaseRecord, ReplyBody } from "#shared/core/cluster/state/state.ts";
import type { MemberStep, Task } from "#shared/core/member/state.ts";
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import { type Durability, isSetByOperator } from "#shared/domain/datasource.ts";
import type { Command, Poll, Reply } from "#shared/domain/messages.ts";
import { hasReached, isAtPageBoundary, lsnDistance, type Position } from "#shared/domain/position.ts";
import type { Host } from "./host.ts";
import { wrongAboutJobs } from "./jobs.ts";
import { LoneCommits } from "./lone-commits.ts";
import { ReportedGaps } from "./reported-gaps.ts";
import type { Scenario } from "./scenario.ts";
import type { Server, Write } from "./server.ts";
import { isBad } from "./server-config.ts";
import { UndoneSwitches } from "./undone-switches.ts";
import type { World } from "./world.ts";
import { SiteChecker } from "./site-checker.ts";
import { Archive } from "./archive.ts";
import { seededRandom } from "./random.ts";
import { CommandChecker } from "./command-checker.ts";

export interface Violation {
  rule:
    | "alone"
    | "command"
    | "config"
    | "upgrade"
    | "tail"
    | "archive"
    | "defects"
    | "degrade"
    | "refusal"
    | "site"
    | "policy"
    | "switch"
    | "inherits"
    | "elected"
    | "older"
    | "healthy"
    | "power"
    | "online"
    | "watch"
    | "requests"
    | "G1"
    | "G2"
    | "G3"
    | "G4"
    | "G5"
    | "G6"
    | "G7"
    | "G8"
    | "G9"
    | "L1"
    | "invariant";
  what: string;
  timeMs: number;
}

/** The highest numbers that have ever bound a member. */
interface Bound {
  opSeen: number;
  epochSeen: number;
  released: number;
}

/** Whether an operator has chosen a primary by force, whatever it lacks. */
function isChosenByForce({ phase }: DurableState, { events }: ClusterStep): boolean {
  if (events.some((reason) => reason.kind === "operator-command" && reason.force)) return true;
  return (phase.kind === "collecting" && phase.isForced) || (phase.kind === "vacant" && phase.welcomed !== null);
}

function isRecovering({ plan }: DurableState, name: string): boolean {
  return plan?.kind === "recover" && (plan.member === name || plan.waiting.includes(name));
}

export class Checkers {
  violation: Violation | null = null;
  reads = 0;
  readonly #world: World;
  #accepting = new Set<string>();
  #hosts = new Map<string, Host>();
  /** Members that an operator has asserted to be dead. Until they are seen fenced, the operator answers for them. */
  #asserted = new Set<string>();
  #bounds = new Map<string, Bound>();
  /** For each epoch, the members that were known to have two agents when it was started. */
  #forkedAtMint = new Map<number, ReadonlySet<string>>();
  #openers = new Map<number, string>();
  #commands = new Map<string, Command>();
  #servers = new Map<string, Server>();
  readonly #undone = new UndoneSwitches((what) => this.fail("switch", what));
  readonly gaps = new ReportedGaps(this.#servers, (what) => this.fail("G2", what));
  readonly loneCommits = new LoneCommits(this.#servers, (what) => this.fail("G2", what));
  readonly commands: CommandChecker;
  readonly archive: Archive;
  readonly #sites = new SiteChecker(this.#servers, (what) => this.fail("site", what));
  #answered = new WeakSet<ReplyBody>();
  /** The furthest log position that each agent had stored when its data directory was replaced by an older copy. */
  #putBack = new Map<string, Position>();

  /** Whether two writers that need no acknowledgement break G1. In worlds without time limits they do not. */
  readonly #mayOnlyOneBeAlone: boolean;
  /** The durability that is promised at this moment, as the coordinator has stored it. */
  #promised: Durability;
  /** The highest epoch in which a write was acknowledged that replicas had to flush first. */
  #lastAcknowledged: { epoch: number; by: Server | null } = { epoch: 0, by: null };
  /** The writes that every later primary must have, except one that an operator takes as it is. */
  #kept: Write[] = [];
  /** The writes that were acknowledged in each epoch, until a route has claimed them for a later one. */
  readonly #acknowledgedIn = new Map<number, Write[]>();

  /** The last write that was acknowledged after an operator had released the primary's commits. */
  #released: Write | null = null;

  /** The server that has begun to accept writes in the highest epoch. */
  #lastOpened: { epoch: number; name: string } | null = null;

  readonly #keepsEveryCommit: boolean;
  readonly #alwaysWaits: boolean;
  readonly #reignStays: Scenario["reignStays"];
  /** The last acknowledged write before all hosts lost their power; null once a server accepts writes again. */
  #beforeTheDark: Write | null = null;

  constructor(
    world: World,
    scenario: Pick<
      Scenario,
      "durability" | "faults" | "isUntimely" | "reignStays" | "keepsEveryCommit" | "alwaysWaits"
    > & {
      seed?: number;
    },
  ) {
    this.#world = world;
    this.archive = new Archive(world, seededRandom(scenario.seed ?? 0).fork("archive"));
    this.commands = new CommandChecker(world, (what) => this.fail("command", what));
    this.#promised = scenario.durability;
    const isChanged = scenario.faults.includes("operator-durability");
    this.#mayOnlyOneBeAlone = isChanged ? !scenario.isUntimely : scenario.durability === "async";
    this.#alwaysWaits = scenario.alwaysWaits === true;
    this.#reignStays = scenario.reignStays;
    this.#keepsEveryCommit = scenario.keepsEveryCommit === true;
  }

  /**
   * G1 for synchronous writes. Once a primary has acknowledged one, no primary of an earlier epoch may acknowledge any
   * more. A write that the later primary also has is older, and only its client hears of it late. The durability that
   * was promised at that moment counts. Spec: SYNC-1, SYNC-8
   */
  acknowledged(host: Host, write: Write): void {
    this.#recordForInherits(host, write);
    if (host.disk.synced.unawaited && !write.isGuarded) this.#released = write;
    const isPromised = this.#promised !== "async" && host.isManaged && !host.server.isByHand;
    if (isPromised && !write.isGuarded) this.loneCommits.acknowledged(host, write);
    if (this.#alwaysWaits && this.#world.chaos && !write.isGuarded) this.fail("G2", `${host.name} commits alone`);
    const isGuaranteed = write.isGuarded && isPromised;
    if (isGuaranteed || this.#keepsEveryCommit) this.#kept.push(write);
    if (!isGuaranteed) return;
    this.#sites.acknowledged(host.server, write);
    const { attempted } = host.disk.synced;
    const { epoch, by } = this.#lastAcknowledged;
    if (attempted >= epoch) this.#lastAcknowledged = { epoch: attempted, by: host.server };
    else if (!this.#asserted.has(host.name) && by && !by.holds(write)) {
      this.fail("G1", `${host.name} acknowledges in epoch ${attempted}, after epoch ${epoch} did`);
    }
  }

  /**
   * G9: a client of the writers' port of `via` has been answered by this host's server. It must be the server that has
   * opened last, and must show the last write that replicas have acknowledged.
   */
  read({ name, server }: Host, via: Host): void {
    this.reads += 1;
    const write = this.#kept.at(-1);
    const newest = this.#lastOpened?.name ?? name;
    if (write && !(server.holds(write) && server.applied >= write.lsn))
      this.fail("G9", `a read through ${via.name} misses the acknowledged write at ${write.lsn} on ${name}`);
    else if (this.#promised === "async" && newest !== name)
      this.fail("G9", `a read through ${via.name} is answered by ${name}, which ${newest} has replaced`);
  }

  #recordForInherits({ disk, server, isManaged }: Host, write: Write): void {
    // The coordinator may never hear of what a person has done to a server, such as emptying its sync setting.
    if (!isManaged || server.isByHand || server.syncResets.current) return;
    const writes = this.#acknowledgedIn.get(disk.synced.attempted);
    if (writes) writes.push(write);
    else this.#acknowledgedIn.set(disk.synced.attempted, [write]);
  }

  /** A route that inherits an epoch leads to a server with every write acknowledged in that epoch. Spec: KEEP-4 */
  #judgeInherits({ routes }: ReplyBody): void {
    for (const route of routes) {
      if (route.service !== "read-write" || route.inherits === undefined || !route.target) continue;
      const servers = this.#imagesOf(route.target.member);
      const lost = this.#acknowledgedIn
        .get(route.inherits)
        ?.find((write) => !servers.some((each) => each.holds(write)));
      this.#acknowledgedIn.delete(route.inherits);
      if (lost)
        this.fail(
          "inherits",
          `${route.target.member} inherits epoch ${route.inherits} without its write at ${lost.lsn}`,
        );
    }
  }

  /** All hosts lose their power at this moment, and all return within `bootWaitMs`. */
  powerLost(primary: Server): void {
    this.#beforeTheDark = primary.acknowledged.findLast((write) => primary.holds(write)) ?? null;
  }

  /**
   * An acknowledged write is on a disk that boots again. The first server that writes must have it, unless an operator
   * has chosen another.
   */
  #judgeAfterTheDark({ name, server }: Host): void {
    const write = this.#beforeTheDark;
    this.#beforeTheDark = null;
    if (write && !server.holds(write))
      this.fail(
        "power",
        `${name} writes first after the loss of power, and lacks the acknowledged write at ${write.lsn}`,
      );
  }

  /** G2: a new primary has every write that replicas have acknowledged. Spec: SYNC-1, SYNC-8 */
  #judgeHoldings({ name, server }: Host): void {
    const lost = this.#kept.find((write) => !server.holds(write));
    if (lost)
      this.fail(
        "G2",
        `${name} becomes the primary and lacks the acknowledged write at ${lost.lsn} of branch ${lost.branch}`,
      );
  }

  /** Fails if a reign changes, or a healthy server stops, in a world that gives no reason for it (G7). Spec: ALONE-4 */
  #judgeStay(what: string): void {
    const stays = this.#reignStays;
    if (stays && this.#world.chaos && this.#world.nowMs >= stays.fromMs) this.fail(stays.rule, what);
  }

  /** A member's promise is on its disk before its answer leaves. Spec: ALONE-4 */
  promised({ name, disk }: Host): void {
    if (disk.synced.promise === null) this.fail("G3", `${name} promises what is not on its disk`);
  }

  /** Adds a server to those whose logs are compared. */
  watch(server: Server): void {
    this.#servers.set(server.name, server);
  }

  fail(rule: Violation["rule"], what: string): void {
    this.#world.note("checker", `${rule}: ${what}`);
    this.violation ??= { rule, what, timeMs: this.#world.nowMs };
  }

  /** The writes so far need not survive. */
  acceptLoss(): void {
    this.#kept = [];
  }

  /** A member has lost its state file. Only the coordinator can still know what bound it. */
  forgot(name: string): void {
    this.#bounds.delete(name);
  }

  /** A data directory was replaced by an older copy. Its log may now be reported as shorter than before. */
  putBack(name: string, mark: Position): void {
    const before = this.#putBack.get(name);
    this.#putBack.set(name, before && hasReached(before, mark) ? before : mark);
  }

  /** Only an operator's force makes a member primary whose log lacks what its agent has seen in it. Spec: ID-14 */
  #judgeWhole({ phase }: DurableState, name: string): void {
    const mark = this.#putBack.get(name);
    const position = this.#servers.get(name)?.position;
    const isForced = phase.kind === "collecting" && phase.isForced;
    if (!mark || !position || isForced || hasReached(position, mark)) return;
    this.fail("older", `${name} becomes the primary on ${position.lsn}, and was seen to hold ${mark.lsn}`);
  }

  /** The coordinator's storage was restored to the past, so it may use the numbers of later epochs again. */
  restored({ epoch }: DurableState): void {
    this.#undone.restored();
    this.commands.restored();
    for (const later of this.#acknowledgedIn.keys()) if (later > epoch) this.#acknowledgedIn.delete(later);
    for (const opened of this.#openers.keys()) if (opened > epoch) this.#openers.delete(opened);
  }

  broken(who: string, error: unknown): void {
    this.fail("invariant", `${who}: ${error instanceof Error ? error.message : String(error)}`);
  }

  /**
   * G1, and the rules for who may begin to write. Called whenever a server's ability to write may have changed.
   * Spec: LEASE-1, LEASE-4, FOUND-3, PROOF-1, PROOF-5, POLICY-3, KERNEL-3
   */
  serverChanged(host: Host): void {
    const { server, name } = host;
    this.#undone.serverChanged(server);
    this.commands.look();
    const was = this.#accepting.has(name);
    // A person who opens a server by hand answers for its writes until it is fenced.
    const accepts = server.accepts && !server.isByHand;
    if (was === accepts) return;
    this.#world.note(name, accepts ? `accepts writes on timeline ${server.timeline}` : "accepts no writes");
    this.#judgeStay(`${name} ${accepts ? "begins" : "ceases"} to accept writes`);
    if (!accepts) {
      this.#accepting.delete(name);
      // An unfounded agent fences nothing. The operator who asserted the death of its server keeps it down until the
      // agent obeys.
      if (server.life === null && host.disk.synced.founded) this.#asserted.delete(name);
      return;
    }
    this.#accepting.add(name);
    this.#hosts.set(name, host);
    const { attempted } = host.disk.synced;
    if (attempted >= (this.#lastOpened?.epoch ?? 0)) this.#lastOpened = { epoch: attempted, name };
    const known = [...this.#accepting].filter((writer) => !this.#asserted.has(writer) && this.#isAlone(writer));
    const writers = known.filter((writer) => !this.#isUnheardCopy(writer, known));
    // With synchronous durability a second server may be open if it cannot complete any write.
    if (writers.length > 1 && this.#mayOnlyOneBeAlone && !this.#areOneCopied(writers))
      this.fail("G1", `${[...this.#accepting].join(" and ")} accept writes`);
    // A server that no agent has ever opened is its owner's until its first fence has ended.
    const isFirstFence = host.disk.synced.attempted === 0 && host.agent?.state?.phase.kind === "fencing";
    if (host.isManaged && !isFirstFence) this.#judgeWriter(host);
    this.#judgeAfterTheDark(host);
    this.loneCommits.opened(host);
    // A primary that hung meanwhile continues in its old epoch, where it cannot complete any write.
    if (host.disk.synced.attempted >= this.#lastAcknowledged.epoch) this.#judgeHoldings(host);
  }

  #isAlone(writer: string): boolean {
    return this.#hosts.get(writer)?.server.syncNames.k === 0;
  }

  /** Whether the writers are one open server and its running copies. Nothing can prevent that they share an epoch. */
  #areOneCopied(writers: readonly string[]): boolean {
    const hosts = writers.flatMap((writer) => this.#hosts.get(writer) ?? []);
    const { host: identity, attempted } = hosts[0]?.disk.synced ?? {};
    const isSame = hosts.every(({ disk: { synced } }) => synced.host === identity && synced.attempted === attempted);
    return isSame && hosts.some(({ isLiveImage }) => isLiveImage);
  }

  /**
   * Whether this is a running copy that nobody could know of. It continues under the old lease, although the other
   * machine had released the reign, and the coordinator had not heard two agents when it started the next epoch.
   */
  #isUnheardCopy(name: string, writers: readonly string[]): boolean {
    const stateOf = (writer: string) => this.#hosts.get(writer)?.disk.synced;
    const newest = Math.max(...writers.map((writer) => stateOf(writer)?.attempted ?? 0));
    const { host: identity = "", attempted = 0 } = stateOf(name) ?? {};
    const isCopied = [...this.#hosts.values()].some((host) => host.isLiveImage && host.disk.synced.host === identity);
    return isCopied && attempted < newest && this.#forkedAtMint.get(newest)?.has(identity) === false;
  }

  /** Spec: OPEN-2, PROOF-5 */
  #judgeWriter(host: Host): void {
    const { attempted, released } = host.disk.synced;
    const { name } = host;
    if (attempted === 0) this.fail("G6", `${name} writes without an epoch`);
    const bound = this.#boundOf(name);
    if (attempted <= released || attempted <= bound.released) {
      this.fail(
        "G3",
        `${name} writes in epoch ${attempted}, of which ${Math.max(released, bound.released)} was released`,
      );
    }
    const opener = this.#openers.get(attempted) ?? name;
    const isCopied = this.#areOneCopied([opener, name]);
    // A member that the operator has excused cannot know of the epoch, and neither can the coordinator.
    const isUnknown = this.#hosts.get(opener)?.disk.synced.waived?.includes(name) === true;
    if (opener !== name && !isCopied && !isUnknown)
      this.fail("G3", `${name} and ${opener} both opened in epoch ${attempted}`);
    this.#openers.set(attempted, name);
  }

  /**
   * G6: a server is opened only under a lease, and after the attempted epoch is on disk.
   * Spec: LEASE-1, OPEN-1, OPEN-2, ALONE-2
   */
  taskBegins(host: Host, task: Task): void {
    if (task.kind !== "promote" && task.kind !== "adopt") return;
    const { attempted, released, lease } = host.disk.synced;
    const leftMs = lease ? leaseRemainingMs(lease, host.clock.bootId, host.clock.read()) : 0;
    if (attempted <= released || lease?.epoch !== attempted || leftMs <= 0) {
      this.fail("G6", `${host.name} opens: attempted ${attempted}, released ${released}, ${leftMs} ms of lease`);
    }
  }

  /** G5: a replica that streams holds nothing that its source lacks. Spec: CHOOSE-2, CHOOSE-9, SWITCH-7, RECOVER-1 */
  connected(replica: Server, upstream: Server): void {
    this.#world.note(replica.name, `streams from ${upstream.name}`);
    if (!replica.isPrefixOf(upstream)) {
      this.fail("G5", `${replica.name} streams from ${upstream.name}, whose log is not the continuation of its own`);
    }
  }

  /** A released epoch stays released, and a member forgets nothing that binds it. Spec: ID-5, PROOF-3 */
  polled(host: Host, poll: Poll): void {
    const bound = this.#boundOf(host.name);
    if (poll.opSeen < bound.opSeen || poll.epochSeen < bound.epochSeen || poll.released < bound.released) {
      this.fail(
        "G3",
        `${host.name} forgot: ${JSON.stringify({ bound, opSeen: poll.opSeen, epochSeen: poll.epochSeen, released: poll.released })}`,
      );
    }
    if (poll.released >= poll.attempted && poll.attempted > 0 && this.#accepting.has(host.name)) {
      this.fail("G3", `${host.name} vouches for ${poll.released} while it accepts writes`);
    }
    bound.released = Math.max(bound.released, poll.released);
  }

  replied(reply: Reply): void {
    for (const command of reply.commands) this.#commands.set(command.id, command);
  }

  /** G3: a member obeys no outdated command, and stores a command's numbers before it obeys. Spec: ID-5, ID-6 */
  memberStepped(host: Host, result: MemberStep): void {
    const bound = this.#boundOf(host.name);
    for (const reason of result.events) {
      if (reason.kind === "fencing") this.#judgeStay(`${host.name} is fenced: ${reason.cause}`);
      if (reason.kind !== "command-taken") continue;
      const command = this.#commands.get(reason.id);
      if (!command) continue;
      this.#undone.taken(host.name, command);
      const { synced } = host.disk;
      if (command.op < bound.opSeen || command.epoch < bound.epochSeen) {
        this.fail(
          "G3",
          `${host.name} obeys ${command.id} of operation ${command.op}, epoch ${command.epoch}, after ${JSON.stringify(bound)}`,
        );
      }
      if (synced.opSeen < command.op || synced.epochSeen < command.epoch) {
        this.fail("G3", `${host.name} obeys ${command.id} before it is on disk`);
      }
    }
    const { opSeen, epochSeen, released } = host.disk.synced;
    bound.opSeen = Math.max(bound.opSeen, opSeen);
    bound.epochSeen = Math.max(bound.epochSeen, epochSeen);
    bound.released = Math.max(bound.released, released);
  }

  /** G3 and G4 at the coordinator's storage. Spec: ID-8, RECOVER-4, STATE-1 */
  persisted(before: DurableState, result: ClusterStep, isCommand: boolean): void {
    const after = result.state.durable;
    this.#sites.persisted(before, result);
    if (after.config && isBad(after.config.current)) this.fail("config", "a bad version has become the current one");
    if (after.epoch < before.epoch || after.op < before.op || after.version < before.version) {
      this.fail("G3", `the storage went back from ${before.epoch}/${before.op} to ${after.epoch}/${after.op}`);
    }
    for (const member of Object.values(before.members)) {
      const now = after.members[member.name];
      const isRecovered = isRecovering(before, member.name) || isRecovering(after, member.name);
      // After a restore the members may know later decisions of operators than the storage.
      const isRestated = before.restoration?.kind === "reporting";
      if (isCommand || isRecovered || isRestated || !now || !isSetByOperator(member.reason)) continue;
      const isKeptOut = member.state === "failed" && now.state === "shunned";
      if (!isSetByOperator(now.reason) && !isKeptOut) {
        this.fail("G4", `${member.name} was ${member.state} by an operator and is ${now.state} now`);
      }
    }
    // Until a restored coordinator has heard which durability was promised last, its own record does not count.
    if (after.restoration?.kind !== "reporting") this.#promised = after.durability;
    if (this.#promised === "async") this.loneCommits.forget();
    if (result.events.some(({ kind }) => kind === "read-quorum-overridden")) this.#kept = [];
    // The loss that an operator accepts with a member was reported in bytes.
    if (isChosenByForce(before, result) && result.events.some(({ kind }) => kind === "possible-loss")) {
      this.#kept = [];
      this.#beforeTheDark = null;
    }
    if (after.epoch > before.epoch) {
      this.#judgeStay(`epoch ${after.epoch} is started`);
      this.#judgeLossless(after);
      const forked = Object.entries(after.identities).flatMap(([name, { isForked }]) => (isForked ? [name] : []));
      this.#forkedAtMint.set(after.epoch, new Set(forked));
    }
    for (const reason of result.events) this.#judgeSuccession(before, reason);
    for (const reason of result.events) this.#judgePolicy(before, after, reason);
  }

  /** No epoch is called lossless that lacks a commit which an operator had released. Spec: ALONE-13 */
  #judgeLossless({ reigns }: DurableState): void {
    const [write, { member = "", isLossless } = {}] = [this.#released, reigns.at(-1)];
    if (!write || this.#servers.get(member)?.holds(write)) return;
    if (isLossless) this.fail("G2", `${member} is said to lose nothing, and lacks the released write at ${write.lsn}`);
    this.#released = null;
  }

  /**
   * Outside AUTOMATIC only an operator makes another member the primary. In MAINTENANCE only an operator starts a
   * server. Spec: POLICY-1
   */
  #judgePolicy(before: DurableState, after: DurableState, reason: LogEvent): void {
    const { policy, phase } = before;
    const isOperators = [before.operation, after.operation].some((operation) => operation?.requestedBy === "operator");
    if (policy === "automatic" || after.policy === "automatic" || isOperators || phase.kind === "founding") return;
    const known = "deposed" in phase ? phase.deposed : phase.primary;
    const parent =
      reason.kind === "epoch-minted" ? after.reigns.find(({ epoch }) => epoch === reason.parent) : undefined;
    // A restored storage does not know the holder of the last epoch, but the members do.
    const holder = before.restoration?.kind === "reporting" ? parent?.member : known;
    // A member may resume before it has heard of the policy.
    if (reason.kind === "epoch-minted" && reason.member !== holder && !after.reigns[reason.epoch - 1]?.isLocal) {
      this.fail("policy", `${reason.member} succeeds ${holder} in ${policy}, and no operator asked for it`);
    }
    if (reason.kind === "command-issued" && reason.command === "start" && policy === "maintenance") {
      this.fail("policy", `${reason.member} is started in maintenance, and no operator asked for it`);
    }
  }

  /** The target of a switch opens with everything that the stopped primary ever acknowledged. Spec: POLICY-3, SWITCH-4 */
  #judgeSuccession(before: DurableState, reason: LogEvent): void {
    const { plan } = before;
    this.#undone.stored(reason, (member) => this.#imagesOf(member));
    this.gaps.stored(reason);
    this.loneCommits.stored(reason);
    if (reason.kind === "tail-salvaged") this.#judgeSalvage(reason);
    // A copied machine holds what the original had when it was copied.
    if (reason.kind === "log-lost" && !this.#putBack.has(reason.member) && this.#imagesOf(reason.member).length === 1)
      this.fail("older", `${reason.member} is said to have lost ${reason.has.lsn} to ${reason.had.lsn} and has not`);
    if (reason.kind === "reign-ended" && reason.proof === "asserted") this.#asserted.add(reason.member);
    if (reason.kind === "epoch-minted") this.#judgeWhole(before, reason.member);
    if (reason.kind === "primary-opened") this.#judgeElected(before, reason);
    if (reason.kind !== "primary-opened" || plan?.kind !== "switch" || plan.step.kind !== "stopping") return;
    const [old, successor] = [this.#servers.get(plan.primary), this.#servers.get(plan.target)];
    if (reason.member !== plan.target || !old || !successor) return;
    if (!old.hasHandedAllTo(successor))
      this.fail("switch", `${plan.target} succeeds ${plan.primary} and lacks what it wrote`);
  }

  /** A member opens with all that it was elected with. Spec: OPEN-11 */
  #judgeElected({ reigns }: DurableState, { epoch, member }: Extract<LogEvent, { kind: "primary-opened" }>): void {
    const fork = reigns.find((reign) => reign.epoch === epoch)?.fork;
    if (!fork || isAtPageBoundary(fork)) return;
    const kept = (server: Server): boolean => {
      const { history } = server.position;
      const end = history.find(({ timeline }) => timeline === fork.timeline);
      return end === undefined || lsnDistance(end.endLsn, fork.lsn) >= 0n;
    };
    if (!this.#imagesOf(member).some(kept))
      this.fail("elected", `${member} opens without log that it was elected with, up to ${fork.lsn}`);
  }

  /** A member reported to have the tail has all that the dead primary ever acknowledged. Spec: CHOOSE-10 */
  #judgeSalvage({ from, member }: Extract<LogEvent, { kind: "tail-salvaged" }>): void {
    const successors = this.#imagesOf(member);
    if (!this.#imagesOf(from).some((dead) => successors.some((successor) => successor.hasReceivedAll(dead))))
      this.fail("tail", `${member} lacks what ${from} wrote, and is said to have it`);
  }

  /** The servers of a member and of its copies. Only the coordinator knows which of them it takes for the member. */
  #imagesOf(name: string): Server[] {
    return [...this.#servers.values()].filter((server) => server.name.replace(/-copy\d+$/, "") === name);
  }

  /** G3: no answer contains what is not stored. An answer that is repeated was checked the first time. Spec: ID-8 */
  answers(reply: ReplyBody, stored: { durable: DurableState; lease: LeaseRecord | null }): void {
    if (this.#answered.has(reply)) return;
    this.#answered.add(reply);
    const { durable, lease } = stored;
    const isAhead =
      reply.version > durable.version ||
      reply.commands.some((command) => command.epoch > durable.epoch || command.op > durable.op) ||
      (reply.lease !== null && (reply.lease.epoch > durable.epoch || lease?.epoch !== reply.lease.epoch));
    if (isAhead) this.fail("G3", `an answer tells of what is not stored: ${JSON.stringify(reply)}`);
    this.#judgeInherits(reply);
    const wrong = wrongAboutJobs(reply, durable);
    if (wrong !== null) this.fail("command", wrong);
  }

  #boundOf(name: string): Bound {
    const known = this.#bounds.get(name);
    if (known) return known;
    const bound = { opSeen: 0, epochSeen: 0, released: 0 };
    this.#bounds.set(name, bound);
    return bound;
  }
}
