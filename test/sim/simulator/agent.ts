/**
 * One process of an agent: the real agent's shell on a simulated host. The process may die whenever the shell asks its
 * host for something: before a write, and between the write and what depends on it.
 */
import type { Clocks } from "#shared/domain/clocks.ts";
import type { Poll, PromiseRequest, Reply } from "#shared/domain/messages.ts";
import { READ_WRITE } from "#shared/core/connector/route-proof.ts";
import { freshLive, NO_LEASE_FIREWALL } from "#shared/core/member/state.ts";
import type { MemberDurable, MemberEvent, MemberState, MemberStep, Task } from "#shared/core/member/state.ts";
import { mayGiveTail } from "#shared/core/member/tail.ts";
import {
  type AskPromises,
  type TaskHooks,
  LATE_REPLY_TIMEOUT_MS,
  type TaskOutcome,
  type ShellPorts,
} from "#shared/core/shell/ports.ts";
import { AgentShell, type PromiseResponse } from "#shared/core/shell/shell.ts";
import type { Checkers } from "./checkers.ts";
import type { Coordinator } from "./coordinator.ts";
import type { Host } from "./host.ts";
import { BACKUP_TOOL } from "./jobs.ts";
import { losesSilently } from "./unattended.ts";
import { KernelTools } from "./kernel-tools.ts";
import type { Machines } from "./machines.ts";
import type { Network } from "./network.ts";
import { Engine, type FetchTailTask } from "./engine.ts";
import type { Server } from "./server.ts";
import { configPort, isBad } from "./server-config.ts";
import { answersProbe, hasToken } from "./shut-out.ts";
import type { Random } from "./random.ts";
import type { Scenario } from "./scenario.ts";
import type { Appointment, World } from "./world.ts";
import { type AskPeer, Listeners } from "./listeners.ts";
import { isUnreadable } from "./released-agents.ts";
import { Connector } from "./connector.ts";

/** How late a timer of a busy process may fire. */
const LATEST_TIMER_MS = 20;
/** The longest time that an observation takes. A busy server answers after the poll has left without it. */
const OBSERVATION_MS = { asARule: 20, busy: 800 };
/** How likely it is that a full disk refuses the agent's state, as a part of `taskFailureP`. */
const KEEP_FAILURE_P = 0.25;
/** How soon an agent that could not start is started again. */
const RESTART_MS = 1_000;
const ROUTE_TIMEOUT_MS = 500;

export interface AgentPorts {
  world: World;
  random: Random;
  network: Network;
  coordinator: Coordinator;
  checkers: Checkers;
  machines: Machines;
  scenario: Scenario;
  /** All hosts of the dataservice, this one included. */
  hosts: readonly Host[];
  /** The host of a name. */
  hostOf: (name: string) => Host | null;
}

export class Agent {
  isAlive = true;
  readonly engine: Engine;
  readonly connector: Connector | null;
  /** Only in worlds whose clients are judged. */
  listeners: Listeners | null = null;
  readonly #kernel: KernelTools;
  readonly #host: Host;
  readonly #ports: AgentPorts;
  /** Null until the process has made its first step. */
  #shell: AgentShell | null = null;
  #profileOrder = 0;
  /** The newest poll's sequence number. A copied process continues the numbers of its original (`seqBefore`). */
  #seq = 0;
  #isDetoured = false;
  #seqBefore = 0;

  constructor(ports: AgentPorts, host: Host) {
    this.#ports = ports;
    this.#host = host;
    const { world, random, scenario } = ports;
    this.#kernel = new KernelTools(ports, host, this);
    const { hasConnectors, routers = [] } = scenario;
    const hasConnector = hasConnectors === "only-routers" ? routers.includes(host.name) : hasConnectors;
    this.connector = hasConnector ? new Connector(world) : null;
    this.engine = new Engine({
      world,
      random,
      server: host.server,
      taskFailureP: scenario.taskFailureP,
      reservesTimelines: scenario.reservesTimelines,
      answersUpstream: scenario.answersUpstream,
      hasLongTransactions: scenario.hasLongTransactions === true,
      hasStalls: scenario.hasStalls === true,
      hasQuickSwitches: scenario.hasQuickSwitches === true,
      onReplace: (source) => {
        if (scenario.isUnattended && losesSilently(ports.coordinator.stored.durable, host.server, source))
          ports.checkers.fail("G5", `${host.name} gives up acknowledged writes, and no problem says so`);
      },
      deadServerOf: (task) => this.#deadServerOf(task),
    });
  }

  get state(): MemberState | null {
    return this.#shell?.state ?? null;
  }

  /**
   * The dead server of a peer, if its agent may give away the log. The network must work in both directions, and that
   * agent must run.
   */
  #deadServerOf({ from, epoch, until }: FetchTailTask): Server | null {
    const { network, hostOf } = this.#ports;
    const peer = hostOf(from.host);
    const isNear = network.reaches(this.#host.name, from.host) && network.reaches(from.host, this.#host.name);
    const state = peer?.agent?.isAlive && !peer.isHalted ? peer.agent.state : null;
    return isNear && peer && state && mayGiveTail(state, { epoch, until }) ? peer.server : null;
  }

  /** Ends the process immediately, whatever it is doing. */
  kill(): void {
    this.isAlive = false;
    this.#shell?.stop();
    this.engine.orphan();
    this.#host.jobs.interrupt();
  }

  /** Called when something has happened to the server. */
  observe(): void {
    if (this.isAlive) this.#shell?.observe();
  }

  /** Runs `deed` if the process runs. A paused process runs it when it continues. */
  act(deed: () => void): void {
    if (!this.isAlive) return;
    if (this.#host.isHalted) this.#host.backlog.push(() => this.act(deed));
    else deed();
  }

  /** Runs `deed` after everything else that happens at this moment. */
  soon(deed: () => void): void {
    this.#ports.world.after(0, () => this.act(deed));
  }

  /** Reads the disk and counts the start. On a busy machine the first observation comes `slowMs` later. */
  start(slowMs = 0): void {
    const { disk } = this.#host;
    disk.write({ ...disk.written, startCount: disk.written.startCount + 1 }, true);
    if (slowMs === 0) this.#begin();
    else this.#ports.world.after(slowMs, () => this.act(() => this.#begin()));
  }

  /** The first step of the member's state machine. */
  #begin(): void {
    const { disk, server, clock, name } = this.#host;
    const { scenario, machines, world, checkers } = this.#ports;
    const fresh = freshLive({
      bootId: clock.bootId,
      place: this.#host.stateLocation,
      machine: this.#host.machine,
      fenceMs: scenario.settings.fenceMs,
      endpoint: server.endpoint,
      view: this.#view(),
      nextPollMs: scenario.settings.pollMs,
    });
    const stands = this.#host.leaseFirewall.mayStand ? null : NO_LEASE_FIREWALL.installed;
    const able = { ...NO_LEASE_FIREWALL, isEnabled: true, requested: null, installed: stands };
    const live = { ...fresh, leaseFirewall: scenario.hasLeaseFirewall ? able : NO_LEASE_FIREWALL };
    world.note(name, `agent starts (${disk.written.startCount})`);
    const durable = disk.written;
    let first: MemberStep;
    try {
      first = machines.member.begin(durable, live, clock.read());
    } catch (error) {
      return checkers.broken(name, error);
    }
    this.#note("begin", first);
    if (first.state.durable === durable || this.#keep(first.state.durable, first.fsync)) return this.#live(first);
    if (this.isAlive) this.#host.crashAgent(RESTART_MS);
  }

  /** Continues as a copy of another process, with everything that it has in memory. */
  goOnAs(original: Agent): void {
    const { state } = original;
    if (!state) return;
    this.#seqBefore = original.#seq;
    this.#ports.world.note(this.#host.name, "continues as a copy");
    this.#live({ state, fsync: false, effects: [{ kind: "poll", concernsOthers: false }], events: [] });
  }

  #live(first: MemberStep): void {
    this.#shell = new AgentShell(this.#shellPorts(first), first);
    const { course, hasReaders } = this.#ports.scenario;
    if (!hasReaders) this.#host.writers = READ_WRITE.initial;
    if (course || (hasReaders && this.connector))
      this.listeners = new Listeners(this.#host, this.#shell, this.#askPeer);
    this.#shell.start();
  }

  readonly #askPeer: AskPeer = (peer, answer, then) => {
    const { network, hostOf } = this.#ports;
    const { name } = this.#host;
    let isOver = false;
    const settle: typeof then = (word) => {
      if (isOver) return;
      isOver = true;
      cancel();
      then(word);
    };
    const cancel = this.#after(ROUTE_TIMEOUT_MS, () => settle(undefined));
    network.send(name, peer, () => {
      const agent = hostOf(peer)?.agent;
      agent?.act(() => {
        const word = agent.#shell ? answer(agent.#shell) : undefined;
        network.send(peer, name, () => this.act(() => settle(word)));
      });
    });
  };

  #shellPorts(first: MemberStep): ShellPorts {
    const { machines, checkers, network } = this.#ports;
    const { name, clock } = this.#host;
    let newest = first;
    const step = (state: MemberState, event: MemberEvent): MemberStep => {
      if (event.kind === "replied") checkers.replied(event.reply);
      newest = machines.member.step(state, event);
      this.#note(event.kind, newest);
      return newest;
    };
    return {
      machine: { step, nextDeadlineMs: machines.member.nextDeadlineMs },
      clocks: () => clock.read(),
      after: (ms, then) => this.#after(ms, then),
      soon: (then) => this.soon(then),
      store: (durable, fsync) => this.#keep(durable, fsync),
      reportToGuardian: () => {
        if (this.isAlive) checkers.memberStepped(this.#host, newest);
      },
      hasServer: this.#ports.scenario.routers?.includes(name) !== true,
      observe: (then) => this.#observe(then),
      run: (task, during, then) => {
        if (!this.#diesHere()) this.#run(task, during, then);
      },
      cancelCopy: () => this.engine.cancelCopy(),
      setFirewall: (rule, then) => {
        if (!this.#diesHere()) this.#kernel.setFirewall({ rule, ended: then });
      },
      describeHost: () => ({
        connector: this.connector?.report ?? null,
        ...(this.connector && { backup: BACKUP_TOOL }),
        ...(this.#ports.scenario.faults.includes("defects") && {
          profile: this.#host.server.defects.profile(this.#profileOrder),
        }),
        ...(this.#ports.scenario.hasArchive && {
          backup: { ...BACKUP_TOOL, ...checkers.archive.reportOf(newest.state, this.#ports.world.nowMs) },
        }),
        ...(this.#ports.scenario.isWatched && {
          watch: { lacks: [], manager: { state: this.#host.otherManager, name: "", remedy: "" } },
        }),
        jobs: this.#host.jobs.runs,
        streamTag: this.#host.server.streamTag,
        peer: { host: `${name}.example`, port: 7_432 },
        hostOrder: this.#host.service?.order,
        rebuild: { method: "clone" },
        coordinatorsId: this.#ports.coordinator.pair?.idAt(name),
      }),
      poll: (poll, ...rest) => {
        const { releasedProtocol } = this.#host;
        const numbered = this.#seqBefore === 0 ? poll : { ...poll, seq: poll.seq + this.#seqBefore };
        if (!this.#diesHere())
          this.#poll(releasedProtocol ? { ...numbered, protocol: releasedProtocol } : numbered, ...rest);
      },
      letsClientsThrough: () => this.listeners?.routes.letsClientsThrough ?? false,
      nudge: (hosts) => {
        for (const peer of hosts) network.send(name, peer, () => this.#ports.hostOf(peer)?.agent?.hearNudge());
      },
      askPromises: (...asked) => {
        if (!this.#diesHere()) this.#askPromises(...asked);
      },
      reach:
        this.#ports.scenario.hasReachProbes &&
        (({ member }, then) =>
          void this.#after(5, () => then({ isReached: member === name || answersProbe(network, name, member) }))),
      config: this.#configPort(),
      onLogEvent: () => {},
      onBroken: (error) => checkers.broken(name, error),
    };
  }

  /** Spec: CONFIG-3 */
  #configPort(): ShellPorts["config"] {
    const { world, random, scenario, checkers } = this.#ports;
    const { server, name } = this.#host;
    return configPort(server.config, {
      world,
      random,
      taskFailureP: scenario.taskFailureP,
      isRunning: () => server.process.kind === "running",
      act: (deed) => this.act(deed),
      onApply: (document) => {
        if (isBad(document) && server.accepts && !server.isByHand)
          checkers.fail("config", `the primary ${name} is ordered to apply the bad version ${document.number}`);
      },
    });
  }

  #note(what: string, { events }: MemberStep): void {
    if (events.length === 0) return;
    const words = events.map((reason) => JSON.stringify(reason)).join(" ");
    this.#ports.world.note(this.#host.name, `${what}: ${words}`);
  }

  #diesHere(): boolean {
    const { world, random, scenario } = this.#ports;
    if (!this.isAlive) return true;
    if (!world.chaos || !random.chance(scenario.crashAtEffectP)) return false;
    const downMs = random.between(10, 3_000);
    if (!this.#host.mayBeWithoutAgent(downMs)) return false;
    this.#host.crashAgent(downMs);
    return true;
  }

  /** False if the disk refuses the write, or if the process dies before it. */
  #keep(durable: MemberDurable, fsync: boolean): boolean {
    const { world, random, scenario } = this.#ports;
    const { disk, name } = this.#host;
    const before = disk.written;
    // No crash is simulated for a write that changes only the furthest position: its loss is like that of any unsynced
    // page.
    if (!isMarkOnly(before, durable) && this.#diesHere()) return false;
    if (world.chaos && random.chance(scenario.taskFailureP * KEEP_FAILURE_P)) {
      world.note(name, "cannot write its state");
      return false;
    }
    disk.write(durable, fsync);
    if (durable.lease !== before.lease || durable.policy !== before.policy) this.#host.guard();
    return true;
  }

  #view(): MemberState["live"]["view"] {
    const { server, service } = this.#host;
    return service ? { ...server.view(), hostOrder: service.order } : server.view();
  }

  #observe(then: (view: MemberState["live"]["view"]) => void): void {
    const { world, random } = this.#ports;
    const view = this.#view();
    this.#ports.checkers.commands.observed(view.report);
    const longestMs = world.chaos && random.chance(0.1) ? OBSERVATION_MS.busy : OBSERVATION_MS.asARule;
    world.after(random.between(0, longestMs), () => this.act(() => then(view)));
  }

  #run(task: Task, { mayOpen, mayReplace, onProgress }: TaskHooks, then: (outcome: TaskOutcome) => void): void {
    const { world, checkers } = this.#ports;
    checkers.taskBegins(this.#host, task);
    if (task.kind === "prepare" && task.transactions?.kind === "terminate") this.#host.terminations += 1;
    const ended = (outcome: TaskOutcome): void => {
      world.note(this.#host.name, `task ${task.id} ${task.kind} ${outcome.ok ? "ok" : outcome.code}`);
      this.act(() => then(outcome));
    };
    mayOpen((may) => {
      if (may.ok)
        this.engine.run(task, ended, { mayReplace, onProgress: (value) => this.soon(() => onProgress(value)) });
      else this.soon(() => ended(may));
    });
  }

  #askPromises(...[of, request, onPromise, onRefusal]: Parameters<AskPromises>): void {
    const { network, hosts, checkers } = this.#ports;
    const { name } = this.#host;
    for (const peer of hosts.filter((host) => of.includes(host.name))) {
      const respond = (answer: PromiseResponse | null): void => {
        if (answer === null) return;
        if (typeof answer !== "string" && request.purpose !== "trial") checkers.promised(peer);
        const hear = () => (typeof answer === "string" ? onRefusal(peer.name, answer) : onPromise(peer.name, answer));
        network.send(peer.name, name, () => this.act(hear));
      };
      network.send(name, peer.name, () => peer.agent?.act(() => peer.agent?.promise(request, respond)));
    }
  }

  /** Passes this agent's answer to a peer's request to `then`, unless it dies first. */
  promise(request: PromiseRequest, then: (answer: PromiseResponse | null) => void): void {
    if (this.isAlive) this.#shell?.promise(request, (answer) => this.isAlive && then(answer));
  }

  /** An operator types `rex agent continue` on this host. */
  continueWithout(members: string[]): void {
    const { name, isHalted } = this.#host;
    if (!this.isAlive || isHalted) return;
    this.#shell?.continueWithout(members, (answer) =>
      this.#ports.world.note("operator", `continue on ${name}: ${JSON.stringify(answer)}`),
    );
  }

  /** The connector says that a server has failed a client. */
  hearOfTrouble(): void {
    this.act(() => this.#shell?.pollOnTrouble());
  }

  /** A peer's nudge has arrived. */
  hearNudge(): void {
    this.act(() => this.#shell?.pollForPeer());
  }

  /** Sends a poll. The first answer counts. */
  #poll(...[poll, isAlone, then, onLate]: Parameters<ShellPorts["poll"]>): void {
    const { coordinator, network, checkers, scenario } = this.#ports;
    const { name, clock } = this.#host;
    let isOver = false;
    let refusalCode: string | undefined;
    const settle = (reply: Reply | null, isRefused = false): void => {
      isOver = true;
      cancel();
      this.#hear(poll, reply, (heard) => then(heard, isRefused, refusalCode));
    };
    const hear = (reply: Reply | null): void => {
      if (!isOver) return settle(reply, reply === null);
      if (!reply) return;
      const isAwaited = clock.read().monoMs - poll.clocks.monoMs < LATE_REPLY_TIMEOUT_MS;
      if (isAwaited && poll.seq > (this.state?.live.answeredSeq ?? 0)) this.#hear(poll, reply, onLate);
      else if (scenario.hasLateReplies) this.#hearLate(reply, poll.clocks);
    };
    // A poll on a new connection has twice the time.
    const isNew = scenario.course !== undefined && (isAlone || poll.seq === 1 || poll.unansweredMs !== undefined);
    const cancel = this.#after(scenario.settings.pollTimeoutMs * (isNew ? 2 : 1), () => settle(null));
    this.#seq = poll.seq;
    this.#host.lastPoll = poll;
    checkers.polled(this.#host, poll);
    if (!hasToken(network, name)) return;
    const polled = coordinator.pair?.polledBy(name, poll) ?? [coordinator];
    const refusing = new Set<Coordinator>();
    for (const each of polled) {
      const answer = (reply: Reply | null, code?: string): void => {
        refusalCode ??= code;
        if (reply) this.#isDetoured = false;
        if (reply && !isOver) coordinator.pair?.replied(name, each, reply);
        if (reply || refusing.add(each).size === polled.length) hear(reply);
      };
      network.send(name, each.node, () =>
        coordinator.rivals
          .polledBy(name, each)
          .receive(poll, (reply, code) => network.send(each.node, name, () => this.act(() => answer(reply, code)))),
      );
    }
    if (!scenario.hasTunnel || !(isAlone || this.#isDetoured)) return;
    this.#tunnel(poll, (reply) => {
      this.#isDetoured ||= scenario.keepsTunnel === true && !isOver;
      hear(reply);
    });
  }

  #hear<Heard extends Reply | null>(poll: Poll, reply: Heard, then: (reply: Heard) => void): void {
    const { name, releasedProtocol, jobs } = this.#host;
    if (reply && releasedProtocol && isUnreadable(reply))
      this.#ports.checkers.fail("invariant", `${name} cannot read a reply`);
    if (reply && poll.hostOrder === "stop") this.#hearAboutStop(reply);
    if (reply) this.connector?.hear(reply);
    this.#profileOrder = reply?.profile?.id ?? this.#profileOrder;
    this.listeners?.hear(reply, poll.clocks);
    then(reply);
    if (reply && this.isAlive && reply.installation?.decides !== false) jobs.obey(reply.jobs, reply.upgrade);
  }

  /** Spec: SERVICE-2 */
  #hearAboutStop({ mayStop, commands }: Reply): void {
    const { name, service } = this.#host;
    if (service && mayStop) service.mayStop = true;
    if (commands.some(({ kind }) => kind === "start" || (kind === "promote" && mayStop)))
      this.#ports.checkers.fail("G4", `${name} is started or opened while its host stops it`);
  }

  /** A real agent has closed the connection by then. The state machine must be safe even if it gets a late reply. */
  #hearLate(reply: Reply, sent: Clocks): void {
    this.connector?.hear(reply);
    this.#shell?.handle({ kind: "replied", clocks: this.#host.clock.read(), sent, reply });
  }

  /** Sends the same poll through the peers. Each passes it to the coordinator, and the answer back. */
  #tunnel(poll: Poll, hear: (reply: Reply) => void): void {
    const { network, coordinator, hosts } = this.#ports;
    const { name } = this.#host;
    for (const carrier of hosts.filter((host) => host !== this.#host)) {
      const peer = carrier.name;
      const current = coordinator.pair?.currentOf(peer) ?? coordinator;
      network.send(name, peer, () =>
        carrier.agent?.act(() =>
          network.send(peer, current.node, () =>
            coordinator.rivals.polledBy(peer, current).receive(poll, (reply) => {
              if (reply === null) return;
              network.send(current.node, peer, () =>
                carrier.agent?.act(() => network.send(peer, name, () => this.act(() => hear(reply)))),
              );
            }),
          ),
        ),
      );
    }
  }

  /** A timer on monotonic time. After a machine has slept, the rest of the time still has to pass. */
  #after(afterMs: number, deed: () => void): () => void {
    const { world, random } = this.#ports;
    const { clock } = this.#host;
    const targetMs = clock.read().monoMs + afterMs;
    let isOff = false;
    let next: Appointment | null = null;
    const wait = (): void => {
      const leftMs = targetMs - clock.read().monoMs;
      next = world.after(clock.trueMs(Math.max(0, leftMs)) + random.between(0, LATEST_TIMER_MS), () => {
        if (!this.isAlive) return;
        if (clock.read().monoMs < targetMs - 0.01) return wait();
        // A paused process may have the timer in its backlog when it is cancelled.
        this.act(() => !isOff && deed());
      });
    };
    wait();
    return () => {
      isOff = true;
      world.cancel(next);
    };
  }
}

/** Whether only the furthest known position of the log has changed. */
function isMarkOnly(before: MemberDurable, after: MemberDurable): boolean {
  const keys = Object.keys(after) as (keyof MemberDurable)[];
  return keys.every((key) => key === "furthest" || before[key] === after[key]);
}
