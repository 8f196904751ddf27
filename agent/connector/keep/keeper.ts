/** The interface that each database protocol implements so that sessions can move to another server. Spec: KEEP-1 */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { ChunkTransform, SessionFilter, SessionEnds } from "../protocol/wire-protocol.ts";
import type { CancelDone } from "./cancels.ts";
import type { Channel } from "./channel.ts";
import type { SessionIds } from "./session-ids.ts";

/** Each connector has one instance. */
export interface KeepingProtocol {
  readonly ids: SessionIds;
  /**
   * Whether a keeper handles the login of a client whose first bytes are `early`. Returns null if more bytes are needed
   * to decide.
   */
  handlesLogin: (early: Buffer) => boolean | null;
  /**
   * Negotiates TLS with the client before any server is dialled. It is used if the connector terminates TLS and the
   * client speaks first, as in PostgreSQL. Bytes left unread count as the client's first bytes. May throw
   * `LoginRefused`.
   */
  receive?: (client: Channel) => Promise<void>;
  /**
   * Encrypts the connection for a CancelRequest according to `server_tls`. Only protocols that cancel on a separate
   * connection have it.
   */
  encrypt?: (server: Channel) => Promise<void>;
  /** Clears what was cached for an earlier switch. */
  beginSwitch?: () => void;
  /** Creates the keeper for one client. */
  keeper: (ends: KeptEnds) => Keeper;
  /** Rewrites a client's CancelRequest with the key that its session has on the current server. */
  translateCancel: (request: Buffer) => Buffer;
  /**
   * Records a CancelRequest that is about to be sent. Call the result when the servers have processed it.
   * Spec: COMMIT-1
   */
  recordCancel?: (request: Buffer) => CancelDone | undefined;
}

export interface KeptEnds extends SessionEnds {
  /**
   * Called when a session that has already moved must be ended, because it is about to read state that the move lost.
   */
  onCutLater?: (reason: CutReason, why: string) => void;
}

/** Throws `CannotMove` once a request of the client has waited too long for the snapshot. */
export type GiveWay = () => void;

/** A failover needs more of a catalog than a switch does, because it cannot ask the sessions. */
export type CatalogPurpose = "switch" | "failover";

/** `refused` means that the server has rejected the login or a query. With `limited`, a limit of the account is why. */
export type CatalogOutcome = "read" | "interrupted" | "refused" | "limited";

export interface SessionAccount {
  user: string;
  database: string;
}

export interface KeepingOptions {
  /** Looks up an account's password for this server in `password_file`. Returns undefined if no line matches. */
  passwordFor: (account: SessionAccount, server: Pick<Channel, "target">) => string | undefined;
  /** Called when the server has refused the password that `password_file` has for this account. */
  onOutdated?: (account: SessionAccount) => void;
  /**
   * The names in `keep_settings`: custom settings that no catalog lists, and that a session may have set without the
   * connector noticing.
   */
  settings: readonly string[];
}

/**
 * Tracks one session. The methods that take a `Channel` never run concurrently with each other, or with `toServer` and
 * `toClient`. If one throws, the client is cut, unless the error is a `ServerUnavailable`.
 */
export interface Keeper {
  /**
   * Relays the client's own login; the server decides whether to accept it. Resolves with null if the session can be
   * moved to another server later. Otherwise it resolves with the reason, and all further bytes pass uninspected,
   * including those left in the channels.
   */
  login: (client: Channel, server: Channel) => Promise<CutReason | null>;
  /** Edits the traffic after the login, for a session that can never move to another server. */
  readonly filter?: SessionFilter | null;
  /**
   * `toServer` and `toClient` see every chunk after the login, in order. A chunk's buffer is reused after the call.
   * They never throw.
   */
  toServer: ChunkTransform;
  toClient: ChunkTransform;
  /**
   * Whether `toServer` is holding bytes back until the server responds. The client's socket is then not read until the
   * keeper calls `wakeClient`.
   */
  isHolding?: () => boolean;
  /** Whether the session has no open or partly sent request, and no open transaction. */
  readonly isIdle: boolean;
  /** Null outside of a transaction. It is `idle` while the server waits for the client. */
  readonly transaction: "idle" | "running" | null;
  /** Whether any statement begins a transaction, as with `autocommit = 0`. */
  readonly beginsImplicitly?: boolean;
  /**
   * Why the session cannot move, as far as is known without querying it. It is read often, so it must be cheap. `save`
   * reports the same reason.
   */
  readonly blocker: CutReason | null;
  /** The account whose line in `password_file` is needed to log in at the next server, or null if none is needed. */
  readonly passwordFileAccount?: SessionAccount | null;
  readonly user: string;
  /**
   * Identifies the catalog (what is known about the database's stored code) that `save` needs. Sessions with the same
   * key share one. It is null before the login.
   */
  readonly catalogKey: string | null;
  /**
   * Logs in on an extra connection, reads the catalog for all sessions with this key, and logs out. It may run
   * concurrently with any other method. Resolves with whether these sessions may have a connection limit.
   */
  readCatalog: (server: Channel, purpose: CatalogPurpose) => Promise<{ hasLimit: boolean }>;
  /** Queries the idle session for its state. If the session can move, this also logs out of the server. */
  save: (server: Channel) => Promise<SaveResult>;
  /**
   * Reads the state of the idle session, which then continues unchanged. The catalog must have been read for a failover.
   * It calls `giveWay` before each round trip that it can do without. Spec: KEEP-8, KEEP-9
   */
  takeSnapshot: (server: Channel, giveWay: GiveWay) => Promise<SaveResult>;
  /** Whether the client would not notice a snapshot now, provided that the session is idle. */
  readonly mayTakeSnapshot: boolean;
  /**
   * Why the session could not continue from its snapshot, or null if no reason is known. A restore also counts as a
   * snapshot. It is read often, so it must be cheap.
   */
  readonly snapshotBlocker: CutReason | null;
  /** Whether these bytes, which the server has sent to an idle session, say only that the whole server is going down. */
  announcesCrash?: (chunk: Buffer) => boolean;
  /** Called instead of `save` if the server is gone. `restore` then uses the snapshot, or finds that it cannot. */
  leaveLostServer: () => void;
  /**
   * Logs in at another server and restores the saved state. It may be retried. Resolves with the bytes that must be
   * sent to the client.
   */
  restore: (server: Channel) => Promise<Buffer>;
  /** Builds the last bytes for a client that is cut: the error that a server sends when it terminates a session. */
  buildCutError: (text: string) => Buffer;
  /**
   * Like `buildCutError`, for a session whose traffic is being relayed. Returns null if an error cannot follow the
   * bytes that the client has received, or if it would mislead the client.
   *
   * With an open request, PostgreSQL's clients are told that the outcome is unknown. Those of MariaDB and MySQL only
   * lose their connection, because they would take an error for the request's failure. Spec: DOOR-8
   */
  buildMidstreamError: (text: string) => Buffer | null;
  /** Called when the client has disconnected. */
  close: () => void;
}

export interface SaveResult {
  /**
   * Why the session cannot move, in which case it continues unchanged on its server. It is null if its state was
   * read.
   */
  stayReason: CutReason | null;
  /** Messages for the client that the server sent during the save. */
  toClient: Buffer;
}

/** The hint in the error for a client whose session is cut. */
export const RECONNECT_HINT = "Any unanswered request was not executed: connecting again is safe.";
