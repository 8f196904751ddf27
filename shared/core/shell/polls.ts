/**
 * Schedules the agent's polls of the coordinator: one at a time, with a fresh observation of the server if possible.
 */
import type { Clocks } from "../../domain/clocks.ts";
import { isInRecovery, type Reply } from "../../domain/messages.ts";
import { computeMinPauseMs, countPoll, type ExtraPolls } from "../../domain/pauses.ts";
import { DEFAULT_SETTINGS } from "../../domain/settings.ts";
import { leaseRemainingMs } from "../member/lease.ts";
import { buildMemberPoll, buildRouterPoll } from "../member/poll.ts";
import { isCoordinatorOverdue } from "../member/promises.ts";
import type { FirewallRequests } from "./firewall-requests.ts";
import type { GivenRoutes } from "./given-routes.ts";
import type { Observations } from "./observations.ts";
import { ConfigOrders } from "./config.ts";
import { ReachProbes } from "./reach.ts";
import { computeRetryMs } from "./retries.ts";
import type { ShellHandle, ShellPorts } from "./ports.ts";

/**
 * How old an observation may be for a poll, and how long a poll waits for a new one. A longer wait would put the lease
 * at risk.
 */
const OBSERVATION = { freshMs: 20, timeoutMs: 50 };
/**
 * The same limits when a peer has asked this agent to poll (a nudge). They favour speed: others are waiting for this
 * poll, and if anything had changed here, this host would have polled by itself.
 */
const OBSERVATION_AFTER_NUDGE = { freshMs: 60, timeoutMs: 20 };
/** How long the first poll of a process waits for the lease firewall. */
const FIREWALL_TIMEOUT_MS = 50;
/** For how long the interval at rest is remembered. That outlasts the quick polls of any one wait. */
const RECENT_MS = 90_000;
/** A poll through the peers is several requests. Once that has not helped for `afterMs`, only one poll in `oneIn` is. */
const RARE_DETOURS = { afterMs: 600_000, oneIn: 4 };
/** After a late reply, the next one is awaited for this multiple of its delay, before the poll counts as lost. */
const LATE_REPLY_FACTOR = 1.5;

/** With these codes the coordinator refuses one of two agents that report under the same name. */
const DUPLICATE_CODES: ReadonlySet<string> = new Set(["forked-identity", "second-agent"]);

/** Why a poll is sent. */
interface PollReason {
  /** There is news for the coordinator that may concern other hosts. */
  hasNews: boolean;
  /** A peer has asked this agent to poll at once. */
  isNudged: boolean;
}

export class Polls {
  readonly #ports: ShellPorts;
  readonly #member: ShellHandle;
  readonly #observations: Observations;
  readonly #firewallRequests: FirewallRequests;
  readonly #givenRoutes: GivenRoutes;
  readonly #reach: ReachProbes;
  readonly #config: ConfigOrders;
  #seq = 0;
  /** The time of sending the first poll that the active coordinator has not answered; null once it replies again. */
  #unansweredSince: Clocks | null = null;
  /** The time of sending the first of the latest polls that got no reply, and of those that got no response at all. */
  #failingSinceMs: number | null = null;
  #silentSinceMs: number | null = null;
  /** The longest interval that a recent reply has named, and when. Shorter ones were meant for an operation. */
  #restingInterval: { ms: number; sinceMs: number } | null = null;
  /** How long the last reply took, if it was late and no poll has been given up since. Otherwise 0. */
  #lateByMs = 0;
  #extraPolls: ExtraPolls | undefined;
  #isPolling = false;
  #mustPollAgain = false;
  #cancelNext: () => void = () => {};
  /** Why the next poll is sent. */
  #reason: PollReason = { hasNews: false, isNudged: false };

  constructor(
    ports: ShellPorts,
    member: ShellHandle,
    parts: { observations: Observations; firewallRequests: FirewallRequests; givenRoutes: GivenRoutes },
  ) {
    this.#ports = ports;
    this.#member = member;
    this.#observations = parts.observations;
    this.#firewallRequests = parts.firewallRequests;
    this.#givenRoutes = parts.givenRoutes;
    this.#reach = new ReachProbes(ports, () => this.pollSoon());
    this.#config = new ConfigOrders(ports, () => this.pollSoon());
  }

  stop(): void {
    this.#config.setOrder(undefined);
    this.#reach.setOrders([]);
    this.#cancelNext();
  }

  /** Polls at once. If the news concerns other hosts, they are nudged once the coordinator has it. Spec: PEER-1 */
  pollNow(concernsOthers: boolean): void {
    this.#reason.hasNews ||= concernsOthers;
    this.pollSoon();
  }

  pollForPeer(): void {
    this.#reason.isNudged = true;
    this.pollSoon();
  }

  /** Polls because a server has failed a client. That can go on for hours, so it has an allowance. Spec: POLL-7 */
  pollOnTrouble(): void {
    const sinceMs = this.#ports.clocks().monoMs - (this.#extraPolls?.atMs ?? -Infinity);
    if (sinceMs >= computeMinPauseMs(this.#extraPolls)) this.pollSoon();
  }

  pollSoon(): void {
    if (this.#member.isStopped) return;
    if (this.#isPolling) {
      this.#mustPollAgain = true;
      return;
    }
    this.#isPolling = true;
    this.#cancelNext();
    // The poll is deferred, so that it also reports what follows from the same event, such as the end of a task after
    // its observation.
    this.#ports.soon(() => this.#afterObservation(() => this.#afterFirewall(() => this.#send())));
  }

  #afterObservation(then: () => void): void {
    const { freshMs, timeoutMs } = this.#reason.isNudged ? OBSERVATION_AFTER_NUDGE : OBSERVATION;
    if (!this.#ports.hasServer || this.#observations.ageMs < freshMs) return then();
    // A replica without a stream has no new position to report. It was nudged to fetch a command, so it polls without
    // waiting.
    const { report, receiver } = this.#member.state.live.view;
    if (this.#reason.isNudged && isInRecovery(report) && !receiver.streaming) return then();
    this.#waitFor((done) => this.#observations.next(done), timeoutMs, then);
  }

  /**
   * The first poll waits briefly for the firewall. So an agent that starts next to a writable primary can report that
   * the firewall is installed.
   */
  #afterFirewall(then: () => void): void {
    if (this.#seq > 0) return then();
    this.#waitFor((done) => this.#firewallRequests.whenSet(done), FIREWALL_TIMEOUT_MS, then);
  }

  /** Calls `then` once: when `begin` calls `done`, or after `timeoutMs`. */
  #waitFor(begin: (done: () => void) => void, timeoutMs: number, then: () => void): void {
    let isDone = false;
    const finish = (): void => {
      if (isDone) return;
      isDone = true;
      cancel();
      then();
    };
    const cancel = this.#ports.after(timeoutMs, finish);
    begin(finish);
  }

  /**
   * Sends a poll. The clocks are read before it leaves, because every duration in the reply counts from then.
   * Spec: POLL-1
   */
  #send(): void {
    const { state, isStopped } = this.#member;
    if (isStopped) return;
    const { clocks, hasServer, describeHost, poll } = this.#ports;
    const reason = this.#reason;
    this.#reason = { hasNews: false, isNudged: false };
    // This poll satisfies all requests for a poll so far.
    this.#mustPollAgain = false;
    this.#seq += 1;
    const sent = clocks();
    const restingMs = Math.max(DEFAULT_SETTINGS.pollMs, this.#restingInterval?.ms ?? 0);
    this.#extraPolls = countPoll(this.#extraPolls, sent.monoMs, restingMs);
    const since = this.#unansweredSince;
    const unanswered = since && { unansweredMs: Math.floor(sent.monoMs - since.monoMs) };
    const inputs = { seq: this.#seq, clocks: sent, ...unanswered, ...describeHost() };
    const report = hasServer
      ? {
          ...buildMemberPoll(state, inputs),
          ...this.#reach.report,
          ...this.#config.report,
          ...this.#givenRoutes.report(sent),
        }
      : buildRouterPoll(state, inputs);
    const onEnd = (reply: Reply | null, isRefused = false, code = ""): void => {
      this.#isPolling = false;
      if (this.#member.isStopped) return;
      if (DUPLICATE_CODES.has(code)) this.#member.handle({ kind: "turned-away", clocks: clocks() });
      this.#failingSinceMs = reply ? null : (this.#failingSinceMs ?? sent.monoMs);
      this.#silentSinceMs = reply || isRefused ? null : (this.#silentSinceMs ?? sent.monoMs);
      this.#updateUnansweredSince(reply, sent);
      if (reply) this.#recordReply(reply, sent, reason);
      else this.#reason.hasNews ||= reason.hasNews;
      const lateUntilMs = isRefused
        ? 0
        : Math.min(LATE_REPLY_FACTOR * this.#lateByMs, this.#member.state.live.nextPollMs);
      this.#lateByMs = 0;
      this.#scheduleNext(reply !== null, lateUntilMs - (clocks().monoMs - sent.monoMs));
    };
    const isLongOutage = sent.monoMs - (this.#failingSinceMs ?? Infinity) > RARE_DETOURS.afterMs;
    const isAlone = isCoordinatorOverdue(state, sent) && (!isLongOutage || this.#seq % RARE_DETOURS.oneIn === 0);
    poll(report, isAlone, onEnd, (reply) => this.#recordLateReply(reply, sent, reason));
  }

  /**
   * Handles a reply that arrives after its poll has timed out, so that a slow coordinator can still decide. That is
   * safe because all its durations count from sending the poll. Spec: POLL-3
   */
  #recordLateReply(reply: Reply, sent: Clocks, reason: PollReason): void {
    if (this.#member.isStopped || reply.answersSeq <= this.#member.state.live.answeredSeq) return;
    this.#failingSinceMs = this.#silentSinceMs = null;
    this.#updateUnansweredSince(reply, sent);
    this.#recordReply(reply, sent, reason);
    this.#lateByMs = this.#ports.clocks().monoMs - sent.monoMs;
    if (reply.answersSeq !== this.#seq || this.#isPolling || this.#mustPollAgain || this.#member.isStopped) return;
    // The poll needs no retry after all. The pause counts from its sending, as the lease does.
    this.#cancelNext();
    this.#cancelNext = this.#ports.after(Math.max(0, reply.nextPollMs - this.#lateByMs), () => this.pollSoon());
  }

  #updateUnansweredSince(reply: Reply | null, sent: Clocks): void {
    this.#unansweredSince = reply && reply.installation?.decides !== false ? null : (this.#unansweredSince ?? sent);
  }

  #recordReply(reply: Reply, sent: Clocks, { hasNews, isNudged }: PollReason): void {
    const resting = this.#restingInterval;
    if (!resting || reply.nextPollMs >= resting.ms || sent.monoMs - resting.sinceMs > RECENT_MS)
      this.#restingInterval = { ms: reply.nextPollMs, sinceMs: sent.monoMs };
    // A much shorter poll interval means that an operation has begun, so the other hosts are nudged. An agent that was
    // nudged itself does not pass that on.
    const hasIntervalDropped = reply.nextPollMs < this.#member.state.live.nextPollMs / 2 && !isNudged;
    if (hasIntervalDropped || hasNews) this.#ports.nudge(reply.call);
    this.#member.handle({ kind: "replied", clocks: this.#ports.clocks(), sent, reply });
    if (!this.#member.isStopped) this.#reach.setOrders(reply.reach ?? []);
    if (!this.#member.isStopped && reply.installation?.decides !== false) this.#config.setOrder(reply.config);
  }

  #scheduleNext(isAnswered: boolean, minRetryMs: number): void {
    const { state, isStopped } = this.#member;
    // Handling the reply may have started the next poll already.
    if (isStopped || this.#isPolling) return;
    if (this.#mustPollAgain && isAnswered) return this.pollSoon();
    const delayMs = isAnswered
      ? state.live.nextPollMs
      : Math.max(this.#computeRetryMs(), this.#mustPollAgain ? 0 : minRetryMs);
    this.#cancelNext = this.#ports.after(delayMs, () => this.pollSoon());
  }

  #computeRetryMs(): number {
    const [{ phase, durable, live }, clocks] = [this.#member.state, this.#ports.clocks()];
    const isOpen = phase.kind === "open" || phase.kind === "opening";
    // In MAINTENANCE the lease does not expire.
    const lease = durable.policy === "maintenance" ? null : durable.lease;
    const leaseMs = lease ? leaseRemainingMs(lease, live.bootId, clocks) : Infinity;
    return computeRetryMs({
      failingMs: clocks.monoMs - (this.#failingSinceMs ?? clocks.monoMs),
      silentMs: this.#silentSinceMs === null ? null : clocks.monoMs - this.#silentSinceMs,
      nextPollMs: this.#restingInterval?.ms ?? null,
      leaseMs: isOpen ? leaseMs : null,
      letsClientsThrough: this.#ports.letsClientsThrough(),
    });
  }
}
