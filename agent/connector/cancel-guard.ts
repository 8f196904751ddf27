/**
 * Keeps a cancel from turning a commit that no replica has into a success. The connector may be unable to read the
 * session, so it asks the primary's agent.
 *
 * A cancel for a commit that waits is dropped. The commit then also stays invisible, so that a retry cannot find it and
 * succeed. Any other cancel is sent, but its statement may reach the commit first. So the session's responses are held
 * until the agent has seen that they acknowledge nothing that the replicas lack. Spec: COMMIT-2
 */
import type { InspectSession, SessionQuestion, SessionAnswer } from "../engine/session-state.ts";
import { Deadline } from "../os/deadline.ts";
import { ThrottledSignal } from "../os/throttled-signal.ts";
import { pause, until } from "../os/wait.ts";
import type { CancelDone } from "./keep/cancels.ts";
import type { ConnectorLog } from "./protocol/wire-protocol.ts";
import type { Session } from "./session.ts";

/** A cancel is dropped if no agent has answered within this time, which covers a restart of either. */
const ANSWER_TIMEOUT_MS = 8_000;
/** A session is cut if a response is still held after this time. */
const HOLD_TIMEOUT_MS = 30_000;
/** A statement gets this long to reach its commit, so that a cancel rarely meets a short one there. */
const YOUNG_MS = 30;
/** After this time, a session that is not flushing has acted on a signal. A cancel that is this late may be outdated. */
const SIGNAL_MS = 1_000;
const LOG_INTERVAL_MS = 10_000;
const everyMs = (attempt: number): number => Math.min(200, 2 ** attempt);

/** A session that is about to get a cancel. */
export interface CancelTarget extends SessionQuestion {
  member: string;
  port: number | null;
}

interface CancelGuardOptions {
  inspect: InspectSession;
  findSession: (target: CancelTarget) => Session | undefined;
  log: ConnectorLog;
}

export class CancelGuard {
  /** Whether the coordinator says that no commit waits for a replica. */
  isAsync = false;
  /** The other connector processes of this host. */
  siblings: { isEmpty: boolean; hold: (target: CancelTarget) => Promise<CancelDone> } | undefined;
  readonly #options: CancelGuardOptions;
  readonly #unanswered: ThrottledSignal;

  constructor(options: CancelGuardOptions) {
    this.#options = options;
    this.#unanswered = new ThrottledSignal(LOG_INTERVAL_MS, () =>
      options.log.warn({}, "a cancel was dropped: the primary's agent does not answer. Is its port open to this host?"),
    );
  }

  /** Resolves with null if the cancel must be dropped, or with the function to call once the server has handled it. */
  async admit(member: string, session: number): Promise<CancelDone | null> {
    const sinceMs = performance.now();
    let mark: string | undefined;
    const verdict = await until({ everyMs, deadline: new Deadline(ANSWER_TIMEOUT_MS) }, async (attempt) => {
      const state = await this.#ask(member, { session, mark });
      if (!state) return state === null && "send";
      const { activity, ageMs, port, snapshot: since } = state;
      const [target, waitedMs] = [{ member, session, port, since }, performance.now() - sinceMs];
      if (activity === "idle" || activity === "waiting" || waitedMs > Math.max(SIGNAL_MS, ageMs)) return "drop";
      if (attempt === 0 && ageMs < YOUNG_MS) return pause(YOUNG_MS);
      mark ??= state.mark;
      // Another host's connector cannot be told to hold the session, and finds the server's warning only in clear.
      const isGuarded = !state.isEncrypted || this.siblings?.isEmpty === false || this.#options.findSession(target);
      if (!isGuarded && !state.isReplicated) return waitedMs > SIGNAL_MS && "drop";
      return (activity !== "flushing" || waitedMs > SIGNAL_MS) && target;
    });
    if (!verdict) this.#unanswered.raise();
    if (typeof verdict !== "object") return verdict === "send" ? () => {} : null;
    return this.hold(verdict) ?? this.siblings?.hold(verdict).catch(() => null) ?? (() => {});
  }

  /** Holds the responses of the target, if this process has it. Call the result once the server has handled the cancel. */
  hold(target: CancelTarget): CancelDone | undefined {
    const session = this.#options.findSession(target);
    if (!session?.isGuarded) return undefined;
    const { promise: handled, resolve } = Promise.withResolvers<unknown>();
    void this.#release(session, target, handled);
    return resolve;
  }

  /** Holds a response with the server's warning of a cancelled wait, until the replicas have the commit. */
  holdWarned(session: Session, member: string): void {
    if (!this.isAsync) void this.#release(session, { member, session: 0, port: null }, null);
  }

  async #release(
    session: Session,
    { member, ...target }: CancelTarget,
    handled: Promise<unknown> | null,
  ): Promise<void> {
    const hold = session.holdResponses();
    await handled;
    const signal = new Deadline(handled ? SIGNAL_MS : 0);
    /** The first look of a round, and the response that had arrived before it. The round ends when that is replicated. */
    let round: { mark: string; response: Buffer | null; isLast: boolean } | undefined;
    const limits = { everyMs, deadline: new Deadline(HOLD_TIMEOUT_MS), asLongAs: () => !session.isServerClosed };
    const isReleased = await until(limits, async () => {
      const response = session.heldResponse;
      const state = await this.#ask(member, { session: target.session, since: target.since, mark: round?.mark });
      if (!state) return state === null;
      const isLast = state.activity === "idle" || (signal.isExpired && state.activity !== "flushing");
      round ??= { mark: state.mark, response, isLast };
      if (!state.isReplicated) return false;
      if (round.isLast) return true;
      hold.pass(round.response);
      round = undefined;
      return false;
    });
    if (isReleased || !session.heldResponse) return hold.release();
    session.resetServer();
    session.closeClient("");
  }

  /** Resolves with undefined if there is no answer. */
  async #ask(member: string, question: SessionQuestion): Promise<SessionAnswer> {
    return this.isAsync ? null : this.#options.inspect(member, question).catch(() => undefined);
  }
}
