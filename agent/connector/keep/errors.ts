/** How a login, a save or a restore of a session fails. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";

/**
 * This server does not serve, and another may be tried. A login may throw it only if the client's channel is as the next login must find
 * it. In `restore`, a closed channel means the same.
 */
export class ServerUnavailable extends Error {
  /** The server is starting or stopping. */
  readonly isDown: boolean;

  constructor(why: string, isDown = false) {
    super(why);
    this.isDown = isDown;
  }
}

/** A login needs another connection to a server. The client's channel is as the next login must find it. */
export class BeginAgain extends Error {}

/** The connector itself ends a login. The message is logged, and the client is sent `last`. */
export class LoginRefused extends Error {
  readonly last: Buffer;

  constructor(why: string, last: Buffer) {
    super(why);
    this.last = last;
  }
}

/** Cuts a session for a reason that the transcript names. Any other error counts as `failed`. */
export class CannotMove extends Error {
  readonly reason: CutReason;

  constructor(reason: CutReason, message: string = reason) {
    super(message);
    this.reason = reason;
  }
}
