/**
 * The agent's shell: the order in which an agent acts, on a real host and on a simulated one.
 *
 * Each event is one step of the member's state machine. First the shell stores what the step has changed, then it tells
 * the guardian, and then it performs the effects in their order. What could not be stored did not happen.
 *
 * The shell decides nothing about the cluster, and has no clock, timer, disk or network of its own.
 */
import type { PromiseRequest, ReaderQuestion, Route, Upstream } from "../../domain/messages.ts";
import type { ContinueAnswer } from "../../domain/continuing.ts";
import { routeOf } from "../member/promises.ts";
import { readableUnder } from "../member/health-checks.ts";
import { whyNotReplace } from "../member/rebuild.ts";
import type { MemberEffect, MemberEvent, MemberState, MemberStep, PromiseRefusal, Task } from "../member/state.ts";
import { FirewallRequests } from "./firewall-requests.ts";
import { Observations } from "./observations.ts";
import { Polls } from "./polls.ts";
import type { Member, Outcome, ShellPorts } from "./ports.ts";

/** The pause before a failed fence is repeated. */
const FENCE_AGAIN_MS = 50;
/** If the end of a task could not be stored, it is handed in again after this long. */
const KEEP_RETRY_MS = 1_000;
const CANCELLED: Outcome = { ok: false, code: "called-off", detail: "the server is being fenced" };

/** Why a promise is refused, or by how much it is longer than was asked; null for an ordinary promise. */
export type PromiseAnswer = PromiseRefusal | { extraMs: number } | null;

export class AgentShell implements Member {
  readonly #ports: ShellPorts;
  readonly #first: MemberStep;
  readonly #observations: Observations;
  readonly #firewallRequests: FirewallRequests;
  readonly #polls: Polls;
  #state: MemberState;
  #isStopped = false;
  #cancelDeadline: () => void = () => {};
  /** The answer to the peer whose request is being handled; undefined until it is known. */
  #promised: PromiseAnswer | undefined;
  /** Waits for the answer to an operator's `continue`. */
  #onContinued: ((answer: ContinueAnswer) => void) | null = null;

  /** `first` is the result of the state machine's `begin`; its durable part has been stored already. */
  constructor(ports: ShellPorts, first: MemberStep) {
    this.#ports = ports;
    this.#first = first;
    this.#state = first.state;
    this.#observations = new Observations(ports, this);
    this.#firewallRequests = new FirewallRequests(ports, this);
    this.#polls = new Polls(ports, this, {
      observations: this.#observations,
      firewallRequests: this.#firewallRequests,
    });
  }

  get state(): MemberState {
    return this.#state;
  }

  get isStopped(): boolean {
    return this.#isStopped;
  }

  start(): void {
    this.#actOn(this.#first);
  }

  /** Ends the agent's work; the server and its lease continue. Spec: FENCE-5 */
  stop(): void {
    this.#isStopped = true;
    this.#cancelDeadline();
    this.#polls.stop();
  }

  /** Observes the server, because something may have happened to it. */
  observe(): void {
    this.#observations.observe();
  }

  /** Polls at once, or right after the poll that is under way. */
  pollSoon(): void {
    this.#polls.pollSoon();
  }

  /** The same, and then nudges the hosts that are needed next. */
  pollWithNews(): void {
    this.#polls.pollOutOfTurn(true);
  }

  /** Polls after a peer's nudge: the coordinator may have something for this host that others wait for. */
  pollForPeer(): void {
    this.#polls.pollForPeer();
  }

  /** Makes the state machine check the time, whatever the timers do. */
  lookAtTheTime(): void {
    this.handle({ kind: "tick", clocks: this.#ports.clocks() });
  }

  /** Answers a peer that asks for a promise. Throws if it was not stored, and so not given. */
  promise(request: PromiseRequest): PromiseAnswer {
    this.#promised = undefined;
    this.handle({ kind: "asked-to-promise", clocks: this.#ports.clocks(), request });
    if (this.#promised === undefined) throw new Error("the promise could not be kept");
    return this.#promised;
  }

  /** Carries out an operator's order to continue without these members. Spec: ALONE-9 */
  continueWithout(without: string[], then: (answer: ContinueAnswer) => void): void {
    if (this.#state.live.continuing) return then({ ok: false, code: "server-not-ready", members: [] });
    this.#onContinued = then;
    this.handle({ kind: "told-to-continue", clocks: this.#ports.clocks(), without });
    // A coordinator that answers must get the chance, however seldom it is polled.
    this.pollSoon();
  }

  /** This agent's proof that its member reigns; null if it does not, or the host that asks is barred. Spec: TOKEN-5 */
  route(asker?: string): Route | null {
    const isBarred = asker !== undefined && this.#state.live.barred.includes(asker);
    return this.#isStopped || isBarred ? null : routeOf(this.#state, this.#ports.clocks());
  }

  /** Where readers reach this host's server under that reign; null if it may not serve them. */
  readable(question: ReaderQuestion): Upstream | null {
    return this.#isStopped ? null : readableUnder(this.#state, question);
  }

  /** Handles one event. What the step has changed is stored before anything else happens. Spec: ID-5, OPEN-2 */
  handle(event: MemberEvent): void {
    if (this.#isStopped) return;
    let next: MemberStep;
    let isKept: boolean;
    try {
      next = this.#ports.machine.step(this.#state, event);
      isKept = next.state.durable === this.#state.durable || this.#ports.keep(next.state.durable, next.fsync);
    } catch (error) {
      this.stop();
      this.#ports.onBroken(error);
      return;
    }
    // An extension of the lease counts in memory if it was not written. After a restart the agent then fences.
    if (isKept || !next.fsync) this.#actOn(next);
    else this.#handInAgain(event);
  }

  /** The end of a task is reported only once, so it is handed in again later. Other events come again by themselves. */
  #handInAgain(event: MemberEvent): void {
    const { after, clocks } = this.#ports;
    if (event.kind === "finished") after(KEEP_RETRY_MS, () => this.handle({ ...event, clocks: clocks() }));
  }

  #actOn({ state, events, effects }: MemberStep): void {
    this.#state = state;
    for (const reason of events) this.#ports.onLogEvent(reason);
    this.#ports.guard(state);
    // The simulator can end an agent between any two effects.
    for (const effect of effects) if (!this.#isStopped) this.#perform(effect);
    if (!this.#isStopped) this.#watchDeadline();
  }

  #perform(effect: MemberEffect): void {
    switch (effect.kind) {
      case "poll":
        return this.#polls.pollOutOfTurn(effect.concernsOthers);
      case "run":
        return this.#run(effect.task);
      case "cancel-copy":
        return this.#ports.cancelCopy();
      case "ask-promises":
        return this.#askPromises(effect);
      case "answer-promise":
        this.#promised = effect.extraMs === undefined ? effect.refusal : { extraMs: effect.extraMs };
        return;
      case "answer-continue":
        return this.#onContinued?.(effect.answer);
      case "firewall":
        return this.#firewallRequests.add(effect);
    }
  }

  #askPromises({ of, request }: Extract<MemberEffect, { kind: "ask-promises" }>): void {
    const { clocks, askPromises } = this.#ports;
    const sent = clocks();
    const { epoch, bindsMs } = request;
    askPromises(
      of,
      request,
      (by, extraMs) => this.handle({ kind: "promised", clocks: clocks(), sent, by, epoch, bindsMs, extraMs }),
      (by, refusal) => this.handle({ kind: "not-promised", clocks: clocks(), by, epoch, refusal }),
    );
  }

  #run(task: Task): void {
    const { run, after, clocks } = this.#ports;
    run(
      task,
      {
        mayOpen: (answer) => this.#mayOpen(task, answer),
        mayReplace: (answer) => answer(this.#mayReplace(task)),
        onProgress: (value) => this.handle({ kind: "progressed", clocks: clocks(), taskId: task.id, value }),
      },
      (outcome) => {
        const isFence = task.kind === "fence" || task.kind === "settle";
        // Without a pause, repeated fences could take the processor time that is needed to remove what blocks them.
        if (isFence && !outcome.ok) after(FENCE_AGAIN_MS, () => this.#finish(task, outcome));
        else this.#finish(task, outcome);
      },
    );
  }

  /** The state machine judges by the server's state after the task, so that is observed first. */
  #finish({ id: taskId }: Task, outcome: Outcome): void {
    this.#observations.observe(() => this.handle({ kind: "finished", clocks: this.#ports.clocks(), taskId, outcome }));
  }

  /** Whether the firewall that an opening needs stands. Spec: KERNEL-3 */
  #mayOpen(task: Task, answer: (may: Outcome) => void): void {
    const needsFirewall = (task.kind === "promote" || task.kind === "adopt") && task.needsFirewall;
    if (!needsFirewall) return answer({ ok: true });
    this.#firewallRequests.whenSet((firewall) => {
      const { phase } = this.#state;
      // A fence may have begun meanwhile. Its server must not be opened.
      const isOvertaken = phase.kind !== "opening" || phase.running.id !== task.id;
      answer(!firewall.ok ? { ...firewall, code: "no-door" } : isOvertaken ? CANCELLED : firewall);
    });
  }

  /** Spec: RECOVER-2 */
  #mayReplace({ id: taskId }: Task): Outcome {
    this.handle({ kind: "replacing", clocks: this.#ports.clocks(), taskId });
    const obstacle = whyNotReplace(this.#state, taskId);
    return obstacle === null && !this.#isStopped
      ? { ok: true }
      : { ok: false, code: "called-off", detail: obstacle ?? "the agent is ending" };
  }

  /** Spec: LEASE-1 */
  #watchDeadline(): void {
    const { machine, clocks, after } = this.#ports;
    this.#cancelDeadline();
    const waitMs = machine.nextDeadlineMs(this.#state, clocks());
    if (waitMs !== null) this.#cancelDeadline = after(Math.ceil(waitMs) + 1, () => this.lookAtTheTime());
  }
}
