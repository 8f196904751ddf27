/**
 * Sends a client's cancel request to every server that may have the session. Only the right server knows the key, and
 * the others ignore it. Spec: DOOR-4
 */
import type { Destination } from "#shared/core/connector/route-rules.ts";
import type { Attempt, AttemptEvents } from "./attempt.ts";
import type { ConnectionContext } from "./connection-context.ts";
import { sendCancel } from "./keep/cancel-request.ts";
import { type CancelDone, combineCancels, completeCancelLater } from "./keep/cancels.ts";

/** The offset of the process id in a CancelRequest. */
const PID_OFFSET = 8;

interface CancelRelayOptions extends Pick<ConnectionContext, "moves" | "covers" | "cancels" | "isForReaders"> {
  request: Buffer;
  startAttempt: (destination: Destination, events: AttemptEvents) => Attempt;
  /** Whether the client has stopped waiting, so that a server may still handle the request later. */
  isGivenUp: () => boolean;
  /** Called when no server is waited for any more. */
  onEnd: () => void;
}

export class CancelRelay {
  readonly #options: CancelRelayOptions;
  /** For each server that has not handled the request yet, a function that stops waiting for it. */
  readonly #waits = new Map<Destination, () => void>();

  constructor(options: CancelRelayOptions) {
    this.#options = options;
  }

  send(destinations: readonly Destination[]): void {
    const { moves, covers, cancels, isForReaders, startAttempt, isGivenUp, onEnd } = this.#options;
    const request = moves?.protocol.translateCancel(this.#options.request) ?? this.#options.request;
    const pid = request.length < PID_OFFSET + 4 ? 0 : request.readInt32BE(PID_OFFSET);
    for (const destination of destinations) {
      // A server closes the connection once it has handled the cancel request. Drivers wait for that close, so that the
      // request cannot hit their next statement.
      let abandon = (): void => attempt.abandon();
      let markDone: CancelDone = () => {};
      const end = (): void => {
        abandon();
        this.#waits.delete(destination);
        if (isGivenUp()) completeCancelLater(markDone);
        else markDone();
        if (this.#waits.size === 0) onEnd();
      };
      const sendRequest = async (): Promise<void> => {
        const isPrimary = !isForReaders || destination.isFallback;
        const done = isPrimary ? await cancels.admit(destination.target.member, pid) : undefined;
        if (!this.#waits.has(destination)) return done?.();
        if (done === null) return end();
        if (done) markDone = combineCancels([done, moves?.protocol.recordCancel?.(this.#options.request)]);
        const mayPass = (): boolean => covers(destination);
        if (moves?.takesPart(destination.target.member))
          abandon = sendCancel(attempt, { request, target: destination.target, moves, mayPass, onEnd: end });
        else if (mayPass()) attempt.write(request);
        else end();
      };
      const attempt = startAttempt(destination, {
        onConnected: () => void sendRequest().catch(end),
        onResponse: end,
        onFailed: end,
      });
      this.#waits.set(destination, end);
    }
  }

  stopWaiting(isMeant: (destination: Destination) => boolean = () => true): void {
    for (const [destination, end] of this.#waits) if (isMeant(destination)) end();
  }
}
