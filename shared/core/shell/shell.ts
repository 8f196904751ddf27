/**
 * The agent's shell runs the member's state machine and performs its effects, on a real host and on a simulated one.
 *
 * Each event is one step. The shell first stores what the step has changed, then informs the guardian, and then
 * performs the effects in order. A step that needs fsync and cannot be stored is discarded.
 *
 * The shell decides nothing about the cluster, and has no clock, timer, disk or network of its own.
 */
import type { PromiseRequest, PromiseTerms, ReaderRequest, Route, Upstream } from "../../domain/messages.ts";
import type { ContinueResult } from "../../domain/continuing.ts";
import { buildPrimaryRoute } from "../member/promises.ts";
import { findReadableEndpoint } from "../member/health-checks.ts";
import { findReplaceBlocker } from "../member/rebuild.ts";
import type { MemberEffect, MemberEvent, MemberState, MemberStep, PromiseRefusal, Task } from "../member/state.ts";
import { FirewallRequests } from "./firewall-requests.ts";
import { GivenRoutes } from "./given-routes.ts";
import { Observations } from "./observations.ts";
import { Polls } from "./polls.ts";
import type { ShellHandle, TaskOutcome, ShellPorts } from "./ports.ts";

/** The delay before a failed fence is retried. */
const FENCE_RETRY_MS = 50;
/** If the end of a task could not be stored, the event is delivered again after this long. */
const STORE_RETRY_MS = 1_000;
const CANCELLED: TaskOutcome = { ok: false, code: "called-off", detail: "the server is being fenced" };

/** The response to a request for a promise: the reason for a refusal, or the terms of the promise. */
export type PromiseResponse = PromiseRefusal | PromiseTerms;

export class AgentShell implements ShellHandle {
  readonly #ports: ShellPorts;
  readonly #first: MemberStep;
  readonly #observations: Observations;
  readonly #firewallRequests: FirewallRequests;
  readonly #givenRoutes: GivenRoutes;
  readonly #polls: Polls;
  #state: MemberState;
  #isStopped = false;
  #cancelDeadline: () => void = () => {};
  /** The response to the request for a promise that is being handled; null until the step has produced it. */
  #promiseResponse: PromiseResponse | null = null;
  /** The callback that waits for the response to `rex agent continue`. */
  #onContinued: ((answer: ContinueResult) => void) | null = null;

  /** `first` is the result of the state machine's `begin`; its durable part has been stored already. */
  constructor(ports: ShellPorts, first: MemberStep) {
    this.#ports = ports;
    this.#first = first;
    this.#state = first.state;
    this.#observations = new Observations(ports, this);
    this.#firewallRequests = new FirewallRequests(ports, this);
    this.#givenRoutes = new GivenRoutes(first.state.durable, ports.clocks());
    this.#polls = new Polls(ports, this, {
      observations: this.#observations,
      firewallRequests: this.#firewallRequests,
      givenRoutes: this.#givenRoutes,
    });
  }

  get state(): MemberState {
    return this.#state;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  start(): void {
    this.#applyStep(this.#first);
  }

  /**
   * Stops the agent's work. The server keeps running, and the guardian stops a primary when its lease expires.
   * Spec: FENCE-5
   */
  stop(): void {
    this.#isStopped = true;
    this.#cancelDeadline();
    this.#polls.stop();
    this.#observations.stop();
  }

  /** Observes the server, because something may have happened to it. */
  observe(): void {
    this.#observations.observe();
  }

  /** Polls at once, or right after the poll that is under way. */
  pollSoon(): void {
    this.#polls.pollSoon();
  }

  /** Like `pollSoon`, for a connector whose server has failed a client. If that goes on, it polls less and less. */
  pollOnTrouble(): void {
    this.#polls.pollOnTrouble();
  }

  /** Like `pollSoon`, and afterwards nudges the hosts that the coordinator needs next. */
  pollWithNews(): void {
    this.#polls.pollNow(true);
  }

  /** Polls after a peer's nudge. The coordinator may have a command for this host that others are waiting for. */
  pollForPeer(): void {
    this.#polls.pollForPeer();
  }

  after(ms: number, then: () => void): () => void {
    return this.#ports.after(ms, then);
  }

  /** Makes the state machine check its deadlines now, even if no timer has fired. */
  checkDeadlines(): void {
    this.handle({ kind: "tick", clocks: this.#ports.clocks() });
  }

  /**
   * Handles a peer's request for a promise. `then` gets null if the promise could not be stored, in which case it is not
   * given. Before an epoch that rests on its log, the server is observed anew. Spec: ALONE-12
   */
  promise(request: PromiseRequest, then: (response: PromiseResponse | null) => void): void {
    const respond = (): void => {
      this.#promiseResponse = null;
      this.handle({ kind: "asked-to-promise", clocks: this.#ports.clocks(), request });
      then(this.#promiseResponse);
    };
    if (request.purpose && request.purpose !== "catch-up") this.#observations.observe(respond);
    else respond();
  }

  /** Carries out an operator's order to continue without these members. Spec: ALONE-9 */
  continueWithout(without: string[], then: (answer: ContinueResult) => void): void {
    if (this.#state.live.continuing) return then({ ok: false, code: "server-not-ready", members: [] });
    this.#onContinued = then;
    this.handle({ kind: "told-to-continue", clocks: this.#ports.clocks(), without });
    // `rex agent continue` is refused if the coordinator replies. Poll now to find that out, however long the poll
    // interval is.
    this.pollSoon();
  }

  /**
   * The read-write route to this host's server. Null if it is not the primary, or if an operator has barred the
   * requesting host. Spec: TOKEN-5
   */
  route(asker = this.#state.durable.host): Route | null {
    const { live, durable } = this.#state;
    const base = this.#ports.clocks();
    const route = this.#isStopped || live.barred.includes(asker) ? null : buildPrimaryRoute(this.#state, base);
    if (route) this.#givenRoutes.record(asker, { base, forMs: durable.promiseBindsMs });
    return route;
  }

  /** The address at which readers reach this host's server; null if it may not serve them under the given primary. */
  readable(request: ReaderRequest): Upstream | null {
    return this.#isStopped ? null : findReadableEndpoint(this.#state, request);
  }

  /**
   * Handles one event. The step's changes are stored before any effect runs, so that a crash cannot make the agent
   * forget what it has done or reported. Spec: ID-5, OPEN-2
   */
  handle(event: MemberEvent): void {
    if (this.#isStopped) return;
    let next: MemberStep;
    let isStored: boolean;
    try {
      next = this.#ports.machine.step(this.#state, event);
      isStored = next.state.durable === this.#state.durable || this.#ports.store(next.state.durable, next.fsync);
    } catch (error) {
      this.stop();
      this.#ports.onBroken(error);
      return;
    }
    // A change that needs no fsync, such as a lease extension, takes effect even if the write failed. A restarted agent
    // then finds the older lease, and at worst fences.
    if (isStored || !next.fsync) this.#applyStep(next);
    else this.#retryLater(event);
  }

  /**
   * Retries an event whose step could not be stored. Only the end of a task needs that, because it is reported once.
   * Other events recur by themselves.
   */
  #retryLater(event: MemberEvent): void {
    const { after, clocks } = this.#ports;
    if (event.kind === "finished") after(STORE_RETRY_MS, () => this.handle({ ...event, clocks: clocks() }));
  }

  #applyStep({ state, events, effects }: MemberStep): void {
    this.#state = state;
    for (const event of events) this.#ports.onLogEvent(event);
    // The guardian must know of an epoch before the server becomes writable, or it could not enforce the lease if this
    // agent hung.
    this.#ports.reportToGuardian(state);
    // The simulator can stop an agent between any two effects.
    for (const effect of effects) if (!this.#isStopped) this.#perform(effect);
    if (!this.#isStopped) this.#scheduleDeadline();
  }

  #perform(effect: MemberEffect): void {
    switch (effect.kind) {
      case "poll":
        return this.#polls.pollNow(effect.concernsOthers);
      case "run":
        return this.#run(effect.task);
      case "cancel-copy":
        return this.#ports.cancelCopy();
      case "ask-promises":
        return this.#requestPromises(effect);
      case "answer-promise":
        this.#promiseResponse = effect.refusal ?? { extraMs: effect.extraMs, log: effect.log };
        return;
      case "answer-continue":
        return this.#onContinued?.(effect.answer);
      case "firewall":
        return this.#firewallRequests.add(effect);
    }
  }

  #requestPromises({ of, request }: Extract<MemberEffect, { kind: "ask-promises" }>): void {
    const { clocks, askPromises } = this.#ports;
    const sent = clocks();
    const { epoch, bindsMs, purpose } = request;
    askPromises(
      of,
      request,
      (by, terms) => this.handle({ kind: "promised", clocks: clocks(), sent, by, epoch, bindsMs, purpose, ...terms }),
      (by, refusal) => this.handle({ kind: "not-promised", clocks: clocks(), by, epoch, refusal }),
    );
  }

  #run(task: Task): void {
    const { run, after, clocks } = this.#ports;
    run(
      task,
      {
        mayOpen: (respond) => this.#mayOpen(task, respond),
        mayReplace: (respond) => respond(this.#mayReplace(task)),
        onProgress: (value) => this.handle({ kind: "progressed", clocks: clocks(), taskId: task.id, value }),
      },
      (outcome) => {
        const isFence = task.kind === "fence" || task.kind === "settle";
        // Without a delay, repeated fences could use up the CPU time that is needed to clear whatever blocks them.
        if (isFence && !outcome.ok) after(FENCE_RETRY_MS, () => this.#finish(task, outcome));
        else this.#finish(task, outcome);
      },
    );
  }

  /**
   * Observes the server before it delivers the task's end, because the state machine decides by the server's state
   * after the task.
   */
  #finish({ id: taskId }: Task, outcome: TaskOutcome): void {
    this.#observations.observe(() => this.handle({ kind: "finished", clocks: this.#ports.clocks(), taskId, outcome }));
  }

  /**
   * Lets a promotion or adoption proceed once its firewall is installed. The coordinator may rely on that firewall from
   * the server's first write. Spec: KERNEL-3
   */
  #mayOpen(task: Task, respond: (permission: TaskOutcome) => void): void {
    const needsFirewall = (task.kind === "promote" || task.kind === "adopt") && task.needsFirewall;
    if (!needsFirewall) return respond({ ok: true });
    this.#firewallRequests.whenSet((firewall) => {
      const { phase } = this.#state;
      // A fence may have begun during the wait, and the server must not become writable after it.
      const isSuperseded = phase.kind !== "opening" || phase.running.id !== task.id;
      respond(!firewall.ok ? { ...firewall, code: "no-door" } : isSuperseded ? CANCELLED : firewall);
    });
  }

  /**
   * Lets a rebuild replace the data only once `isDamaged` is on disk. Otherwise a half-replaced directory could pass
   * for intact after a crash. Spec: RECOVER-2
   */
  #mayReplace({ id: taskId }: Task): TaskOutcome {
    this.handle({ kind: "replacing", clocks: this.#ports.clocks(), taskId });
    const blocker = findReplaceBlocker(this.#state, taskId);
    return blocker === null && !this.#isStopped
      ? { ok: true }
      : { ok: false, code: "called-off", detail: blocker ?? "the agent is ending" };
  }

  /**
   * Sets the timer for the next deadline, so that an expired lease leads to a fence even if no other event arrives.
   * Spec: LEASE-1
   */
  #scheduleDeadline(): void {
    const { machine, clocks, after } = this.#ports;
    this.#cancelDeadline();
    const waitMs = machine.nextDeadlineMs(this.#state, clocks());
    if (waitMs !== null) this.#cancelDeadline = after(Math.ceil(waitMs) + 1, () => this.checkDeadlines());
  }
}
