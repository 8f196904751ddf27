/**
 * The scenario that `rex coordinator check` runs with simulated agents: a bootstrap, an idle period, a killed server
 * and a lost host.
 */
import type { Observed, Opening, SimulatedAgents } from "#shared/domain/coordinator-check.ts";
import { expiryWaitMs, type Settings } from "#shared/domain/settings.ts";
import type { Status } from "#shared/protocol/api.ts";
import { eventLogOf } from "../event-stream.ts";
import { Failure, failure } from "../failure.ts";
import { pause, poll } from "../poll.ts";
import { clientOf, type Session } from "../session.ts";

export type Fault = "server-killed" | "host-lost";

export interface PlayedFailover {
  fault: Fault;
  atMs: number;
  from: Opening;
  /** Null if no member became writable within the time limit. */
  to: Opening | null;
}

export interface Played extends Observed {
  failovers: PlayedFailover[];
  /**
   * When the event stream delivered the first failover event, or why it did not. Null if the stream has no result yet.
   */
  stream: { atMs: number } | { detail: string } | null;
  /** Describes the step that timed out. Null if the scenario ran to its end. */
  missed: string | null;
}

const SETTLE_TIMEOUT_MS = 30_000;
const MAX_FAILOVER_MS = 120_000;
/** How long the event stream stays open before the first fault. The coordinator closes a stream after a minute. */
const HOLD_MS = 10_000;
const LOOK_EVERY_MS = 20;
const ASK_EVERY_MS = 250;

class Missed extends Error {}

/**
 * Returns the longest acceptable failover time for this fault. After a lost host, it includes waiting for the lease to
 * expire.
 */
export function failoverLimitMs(fault: Fault, settings: Settings): number {
  const expiryMs = expiryWaitMs({ ttlMs: settings.ttlMs, fenceMs: 0, hasLeaseDoor: true }, settings);
  return settings.failoverMs + (fault === "host-lost" ? expiryMs : 0);
}

interface Stage {
  name: string;
  agents: SimulatedAgents;
  settings: Settings;
  onStep: (step: string) => void;
}

export class Play {
  readonly #session: Session;
  readonly #stage: Stage;
  readonly #played: Played;
  readonly #over = new AbortController();

  constructor(session: Session, stage: Stage) {
    this.#session = session;
    this.#stage = stage;
    this.#played = { ...stage.agents.observed, failovers: [], stream: null, missed: null };
  }

  /** Runs the scenario. Throws a Failure after an interrupt, or if the coordinator refuses a request. */
  async run(restMs: number): Promise<Played> {
    const { onStep } = this.#stage;
    try {
      onStep("bootstrapping");
      await this.#settle(2);
      onStep(`measuring polls for ${Math.round(restMs / 1_000)} s`);
      await this.#pause(Math.max(0, restMs - HOLD_MS));
      const holding = this.#holdStream();
      await this.#pause(Math.min(restMs, HOLD_MS));
      await this.#awaitRenewal();
      onStep("failing over after a killed server");
      await this.#failOver("server-killed", await this.#settle(2));
      const second = await this.#settle(1);
      onStep("failing over after a lost host");
      await this.#failOver("host-lost", second);
      await this.#settle(0);
      this.#over.abort();
      await holding;
    } catch (error) {
      if (this.#session.signal.aborted) throw failure("interrupted", "the check was interrupted", "");
      if (!(error instanceof Missed)) throw error;
      this.#played.missed = error.message;
    } finally {
      this.#over.abort();
    }
    return this.#played;
  }

  /**
   * Waits until the coordinator reports the most recently opened member as its primary, with at least `replicas`
   * replicas streaming from it.
   */
  async #settle(replicas: number): Promise<Opening> {
    const { name, settings } = this.#stage;
    const { openings, polls } = this.#played;
    const settled = await this.#until(SETTLE_TIMEOUT_MS, ASK_EVERY_MS, async () => {
      const status = await clientOf(this.#session).status(name).catch(nullIfPassing);
      const last = openings.at(-1);
      return status && last && isSettled(status, last, replicas) ? last : undefined;
    });
    if (!settled) {
      const what = openings.length === 0 ? "was not bootstrapped" : "did not become stable";
      throw new Missed(`the dataservice ${what} within ${SETTLE_TIMEOUT_MS / 1_000} s`);
    }
    if (replicas === 0) return settled;
    // A replica can be elected only after the primary has confirmed the electorate, which takes two polls.
    const sinceMs = performance.now();
    const isHeard = () =>
      polls.filter((each) => each.member === settled.member && each.sentMs > sinceMs && !each.failure).length >= 2;
    await this.#until(settings.ttlMs, LOOK_EVERY_MS, isHeard);
    return openings.at(-1) ?? settled;
  }

  /** Waits for a lease renewal, so that the report measures at least one even after a very short idle period. */
  async #awaitRenewal(): Promise<void> {
    const { polls, openings } = this.#played;
    const isRenewed = () => polls.filter(({ leaseEpoch }) => leaseEpoch === openings.at(-1)?.epoch).length >= 2;
    const isSeen = await this.#until(this.#stage.settings.ttlMs, LOOK_EVERY_MS, isRenewed);
    if (!isSeen) throw new Missed("the primary's lease was not renewed");
  }

  async #failOver(fault: Fault, from: Opening): Promise<void> {
    const { agents, settings } = this.#stage;
    const atMs = performance.now();
    if (fault === "server-killed") agents.killServer(from.member);
    else agents.loseHost(from.member);
    const limitMs = failoverLimitMs(fault, { ...settings, failoverMs: Math.min(settings.failoverMs, MAX_FAILOVER_MS) });
    const to = await this.#until(limitMs, LOOK_EVERY_MS, () => this.#played.openings.find((each) => each.atMs > atMs));
    this.#played.failovers.push({ fault, atMs, from, to: to ?? null });
    if (!to) throw new Missed(`no member succeeded ${from.member} within ${limitMs / 1_000} s`);
  }

  /**
   * Keeps an event stream open, as `rex events --follow` and the status page do, until it delivers a failover event.
   * Never rejects.
   */
  async #holdStream(): Promise<void> {
    const access = { ...this.#session.settings(), service: this.#stage.name };
    const log = eventLogOf({ ...this.#session, settings: () => access, signal: this.#over.signal });
    let [text, detail] = ["", "it was closed before the failover"];
    try {
      for await (const piece of log.stream(0)) {
        text += piece;
        if (!text.includes('"failover-completed"')) continue;
        this.#played.stream = { atMs: performance.now() };
        return;
      }
    } catch (error) {
      detail = this.#over.signal.aborted
        ? "it did not deliver the failover event"
        : `it was cut: ${(error as Error).message}`;
    }
    this.#played.stream = { detail };
  }

  #until<T>(withinMs: number, intervalMs: number, find: () => T | Promise<T>): Promise<T> {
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

function isSettled({ primary, epoch, operation, datasources }: Status, last: Opening, replicas: number): boolean {
  const streaming = datasources.filter(
    ({ role, state, replicator }) => role === "replica" && state === "online" && replicator.upstream === primary,
  );
  return primary === last.member && epoch === last.epoch && operation === null && streaming.length >= replicas;
}

function nullIfPassing(error: unknown): null {
  if (error instanceof Failure && error.parts.retryable) return null;
  throw error;
}
