/**
 * The scenario that `rex coordinator check` runs with simulated agents: a bootstrap, an idle period, a killed server
 * and a lost host.
 */
import type { CheckObservations, ObservedOpening, SimulatedAgents } from "#shared/domain/coordinator-check.ts";
import { expiryWaitMs, type Settings } from "#shared/domain/settings.ts";
import type { Status } from "#shared/protocol/api.ts";
import { createEventLog } from "../event-stream.ts";
import { Failure, failure } from "../failure.ts";
import { pause, poll } from "../poll.ts";
import { getClient, type Session } from "../session.ts";

export type Fault = "server-killed" | "host-lost";

export interface SimulatedFailover {
  fault: Fault;
  atMs: number;
  from: ObservedOpening;
  /** Null if no member became writable within the time limit. */
  to: ObservedOpening | null;
}

export interface ScenarioResult extends CheckObservations {
  failovers: SimulatedFailover[];
  /**
   * When the event stream delivered the first failover event, or why it did not. Null if the stream has no result yet.
   */
  stream: { atMs: number } | { detail: string } | null;
  /** Describes the step that timed out. Null if the scenario ran to its end. */
  timedOutStep: string | null;
}

const SETTLE_TIMEOUT_MS = 30_000;
const MAX_FAILOVER_MS = 120_000;
/** How long the event stream stays open before the first fault. The coordinator closes a stream after a minute. */
const HOLD_MS = 10_000;
const CHECK_INTERVAL_MS = 20;
const REQUEST_INTERVAL_MS = 250;

class StepTimeout extends Error {}

/**
 * Returns the longest acceptable failover time for this fault. After a lost host, it includes waiting for the lease to
 * expire.
 */
export function failoverLimitMs(fault: Fault, settings: Settings): number {
  const expiryMs = expiryWaitMs({ ttlMs: settings.ttlMs, fenceMs: 0, hasLeaseDoor: true }, settings);
  return settings.failoverMs + (fault === "host-lost" ? expiryMs : 0);
}

interface ScenarioOptions {
  name: string;
  agents: SimulatedAgents;
  settings: Settings;
  onStep: (step: string) => void;
}

export class Scenario {
  readonly #session: Session;
  readonly #options: ScenarioOptions;
  readonly #result: ScenarioResult;
  readonly #finished = new AbortController();

  constructor(session: Session, options: ScenarioOptions) {
    this.#session = session;
    this.#options = options;
    this.#result = { ...options.agents.observed, failovers: [], stream: null, timedOutStep: null };
  }

  /** Runs the scenario. Throws a Failure after an interrupt, or if the coordinator refuses a request. */
  async run(idleMs: number): Promise<ScenarioResult> {
    const { onStep } = this.#options;
    try {
      onStep("bootstrapping");
      await this.#waitUntilStable(2);
      onStep(`measuring polls for ${Math.round(idleMs / 1_000)} s`);
      await this.#pause(Math.max(0, idleMs - HOLD_MS));
      const holding = this.#holdStream();
      await this.#pause(Math.min(idleMs, HOLD_MS));
      await this.#waitForRenewal();
      onStep("failing over after a killed server");
      await this.#failOver("server-killed", await this.#waitUntilStable(2));
      const second = await this.#waitUntilStable(1);
      onStep("failing over after a lost host");
      await this.#failOver("host-lost", second);
      await this.#waitUntilStable(0);
      this.#finished.abort();
      await holding;
    } catch (error) {
      if (this.#session.signal.aborted) throw failure("interrupted", "the check was interrupted", "");
      if (!(error instanceof StepTimeout)) throw error;
      this.#result.timedOutStep = error.message;
    } finally {
      this.#finished.abort();
    }
    return this.#result;
  }

  /**
   * Waits until the coordinator's primary is the member that last became writable, and at least `replicas` replicas
   * stream from it.
   */
  async #waitUntilStable(replicas: number): Promise<ObservedOpening> {
    const { name, settings } = this.#options;
    const { openings, polls } = this.#result;
    const settled = await this.#waitFor(SETTLE_TIMEOUT_MS, REQUEST_INTERVAL_MS, async () => {
      const status = await getClient(this.#session).status(name).catch(nullIfRetryable);
      const last = openings.at(-1);
      return status && last && isStable(status, last, replicas) ? last : undefined;
    });
    if (!settled) {
      const what = openings.length === 0 ? "was not bootstrapped" : "did not become stable";
      throw new StepTimeout(`the dataservice ${what} within ${SETTLE_TIMEOUT_MS / 1_000} s`);
    }
    if (replicas === 0) return settled;
    // A replica can be elected only after the primary has confirmed the list of its possible successors. That takes two
    // polls.
    const sinceMs = performance.now();
    const hasPolledTwice = () =>
      polls.filter((each) => each.member === settled.member && each.sentMs > sinceMs && !each.failure).length >= 2;
    await this.#waitFor(settings.ttlMs, CHECK_INTERVAL_MS, hasPolledTwice);
    return openings.at(-1) ?? settled;
  }

  /** Waits for a lease renewal, so that the report measures at least one even after a very short idle period. */
  async #waitForRenewal(): Promise<void> {
    const { polls, openings } = this.#result;
    const isRenewed = () => polls.filter(({ leaseEpoch }) => leaseEpoch === openings.at(-1)?.epoch).length >= 2;
    const isSeen = await this.#waitFor(this.#options.settings.ttlMs, CHECK_INTERVAL_MS, isRenewed);
    if (!isSeen) throw new StepTimeout("the primary's lease was not renewed");
  }

  async #failOver(fault: Fault, from: ObservedOpening): Promise<void> {
    const { agents, settings } = this.#options;
    const atMs = performance.now();
    if (fault === "server-killed") agents.killServer(from.member);
    else agents.loseHost(from.member);
    const limitMs = failoverLimitMs(fault, { ...settings, failoverMs: Math.min(settings.failoverMs, MAX_FAILOVER_MS) });
    const to = await this.#waitFor(limitMs, CHECK_INTERVAL_MS, () =>
      this.#result.openings.find((each) => each.atMs > atMs),
    );
    this.#result.failovers.push({ fault, atMs, from, to: to ?? null });
    if (!to) throw new StepTimeout(`no member succeeded ${from.member} within ${limitMs / 1_000} s`);
  }

  /**
   * Keeps an event stream open, as `rex events --follow` and the status page do, until it delivers a failover event.
   * Never rejects.
   */
  async #holdStream(): Promise<void> {
    const access = { ...this.#session.settings(), service: this.#options.name };
    const log = createEventLog({ ...this.#session, settings: () => access, signal: this.#finished.signal });
    let [text, detail] = ["", "it was closed before the failover"];
    try {
      for await (const chunk of log.stream(0)) {
        text += chunk;
        if (!text.includes('"failover-completed"')) continue;
        this.#result.stream = { atMs: performance.now() };
        return;
      }
    } catch (error) {
      detail = this.#finished.signal.aborted
        ? "it did not deliver the failover event"
        : `it was cut: ${(error as Error).message}`;
    }
    this.#result.stream = { detail };
  }

  #waitFor<T>(withinMs: number, intervalMs: number, find: () => T | Promise<T>): Promise<T> {
    const { signal } = this.#session;
    const attempt = (): T | Promise<T> => {
      signal.throwIfAborted();
      return find();
    };
    return poll(attempt, { until: Boolean, intervalMs, endMs: performance.now() + withinMs, signal });
  }

  async #pause(ms: number): Promise<void> {
    await pause(ms, this.#session.signal);
    this.#session.signal.throwIfAborted();
  }
}

function isStable(
  { primary, epoch, operation, datasources }: Status,
  last: ObservedOpening,
  replicas: number,
): boolean {
  const streaming = datasources.filter(
    ({ role, state, replicator }) => role === "replica" && state === "online" && replicator.upstream === primary,
  );
  return primary === last.member && epoch === last.epoch && operation === null && streaming.length >= replicas;
}

function nullIfRetryable(error: unknown): null {
  if (error instanceof Failure && error.parts.retryable) return null;
  throw error;
}
