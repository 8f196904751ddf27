/**
 * The in-memory state of the dataservice in this instance of the Durable Object, and the only way to change it.
 *
 * Every change is one transaction. If it fails, or if another instance has started since, neither the storage nor the
 * memory changes. After a change, the webhook deliveries that are due are started, and the alarm is set for whatever is
 * due later.
 */
import {
  requiredConfirmation,
  isConfirmedOrSilent,
  confirmationTimeoutMs,
  unconfirmedHosts,
  type ConfirmationWait,
} from "#shared/core/cluster/operations/confirmations.ts";
import { refuseSuperseded } from "#shared/core/cluster/coordinators/installation.ts";
import type { CoordinatorSite } from "#shared/core/cluster/problems/sites.ts";
import { step } from "#shared/core/cluster/step.ts";
import type { ClusterState, ClusterStep, ClusterRequest } from "#shared/core/cluster/state/state.ts";
import { type Clock, CoordinatorShell } from "#shared/core/cluster/shell.ts";
import type { Tolerance } from "#shared/domain/tolerance.ts";
import type { RpcResult, Refused } from "../rpc-result.ts";
import { Deliverer } from "../webhooks/deliverer.ts";
import { disableWebhook } from "../webhooks/manage-webhooks.ts";
import { Alarm, computeWakeTime, isAtRest } from "./alarm.ts";
import { refusedEvent } from "./events.ts";
import { ProblemWatch } from "./problem-watch.ts";
import { Silences } from "./silences.ts";
import { StandbyAlerts } from "./standby-alerts.ts";
import type { Instance, Store } from "./store.ts";
import { IncidentRecorder } from "../incidents/recorder.ts";
import { findAttachedIncident } from "../incidents/attached.ts";
import { attempt } from "./attempt.ts";

const HEARTBEAT_EVERY_MS = 60_000;

export interface DataserviceOptions {
  storage: DurableObjectStorage;
  store: Store;
  clock: Clock;
  place: string | null;
  site: CoordinatorSite;
  allowInsecureWebhooks: boolean;
}

export interface AppliedChange<T> {
  answer: T;
  /** What the hosts must confirm, or null if the change does not involve them. */
  wait: ConfirmationWait | null;
}

export interface ConfirmedChange<T> {
  answer: T;
  unconfirmed: string[];
}

export class Dataservice {
  readonly problems: ProblemWatch;
  readonly incidents: IncidentRecorder;
  readonly #silences: Silences;
  readonly #standbyAlerts: StandbyAlerts;
  readonly #storage: DurableObjectStorage;
  readonly #store: Store;
  readonly #clock: Clock;
  readonly #alarm: Alarm;
  readonly #deliverer: Deliverer;
  #heartbeatMs = 0;
  readonly #instance: Instance;
  readonly #waiters = new ConditionWaiters();
  readonly #shell: CoordinatorShell;
  #isStartLogged = false;
  /**
   * What the hosts must confirm for the most recent change that needs their confirmation. Operations are not tracked
   * here.
   */
  #wait: ConfirmationWait | null = null;

  /**
   * Loads the stored state, and makes this instance the only one that may write. Call it in a transaction, and call
   * `startDue` afterwards. Spec: ID-8, LEASE-5
   */
  constructor({ storage, store, clock, place, site, allowInsecureWebhooks }: DataserviceOptions) {
    this.#storage = storage;
    this.#store = store;
    this.#clock = clock;
    this.#alarm = new Alarm(storage);
    this.#deliverer = new Deliverer({
      outbox: store.outbox,
      allowInsecure: allowInsecureWebhooks,
      wallMs: () => clock.read().wallMs,
      record: (write) => {
        if (this.write(write).ok) this.#alarm.postpone(this.#dueMs());
      },
      write: (change) => void this.write(change),
      disable: (webhook, why) => disableWebhook(store, webhook, { why, wallMs: clock.read().wallMs }),
    });
    this.#instance = store.nextInstance();
    this.incidents = new IncidentRecorder(store.incidents, (op) => store.operation(op)?.by);
    this.problems = new ProblemWatch(store, (change) => this.#transaction(change), { site, incidents: this.incidents });
    this.#silences = new Silences(store, (change) => this.#transaction(change));
    this.#shell = new CoordinatorShell(
      {
        clock,
        step: (before, event) => {
          const next = step(before, event);
          attempt("incident", () => this.incidents.observe(before, next));
          return next;
        },
        store: (before, next, { wallMs }) =>
          store.save(before, next, wallMs, (event) => findAttachedIncident(store.incidents, event, next.state)),
      },
      { ...store.load(), generation: this.#instance.generation, place, random: Math.random() },
    );
    this.#standbyAlerts = new StandbyAlerts({
      kv: storage.kv,
      store,
      dataservice: this.name,
      allowInsecure: allowInsecureWebhooks,
      wallMs: () => clock.read().wallMs,
      write: (change) => void attempt("alert", () => this.#transaction(change)),
    });
  }

  get state(): ClusterState {
    return this.#shell.state;
  }

  get name(): string {
    return this.#shell.state.durable.dataservice;
  }

  get tolerance(): Tolerance {
    return this.#silences.view(this.state, this.#clock.read().wallMs);
  }

  get creation(): string {
    return this.#instance.creation;
  }

  /**
   * If the partner coordinator has taken over from this one, a refusal that refers the caller to it. Otherwise null.
   */
  get referral(): Refused | null {
    const { pair, installation } = this.state.durable;
    const answer = pair && installation.supersededBy !== null && refuseSuperseded(this.state);
    return answer && answer.kind === "refused" ? { ok: false, ...answer.refusal, coordinator: pair.other } : null;
  }

  /**
   * Replaces the stored state with the copy that `write` stores, and reloads everything in memory from it. If `write`
   * throws, nothing has changed.
   */
  replace(write: () => void): void {
    const replace = (): void => {
      this.#transaction(write);
      this.#shell.continueOn(this.#store.load());
      this.problems.reload();
      this.#silences.reload();
      this.incidents.reload();
      this.#deliverer.reset();
    };
    const wasActive = this.referral !== null && this.state.durable.installation.standing !== "unconfirmed";
    if (wasActive) this.#standbyAlerts.resolveErased(replace);
    else replace();
  }

  /**
   * Writes the start of this instance to the event log, once. Call it for each request, but not for the alarm. The
   * alarm for a webhook's retry can start the object, so logging that start would give the failing webhook yet another
   * event at each retry. Spec: HOOK-2
   */
  logStart(): void {
    if (this.#isStartLogged) return;
    const { generation } = this.#instance;
    const { wallMs } = this.#clock.read();
    this.#isStartLogged = this.write(() =>
      this.#store.appendEvent({ kind: "coordinator-started", generation }, wallMs),
    ).ok;
  }

  /**
   * Passes one event to the state machine, and stores the changes. If the machine refuses the event, this returns a
   * refusal. Otherwise `also` runs in the same transaction, to write whatever else belongs to the change.
   */
  step(request: ClusterRequest, also?: () => void): RpcResult<ClusterStep> {
    const before = this.state;
    const done = attempt(request.kind, () =>
      this.#shell.handle(request, (work) =>
        this.#transaction(() => {
          const next = work();
          if (next.answer.kind !== "refused") also?.();
          else if (request.kind === "command")
            this.#store.appendEvent(refusedEvent(request, next.answer.refusal.code), next.state.live.wallMs);
          return next;
        }),
      ),
    );
    if (!done.ok) {
      this.incidents.reload();
      return done;
    }
    const { answer, hasAdvanced, state } = done.value;
    const awaited = answer.kind === "none" && requiredConfirmation(state, request);
    if (awaited) this.#wait = { awaited, version: state.durable.version };
    this.#review(() => this.#silences.afterStep(before, request, done.value));
    this.#review(() => this.problems.afterStep(done.value, this.#clock.last));
    attempt("alert", () => this.#standbyAlerts.afterStep(request, state));
    this.#waiters.check();
    if (hasAdvanced) this.startDue();
    return answer.kind === "refused" ? (this.referral ?? { ok: false, ...answer.refusal }) : done;
  }

  /** Runs `change`, and returns its result together with what the hosts must confirm. */
  applyChange<T>(change: () => T): AppliedChange<T> {
    const before = this.#wait;
    const answer = change();
    return { answer, wait: this.#wait === before ? null : this.#wait };
  }

  /** Waits at most `ms` for the hosts that are involved in a change to confirm it. Spec: COMMAND-2 */
  async confirm<T>({ answer, wait }: AppliedChange<T>, ms: number): Promise<ConfirmedChange<T>> {
    if (wait === null) return { answer, unconfirmed: [] };
    await this.until(() => isConfirmedOrSilent(this.state, wait), Math.min(ms, confirmationTimeoutMs(this.state)));
    return { answer, unconfirmed: unconfirmedHosts(this.state, wait) };
  }

  /** Resolves when `hasHappened` returns true, or after `ms`. It is checked after each change. */
  until(hasHappened: () => boolean, ms: number): Promise<void> {
    return this.#waiters.until(hasHappened, ms);
  }

  /** Call this when a condition of `until` may have changed without a write. */
  checkWaiters(): void {
    this.#waiters.check();
  }

  /** Runs a transaction that does not involve the state machine. */
  write<T>(change: () => T): RpcResult<T> {
    const done = attempt("change", () => this.#transaction(change));
    if (!done.ok) return done;
    this.#waiters.check();
    this.startDue();
    return done;
  }

  /**
   * Called when the alarm fires. While the cluster is idle the state machine gets no tick: a coordinator that receives
   * no polls may itself be cut off, and must not count that time against the members. Spec: PROBLEM-3
   */
  wake(): void {
    this.#alarm.setBackstop(this.#clock.read().wallMs);
    const isStepped = isAtRest(this.state) || this.step({ kind: "tick" }).ok;
    this.#review(() => this.problems.atAlarm(this.state, this.#clock.last));
    this.#waiters.check();
    this.startDue();
    if (isStepped) this.#alarm.postpone(this.#dueMs());
  }

  /**
   * Starts the deliveries that are due now, and sets the alarm for what is due later.
   * Spec: HOOK-2
   */
  startDue(): void {
    // A standby delivers nothing. The active coordinator has the same outbox, and delivers it.
    if (this.referral) return;
    try {
      this.#deliverer.deliverDue();
    } catch (error) {
      // A delivery that cannot be started must not fail the request that is being answered.
      console.error(JSON.stringify({ message: "deliveries failed", error: String(error) }));
    }
    const dueMs = this.#dueMs();
    if (dueMs !== null) this.#alarm.wakeBy(dueMs, this.#clock.last.wallMs, this.state.durable.settings.pollMs);
  }

  /**
   * Sends a message to each heartbeat webhook, at most once a minute. Call this after each poll. Heartbeats are sent
   * only while polls arrive, because a coordinator that receives none is as useless as one that is down. Spec: HOOK-5
   */
  sendHeartbeats(): void {
    const { wallMs } = this.#clock.last;
    if (this.referral || Math.abs(wallMs - this.#heartbeatMs) < HEARTBEAT_EVERY_MS) return;
    this.#heartbeatMs = wallMs;
    this.#deliverer.sendHeartbeats(this.#store.outbox.buildHeartbeats(this.name, wallMs));
  }

  abortDelivery(webhook: string): void {
    this.#deliverer.abort(webhook);
  }

  /**
   * Call this before the dataservice is deleted. It aborts all deliveries, or refuses if this instance may no longer
   * write.
   */
  close(): RpcResult<void> {
    const done = attempt("change", () => this.#transaction(() => {}));
    if (done.ok) this.#deliverer.abort();
    return done;
  }

  #dueMs(): number | null {
    if (this.referral) return null;
    return computeWakeTime(this.state, [this.#deliverer.dueMs(), this.problems.dueMs(this.state, this.#clock.last)]);
  }

  /**
   * Runs an update of the problem list or of the hosts' silences, unless this coordinator is a standby. A failure does
   * not fail the request, and the next update catches up.
   */
  #review(review: () => void): void {
    if (!this.referral) attempt("review", review);
  }

  /**
   * Runs `change` in one storage transaction. It throws first if a newer instance of the coordinator has started, or if
   * the dataservice was deleted and created again, so that an outdated instance stores nothing. Spec: ID-8
   */
  #transaction<T>(change: () => T): T {
    return this.#store.transact(this.#storage, () => {
      this.#store.assertCurrent(this.#instance);
      return change();
    });
  }
}

export class ConditionWaiters {
  readonly #checks = new Set<() => void>();

  /** Resolves when `hasHappened` returns true, or after `ms`. It is checked at once, and at each call of `check`. */
  until(hasHappened: () => boolean, ms: number): Promise<void> {
    return new Promise((resolve) => {
      const end = (): void => {
        clearTimeout(timer);
        this.#checks.delete(check);
        resolve();
      };
      const check = (): void => (hasHappened() ? end() : undefined);
      const timer = setTimeout(end, ms);
      this.#checks.add(check);
      check();
    });
  }

  check(): void {
    for (const check of this.#checks) check();
  }
}
