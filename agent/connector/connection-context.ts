/** What a connection asks of the listener that accepted it, and what it reports there. */
import type { LookupFunction } from "node:net";
import type { Destination } from "#shared/core/connector/route-rules.ts";
import type { MemberName } from "#shared/domain/names.ts";
import type { CancelGuard } from "./cancel-guard.ts";
import type { Carrier } from "./carrier/carrier.ts";
import type { DrainGate } from "./drain-gate.ts";
import type { Moves } from "./keep/moves.ts";
import type { WireProtocol } from "./protocol/wire-protocol.ts";
import type { ClientError } from "./refusal.ts";

/**
 * Whether to send servers the client's address with the PROXY protocol. A number means yes, and gives the port to
 * connect to on their hosts.
 */
export type SendProxy = boolean | number;

export interface ConnectionContext<Client = never> {
  protocol: WireProtocol;
  now: () => number;
  holdTimeoutMs: number;
  dialTimeoutMs: number;
  lookup: LookupFunction | undefined;
  sendProxy: SendProxy;
  acceptProxy: boolean;
  isForReaders: boolean;
  /** Returns the forwarding thread that may take over a new session's traffic, or null if there is none. */
  nextCarrier: () => Carrier | null;
  /**
   * The state shared by all sessions whose logins the connector takes part in. Null if it never does.
   */
  moves: Moves | null;
  /**
   * Returns the server to dial now, skipping the members in `tried`, or null if there is none. `isMoving` is true for a
   * saved session, and `isLetIn` if the gate admits the client.
   */
  nextDestination: (
    tried: ReadonlySet<MemberName>,
    client: { isMoving: boolean; isLetIn: boolean },
  ) => Destination | null;
  gate: DrainGate;
  cancels: CancelGuard;
  /** Whether a switch is about to end the sessions on this destination. */
  isVacated: (destination: Destination) => boolean;
  /** Whether a switch is being prepared: idle sessions are being saved, but new clients do not have to wait yet. */
  isPreparing: () => boolean;
  /** Whether a session saved on `from` may continue on `to` without its client noticing. */
  mayMove: (from: Destination, to: Destination) => boolean;
  /**
   * Moves a saved session ahead of the idle ones in the queue for being restored, because its client has sent a
   * request.
   */
  prioritize: (connection: Client) => void;
  /** The servers where a session of this port may be open now. */
  reachable: () => Destination[];
  /**
   * Whether bytes may be forwarded to and from this destination right now, that is, whether the route's proof for it is
   * still valid.
   */
  covers: (destination: Destination) => boolean;
  /** Returns for how many more milliseconds `covers` stays true, unless a new route arrives. */
  coveredForMs: (destination: Destination) => number;
  isSuperseded: (destination: Destination) => boolean;
  /** Whether the server of the current route is known to have been running after `ms`. */
  wasServerSeenAfter: (ms: number) => boolean;
  refusal: () => ClientError;
  /** A server could not be reached, or ended a session that its client had not ended. */
  failed: (member: MemberName, why: string) => void;
  /** Reports that no server is running at this destination. */
  foundDown: (destination: Destination) => void;
  /** The server closed a brand-new session cleanly. It either refused the login, or was killed at that moment. */
  endedEarly: () => void;
  openingBegan: (member: MemberName) => void;
  openingEnded: (member: MemberName) => void;
  /**
   * Returns how much longer the client may wait after its hold timeout, because other clients are being saved or
   * admitted first.
   */
  turnWaitMs: (connection: Client) => number;
  /**
   * A client that dialled now has a session, is held again or has gone, so the next waiting clients may dial.
   * `responseMs` is the server's response time, or null if it did not respond.
   */
  turnEnded: (responseMs: number | null) => void;
  sessionBegan: (member: MemberName) => void;
  sessionEnded: (member: MemberName) => void;
  refused: () => void;
  closed: (connection: Client) => void;
}
