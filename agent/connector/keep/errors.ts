/** The errors that the login, save or restore of a session can throw. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";

/**
 * This server is not available, and the caller may try another. A login may throw this only if it has left the client's
 * channel ready for a new login. In `restore`, `ChannelClosed` has the same meaning.
 */
export class ServerUnavailable extends Error {
  /** The server is starting or stopping. */
  readonly isDown: boolean;

  constructor(why: string, isDown = false) {
    super(why);
    this.isDown = isDown;
  }
}

/** The login must start again on a new server connection. The client's channel has been left ready for that. */
export class RestartLogin extends Error {}

/** The connector itself refuses a login. The message is logged, and `errorPacket` is sent to the client. */
export class LoginRefused extends Error {
  readonly errorPacket: Buffer;

  constructor(why: string, errorPacket: Buffer) {
    super(why);
    this.errorPacket = errorPacket;
  }
}

/**
 * Cuts a session for a specific reason, which the switch's transcript shows. Any other error is counted as `failed`.
 */
export class CannotMove extends Error {
  readonly reason: CutReason;

  constructor(reason: CutReason, message: string = reason) {
    super(message);
    this.reason = reason;
  }
}

/** The account has reached a limit, or has one that the connector would use up. */
export class AccountLimited extends Error {}
