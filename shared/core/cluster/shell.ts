/**
 * The coordinator's shell around the state machine. Each request is one step. The step's changes are stored first, and
 * only then take effect and are answered. The shell has no clock or storage of its own, so both the Durable Object and
 * the simulator can run it.
 */
import {
  type ClusterEvent,
  type ClusterState,
  type ClusterStep,
  newLiveState,
  type ClusterRequest,
} from "./state/state.ts";

export interface ClockReading {
  /** Monotonic milliseconds: the sum of all forward steps of the wall clock. */
  at: number;
  wallMs: number;
}

/**
 * The clock of one instance of the coordinator. It starts at 0, because a new instance cannot know how long the
 * coordinator was down. Spec: LEASE-5
 */
export class Clock {
  readonly #readWallMs: () => number;
  /** The result of the last `read`. */
  last: ClockReading;

  constructor(readWallMs: () => number) {
    this.#readWallMs = readWallMs;
    this.last = { at: 0, wallMs: readWallMs() };
  }

  read(): ClockReading {
    const wallMs = this.#readWallMs();
    this.last = { at: this.last.at + Math.max(0, wallMs - this.last.wallMs), wallMs };
    return this.last;
  }
}

export type StoredClusterState = Pick<ClusterState, "durable" | "lease">;

export interface ShellPorts {
  clock: Clock;
  step: (state: ClusterState, event: ClusterEvent) => ClusterStep;
  /** Writes a step. Throws if that fails, or if another instance has started since. */
  store: (before: StoredClusterState, step: ClusterStep, event: ClusterEvent) => void;
}

export interface HandledStep extends ClusterStep {
  /** Whether the machine's next deadline may have moved. */
  hasAdvanced: boolean;
}

export class CoordinatorShell {
  readonly #ports: ShellPorts;
  #state: ClusterState;

  /** Starts an instance from the stored state. `random` is at least 0 and less than 1. Spec: ID-8 */
  constructor(
    ports: ShellPorts,
    start: StoredClusterState & { generation: number; place: string | null; random: number },
  ) {
    const { durable, lease, generation, place, random } = start;
    const { at, wallMs } = ports.clock.last;
    this.#ports = ports;
    const loaded = { durable, lease, live: { ...newLiveState(generation, wallMs, random), at } };
    this.#state = this.#stepAndStore(loaded, { kind: "placed", at, wallMs, place, random }).state;
  }

  get state(): ClusterState {
    return this.#state;
  }

  /** Handles one request. If the machine, the storage or `transaction` throws, nothing has changed. Spec: ID-11 */
  handle(request: ClusterRequest, transaction = (work: () => ClusterStep) => work()): HandledStep {
    const before = this.#state;
    const event = { ...request, ...this.#ports.clock.read() };
    const step = transaction(() => this.#stepAndStore(before, event));
    this.#state = step.state;
    // A refused poll can change the state too: it can reveal a duplicate agent.
    return { ...step, hasAdvanced: step.answer.kind !== "refused" || step.state !== before };
  }

  /**
   * Replaces the state with a copy from the other coordinator of a standby pair. The caller has stored that copy
   * already. The members' earlier reports are outdated, and are dropped.
   */
  continueOn(copy: StoredClusterState): void {
    this.#state = { ...copy, live: { ...this.#state.live, hosts: {}, refused: {} } };
  }

  /**
   * Runs one step and stores its changes. A response that carries a lease or a command needs a write even if nothing
   * has changed. That write fails if this instance was replaced, and the response is then not sent. Spec: POLL-4
   */
  #stepAndStore(before: ClusterState, event: ClusterEvent): ClusterStep {
    const step = this.#ports.step(before, event);
    if (mustWrite(before, step) || step.events.length > 0 || step.effects.length > 0)
      this.#ports.store(before, step, event);
    return step;
  }
}

/**
 * Whether a step has changed the stored state, or its response carries a lease or a command. A replaced instance of the
 * coordinator must not answer such a step.
 */
export function mustWrite(before: StoredClusterState, { confirm, state }: ClusterStep): boolean {
  return confirm || state.durable !== before.durable || state.lease !== before.lease;
}
