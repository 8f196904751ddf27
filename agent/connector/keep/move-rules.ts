/** The decisions about moving one session. They are pure, and `SessionMover` carries them out. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { ChannelClosed } from "./channel.ts";
import { RestartLogin, ServerUnavailable } from "./errors.ts";
import type { ExchangePurpose } from "./kept-session.ts";

export interface HeldFacts {
  /** What has become of the server that the session has lost without being saved. Null if it has lost none. */
  lostServer: "replaced" | "running" | "unknown" | null;
  /** The session is saved, and its client has sent nothing since. */
  isDormant: boolean;
  isSwitchPrepared: boolean;
}

/** Decides about a client that has no server. Spec: KEEP-7, KEEP-8 */
export function decideHeld({ lostServer, isDormant, isSwitchPrepared }: HeldFacts): "dial" | "stay" | "close" {
  // A server that has outlived the session has ended it on purpose, as with KILL.
  if (lostServer === "running") return "close";
  return lostServer === "unknown" || (isDormant && isSwitchPrepared) ? "stay" : "dial";
}

export interface LossFacts {
  keepsInFailover: boolean;
  isForReaders: boolean;
  /** A switch is ending the sessions on that server, and counts on their being gone. */
  isVacated: boolean;
  isIdle: boolean;
  /** No bytes are in flight, the client has not logged out, and the server has not announced the end of this session. */
  isClientUnaware: boolean;
  /** Why the session's snapshot is missing or no longer true. */
  blocker: CutReason | null;
}

/** Whether a client whose server is gone is held until a route shows if the failover has lost nothing. Spec: KEEP-8 */
export function mayOutliveServer(facts: LossFacts): boolean {
  const { keepsInFailover, isForReaders, isVacated, isIdle, isClientUnaware, blocker } = facts;
  return keepsInFailover && !isForReaders && !isVacated && isIdle && isClientUnaware && blocker === null;
}

/**
 * Decides what follows a failed exchange with a server. Another server can be tried only while the session is on none.
 * A snapshot fails only if the session is broken, which normally means that its server has ended it.
 */
export function decideAfterFailure(
  purpose: ExchangePurpose,
  error: unknown,
): "log-in-again" | "try-another" | "server-lost" | "close" {
  if (error instanceof RestartLogin) return "log-in-again";
  if (purpose === "snapshot") return "server-lost";
  if (purpose === "save") return "close";
  const isUnavailable = error instanceof ServerUnavailable || (error instanceof ChannelClosed && purpose === "restore");
  return isUnavailable ? "try-another" : "close";
}
