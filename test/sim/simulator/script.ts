/** The steps from which a fixed sequence of faults is written. Each wait runs the simulation, with all its checkers. */
import type { Poll } from "#shared/domain/messages.ts";
import type { Coordinator } from "./coordinator.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";

const STEP_TIMEOUT_MS = 60_000;
const POLL_MS = 150;

type ScriptPorts = Omit<FaultPorts, "random"> & { routers: readonly Host[] };

export class Script {
  readonly coordinator: Coordinator;
  readonly ports: ScriptPorts;

  constructor(ports: ScriptPorts) {
    this.ports = ports;
    this.coordinator = ports.coordinator;
  }

  host(name: string): Host {
    const host = this.#hosts.find((each) => each.name === name);
    if (!host) throw new Error(`the script names ${name}, which this world does not have`);
    return host;
  }

  wait(ms: number): void {
    this.#run(ms, () => false);
  }

  /** A script that cannot continue no longer tests what it was written for, so that fails the run. */
  until(what: string, holds: () => boolean): void {
    const { world, checkers } = this.ports;
    this.#run(STEP_TIMEOUT_MS, holds);
    if (checkers.violation !== null) return;
    if (holds()) world.note("script", what);
    else checkers.fail("invariant", `the script waited in vain until ${what}`);
  }

  /** Drops all messages from the first nodes to the second, until `heal` or the end of the chaos. */
  block(from: readonly string[], to: readonly string[]): void {
    for (const a of from) for (const b of to) this.ports.network.block(a, b, Infinity);
  }

  /** These hosts then reach only each other. */
  isolate(...names: string[]): void {
    const others = ["coordinator", ...this.#hosts.map(({ name }) => name)].filter((name) => !names.includes(name));
    this.block(names, others);
    this.block(others, names);
  }

  heal(): void {
    this.ports.network.healAll();
  }

  /** Waits until the host sends such a poll. Returns a function that delivers a copy of it to the first coordinator. */
  keepPoll(name: string, what: string, matches: (poll: Poll) => boolean = () => true): () => void {
    const host = this.host(name);
    this.until(`${name} sends a poll ${what}`, () => host.lastPoll !== null && matches(host.lastPoll));
    const poll = host.lastPoll;
    return () => {
      this.ports.world.note("script", `the poll of ${name} ${what} arrives late`);
      if (poll) this.coordinator.receive(poll, () => {});
    };
  }

  /** Makes the host poll ahead of its time, and waits for the reply. */
  pollNow(name: string): void {
    this.host(name).agent?.hearNudge();
    this.wait(POLL_MS);
  }

  restartCoordinator(): void {
    this.coordinator.crash(0);
    this.coordinator.start();
  }

  /** Starts a copy of the coordinator in another place, where it takes over as soon as hosts poll it. */
  copyCoordinator(): Coordinator {
    this.coordinator.copy(this.coordinator.stored, { isClone: false, goesAlong: false });
    return this.coordinator.rivals.all.at(-1) ?? this.coordinator;
  }

  point(names: readonly string[], to: Coordinator): void {
    for (const name of names) this.coordinator.rivals.point(name, () => to);
  }

  get #hosts(): Host[] {
    return [...this.ports.hosts, ...this.ports.routers];
  }

  #run(ms: number, isOver: () => boolean): void {
    const { world, checkers } = this.ports;
    world.runUntil(world.nowMs + ms, () => checkers.violation !== null || isOver());
  }
}
