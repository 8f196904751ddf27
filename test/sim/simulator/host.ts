/** One machine: its clocks, disk, server and agent, and the guardian that fences if the agent cannot. */
import type { HostOrder, Poll, Route } from "#shared/domain/messages.ts";
import { READ_WRITE } from "#shared/core/connector/route-proof.ts";
import { leaseRemainingMs } from "#shared/core/member/lease.ts";
import { freshDurable, type MemberState } from "#shared/core/member/state.ts";
import { Agent, type AgentPorts } from "./agent.ts";
import { Jobs } from "./jobs.ts";
import { HostClock } from "./clock.ts";
import { Disk } from "./disk.ts";
import { SimulatedFirewall } from "./lease-firewall.ts";
import type { Random } from "./random.ts";
import type { Server } from "./server.ts";
import { UpgradingHost } from "./upgrading-host.ts";

/** How long a guardian waits for a living agent to fence. With its own kill it stays within the fence bound. */
const GUARDIAN_TIMEOUT_MS = 900;
const GUARDIAN_KILL_MS = 450;
/** What must be left of a lease when an unguarded agent runs again: time for an observation and a late timer. */
const SPARE_MS = 700;

export class Host {
  readonly name: string;
  readonly clock: HostClock;
  readonly disk: Disk;
  readonly leaseFirewall: SimulatedFirewall;
  readonly server: Server;
  readonly jobs: Jobs;
  readonly upgrading: UpgradingHost;
  agent: Agent | null = null;
  /** What has arrived while no process could run. */
  backlog: (() => void)[] = [];
  /** How often a switch has terminated long transactions here. */
  terminations = 0;
  /** Until when its server has last streamed; Infinity while it does. */
  streamedUntilMs = -Infinity;
  /** What its agent sees of another manager, if the dataservice was created to be watched. */
  otherManager: "acting" | "paused" = "acting";
  /** The member that the newest route for writers has named, as the agent's address book keeps it. */
  storedWriters: string | null = null;
  storedReaders: Route | undefined;
  /** The route of its connector's port for writers. In worlds with readers it outlives the agent, as a real one does. */
  writers = READ_WRITE.initial;
  /** The newest poll that its agent has sent. */
  lastPoll: Poll | null = null;
  isOn = true;
  isPaused = false;
  isAsleep = false;
  /** What the service manager is doing with the server, and what the coordinator has said to that. */
  service: { order: HostOrder; mayStop: boolean } | null = null;
  /** The machine that this one is a copy of; null for an original. */
  original: Host | null = null;
  /** Whether memory was copied too. A server that was open there is then open here, under the same lease. */
  isLiveImage = false;
  readonly #ports: AgentPorts;
  /** Whether an agent dies before the last extension of its lease is written. */
  readonly #losses: Random;

  constructor(ports: AgentPorts, server: Server) {
    this.#ports = ports;
    this.name = server.name;
    this.server = server;
    const { clocks, members } = ports.scenario;
    const opposed = server.name === members[0]?.name ? "slow" : "fast";
    const clockwork = clocks === "opposed" ? opposed : clocks;
    this.clock = new HostClock(
      ports.world,
      ports.random.fork(`clock of ${server.name}`),
      clockwork,
      ports.scenario.clockError,
    );
    this.leaseFirewall = new SimulatedFirewall(ports.world, this.clock, () => server.lookAgain());
    this.upgrading = new UpgradingHost(ports, this);
    this.jobs = new Jobs(ports.world, ports.random.fork(`backups of ${server.name}`), this.upgrading);
    this.#losses = ports.random.fork(`lost extensions of ${server.name}`);
    this.disk = new Disk(freshDurable({ dataservice: "alpha", host: server.name }, `incarnation-of-${server.name}`));
  }

  /** Whether the agent hangs: paused, or asleep with its machine. */
  get isHalted(): boolean {
    return this.isPaused || this.isAsleep;
  }

  /** Whether Interrex manages the server. Until the bootstrap its owner alone decides whether it is writable. */
  get isManaged(): boolean {
    return this.disk.written.founded;
  }

  /** The protocol version of its agent, if that is of the previous release. */
  get releasedProtocol(): number | undefined {
    return this.#ports.scenario.releasedAgents?.[this.name];
  }

  /** A reboot keeps it, and a copy has another. */
  get machine(): string | undefined {
    return this.#ports.scenario.knowsMachines ? `machine of ${this.name}` : undefined;
  }

  /** The location of the agent's state under this boot. A copy of a running machine has the same one. */
  get stateLocation(): string {
    return `${this.clock.bootId} of ${this.isLiveImage && this.original ? this.original.name : this.name}`;
  }

  /**
   * Becomes a copy of another machine's disk, and boots. With `isLive` its memory is copied too, and the copy
   * continues. False if the original's agent is busy with a task, because such copies are not simulated.
   */
  becomeImageOf(original: Host, isLive: boolean): boolean {
    const state = original.agent?.state;
    if (isLive && (!state || !original.agent?.isAlive || original.isHalted || !isAtRest(state))) return false;
    this.original = original;
    this.isLiveImage = isLive;
    this.disk.write(isLive ? original.disk.written : original.disk.synced, true);
    if (isLive) this.clock.goOnAs(original.clock);
    else this.clock.bootId = `boot of ${this.name}`;
    this.server.becomeImageOf(original.server, isLive);
    if (!isLive) this.startAgent();
    else if (original.agent) {
      this.agent = new Agent(this.#ports, this);
      this.agent.goOnAs(original.agent);
      this.guard();
    }
    return true;
  }

  /** Removes the machine for good. */
  scrap(): void {
    this.powerOff(Infinity);
    this.isOn = false;
  }

  startAgent(slowMs = 0): void {
    if (!this.isOn || this.agent?.isAlive) return;
    this.backlog = [];
    this.isPaused = false;
    // The last agent may have died after it opened the server, and before it wrote the file that makes the next start
    // read-only.
    if (this.isManaged) this.server.standbySignal = true;
    const agent = new Agent(this.#ports, this);
    this.agent = agent;
    agent.act(() => agent.start(slowMs));
  }

  /** Ends the agent's process. It is started again after `downMs`, and needs another `slowMs` until it acts. */
  crashAgent(downMs: number, slowMs = 0): void {
    this.#ports.world.note(this.name, "agent dies");
    this.agent?.kill();
    // In reality that takes a death within milliseconds of the extension, which costs no more time than one just before it.
    if (this.#losses.chance(0.5) && !this.#ports.scenario.course) {
      this.disk.loseExtension();
      this.guard();
    }
    this.isPaused = false;
    this.#ports.world.after(downMs, () => this.startAgent(slowMs));
  }

  /** Ends the agent's process. Its state file is gone when it is started again. */
  loseState(incarnation: string, downMs: number): void {
    this.#ports.world.note(this.name, "state file lost");
    this.server.standbySignal = true;
    this.disk.write(freshDurable({ dataservice: "alpha", host: this.name }, incarnation), true);
    this.#ports.checkers.forgot(this.name);
    this.crashAgent(downMs);
  }

  pause(forMs: number): void {
    if (this.isHalted) return;
    this.#ports.world.note(this.name, "agent paused");
    this.isPaused = true;
    this.#ports.world.after(forMs, () => this.resume());
  }

  resume(): void {
    if (!this.isPaused) return;
    this.#ports.world.note(this.name, "agent resumed");
    this.isPaused = false;
    this.#catchUp();
  }

  sleep(forMs: number): void {
    if (this.isHalted || !this.isOn) return;
    this.#ports.world.note(this.name, "machine sleeps");
    this.isAsleep = true;
    this.clock.sleep();
    this.server.setAsleep(true);
    this.#ports.world.after(forMs, () => this.wake());
  }

  wake(): void {
    if (!this.isAsleep) return;
    this.#ports.world.note(this.name, "machine wakes");
    this.isAsleep = false;
    this.clock.wake();
    this.server.setAsleep(false);
    this.#catchUp();
  }

  /** The kernel crashes: processes and unsynced writes are lost. */
  powerOff(forMs: number): void {
    if (!this.isOn) return;
    this.#ports.world.note(this.name, "machine off");
    this.isOn = false;
    this.service = null;
    this.writers = READ_WRITE.initial;
    this.isPaused = false;
    this.backlog = [];
    this.agent?.kill();
    this.agent?.engine.stop();
    this.server.losePower();
    this.wake();
    this.leaseFirewall.lose();
    this.disk.loseUnsynced();
    if (forMs < Infinity) this.#ports.world.after(forMs, () => this.powerOn());
  }

  powerOn(): void {
    if (this.isOn) return;
    this.isOn = true;
    this.clock.reboot();
    this.startAgent();
  }

  /**
   * Whether the agent may be dead or halted for so long within the assumptions of the guarantees: something must fence
   * a writable server when its lease ends.
   */
  mayBeWithoutAgent(forMs: number): boolean {
    return this.#ports.scenario.hasGuardian || this.leaseFirewall.shutsBySelf || this.mayStandStill(forMs);
  }

  /** The same for the whole machine, with its guardian. */
  mayStandStill(forMs: number): boolean {
    if (!this.#canWrite || !this.isManaged) return true;
    if (this.agent?.state?.phase.kind === "fencing") return false;
    if (this.leaseFirewall.shutsInSleep) return true;
    return this.#ports.scenario.isUntimely || this.#outlasts(forMs);
  }

  /** Whether no lease ends while the agent is away for so long, even if its last extension is lost. */
  keepsLeaseFor(forMs: number): boolean {
    // The lease firewall closes at a whole second, which is before the lease ends.
    const earlierMs = this.leaseFirewall.shutsBySelf ? 1_000 : 0;
    const { lease } = this.disk.beforeExtension;
    return !this.#canWrite || !this.isManaged || this.#outlasts(forMs + earlierMs, lease);
  }

  get #canWrite(): boolean {
    const { process } = this.server;
    return (process.kind === "running" && !process.inRecovery) || this.agent?.engine.isPromoting === true;
  }

  #outlasts(forMs: number, lease = this.disk.written.lease): boolean {
    return this.#leaseLeftMs(lease) > forMs * 1.04 + SPARE_MS;
  }

  /** The guardian reads the lease from the disk, and reads it again when it ends. */
  guard(): void {
    if (!this.#ports.scenario.hasGuardian) return;
    const { lease, policy } = this.disk.written;
    // In MAINTENANCE no lease ends. When the agent stores another policy, the guardian is called again.
    if (!lease || !this.isOn || policy === "maintenance") return;
    this.#ports.world.after(this.clock.trueMs(Math.max(1, this.#leaseLeftMs())), () => {
      // An extension has stored another lease, which has a timer of its own.
      if (this.disk.written.lease !== lease) return;
      if (this.#leaseLeftMs() > 0) return this.guard();
      if (!this.#isOverdue()) return;
      const patienceMs = this.agent?.isAlive && !this.isPaused ? GUARDIAN_TIMEOUT_MS : 0;
      const killMs = this.#ports.random.between(1, GUARDIAN_KILL_MS);
      this.#ports.world.after(patienceMs + killMs, () => {
        if (!this.#isOverdue()) return;
        this.#ports.world.note(this.name, "guardian kills the server");
        this.server.kill();
      });
    });
  }

  #isOverdue(): boolean {
    const { attempted, released, policy } = this.disk.written;
    if (policy === "maintenance") return false;
    return this.isOn && attempted > released && this.server.life !== null && this.#leaseLeftMs() <= 0;
  }

  #leaseLeftMs(lease = this.disk.written.lease): number {
    return lease ? leaseRemainingMs(lease, this.clock.bootId, this.clock.read()) : 0;
  }

  #catchUp(): void {
    const backlog = this.#ports.random.shuffled(this.backlog);
    this.backlog = [];
    for (const deed of backlog) deed();
  }
}

/** Whether no task is under way. A copy would never hear of its end. */
function isAtRest({ phase }: MemberState): boolean {
  if (phase.kind === "closed") return phase.running === null && phase.queued === null;
  return phase.kind === "open" && phase.running === null;
}
