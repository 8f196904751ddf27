/**
 * Runs the coordinator's shell on a simulated platform. It can crash between step, store and answer, and
 * an incarnation that was replaced can continue without knowing it.
 *
 * A replaced incarnation may still give answers that need no write. An answer with authority needs one, which fails:
 * the answer is withheld, and the incarnation ends. Spec: SWITCH-8
 */
import {
  bootstrapState,
  NEW_IDENTITY,
  type ClusterEvent,
  type ClusterState,
  type ClusterStep,
  type DurableState,
  type LeaseRecord,
  type OperatorRequest,
  type RequestRefusal,
  type ReplyBody,
  type ClusterRequest,
} from "#shared/core/cluster/state/state.ts";
import { Clock, CoordinatorShell, mustWrite, type StoredClusterState } from "#shared/core/cluster/shell.ts";
import type { JobRequest } from "#shared/domain/jobs.ts";
import type { HostChange } from "#shared/domain/host-change.ts";
import { toStandbyCopy, mayCopy } from "#shared/core/cluster/coordinators/standby.ts";
import type { SettingsChange } from "#shared/domain/settings-change.ts";
import type { Poll, Reply } from "#shared/domain/messages.ts";
import type { StandbyPair, PairStatus } from "#shared/domain/standby.ts";
import { parseVoucher, serializeVoucher } from "#shared/domain/voucher.ts";
import type { Checkers } from "./checkers.ts";
import { WallClock } from "./clock.ts";
import { ignoredDefect } from "./defects.ts";
import type { Machines } from "./machines.ts";
import type { Random } from "./random.ts";
import { Rivals } from "./copied-coordinators.ts";
import type { Scenario } from "./scenario.ts";
import type { CoordinatorPair } from "./standby.ts";
import type { Appointment, World } from "./world.ts";

/** How likely a poll reaches the replaced incarnation, if there is one. */
const REACHES_ZOMBIE_P = 0.3;

/** The storage is copied every so many versions, and only the newest copies are kept. */
const COPY_EVERY = 7;
const COPIES = 6;

const FIRST_PLACE = "first";
const STANDBY = "standby";

interface Incarnation {
  shell: CoordinatorShell;
  clock: Clock;
  alarm: Appointment | null;
}

/** A write has failed, or the machine has thrown. The request gets no answer. */
class Unanswered extends Error {}

export interface CoordinatorPorts {
  world: World;
  random: Random;
  checkers: Checkers;
  machines: Machines;
  scenario: Scenario;
  /** Its name in the trace. */
  name: string;
}

export class Coordinator {
  readonly clock: WallClock;
  /** What the storage holds. */
  stored: { durable: DurableState; lease: LeaseRecord | null; generation: number };
  readonly #ports: CoordinatorPorts;
  #current: Incarnation | null = null;
  /** Earlier copies of the storage. */
  #copies: Coordinator["stored"][] = [];
  #zombies: Incarnation[] = [];
  #place = FIRST_PLACE;
  #isScrapped = false;
  /** Copies of this coordinator that run beside it, and which hosts poll them. */
  readonly rivals = new Rivals();
  /** The data incarnations of agents whose tokens are revoked for good. */
  readonly deadTokens = new Set<string>();
  /** Until then every poll is answered with an error. */
  failsUntilMs = 0;
  /** How many polls have arrived. Cloudflare counts each, whatever the answer. */
  requests = 0;
  /** At the first coordinator, if it has a standby. */
  pair: CoordinatorPair | null = null;

  /** With `found` it is a copy, which starts on that storage. */
  constructor(ports: CoordinatorPorts, found?: { stored: Coordinator["stored"]; place: string }) {
    this.#ports = ports;
    const random = ports.random.fork("clock of the coordinator");
    this.clock = new WallClock(
      ports.world,
      random,
      ports.scenario.clocks === "opposed" ? "fast" : "any",
      ports.scenario.clockError,
    );
    this.stored = found?.stored ?? { durable: this.#created(false), lease: null, generation: 0 };
    this.#place = found?.place ?? FIRST_PLACE;
    this.start();
  }

  #created(isRestored: boolean): DurableState {
    const { members, settings, durability, syncPolicy, autoRejoin, isUnattended } = this.#ports.scenario;
    const durable = bootstrapState({
      dataservice: "alpha",
      members,
      primary: members[0]?.name ?? "",
      routers: this.#ports.scenario.routers ?? [],
      settings: { ...settings, autoRejoin, autoRebuild: isUnattended === true },
      durability,
      syncPolicy: { ...syncPolicy, k: Math.min(syncPolicy.k, members.length - 1) },
      wallMs: this.clock.read(),
      isRestored,
      isWatched: this.#ports.scenario.isWatched === true,
    });
    for (const { name, site } of members) if (site) durable.identities[name] = { ...NEW_IDENTITY, site };
    return { ...durable, installation: { ...durable.installation, place: this.#place } };
  }

  get state(): ClusterState | null {
    return this.#current?.shell.state ?? null;
  }

  /** The state with the current time, which a question needs. The last step may be long ago. */
  get stateNow(): ClusterState | null {
    if (!this.#current) return null;
    const { state } = this.#current.shell;
    return {
      ...state,
      live: { ...state.live, at: Math.max(state.live.at, this.#current.clock.read().at - state.live.originAt) },
    };
  }

  start(): void {
    if (this.#current || this.#isScrapped) return;
    const generation = this.stored.generation + 1;
    this.stored = { ...this.stored, generation };
    const { world, random } = this.#ports;
    const clock = new Clock(() => this.clock.read());
    // A stream of its own: another draw here would change every run.
    const dice = random.fork(`${this.#place} at ${world.nowMs}`).between(0, 1);
    const isCurrent = (): boolean => this.#current?.clock === clock;
    const shell = new CoordinatorShell(
      {
        clock,
        step: (state, event) => this.#stepMachine(state, event, isCurrent()),
        store: (before, step, event) => this.#store(before, step, { event, isCurrent: isCurrent() }),
      },
      { ...this.stored, place: this.#place, random: dice },
    );
    this.#current = { shell, clock, alarm: null };
    this.#wakeLater(this.#current);
  }

  /**
   * Makes a second coordinator on `stored`, in another place unless it `isClone`. With `goesAlong` the operator works with
   * the copy from now on, and the original is the rival.
   */
  copy(stored: Coordinator["stored"], { isClone, goesAlong }: { isClone: boolean; goesAlong: boolean }): void {
    const name = `coordinator${this.rivals.all.length + 2}`;
    const copy = { stored, place: isClone ? this.#place : `place of ${name}` };
    const ports = { ...this.#ports, name, random: this.#ports.random.fork(name) };
    const rival = new Coordinator(ports, goesAlong ? { stored: this.stored, place: this.#place } : copy);
    this.rivals.add(rival);
    if (!goesAlong) return;
    this.rivals.takeAllFrom(this, rival, this.#ports.scenario.members);
    this.#place = copy.place;
    this.restore(stored);
  }

  /** Its name on the network. Copies stand behind the same lines as their original. */
  get node(): string {
    return this.#place === STANDBY ? STANDBY : "coordinator";
  }

  makeStandby(): Coordinator {
    const ports = { ...this.#ports, name: STANDBY, random: this.#ports.random.fork(STANDBY) };
    const stored = { ...this.stored, durable: toStandbyCopy(this.stored.durable, STANDBY) };
    const standby = new Coordinator(ports, { stored, place: STANDBY });
    this.rivals.add(standby);
    return standby;
  }

  hearOfOther(pair: StandbyPair, other: PairStatus | null): void {
    if (this.#current) this.#step(this.#current, { kind: "paired", pair, other });
  }

  takeCopy({ durable: source, lease }: StoredClusterState): void {
    if (!this.#current || !mayCopy(this.stored.durable, source)) return;
    const copy = { durable: toStandbyCopy(source, this.#place), lease };
    this.stored = { ...this.stored, ...copy };
    this.#current.shell.continueOn(copy);
  }

  /** It never runs again. */
  scrap(): void {
    this.#isScrapped = true;
    this.endZombies();
    this.crash(0);
  }

  /** Everything that is only in memory is lost. */
  crash(downMs: number): void {
    if (!this.#current) return;
    this.#ports.world.note(this.#ports.name, "dies");
    this.#ports.world.cancel(this.#current.alarm);
    this.#current = null;
    this.#ports.world.after(downMs, () => this.start());
  }

  /** Restores an earlier copy of the storage. Null loses the storage, and the dataservice is created again. */
  restore(copy: Coordinator["stored"] | null): void {
    const { world, checkers } = this.#ports;
    if (this.#current) world.cancel(this.#current.alarm);
    this.#current = null;
    this.endZombies();
    this.stored = copy ?? { durable: this.#created(true), lease: null, generation: 0 };
    world.note("coordinator", copy ? `restored to version ${copy.durable.version}` : "lost its storage");
    checkers.restored(this.stored.durable);
    this.start();
  }

  /** A copy of the storage from some earlier time, or the current one. */
  anyCopy(random: Random): Coordinator["stored"] {
    return random.pick([...this.#copies, this.stored]);
  }

  /** Starts a new incarnation, while the old one continues without knowing it. */
  evict(): void {
    if (!this.#current) return;
    this.#zombies = [this.#current];
    this.#current = null;
    this.start();
  }

  endZombies(): void {
    for (const zombie of this.#zombies) this.#ports.world.cancel(zombie.alarm);
    this.#zombies = [];
  }

  /** A poll arrives. `respond` sends the answer, null for an error. */
  receive(poll: Poll, respond: (reply: Reply | null, code?: string) => void): void {
    this.requests += 1;
    const zombie = this.#zombies[0];
    const incarnation = zombie && this.#ports.random.chance(REACHES_ZOMBIE_P) ? zombie : this.#current;
    if (!incarnation) return;
    if (this.deadTokens.has(poll.incarnation) || this.#ports.world.nowMs < this.failsUntilMs) return respond(null);
    const voucher = poll.mac === "" ? null : parseVoucher(poll.mac);
    const installation = poll.installation?.number ?? 0;
    const result = this.#step(incarnation, { kind: "poll", poll, voucher, installation });
    if (!result) return;
    if (result.answer.kind === "reply") respond(replyOf(result.answer.reply));
    else respond(null, result.answer.kind === "refused" ? result.answer.refusal.code : undefined);
  }

  /** An operator's command. */
  command(command: OperatorRequest, force = false): void {
    this.ask(command, force);
  }

  /** The same; returns the refusal, if the operator gets one. */
  ask(command: OperatorRequest, force: boolean): RequestRefusal | null {
    if (!this.#current) return null;
    const asked = { kind: "command", command, by: "operator", force } as const;
    const result = this.#step(this.#current, asked);
    const how = `${JSON.stringify(command)}${force ? " by force" : ""}`;
    const { answer } = result ?? { answer: { kind: "unanswered" } as const };
    this.#ports.world.note("operator", `${how} ${answer.kind === "refused" ? answer.refusal.code : answer.kind}`);
    return answer.kind === "refused" ? answer.refusal : null;
  }

  /** An operator adds, changes or removes a host. Without an answer it may have been done all the same. */
  changeHosts(change: HostChange): "done" | "refused" | "unanswered" {
    if (!this.#current) return "unanswered";
    const result = this.#step(this.#current, { kind: "hosts", change, by: "operator" });
    const answer = result?.answer ?? { kind: "unanswered" as const };
    this.#ports.world.note(
      "operator",
      `${JSON.stringify(change)} ${answer.kind === "refused" ? answer.refusal.code : answer.kind}`,
    );
    if (answer.kind === "none") return "done";
    return answer.kind === "refused" ? "refused" : "unanswered";
  }

  /** A host says that it is about to restart its agent. */
  announceRestart(host: string): void {
    if (this.#current) this.#step(this.#current, { kind: "agent-restart", host });
  }

  /** An operator changes settings. */
  changeSettings(change: SettingsChange): void {
    this.#tell({ kind: "settings", change, by: "operator" }, change);
  }

  requestJob(request: JobRequest): void {
    this.#tell({ kind: "job", request, by: "operator" }, request);
  }

  #tell(request: ClusterRequest, typed: object): void {
    if (!this.#current) return;
    const answer = this.#step(this.#current, request)?.answer;
    const done = answer?.kind === "refused" ? answer.refusal.code : "done";
    this.#ports.world.note("operator", `${JSON.stringify(typed)} ${done}`);
  }

  /** Null if no answer may be sent. */
  #step(incarnation: Incarnation, request: ClusterRequest): ClusterStep | null {
    const { checkers } = this.#ports;
    const before = incarnation.shell.state;
    try {
      const result = incarnation.shell.handle(request);
      if (incarnation === this.#current && this.#diesHere()) return null;
      if (result.hasAdvanced) this.#wakeLater(incarnation);
      if (result.answer.kind !== "reply") return result;
      checkers.answers(result.answer.reply, this.stored);
      const ignored = ignoredDefect(result);
      if (ignored !== null) checkers.fail("defects", ignored);
      if (request.kind === "poll") checkers.gaps.answered(request.poll, before, result.state);
      if (request.kind === "poll") checkers.loneCommits.answered(request.poll, result.answer.reply);
      return result;
    } catch (error) {
      if (error instanceof Unanswered) return null;
      throw error;
    }
  }

  #stepMachine(state: ClusterState, event: ClusterEvent, isCurrent: boolean): ClusterStep {
    const { machines, checkers, world, name } = this.#ports;
    try {
      const step = machines.cluster.step(state, event);
      const events = step.events.map((reason) => JSON.stringify(reason));
      if (event.kind === "placed") world.note(name, [`incarnation ${this.stored.generation}`, ...events].join(" "));
      else if (events.length > 0) world.note(isCurrent ? name : "zombie", `${event.kind}: ${events.join(" ")}`);
      return step;
    } catch (error) {
      if (event.kind === "placed") throw error;
      checkers.broken("coordinator", error);
      throw new Unanswered();
    }
  }

  #store(
    before: StoredClusterState,
    step: ClusterStep,
    { event, isCurrent }: { event: ClusterEvent; isCurrent: boolean },
  ): void {
    const { checkers, world } = this.#ports;
    const { durable, lease } = step.state;
    if (event.kind === "placed") {
      this.stored = { ...this.stored, durable };
      return;
    }
    // The simulated storage has no event log.
    if (!mustWrite(before, step)) return;
    if (!isCurrent) {
      world.note("zombie", "withheld");
      this.endZombies();
    }
    if (!isCurrent || this.#diesHere()) throw new Unanswered();
    checkers.persisted(
      this.stored.durable,
      step,
      event.kind === "command" || (event.kind === "hosts" && event.change.kind === "replace-member"),
    );
    checkers.commands.stored(this.#ports.name, { event, before: before.durable, step });
    this.stored = { ...this.stored, durable, lease };
    // Chosen by version, not at random: another draw here would change every run.
    if (durable.version % COPY_EVERY === 0) this.#copies = [...this.#copies, this.stored].slice(-COPIES);
  }

  #diesHere(): boolean {
    const { world, random, scenario } = this.#ports;
    if (!world.chaos || !random.chance(scenario.coordinatorCrashP)) return false;
    this.crash(random.between(1, 2_000));
    return true;
  }

  #wakeLater(incarnation: Incarnation): void {
    const { world, machines, random } = this.#ports;
    world.cancel(incarnation.alarm);
    incarnation.alarm = null;
    const deadline = machines.cluster.nextDeadline(incarnation.shell.state);
    if (deadline === null) return;
    const waitMs = this.clock.trueMs(Math.max(0, deadline - incarnation.shell.state.live.at)) + random.between(0, 10);
    incarnation.alarm = world.after(waitMs, () => {
      const isAlive = incarnation === this.#current || this.#zombies.includes(incarnation);
      if (isAlive) this.#step(incarnation, { kind: "tick" });
    });
  }
}

function replyOf(body: ReplyBody): Reply {
  const { leaseEndedEpoch, voucher, installation, ...rest } = body;
  return {
    ...rest,
    mac: serializeVoucher(voucher),
    peerKey: "",
    ...(installation && { installation: { ...installation, mac: "" } }),
    leaseEnded: leaseEndedEpoch === null ? null : { epoch: leaseEndedEpoch, mac: "" },
  };
}
