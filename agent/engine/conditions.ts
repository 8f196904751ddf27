/**
 * Watches the conditions that the guarantees depend on, and that an operator or a restored backup can change without
 * the agent's knowledge. Each engine has a table of them. `ConditionMonitor` compares the table with the running
 * server, restores the settings that the agent manages, and reports the rest.
 */
import {
  type Guarantee,
  MAX_TROUBLES,
  type Repair,
  type ProblemReport,
  type Endpoint,
  type SyncSet,
} from "#shared/domain/messages.ts";
import type { MemberState } from "#shared/core/member/state.ts";
import { isSynced } from "#shared/core/member/sync.ts";
import type { ServerView as Observation } from "#shared/core/member/state.ts";
import { type Declared, lineOf, well, type EngineCheck } from "./requirements.ts";

/** Describes how a condition is violated. */
export interface Deviation {
  /** What was observed, for people. */
  found: string;
  /**
   * What the operator should do. If the agent restores the condition itself, this is the advice for when that fails.
   */
  remedy: string;
  /** The values that were found, if the coordinator needs to distinguish them. */
  names?: string[];
  /** Set if this deviation breaks only some of the guarantees that depend on the condition. */
  breaks?: Guarantee[];
  /** The deviation does not prevent a failover, so `rex agent --check` only warns. */
  isWarning?: boolean;
  /** The deviation is harmless in the member's current role. `rex agent --check` warns, but no problem is reported. */
  isLatent?: boolean;
}

/** A requirement that the agent monitors. The problem report and the repair record use the same code. */
export interface Condition<Facts, Actions> extends Declared {
  /**
   * The guarantees that depend on this condition. In an asynchronous dataservice, breaking only G2 is not a problem.
   */
  guarantees: Guarantee[];
  /** Returns null if the condition holds, or does not apply to a server in this desired state. */
  judge(facts: Facts, orders: Orders): Deviation | null;
  /**
   * Only present for conditions that the agent manages itself; those are not evaluated before the bootstrap. Resolves
   * when the condition holds again, and is retried after a rejection. No task is running when it is called, but one may
   * start at its first `await`, so it must join the engine's task queue before that.
   */
  restore?(means: Actions, facts: Facts, orders: Orders): Promise<void>;
  /** Whether the condition is also restored in MAINTENANCE. By default it is only reported then. */
  isRestoredInMaintenance?: boolean;
}

export interface ConditionTable<ProbeFacts, SlowFacts, Actions> {
  /** Evaluated at every probe, from the data that the probe reads anyway. */
  everyProbe: readonly Condition<ProbeFacts, Actions>[];
  /** Evaluated from a survey, which is a more expensive set of queries that runs every few seconds. */
  periodic: readonly Condition<SlowFacts, Actions>[];
}

export interface Comparing<ProbeFacts, SlowFacts, Actions> {
  table: ConditionTable<ProbeFacts, SlowFacts, Actions>;
  means: Actions;
  /** Returns the facts of the probe that has just ended, or null if the server did not respond. */
  look: () => ProbeFacts | null;
  /** Runs concurrently with the probes, and must have its own timeout. If it rejects, the previous findings remain. */
  survey: () => Promise<SlowFacts>;
  /**
   * A change of this value triggers an early survey. An example is the time at which the server last loaded its
   * configuration.
   */
  stampOf?: (look: ProbeFacts) => string;
  /** Whether none of the engine's own background work is running. */
  isAtRest: () => boolean;
}

const SURVEY_EVERY_MS = 5_000;
/** No survey starts this soon after a task, because clients may be waiting for the next task. */
const CALM_MS = 1_000;
/** The delay between two attempts to restore a condition. It doubles with each attempt. */
const PAUSE_MS = { first: 500, longest: 30_000 };

/** A condition that was found violated, and has not been seen to hold since. */
interface Breach extends Required<Pick<Deviation, "found" | "remedy" | "breaks">>, Pick<Deviation, "names"> {
  /** When the condition was last seen to hold. */
  heldMs: number;
  attempts: number;
  nextAttemptMs: number;
  /** When the last attempt ended; facts read before then are stale. Infinite while an attempt is running. */
  attemptEndMs: number;
  /**
   * Why the last attempt failed, and the desired state at that time, as JSON. The attempt may have left its work half
   * done.
   */
  failure: { words: string; orders: string } | null;
}

/** Facts, with the time and the desired state just before they were read. */
interface Reading<Facts> {
  facts: Facts;
  beganMs: number;
  orders: Orders;
}

export class Conditions<ProbeFacts, SlowFacts, Actions> {
  readonly #comparing: Comparing<ProbeFacts, SlowFacts, Actions>;
  readonly #breaches = new Map<string, Breach>();
  readonly #heldMs = new Map<string, number>();
  readonly #startMs = performance.now();
  #repairs: Repair[] = [];
  /** Counts the probes that found the agent busy or the server unavailable. A survey that overlaps one is discarded. */
  #disturbances = 0;
  #nextSurveyMs = 0;
  #calmMs = 0;
  #stamp = "";
  #isSurveying = false;

  constructor(comparing: Comparing<ProbeFacts, SlowFacts, Actions>) {
    this.#comparing = comparing;
  }

  /**
   * Runs `probe`, evaluates the conditions, and adds problems and repairs to the observation. Does not wait for a
   * survey or a restoration. Without `getDesired`, nothing is evaluated. Spec: WATCH-1, WATCH-2
   */
  async observe(probe: () => Promise<Observation>, ordersNow?: OrdersNow): Promise<Observation> {
    const beganMs = performance.now();
    const orders = ordersNow ? this.#settled(ordersNow) : null;
    const observation = await probe();
    if (observation.report.state === "stopped") this.#breaches.clear();
    const facts = orders && observation.report.state === "running" ? this.#comparing.look() : null;
    if (ordersNow && orders && facts !== null && isSame(orders, this.#settled(ordersNow))) {
      this.#compare(this.#comparing.table.everyProbe, { facts, beganMs, orders });
      if (this.#isSurveyDue(facts)) void this.#survey(orders, ordersNow);
    } else if (ordersNow) {
      this.#disturbances += 1;
      this.#calmMs = performance.now() + CALM_MS;
    }
    return this.#reportedIn(observation);
  }

  #settled(ordersNow: OrdersNow): Orders | null {
    return this.#comparing.isAtRest() ? ordersNow() : null;
  }

  #isSurveyDue(look: ProbeFacts): boolean {
    const nowMs = performance.now();
    if (this.#isSurveying || nowMs < this.#calmMs) return false;
    const stamp = this.#comparing.stampOf?.(look) ?? "";
    if (stamp === this.#stamp && nowMs < this.#nextSurveyMs) return false;
    this.#stamp = stamp;
    this.#nextSurveyMs = nowMs + SURVEY_EVERY_MS;
    return true;
  }

  async #survey(orders: Orders, ordersNow: OrdersNow): Promise<void> {
    const [beganMs, disturbances] = [performance.now(), this.#disturbances];
    this.#isSurveying = true;
    try {
      const facts = await this.#comparing.survey();
      if (disturbances === this.#disturbances && isSame(orders, this.#settled(ordersNow)))
        this.#compare(this.#comparing.table.periodic, { facts, beganMs, orders });
    } catch {
      // The probe already reports a server that does not respond.
    } finally {
      this.#isSurveying = false;
    }
  }

  #compare<Facts>(rows: readonly Condition<Facts, Actions>[], reading: Reading<Facts>): void {
    for (const row of rows) {
      const known = this.#breaches.get(row.code);
      if (known && known.attemptEndMs > reading.beganMs) continue;
      const deviation = deviationOf(row, reading.facts, reading.orders);
      const isHalfDone = known?.failure?.orders === JSON.stringify(reading.orders);
      if ((deviation === null || deviation.isLatent) && !isHalfDone) this.#noteHeld(row.code, reading.beganMs);
      else this.#restore(row, known ?? this.#noteBroken(row), { ...reading, deviation });
    }
  }

  #noteBroken({ code, guarantees }: { code: string; guarantees: Guarantee[] }): Breach {
    const heldMs = this.#heldMs.get(code) ?? this.#startMs;
    const attempt = { attempts: 0, nextAttemptMs: 0, attemptEndMs: 0, failure: null };
    const breach = { found: "", remedy: "", breaks: guarantees, heldMs, ...attempt };
    this.#breaches.set(code, breach);
    return breach;
  }

  /** Records that the condition holds. A repair is only counted here, once its effect has been observed. */
  #noteHeld(code: string, atMs: number): void {
    const breach = this.#breaches.get(code);
    this.#breaches.delete(code);
    this.#heldMs.set(code, atMs);
    if (!breach || breach.attempts === 0) return;
    const seq = (this.#repairs.at(-1)?.seq ?? 0) + 1;
    const gapMs = Math.ceil(performance.now() - breach.heldMs);
    const repair = { seq, code, detail: cut(breach.found), breaks: breach.breaks, gapMs };
    this.#repairs = [...this.#repairs, repair].slice(-MAX_TROUBLES.repairs);
  }

  /** Records the deviation, and starts a restoration if one is allowed and due. */
  #restore<Facts>(
    row: Condition<Facts, Actions>,
    breach: Breach,
    { facts, orders, deviation }: Reading<Facts> & { deviation: Deviation | null },
  ): void {
    if (deviation) Object.assign(breach, { breaks: row.guarantees }, deviation);
    const isAllowed = !orders.isMaintenance || row.isRestoredInMaintenance === true;
    if (!row.restore || !isAllowed || performance.now() < breach.nextAttemptMs) return;
    const pauseMs = Math.min(PAUSE_MS.first * 2 ** breach.attempts, PAUSE_MS.longest);
    breach.attempts += 1;
    breach.attemptEndMs = Number.POSITIVE_INFINITY;
    const end = (failure: Breach["failure"]) => {
      const nowMs = performance.now();
      Object.assign(breach, { failure, attemptEndMs: nowMs, nextAttemptMs: nowMs + pauseMs });
      if (failure === null && breach.attempts === 1) this.#nextSurveyMs = 0;
    };
    row.restore(this.#comparing.means, facts, orders).then(
      () => end(null),
      (error: unknown) =>
        end({ words: error instanceof Error ? error.message : String(error), orders: JSON.stringify(orders) }),
    );
  }

  /** Violated conditions go first, because a poll only has room for a limited number of problems. */
  #reportedIn(observation: Observation): Observation {
    if (this.#breaches.size === 0 && this.#repairs.length === 0) return observation;
    const found = [...this.#breaches].map(([code, breach]) => troubleOfBreach(code, breach));
    const troubles = [...found, ...observation.health.troubles].slice(0, MAX_TROUBLES.count);
    const repairs = this.#repairs.length > 0 && { repairs: this.#repairs };
    return { ...observation, health: { ...observation.health, troubles, ...repairs } };
  }
}

/**
 * Evaluates the conditions for `rex agent --check`. A deviation that only breaks G2 is a warning, unless commits are
 * known to be synchronous.
 */
export function checksOf<Facts, Actions>(
  rows: readonly Condition<Facts, Actions>[],
  facts: Facts,
  orders: Orders,
): EngineCheck[] {
  return rows.map((row) => {
    const deviation = deviationOf(row, facts, orders);
    if (deviation === null)
      return lineOf(row, well(isJudged(row, orders) ? row.must : "the agent compares and restores it"));
    const isHarmless = (deviation.breaks ?? row.guarantees).every((each) => each === "G2" && !orders.sync?.k);
    return lineOf(row, {
      ...deviation,
      level: isHarmless || deviation.isWarning || deviation.isLatent ? "warning" : "fail",
    });
  });
}

function isJudged<Facts, Actions>(row: Condition<Facts, Actions>, { role }: Orders): boolean {
  return role !== "unfounded" || row.restore === undefined;
}

function deviationOf<Facts, Actions>(row: Condition<Facts, Actions>, facts: Facts, orders: Orders): Deviation | null {
  return isJudged(row, orders) ? row.judge(facts, orders) : null;
}

function isSame(one: Orders, other: Orders | null): boolean {
  return one === other || JSON.stringify(one) === JSON.stringify(other);
}

function troubleOfBreach(code: string, { found, remedy, breaks, names, failure }: Breach): ProblemReport {
  const detail = failure === null ? found : `${found}; the agent could not restore it (${failure.words})`;
  return { code, detail: cut(detail), remedy: cut(remedy), breaks, ...(names && { names }) };
}

function cut(text: string): string {
  return text.slice(0, MAX_TROUBLES.detail);
}

/** The state in which the member's state machine expects its server to be. */
export interface Orders {
  /**
   * `unfounded`: before the bootstrap, when the agent must not change the server. `replica`: any member in the `closed`
   * phase.
   */
  role: "unfounded" | "primary" | "replica";
  /** Whether a freeze has completed, and no `follow` has ended it. */
  isFrozen: boolean;
  /** The server that the replica was last told to follow. Null on a primary, and while the replica is frozen. */
  upstream: Endpoint | null;
  /** The sync set that the server was seen to use, or null if the member never received one. */
  sync: SyncSet | null;
  isMaintenance: boolean;
}

/** Returns the current desired state, or null while the agent itself is changing the server. */
export type OrdersNow = () => Orders | null;

export const UNFOUNDED: Orders = {
  role: "unfounded",
  isFrozen: false,
  upstream: null,
  sync: null,
  isMaintenance: false,
};

/** Returns null during a task, during a switch's session block, and until a new sync set is in effect. Spec: WATCH-2 */
export function ordersOf(state: MemberState): Orders | null {
  const { durable, live, phase } = state;
  if (phase.kind === "observing") return UNFOUNDED;
  if (phase.kind === "opening" || phase.kind === "fencing" || phase.running !== null) return null;
  if ((phase.kind === "open" && phase.sessionBlock !== null) || durable.isDamaged) return null;
  const hasSet = durable.syncSet.version > 0;
  if (hasSet && !isSynced(state)) return null;
  const isReplica = phase.kind === "closed";
  return {
    role: isReplica ? "replica" : "primary",
    isFrozen: isReplica && durable.frozenOp !== null && live.frozenOp !== null,
    upstream: isReplica && durable.frozenOp === null ? durable.upstream : null,
    sync: hasSet ? durable.syncSet : null,
    isMaintenance: durable.policy === "maintenance",
  };
}
