/**
 * Watches the conditions that the guarantees depend on, and that an operator or a restored backup can change without
 * the agent's knowledge. Each engine has a table of them. `ConditionMonitor` compares the table with the running
 * server, restores the settings that the agent manages, and reports the rest.
 */
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import type { Guarantee, Repair, ProblemReport, Endpoint, SyncSet } from "#shared/domain/messages.ts";
import type { MemberState } from "#shared/core/member/state.ts";
import { getEffectiveSyncSet, usesNewestSyncSet } from "#shared/core/member/sync.ts";
import type { ServerView as Observation } from "#shared/core/member/state.ts";
import { type RequirementInfo, toEngineCheck, passing, type EngineCheck } from "./requirements.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

/** Describes how a condition is violated. */
export interface Deviation {
  /** What was observed, for people. */
  found: string;
  /**
   * What the operator should do. If the agent restores the condition itself, this is the advice for when that fails.
   */
  remedy: string;
  /** The values that were found, as a list for the coordinator, if it needs to tell them apart. */
  names?: string[];
  /** Set if this deviation breaks only some of the guarantees that depend on the condition. */
  breaks?: Guarantee[];
  /** The deviation does not prevent a failover, so `rex agent --check` only warns. */
  isWarning?: boolean;
  /** The deviation is harmless in the member's current role. `rex agent --check` warns, but no problem is reported. */
  isLatent?: boolean;
}

/**
 * A requirement that the agent keeps checking on the running server. Its `code` identifies both the problem, while it
 * is violated, and the record of its repair.
 */
export interface Condition<Facts, Actions> extends RequirementInfo {
  code: ProblemCode;
  /**
   * The guarantees that depend on this condition. G2 (no acknowledged commit is lost) holds only with synchronous
   * durability, so breaking only G2 is not a problem in an asynchronous dataservice.
   */
  guarantees: Guarantee[];
  /** Returns null if the condition holds, or does not apply to a server in this desired state. */
  evaluate(facts: Facts, desired: DesiredState): Deviation | null;
  /**
   * Makes the condition hold again, and is retried after a rejection. Only the conditions that the agent manages itself
   * have this method, and they are not evaluated before the bootstrap.
   *
   * No engine task is running when it is called, but one may start at its first `await`. So it must join the engine's
   * task queue before that.
   */
  restore?(actions: Actions, facts: Facts, desired: DesiredState): Promise<void>;
  /** Whether the condition is also restored in MAINTENANCE. By default it is only reported then. */
  isRestoredInMaintenance?: boolean;
}

export interface ConditionTable<ProbeFacts, SlowFacts, Actions> {
  /** Evaluated at every probe, from the data that the probe reads anyway. */
  everyProbe: readonly Condition<ProbeFacts, Actions>[];
  /** Evaluated from a survey, which is a more expensive set of queries that runs every few seconds. */
  periodic: readonly Condition<SlowFacts, Actions>[];
}

export interface ConditionMonitorOptions<ProbeFacts, SlowFacts, Actions> {
  table: ConditionTable<ProbeFacts, SlowFacts, Actions>;
  actions: Actions;
  /** Returns the facts of the probe that has just ended, or null if the server did not respond. */
  probeFacts: () => ProbeFacts | null;
  /**
   * Reads the facts for the `periodic` conditions. It runs concurrently with the probes, and must have its own timeout.
   * If it rejects, the results of the previous survey remain.
   */
  survey: () => Promise<SlowFacts>;
  /**
   * A change of this value triggers an early survey. An example is the time at which the server last loaded its
   * configuration.
   */
  getStamp?: (facts: ProbeFacts) => string;
  /** Whether none of the engine's own background work is running. */
  isIdle: () => boolean;
}

const SURVEY_EVERY_MS = 5_000;
/** No survey starts this soon after a task, because clients may be waiting for the next task. */
const QUIET_PERIOD_MS = 1_000;
/** The delay between two attempts to restore a condition. It doubles with each attempt. */
const RETRY_DELAY_MS = { first: 500, longest: 30_000 };

/** A condition that was found violated, and has not been seen to hold since. */
interface Violation extends Required<Pick<Deviation, "found" | "remedy" | "breaks">>, Pick<Deviation, "names"> {
  /** When the condition was last seen to hold. */
  heldMs: number;
  attempts: number;
  nextAttemptMs: number;
  /**
   * When the last attempt to restore the condition ended; facts read before then are stale. Infinite while an attempt
   * is running.
   */
  attemptEndMs: number;
  /**
   * Why the last attempt failed, and the desired state at that time, as JSON. The attempt may have left its work half
   * done.
   */
  failure: { message: string; desired: string } | null;
}

/** Facts, with the time and the desired state just before they were read. */
interface FactsSnapshot<Facts> {
  facts: Facts;
  beganMs: number;
  desired: DesiredState;
}

export class ConditionMonitor<ProbeFacts, SlowFacts, Actions> {
  readonly #options: ConditionMonitorOptions<ProbeFacts, SlowFacts, Actions>;
  readonly #violations = new Map<ProblemCode, Violation>();
  readonly #heldMs = new Map<string, number>();
  readonly #startMs = performance.now();
  #repairs: Repair[] = [];
  /** Counts the probes that found the agent busy or the server unavailable. A survey that overlaps one is discarded. */
  #disturbances = 0;
  #nextSurveyMs = 0;
  #quietUntilMs = 0;
  #stamp = "";
  #isSurveying = false;

  constructor(options: ConditionMonitorOptions<ProbeFacts, SlowFacts, Actions>) {
    this.#options = options;
  }

  /**
   * Runs `probe`, evaluates the conditions, and adds problems and repairs to the observation. Does not wait for a
   * survey or a restoration. Without `getDesired`, nothing is evaluated. Spec: WATCH-1, WATCH-2
   */
  async observe(probe: () => Promise<Observation>, getDesired?: GetDesiredState): Promise<Observation> {
    const beganMs = performance.now();
    const desired = getDesired ? this.#desiredIfIdle(getDesired) : null;
    const observation = await probe();
    if (observation.report.state === "stopped") this.#violations.clear();
    const facts = desired && observation.report.state === "running" ? this.#options.probeFacts() : null;
    if (getDesired && desired && facts !== null && isSame(desired, this.#desiredIfIdle(getDesired))) {
      this.#compare(this.#options.table.everyProbe, { facts, beganMs, desired });
      if (this.#isSurveyDue(facts)) void this.#survey(desired, getDesired);
    } else if (getDesired) {
      this.#disturbances += 1;
      this.#quietUntilMs = performance.now() + QUIET_PERIOD_MS;
    }
    return this.#addFindings(observation);
  }

  #desiredIfIdle(getDesired: GetDesiredState): DesiredState | null {
    return this.#options.isIdle() ? getDesired() : null;
  }

  #isSurveyDue(facts: ProbeFacts): boolean {
    const nowMs = performance.now();
    if (this.#isSurveying || nowMs < this.#quietUntilMs) return false;
    const stamp = this.#options.getStamp?.(facts) ?? "";
    if (stamp === this.#stamp && nowMs < this.#nextSurveyMs) return false;
    this.#stamp = stamp;
    this.#nextSurveyMs = nowMs + SURVEY_EVERY_MS;
    return true;
  }

  async #survey(desired: DesiredState, getDesired: GetDesiredState): Promise<void> {
    const [beganMs, disturbances] = [performance.now(), this.#disturbances];
    this.#isSurveying = true;
    try {
      const facts = await this.#options.survey();
      if (disturbances === this.#disturbances && isSame(desired, this.#desiredIfIdle(getDesired)))
        this.#compare(this.#options.table.periodic, { facts, beganMs, desired });
    } catch {
      // The probe already reports a server that does not respond.
    } finally {
      this.#isSurveying = false;
    }
  }

  #compare<Facts>(rows: readonly Condition<Facts, Actions>[], snapshot: FactsSnapshot<Facts>): void {
    for (const row of rows) {
      const known = this.#violations.get(row.code);
      if (known && known.attemptEndMs > snapshot.beganMs) continue;
      const deviation = findDeviation(row, snapshot.facts, snapshot.desired);
      const isHalfDone = known?.failure?.desired === JSON.stringify(snapshot.desired);
      if ((deviation === null || deviation.isLatent) && !isHalfDone) this.#recordHeld(row.code, snapshot.beganMs);
      else this.#restore(row, known ?? this.#recordViolation(row), { ...snapshot, deviation });
    }
  }

  #recordViolation({ code, guarantees }: { code: ProblemCode; guarantees: Guarantee[] }): Violation {
    const heldMs = this.#heldMs.get(code) ?? this.#startMs;
    const attempt = { attempts: 0, nextAttemptMs: 0, attemptEndMs: 0, failure: null };
    const violation = { found: "", remedy: "", breaks: guarantees, heldMs, ...attempt };
    this.#violations.set(code, violation);
    return violation;
  }

  /** Records that the condition holds. A repair is only counted here, once its effect has been observed. */
  #recordHeld(code: ProblemCode, atMs: number): void {
    const violation = this.#violations.get(code);
    this.#violations.delete(code);
    this.#heldMs.set(code, atMs);
    if (!violation || violation.attempts === 0) return;
    const seq = (this.#repairs.at(-1)?.seq ?? 0) + 1;
    const gapMs = Math.ceil(performance.now() - violation.heldMs);
    const repair = { seq, code, detail: truncate(violation.found), breaks: violation.breaks, gapMs };
    this.#repairs = [...this.#repairs, repair].slice(-MAX_HEALTH_REPORT.repairs);
  }

  /** Records the deviation, and starts a restoration if one is allowed and due. */
  #restore<Facts>(
    row: Condition<Facts, Actions>,
    violation: Violation,
    { facts, desired, deviation }: FactsSnapshot<Facts> & { deviation: Deviation | null },
  ): void {
    if (deviation) Object.assign(violation, { breaks: row.guarantees }, deviation);
    const isAllowed = !desired.isMaintenance || row.isRestoredInMaintenance === true;
    if (!row.restore || !isAllowed || performance.now() < violation.nextAttemptMs) return;
    const pauseMs = Math.min(RETRY_DELAY_MS.first * 2 ** violation.attempts, RETRY_DELAY_MS.longest);
    violation.attempts += 1;
    violation.attemptEndMs = Number.POSITIVE_INFINITY;
    const end = (failure: Violation["failure"]) => {
      const nowMs = performance.now();
      Object.assign(violation, { failure, attemptEndMs: nowMs, nextAttemptMs: nowMs + pauseMs });
      if (failure === null && violation.attempts === 1) this.#nextSurveyMs = 0;
    };
    row.restore(this.#options.actions, facts, desired).then(
      () => end(null),
      (error: unknown) =>
        end({ message: error instanceof Error ? error.message : String(error), desired: JSON.stringify(desired) }),
    );
  }

  /**
   * Adds the violated conditions and the recent repairs to an observation. Violations go before the other problems,
   * because a poll only has room for a limited number.
   */
  #addFindings(observation: Observation): Observation {
    if (this.#violations.size === 0 && this.#repairs.length === 0) return observation;
    const found = [...this.#violations].map(([code, violation]) => toProblemReport(code, violation));
    const troubles = [...found, ...observation.health.troubles].slice(0, MAX_HEALTH_REPORT.count);
    const repairs = this.#repairs.length > 0 && { repairs: this.#repairs };
    return { ...observation, health: { ...observation.health, troubles, ...repairs } };
  }
}

/**
 * Evaluates the conditions for `rex agent --check`. A deviation that only breaks G2 (no acknowledged commit is lost) is
 * a warning, unless commits are known to be synchronous.
 */
export function evaluateConditions<Facts, Actions>(
  rows: readonly Condition<Facts, Actions>[],
  facts: Facts,
  desired: DesiredState,
): EngineCheck[] {
  return rows.map((row) => {
    const deviation = findDeviation(row, facts, desired);
    if (deviation === null)
      return toEngineCheck(row, passing(isApplicable(row, desired) ? row.must : "the agent compares and restores it"));
    const isHarmless = (deviation.breaks ?? row.guarantees).every((each) => each === "G2" && !desired.sync?.k);
    return toEngineCheck(row, {
      ...deviation,
      level: isHarmless || deviation.isWarning || deviation.isLatent ? "warning" : "fail",
    });
  });
}

function isApplicable<Facts, Actions>(row: Condition<Facts, Actions>, { role }: DesiredState): boolean {
  return role !== "unfounded" || row.restore === undefined;
}

function findDeviation<Facts, Actions>(
  row: Condition<Facts, Actions>,
  facts: Facts,
  desired: DesiredState,
): Deviation | null {
  return isApplicable(row, desired) ? row.evaluate(facts, desired) : null;
}

function isSame(one: DesiredState, other: DesiredState | null): boolean {
  return one === other || JSON.stringify(one) === JSON.stringify(other);
}

function toProblemReport(code: ProblemCode, { found, remedy, breaks, names, failure }: Violation): ProblemReport {
  const detail = failure === null ? found : `${found}; the agent could not restore it (${failure.message})`;
  return { code, detail: truncate(detail), remedy: truncate(remedy), breaks, ...(names && { names }) };
}

function truncate(text: string): string {
  return text.slice(0, MAX_HEALTH_REPORT.detail);
}

/** The state in which the member's state machine expects its server to be. */
export interface DesiredState {
  /**
   * `unfounded`: before the bootstrap, when the agent must not change the server. `replica`: any member in the `closed`
   * phase.
   */
  role: "unfounded" | "primary" | "replica";
  /** Whether the replica has stopped receiving log because of a `freeze` command, and no `follow` has ended that. */
  isFrozen: boolean;
  /** The server that the replica was last told to follow. Null on a primary, and while the replica is frozen. */
  upstream: Endpoint | null;
  /**
   * The sync set (which replicas, and how many, must acknowledge a commit) that the server was seen to use. Null if the
   * member never received one.
   */
  sync: SyncSet | null;
  isMaintenance: boolean;
}

/** Returns the current desired state, or null while the agent itself is changing the server. */
export type GetDesiredState = () => DesiredState | null;

export const BEFORE_BOOTSTRAP: DesiredState = {
  role: "unfounded",
  isFrozen: false,
  upstream: null,
  sync: null,
  isMaintenance: false,
};

/**
 * Derives the desired state from the member's state. Returns null while the server is expected to differ from it:
 * during a task, while a switch blocks sessions, while the data is marked as damaged, and until a new sync set is in
 * effect. Spec: WATCH-2
 */
export function computeDesiredState(state: MemberState): DesiredState | null {
  const { durable, live, phase } = state;
  if (phase.kind === "observing") return BEFORE_BOOTSTRAP;
  if (phase.kind === "opening" || phase.kind === "fencing" || phase.running !== null) return null;
  if ((phase.kind === "open" && phase.sessionBlock !== null) || durable.isDamaged) return null;
  const hasSet = durable.syncSet.version > 0;
  if (hasSet && !usesNewestSyncSet(state)) return null;
  const isReplica = phase.kind === "closed";
  return {
    role: isReplica ? "replica" : "primary",
    isFrozen: isReplica && durable.frozenOp !== null && live.frozenOp !== null,
    upstream: isReplica && durable.frozenOp === null ? durable.upstream : null,
    sync: hasSet ? getEffectiveSyncSet(durable) : null,
    isMaintenance: durable.policy === "maintenance",
  };
}
