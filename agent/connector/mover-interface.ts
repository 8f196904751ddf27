/**
 * The boundary between a connection and the code in `keep/` that moves its session. A mover gets a server only from its
 * connection, together with `mayPass`, so it never judges a route's proof itself.
 */
import type { Destination } from "#shared/core/connector/route-rules.ts";
import type { ClientSide } from "./client-side.ts";
import type { GateClient } from "./gate-client.ts";
import type { Link } from "./keep/channel.ts";
import type { SessionFilter, SessionEnds } from "./protocol/wire-protocol.ts";

/** A connection to a server, and the bytes that the server has sent on it and nobody has read. */
export interface LentServer {
  destination: Destination;
  server: { link: Link; first: Buffer };
  /** Whether bytes may pass to and from this server right now. Spec: DOOR-2 */
  mayPass: () => boolean;
}

/** The mover's own messages with a server or a client, during which the connection forwards nothing. */
export interface Talk {
  /** Null if no server takes part. The optional methods are then absent. */
  readonly destination: Destination | null;
  readonly isWaitingForResponse: boolean;
  /** Whether the talk interrupts a session that the client has on that server. */
  readonly isInSession: boolean;
  /** Called when `mayPass` may have become true. */
  wake?: () => void;
  /** Makes the talk fail. */
  interrupt?: (why: string) => void;
  /** Resets the connection to the server. */
  cut?: () => void;
  /** Called if the connection leaves the talk before it has ended. */
  abandon: () => void;
}

/** Sees the traffic of a session that can move. */
export interface SessionWatcher {
  /** These return true if the mover has taken the chunk, and with it the session. */
  takesRequest: (chunk: Buffer) => boolean;
  takesResponse: (chunk: Buffer) => boolean;
  onForwarded: () => void;
  buildFinalError: (why: string) => Buffer | null;
}

export interface Forwarding {
  server: Link;
  fromServer: Buffer;
  /** The connector's own messages to the client, which go first. */
  own?: Buffer;
  edits: SessionFilter | null;
  watcher?: SessionWatcher | undefined;
}

/** What a connection asks its mover. */
export interface Mover {
  /** Whether the client has a session, which is on no server now. */
  readonly isParked: boolean;
  /** Whether the mover took part in the login, and can repeat it. */
  readonly hasLoggedIn: boolean;
  /** Returns true if the mover negotiates TLS with the client first. It then dials. */
  receive: () => boolean;
  /** Returns "closed" if the mover has closed the client. */
  beforeDial: () => "dial" | "stay" | "closed";
  /** Closes the client, and returns false, if its session cannot continue on this server. */
  mayOpen: (destination: Destination) => boolean;
  /** Whether the mover logs the client in. Returns null if more of the client's bytes are needed to decide. */
  wantsServer: (destination: Destination) => boolean | null;
  takeServer: (server: LentServer, dialledMs: number) => void;
  /** Called instead of `takeServer` if the client's login only passes through. */
  onPassthrough: () => void;
  onEarlyData: (isFirst: boolean) => void;
  /** Called when a session's server is gone. Returns true if the mover keeps the client for the next server. */
  outlivesServer: (why: string) => boolean;
  /** Called when the session on this server has ended against its client's will. */
  countCut: (destination: Destination) => void;
  /** Closes a parked client that has waited in vain. */
  giveUp: () => void;
  /** Returns the error for a client whose session is cut while it is moving, or null if there is none. */
  buildMovingError: (why: string) => Buffer | null;
  close: () => void;
}

/** What a mover may do with its connection. */
export interface ConnectionControls {
  readonly client: ClientSide;
  readonly gated: GateClient;
  readonly ends: SessionEnds;
  isHeld: () => boolean;
  /** Returns null unless traffic is being forwarded. */
  session: () => SessionView | null;
  /** Returns null unless the connection is in a talk. */
  talk: () => Talk | null;
  beginTalk: (talk: Talk) => void;
  /** Stops forwarding, and returns the session's server. */
  detach: () => LentServer;
  /** Stops forwarding, and resets the connection to the server. */
  dropServer: () => void;
  /** Opens another connection to a server. Resolves with null if that fails. */
  dialBeside: (destination: Destination) => Promise<LentServer | null>;
  /** Records that the client has a session on this server. `dialledMs` is null if the next clients may dial already. */
  opened: (destination: Destination, dialledMs: number | null) => void;
  /** Ends a talk. The session is cut if the route has replaced its server meanwhile. */
  forward: (destination: Destination, forwarding: Forwarding) => void;
  /** Makes the client wait, without a server. */
  hold: () => void;
  restartHoldTimer: (extraMs: number) => void;
  dial: () => void;
  /** Moves a parked session ahead in the queue, because its client has sent a request. */
  prioritize: () => void;
  /** Dials another server, because this one has failed before the client had a session there. */
  tryAnother: (destination: Destination, why: string, hasTurn: boolean) => void;
  /** Says why a session on this server has ended. */
  describeEnd: (destination: Destination) => string;
  closeWith: (last: Buffer) => void;
  fail: (error: unknown) => void;
}

export interface SessionView {
  readonly destination: Destination;
  readonly mayPass: () => boolean;
  readonly session: { readonly isQuiet: boolean; readonly isClientQuiet: boolean; readonly isClientOpen: boolean };
}
