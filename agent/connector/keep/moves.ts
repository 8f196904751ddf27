/**
 * The state that all sessions of one connector share under `keep_sessions`, and the counts of moved and cut sessions.
 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { MemberKey } from "#shared/domain/messages.ts";
import type { ConnectorLog } from "../protocol/wire-protocol.ts";
import { ThrottledSignal } from "../../os/throttled-signal.ts";
import type { ServerTls } from "./channel.ts";
import type { ClientTls } from "./client-tls.ts";
import { EndedSessions } from "./ended-sessions.ts";
import type { KeepingOptions, KeepingProtocol } from "./keeper.ts";
import { MoveCounts } from "./move-counts.ts";
import { OwnLogins } from "./own-logins.ts";

/** Failures are logged at most this often, because all sessions of a pool fail at once for the same reason. */
const FAILURE_LOG_INTERVAL_MS = 1_000;
const CHANGE_SIGNAL_INTERVAL_MS = 5;
const MAX_CONCURRENT_SAVES = 32;

export interface Keeping {
  protocol: KeepingProtocol;
  tls: ServerTls;
  /** If this is absent, a client's TLS passes through to the server. */
  clientTls?: ClientTls;
  /** The same lookup that the protocol uses. It is needed here to count the sessions that a switch would cut. */
  passwordFor?: KeepingOptions["passwordFor"];
  /** False if the connector takes part in logins only to encrypt the connection to the server. */
  keepsSessions?: boolean;
  /** True if it takes part only at servers whose certificate is from setup. */
  isOnlyForSetupKeys?: boolean;
  /** Whether idle sessions also survive a failover that has lost nothing. */
  keepsInFailover?: boolean;
}

/**
 * A semaphore that limits how many sessions are saved at a time. A thousand concurrent saves would all finish late.
 * They would also delay the agent's polls so long that the coordinator would consider the agent silent. The sessions
 * that have been idle longest are saved first, and those whose clients wait are restored first. Spec: KEEP-2
 */
export class SaveSlots {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(slots: number) {
    this.#free = slots;
  }

  /**
   * Takes a slot and returns true if one is free. Otherwise `tryAgain` is called when one becomes free. A caller that
   * asks again moves to the end of the queue, so the busiest sessions keep working longest. Spec: KEEP-2
   */
  take(tryAgain: () => void): boolean {
    this.#waiting.delete(tryAgain);
    if (this.#free === 0) {
      this.#waiting.add(tryAgain);
      return false;
    }
    this.#free -= 1;
    return true;
  }

  release(): void {
    this.#free += 1;
    for (const tryAgain of this.#waiting) {
      if (this.#free === 0) return;
      this.#waiting.delete(tryAgain);
      tryAgain();
    }
  }
}

export class Moves {
  readonly protocol: KeepingProtocol;
  readonly tls: ServerTls;
  readonly clientTls: ClientTls | undefined;
  readonly keepsSessions: boolean;
  readonly keepsInFailover: boolean;
  readonly passwordFor: Keeping["passwordFor"];
  readonly saves = new SaveSlots(MAX_CONCURRENT_SAVES);
  readonly ownLogins = new OwnLogins();
  /** The counts since the connector started. */
  readonly totals = new MoveCounts();
  /** The counts since the latest switch or failover began. */
  latest = new MoveCounts();
  readonly ended = new EndedSessions();
  /** When a session last left its server. */
  latestSaveMs = -Infinity;
  readonly #changes: ThrottledSignal;
  readonly #failures: ThrottledSignal;
  readonly #isOnlyForSetupKeys: boolean;
  #failure = {};

  /** `onChange` is called after sessions have left their server, arrived at another, or been cut. */
  constructor(keeping: Keeping, log: ConnectorLog, onChange: () => void) {
    const { protocol, tls, clientTls, passwordFor, keepsSessions = true } = keeping;
    this.protocol = protocol;
    this.tls = tls;
    this.clientTls = clientTls;
    this.passwordFor = passwordFor;
    this.keepsSessions = keepsSessions;
    this.#isOnlyForSetupKeys = keeping.isOnlyForSetupKeys === true;
    this.keepsInFailover = keepsSessions && keeping.keepsInFailover === true;
    this.#changes = new ThrottledSignal(CHANGE_SIGNAL_INTERVAL_MS, onChange);
    this.#failures = new ThrottledSignal(FAILURE_LOG_INTERVAL_MS, () =>
      log.warn(this.#failure, "a session was not kept"),
    );
  }

  /** Whether the connector takes part in logins at this member's server, or without a name at any. Spec: TLS-7 */
  takesPart(member?: string): boolean {
    const isFromSetup = (key: MemberKey): boolean => key.isFromSetup && key.member === (member ?? key.member);
    return !this.#isOnlyForSetupKeys || this.tls.keys?.list().some(isFromSetup) === true;
  }

  beginSwitch(): void {
    this.latest = new MoveCounts();
    this.protocol.beginSwitch?.();
  }

  /** Called when an epoch has ended without a switch. The sessions that ended with its server count as cut. */
  beginFailover(): void {
    this.beginSwitch();
    for (const { reason, count } of this.ended.take().cut) this.count(reason, count);
  }

  count(outcome: CutReason | "moved", sessions = 1): void {
    this.totals.add(outcome, sessions);
    this.latest.add(outcome, sessions);
    this.changed();
  }

  /** Counts a session that is cut after its move. The switch is over by then, so only the totals include it. */
  cutLater(reason: CutReason, why: string): void {
    this.totals.add(reason);
    this.logFailure({ step: "after the move", member: "", why });
  }

  /**
   * Calls `onChange`, with a rate limit. The call is deferred, because the caller may still be changing the session's
   * phase.
   */
  changed(): void {
    queueMicrotask(() => this.#changes.raise());
  }

  /** Logs why the login, save or restore of a session has failed, with a rate limit. Spec: LOG-1 */
  logFailure(fields: { step: string; member: string; why: string }): void {
    this.#failure = fields;
    this.#failures.raise();
  }

  close(): void {
    this.#changes.close();
    this.#failures.close();
  }
}
