/** What the connector must know of a database's protocol, until a client's session has begun. */
import type { Socket } from "node:net";
import type { FirstAnswer } from "../first-answer.ts";
import type { Refusal } from "../refusal.ts";

export interface WireProtocol {
  /**
   * How many of a client's first bytes may go to a server that has not answered yet, and again to the next one if it
   * never does; `never` when these bytes may be sent only once.
   * Spec: DOOR-4
   */
  resendable: (early: Buffer) => number | "never";
  /** Whether a client's first bytes are a whole request to cancel a statement of another connection. */
  isCancel: (early: Buffer) => boolean;
  /** Tells whether a server's first bytes are an answer or only say "not now". */
  readFirstAnswer: (bytes: Buffer) => FirstAnswer;
  /** Refuses `client`, which has sent `early` so far, and closes it. Owns the socket from now on. */
  refuse: (client: Socket, early: Buffer, refusal: Refusal) => void;
}
